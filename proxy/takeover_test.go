package proxy

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"coffer/proxy/objects"
	"coffer/test/testfiles"
	"coffer/test/testuser"
	"coffer/upstream"
)

// heldComparisons is a backend that can delay or fail the listing of a whole store, and counts all other listings.
type heldComparisons struct {
	upstream.ObjectBackend
	results chan error // each listing of the store waits for one
	others  atomic.Int64
}

func (b *heldComparisons) List(ctx context.Context, prefix, after string, fn func(upstream.Info) error) error {
	if isStore := strings.Count(prefix, "/") == strings.Count("s3/ID/", "/"); !isStore {
		b.others.Add(1)
		return b.ObjectBackend.List(ctx, prefix, after, fn)
	}

	select {
	case err := <-b.results:
		if err != nil {
			return err
		}
		return b.ObjectBackend.List(ctx, prefix, after, fn)
	case <-ctx.Done():
		return ctx.Err()
	}
}

// startTakeover stores the replica, and starts the gateway again without its index. It returns once the store is open.
func (rc *rawClient) startTakeover() *heldComparisons {
	e := rc.endpoint
	testfiles.Must(rc.t, e.WithStore(rc.t.Context(), func(ctx context.Context, s *objects.Store) error {
		s.Maintain(ctx)
		return nil
	}))
	e.stop()
	testfiles.Must(rc.t, os.RemoveAll(filepath.Join(e.config.StateDir, "index")))

	backend := &heldComparisons{ObjectBackend: e.config.Backend, results: make(chan error)}
	e.config.Backend = backend
	e.start()
	testfiles.Must(rc.t, e.Ready(rc.t.Context()))
	return backend
}

// Public objects are served like any others before the comparison ends. Invented buckets cost no request, and look like private ones.
func TestPublicReadsDuringTakeover(t *testing.T) {
	w := newPublicBucket(t)
	w.script(`
		PUT {b}/public [X-Amz-Acl: public-read] << x -> 200
		PUT {b}/private << x -> 200
		PUT /closed -> 200
		PUT /closed/key << x -> 200`)
	backend := w.startTakeover()
	w.wantPublic("public", "private absent")

	wantRefusal := func(status int) {
		t.Helper()
		closed := w.unsigned("GET", "/closed/key", "")
		listings := backend.others.Load()
		invented := w.unsigned("GET", "/invented/key", "")
		if closed.status != status || invented.status != status || backend.others.Load() != listings {
			t.Errorf("a private bucket gets %d, and an invented one %d after %d listings; want %d without any",
				closed.status, invented.status, backend.others.Load()-listings, status)
		}
	}
	wantRefusal(503)

	close(backend.results)
	testfiles.Must(t, w.endpoint.ReadyToList(t.Context()))
	wantRefusal(403)
}

// A comparison that fails must not pass for one that is still running.
func TestFailedTakeoverIsReported(t *testing.T) {
	w := newBucket(t)
	w.script(`PUT {b}/key << x -> 200`)
	backend, e := w.startTakeover(), w.endpoint

	wait := e.openWait
	e.openWait = time.Millisecond
	if err := e.ReadyToList(t.Context()); !errors.Is(err, ErrOpening) || e.StoreError() != nil {
		t.Errorf("during the comparison, the test returns %v and the status %v", err, e.StoreError())
	}
	e.openWait = wait

	refusal := errors.New("no listings")
	backend.results <- refusal
	testuser.Eventually(t, "the failure", func() bool { return errors.Is(e.StoreError(), refusal) })
	w.get("/bucket/key")

	// The first call may still get the result of the failed attempt.
	close(backend.results)
	testuser.Eventually(t, "another comparison", func() bool { return e.ReadyToList(t.Context()) == nil })
	testfiles.Must(t, e.StoreError())
	w.get("/bucket")
}

// A key that only the predecessor knew, or knew with other rights or another secret, gets an error that clients retry.
func TestUnknownKeyDuringTakeover(t *testing.T) {
	w := newBucket(t)
	e := w.endpoint
	e.stop()
	current := e.config.Access
	waitEnds := make(chan struct{})
	e.config.Epoch = func(context.Context) (first, number uint64, err error) {
		<-waitEnds
		return 1, 1, nil
	}
	e.start()
	e.openWait = time.Millisecond

	put := testRequest{method: "PUT", path: "/bucket/key", body: []byte("x")}
	outdated := [][]AccessKey{
		nil,
		{NewAccessKey(testAccess, "an older secret", nil, "")},
		{NewAccessKey(testAccess, testSecret, []string{"other"}, "")},
		{NewAccessKey(testAccess, testSecret, nil, "read")},
	}
	for _, keys := range outdated {
		e.SetAccess(keys)
		if a := w.do(put); a.status != 503 {
			t.Errorf("status %d during the takeover: %s", a.status, a.body)
		}
	}
	if a := w.unsigned("PUT", "/bucket/key", ""); a.status != 403 {
		t.Errorf("status %d without a signature", a.status)
	}

	e.SetAccess(current)
	close(waitEnds)
	w.await(put, 200)
	for _, keys := range outdated {
		e.SetAccess(keys)
		w.must(put, 403)
	}
}
