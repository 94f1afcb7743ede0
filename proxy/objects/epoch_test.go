package objects

import (
	"bytes"
	"context"
	"errors"
	"io"
	"sync/atomic"
	"testing"
	"time"

	"coffer/proxy/internal/index"
	"coffer/upstream"
)

// hangingBackend is a backend whose writes hang until they are canceled. If that does not happen, they take effect
// after a minute.
type hangingBackend struct {
	upstream.ObjectBackend
	writing *atomic.Bool
}

func (b hangingBackend) wait(ctx context.Context) error {
	b.writing.Store(true)
	select {
	case <-time.After(time.Minute):
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

func (b hangingBackend) Put(ctx context.Context, name string, body io.Reader, _ int64, o upstream.PutOptions) (upstream.Info, error) {
	data, err := io.ReadAll(body)
	if err = errors.Join(err, b.wait(ctx)); err != nil {
		return upstream.Info{}, err
	}
	return b.ObjectBackend.Put(ctx, name, bytes.NewReader(data), int64(len(data)), o)
}

func (b hangingBackend) Copy(ctx context.Context, dst, src string, o upstream.PutOptions) (upstream.Info, error) {
	if err := b.wait(ctx); err != nil {
		return upstream.Info{}, err
	}
	return b.ObjectBackend.Copy(ctx, dst, src, o)
}

// A write that takes long must not replace the objects of another endpoint, which has taken over the backend meanwhile.
func TestEpochEndsLongWrites(t *testing.T) {
	s := newStore(t)
	s.bucket("bucket", "")
	for _, key := range []string{"source", "key"} {
		if err := s.put(key, []byte(key)); err != nil {
			t.Fatal(err)
		}
	}
	var writing atomic.Bool
	s.backend = hangingBackend{s.backend, &writing}
	s.epoch.interval = 100 * time.Millisecond
	s.epoch.fetch = func(context.Context) (first, number uint64, err error) {
		if writing.Load() {
			first = 1 // the other endpoint has the backend now
		}
		return first, first, nil
	}
	for name, write := range map[string]func() error{
		"small":  func() error { return s.put("key", []byte("new")) },
		"stream": func() error { return s.put("key", make([]byte, maxSmallObject+1)) },
		"copy": func() error {
			v, err := s.Find(t.Context(), "bucket", "source", "")
			if err != nil {
				return err
			}
			w := &Write{Bucket: "bucket", Key: "key"}
			if err := s.PrepareWrite(t.Context(), w); err != nil {
				return err
			}
			_, err = s.Copy(t.Context(), w, v, func(*index.Object) error { return nil })
			return err
		},
	} {
		writing.Store(false)
		if err := write(); !errors.Is(err, ErrEpochEnded) {
			t.Errorf("%s: %v", name, err)
		}
		if got := s.get("key"); string(got) != "key" {
			t.Errorf("%s: the key has %d bytes", name, len(got))
		}
	}
}
