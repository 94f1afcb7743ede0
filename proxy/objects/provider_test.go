package objects

import (
	"context"
	"errors"
	"io"
	"testing"
	"time"

	"coffer/upstream"
)

// hiddenUploads is a backend whose access key may not list unfinished uploads.
type hiddenUploads struct{ upstream.ObjectBackend }

var errForbidden = errors.New("access denied")

func (hiddenUploads) ListMultipart(context.Context, string, func(upstream.Upload) error) error {
	return errForbidden
}

// A comparison lists the whole bucket, so a sweep that fails every time must not bring the next one forward.
func TestFailedSweepDoesNotRepeatComparison(t *testing.T) {
	s := newStore(t)
	s.config.Backend = hiddenUploads{s.config.Backend}
	s.reopen(true)

	if err := s.maintainDaily(t.Context()); !errors.Is(err, errForbidden) {
		t.Fatalf("got %v, want the sweep's error", err)
	}
	if wait := time.Until(s.lastDailyRun.Add(24 * time.Hour)); wait < 23*time.Hour {
		t.Errorf("the next comparison is in %v, want a day", wait)
	}
}

// streamRecorder is a backend that records the largest size hint of a stream.
type streamRecorder struct {
	upstream.ObjectBackend
	hint int64
}

func (b *streamRecorder) Put(
	ctx context.Context, name string, body io.Reader, size int64, o upstream.PutOptions,
) (upstream.Info, error) {
	if size < 0 {
		b.hint = max(b.hint, o.SizeHint)
	}
	return b.ObjectBackend.Put(ctx, name, body, size, o)
}

// A bucket needs the size of a large object to fit it into 10,000 parts.
func TestMovePassesSizeOn(t *testing.T) {
	const size = maxSmallObject + 1
	src := newStore(t)
	src.bucket("bucket", "")
	src.must(src.put("stream", make([]byte, size)))

	dst := newStore(t)
	backend := &streamRecorder{ObjectBackend: dst.config.Backend}
	dst.config.Backend = backend
	dst.reopen(false)

	src.must(src.CopyTo(t.Context(), dst.Store, func(Progress) {}))
	if backend.hint < size {
		t.Errorf("the backend expects %d bytes, want at least %d", backend.hint, size)
	}
}
