package objects

import (
	"bytes"
	"context"
	"io"
	"testing"

	"coffer/upstream"
)

// lateAnswer is a backend that calls a function after it has stored a part. Like a remote one, it gets no answer if its
// context has ended by then.
type lateAnswer struct {
	upstream.ObjectBackend
	stored func()
}

func (b *lateAnswer) PutPart(ctx context.Context, name, id string, number int, body io.Reader, size int64) (string, error) {
	etag, err := b.ObjectBackend.PutPart(ctx, name, id, number, body, size)
	if err != nil {
		return "", err
	}
	b.stored()
	return etag, ctx.Err()
}

// A client that has timed out sends a part twice, and hangs up on the attempt that finishes last.
func TestDuplicatePartHangsUp(t *testing.T) {
	part := content(bytes.Repeat([]byte("1"), upstream.MinPart))
	for _, moment := range []string{"after its last byte", "after the backend has stored it"} {
		t.Run(moment, func(t *testing.T) {
			s := newStore(t)
			backend := &lateAnswer{ObjectBackend: s.config.Backend, stored: func() {}}
			s.config.Backend = backend
			s.reopen(false)
			s.bucket("bucket", "")
			u, err := s.StartUpload(t.Context(), &Write{Bucket: "bucket", Key: "key"}, "", "")
			s.must(err)
			_, err = s.PutPart(t.Context(), "bucket", "key", u, 1, part)
			s.must(err)

			ctx, hangUp := context.WithCancel(t.Context())
			defer hangUp()
			var duplicate Body = part
			if moment == "after its last byte" {
				duplicate = arriving{part, func() error { hangUp(); return nil }}
			} else {
				backend.stored = hangUp
			}
			_, _ = s.PutPart(ctx, "bucket", "key", u, 1, duplicate) // nobody reads the result

			s.must(s.complete("key", u.ID))
			if got := s.get("key"); !bytes.Equal(got, part) {
				t.Errorf("the object has %d other bytes", len(got))
			}
		})
	}
}
