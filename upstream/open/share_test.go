package open

import (
	"context"
	"errors"
	"io"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"coffer/test/backendtest"
	"coffer/test/need"
	"coffer/test/testfiles"
	"coffer/upstream"
	"coffer/upstream/folder"
)

// server is a real folder whose calls can hang or be slow.
type server struct {
	*folder.Lazy
	delay time.Duration // of each Put
	calls atomic.Int32  // of Put

	mu      sync.Mutex
	resumed chan struct{} // closed while the server answers
}

// newShare returns a server, and its backend behind a guard.
func newShare(t *testing.T) (*server, *guardedFolder) {
	dir := t.TempDir()
	s := &server{Lazy: folder.NewLazy(func() (string, error) { return dir, nil }), resumed: make(chan struct{})}
	close(s.resumed)
	testfiles.Must(t, s.Create(t.Context()))
	t.Cleanup(func() { testfiles.Must(t, s.Close()) })

	g := NewGuard(dir)
	g.onShare = func() bool { return true }
	g.probe = func() bool {
		s.wait()
		return probe(dir)
	}
	return s, guardFolder(s, g)
}

// hang stops the server until wake is called.
func (s *server) hang() (wake func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	awake := make(chan struct{})
	s.resumed = awake
	return func() {
		close(awake)
		synctest.Wait()
	}
}

func (s *server) wait() {
	s.mu.Lock()
	awake := s.resumed
	s.mu.Unlock()
	<-awake
}

func (s *server) Put(ctx context.Context, name string, body io.Reader, size int64, o upstream.PutOptions) (upstream.Info, error) {
	s.calls.Add(1)
	s.wait()
	time.Sleep(s.delay)
	return s.Lazy.Put(ctx, name, body, size, o)
}

func (s *server) List(ctx context.Context, prefix, after string, fn func(upstream.Info) error) error {
	s.wait()
	return s.Lazy.List(ctx, prefix, after, fn)
}

func (s *server) Get(ctx context.Context, name string, off, n int64) (io.ReadCloser, upstream.Info, error) {
	file, info, err := s.Lazy.Get(ctx, name, off, n)
	return serverFile{file, s}, info, err
}

type serverFile struct {
	io.ReadCloser
	server *server
}

func (f serverFile) Read(p []byte) (int, error) {
	f.server.wait()
	return f.ReadCloser.Read(p)
}

func put(ctx context.Context, b upstream.Backend, body *strings.Reader) error {
	_, err := b.Put(ctx, "object", body, body.Size(), upstream.PutOptions{})
	return err
}

// wantUnresponsive checks that call gives up after the time limit.
func wantUnresponsive(t *testing.T, limit time.Duration, call func() error) {
	t.Helper()
	began := time.Now()
	err := call()
	took := time.Since(began)
	if !errors.Is(err, upstream.ErrUnresponsive) || !errors.Is(err, upstream.ErrUnavailable) || took != limit {
		t.Errorf("got %v after %v, want no answer after %v", err, took, limit)
	}
}

func TestContract(t *testing.T) {
	need.Slow(t)
	backendtest.RunObjectBackend(t, backendtest.Subject{Open: func(t *testing.T) upstream.Backend {
		_, b := newShare(t)
		return b
	}})
}

// A write may take hours while the share answers.
func TestSlowShare(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, b := newShare(t)
		s.delay = 2 * time.Hour
		testfiles.Must(t, put(t.Context(), b, strings.NewReader("slow")))
	})
}

// After the deadline, calls fail at once and start no goroutine. The target works again when the share answers.
func TestUnresponsiveShare(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, b := newShare(t)
		body := strings.NewReader("late")
		wake := s.hang()
		wantUnresponsive(t, firstResponseTimeout, func() error { return put(t.Context(), b, body) })
		wantUnresponsive(t, 0, func() error { return put(t.Context(), b, body) })
		if b.guard.Online() {
			t.Error("the share is said to answer")
		}

		wake()
		if s.calls.Load() != 1 || body.Len() != len("late") {
			t.Errorf("%d writes started, and %d bytes of the body are unread", s.calls.Load(), body.Len())
		}
		testfiles.Must(t, put(t.Context(), b, body))
	})
}

// An abandoned call uses neither the function nor the buffer of its caller.
func TestAbandonedReads(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, b := newShare(t)
		testfiles.Must(t, put(t.Context(), b, strings.NewReader("data")))

		wake := s.hang()
		wantUnresponsive(t, hangTimeout, func() error {
			return b.List(t.Context(), "", "", func(upstream.Info) error {
				t.Error("List called its function after it had returned")
				return nil
			})
		})
		wake()

		file, _, err := b.Get(t.Context(), "object", 0, -1)
		testfiles.Must(t, err)
		buffer := []byte("mine")
		wake = s.hang()
		wantUnresponsive(t, hangTimeout, func() error {
			_, err := file.Read(buffer)
			return err
		})
		wantUnresponsive(t, 0, file.Close)
		wake()
		if string(buffer) != "mine" {
			t.Errorf("the buffer has become %q", buffer)
		}
	})
}

// A service that stops waits only for some seconds. A later call waits for the abandoned one, and then succeeds.
func TestCancelled(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, b := newShare(t)
		ctx, cancel := context.WithTimeout(t.Context(), time.Millisecond)
		defer cancel()
		wake := s.hang()
		wantUnresponsive(t, cancelTimeout, func() error { return put(ctx, b, strings.NewReader("old")) })

		next := make(chan error)
		go func() { next <- put(t.Context(), b, strings.NewReader("new")) }()
		time.Sleep(firstResponseTimeout / 2)
		if s.calls.Load() != 1 {
			t.Error("a write has overtaken an abandoned write")
		}
		wake()
		testfiles.Must(t, <-next)
	})
}
