package objects

import (
	"bytes"
	"context"
	"errors"
	"io"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"coffer/proxy/internal/index"
	"coffer/test/faulty"
	"coffer/test/testfiles"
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

// A write that takes long must not replace the objects of another gateway, which has taken over the backend meanwhile.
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
			first = 1 // the other gateway has the backend now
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

// loseBackendWhen makes another gateway take over the backend as soon as the condition holds.
func (s *testStore) loseBackendWhen(condition func() bool) {
	// The watcher of a long write never gets a turn, so only the checks before and after a request can notice.
	s.epoch.interval = time.Hour
	s.epoch.confirmed[toWrite].Store(0)
	s.epoch.fetch = func(context.Context) (first, number uint64, err error) {
		if condition() {
			return 1, 1, nil
		}
		return 0, 0, nil
	}
}

// afterPut is a backend that calls a function once it has stored a file.
type afterPut struct {
	upstream.ObjectBackend
	do func()
}

func (b afterPut) Put(ctx context.Context, name string, body io.Reader, size int64, o upstream.PutOptions) (upstream.Info, error) {
	defer b.do()
	return b.ObjectBackend.Put(ctx, name, body, size, o)
}

func TestNoWriteAfterTakeover(t *testing.T) {
	s := newStore(t)
	s.bucket("bucket", "")
	s.must(s.put("key", []byte("old")))
	s.loseBackendWhen(func() bool { return true })
	s.faults.Reset()

	_, deleteErr := s.Delete(t.Context(), DeleteRequest{Bucket: "bucket", Key: "key"})
	for what, err := range map[string]error{
		"a write":              s.put("key", []byte("new")),
		"a deletion":           deleteErr,
		"a deferred deletion":  s.deleteFile(t.Context(), s.fileOf("key", "")),
		"deleting other files": s.deleteForeign(t.Context(), "foreign"),
	} {
		if !errors.Is(err, ErrEpochEnded) {
			t.Errorf("%s: got %v, want ErrEpochEnded", what, err)
		}
	}
	if n := s.faults.Calls(faulty.Put) + s.faults.Calls(faulty.Delete); n > 0 {
		t.Errorf("%d requests have changed the backend", n)
	}
}

// The new owner may have listed the backend before the file arrived, so the client must not be told that it is stored.
func TestTakeoverDuringUpload(t *testing.T) {
	s := newStore(t)
	s.bucket("bucket", "")
	var uploaded atomic.Bool
	s.loseBackendWhen(uploaded.Load)
	s.backend = afterPut{s.backend, func() {
		uploaded.Store(true)
		s.epoch.confirmed[toWrite].Store(0) // the upload has outlasted the last check
	}}

	if err := s.put("key", []byte("new")); !errors.Is(err, ErrEpochEnded) || !uploaded.Load() {
		t.Errorf("got %v, want ErrEpochEnded after the upload", err)
	}
}

// The monotonic clock does not count sleep, so the cache of the last check relies on the wall clock, which can go back.
func TestTakeoverWithClockSetBack(t *testing.T) {
	s := newStore(t)
	s.loseBackendWhen(func() bool { return true })
	s.epoch.confirmed[toWrite].Store(time.Now().Add(time.Hour).UnixNano())
	if err := s.CheckEpoch(t.Context()); !errors.Is(err, ErrEpochEnded) {
		t.Errorf("got %v, want ErrEpochEnded", err)
	}
}

// slowEpoch returns a guard whose checks take the given time, and find another gateway if they start after takenOver is set.
func slowEpoch(t *testing.T, delay time.Duration, takenOver *atomic.Bool) *epochGuard {
	g := &epochGuard{interval: epochCheckInterval}
	g.life, g.stop = context.WithCancel(t.Context())
	t.Cleanup(g.close)
	g.fetch = func(context.Context) (first, number uint64, err error) {
		if takenOver.Load() {
			err = ErrEpochEnded
		}
		time.Sleep(delay)
		return 0, 0, err
	}
	return g
}

func TestBusyEndpointNeverWaitsForCheck(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var takenOver atomic.Bool
		g := slowEpoch(t, time.Second, &takenOver)
		testfiles.Must(t, g.confirm(t.Context(), toRead))
		for range 100 {
			time.Sleep(300 * time.Millisecond)
			start := time.Now()
			if err := g.confirm(t.Context(), toRead); err != nil || time.Since(start) > 0 {
				t.Fatalf("a request has waited for %v: %v", time.Since(start), err)
			}
		}

		takenOver.Store(true)
		time.Sleep(epochCheckInterval)
		if err := g.confirm(t.Context(), toRead); !errors.Is(err, ErrEpochEnded) {
			t.Errorf("got %v, want ErrEpochEnded", err)
		}
	})
}

// A suspended process may receive the answer to a check long after another gateway has taken over.
func TestOldCheckConfirmsNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var takenOver atomic.Bool
		g := slowEpoch(t, time.Minute, &takenOver)
		g.start()
		time.Sleep(30 * time.Second)
		takenOver.Store(true)
		if err := g.confirm(t.Context(), toRead); !errors.Is(err, ErrEpochEnded) {
			t.Errorf("got %v, want ErrEpochEnded", err)
		}
	})
}

// A gateway that has been replaced does not notice that while it is paused. Whatever it reads and deletes afterwards must not
// cover its successor's writes when it takes the objects back.
func TestReplacedGatewayIgnoresSuccessor(t *testing.T) {
	dir := t.TempDir()
	old, ctx := newReplicatedStore(t, ""), t.Context()
	next := &testStore{t: t, config: old.config}
	next.config.Dir = dir
	next.config.Epoch = func(context.Context) (uint64, uint64, error) { return 2, 2, nil }
	next.open()
	next.must(errors.Join(next.put("key", []byte("new")), next.Close()))

	// The predecessor cannot open the object, so it sees only the replica.
	old.epoch.fetch = func(context.Context) (uint64, uint64, error) { return 0, 0, ErrEpochEnded }
	old.epoch.confirmed[toRead].Store(0)
	old.epoch.confirmed[toWrite].Store(0)
	old.faults.Add(faulty.Fault{Op: faulty.Head, Err: upstream.ErrUnavailable})
	old.Maintain(ctx)
	old.faults.Reset()
	if _, err := old.Delete(ctx, DeleteRequest{Bucket: "bucket", Key: "key"}); !errors.Is(err, ErrEpochEnded) {
		t.Errorf("the predecessor's deletion returns %v", err)
	}

	old.openInEpoch(old.config.Dir, 3, 3)
	if got := old.get("key"); string(got) != "new" {
		t.Errorf("the successor's object is %q", got)
	}
}
