package proxy

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"sync/atomic"
	"testing"
	"time"

	"coffer/internal/serve"
	"coffer/proxy/internal/s3"
	"coffer/proxy/objects"
	"coffer/test/testfiles"
	"coffer/test/testuser"
	"coffer/upstream"
)

// testEpoch is an [objects.Epoch] whose result a test can change.
type testEpoch struct{ result atomic.Pointer[epochResult] }

type epochResult struct {
	first, number uint64
	err           error
}

var (
	ownEpoch       = &epochResult{first: 1, number: 1}
	takenOver      = &epochResult{err: objects.ErrEpochEnded}
	unanswered     = &epochResult{err: context.DeadlineExceeded}
	fullTarget     = &epochResult{first: 1, number: 2, err: upstream.ErrFull}
	takenBack      = &epochResult{first: 3, number: 3}
	listingRequest = testRequest{method: "GET", path: "/bucket"}
	readyRequest   = testRequest{method: "GET", path: serve.ReadyPath}
)

// configure makes a gateway use e, which starts with ownEpoch.
func (e *testEpoch) configure(c *Config) {
	e.result.Store(ownEpoch)
	c.Epoch = func(context.Context) (first, number uint64, err error) {
		r := e.result.Load()
		return r.first, r.number, r.err
	}
}

// await repeats a request until it gets the status.
func (rc *rawClient) await(c testRequest, status int) {
	rc.t.Helper()
	testuser.Eventually(rc.t, fmt.Sprintf("status %d for %s %s", status, c.method, c.path), func() bool {
		return rc.do(c).status == status
	})
}

// The index lacks what another gateway has written, so nothing may be answered from it without a confirmed claim.
func TestNoAnswerWithoutClaim(t *testing.T) {
	for _, result := range []*epochResult{takenOver, unanswered} {
		var epoch testEpoch
		w := newBucket(t, epoch.configure)
		w.must(testRequest{method: "PUT", path: "/bucket/old", body: []byte("x")}, 200)
		w.must(readyRequest, 200)

		epoch.result.Store(result)
		w.await(listingRequest, 503)
		for _, c := range []testRequest{
			{method: "GET", path: "/"},
			{method: "GET", path: "/bucket/old"},
			{method: "GET", path: "/bucket/new"},
			{method: "HEAD", path: "/bucket/new"},
			{method: "HEAD", path: "/other"},
			{method: "DELETE", path: "/bucket/new"},
			{method: "PUT", path: "/bucket/old", header: header("If-None-Match", "*")},
			{method: "POST", path: "/bucket/new", query: "uploads="},
		} {
			if a := w.must(c, 503); a.header.Get("Retry-After") == "" {
				t.Errorf("%v: %s %s gets no Retry-After", result.err, c.method, c.path)
			}
		}
		w.must(readyRequest, 503)
		w.must(testRequest{method: "GET", path: serve.HealthyPath}, 200)
	}
}

// A target that cannot store a new claim still shows that nobody else has one.
func TestFullTargetServesReads(t *testing.T) {
	var epoch testEpoch
	w := newBucket(t, epoch.configure)
	put := testRequest{method: "PUT", path: "/bucket/key", body: []byte("x")}
	w.must(put, 200)

	epoch.result.Store(fullTarget)
	w.await(put, s3.ErrFull.Status)
	w.get("/bucket/key")
	w.must(readyRequest, 200)
}

// A gateway that gets its target back reopens its store at once, although no client asks a server that is not ready.
func TestReadyAfterTakingBack(t *testing.T) {
	var epoch testEpoch
	w := newBucket(t, epoch.configure)
	ctx, stop := context.WithCancel(t.Context())
	ended := make(chan error)
	go func() { ended <- w.endpoint.Run(ctx) }()
	before := w.endpoint.openedStore.Load()

	epoch.result.Store(takenBack)
	start := time.Now()
	testuser.Eventually(t, "a new store", func() bool {
		return w.do(readyRequest).status == 200 && w.endpoint.openedStore.Load() != before
	})
	if time.Since(start) >= time.Minute {
		t.Error("the gateway has waited for its next maintenance")
	}
	stop()
	testfiles.Must(t, <-ended)
}

// TestEpochChangeDuringUpload: during a long upload, the gateway answers other requests. That is an error while the backend
// does not say whether another gateway uses it, and from the moment that another one does.
func TestEpochChangeDuringUpload(t *testing.T) {
	for result, status := range map[*epochResult]int{unanswered: http.StatusOK, takenOver: http.StatusServiceUnavailable} {
		var epoch testEpoch
		w := newBucket(t, epoch.configure)
		gate, done := make(chan struct{}), make(chan testResponse)
		put := w.request(testRequest{method: "PUT", path: "/bucket/key", payload: "UNSIGNED-PAYLOAD"})
		w.sign(put)
		put.Body, put.ContentLength = io.NopCloser(readerFunc(gated([]byte("data"), gate))), 4
		go func() { done <- w.send(put) }()
		testuser.Eventually(t, "the upload to start", func() bool { return w.endpoint.activeWrites.Load() > 0 })
		w.get("/bucket")

		epoch.result.Store(result)
		w.await(listingRequest, http.StatusServiceUnavailable)
		var checked atomic.Bool
		go func() {
			w.endpoint.closeIfStale(t.Context())
			checked.Store(true)
		}()
		testuser.Eventually(t, "the check to end or to wait for the upload", func() bool {
			return checked.Load() || waitsToClose(w.endpoint.Endpoint)
		})

		// The upload cannot end before the gate opens, so a request that waits for it gets no answer.
		epoch.result.Store(ownEpoch)
		answer := make(chan testResponse, 1)
		go func() { answer <- w.do(listingRequest) }()
		testuser.Eventually(t, "an answer during the upload", func() bool { return len(answer) > 0 })
		if a := <-answer; a.status != status {
			t.Errorf("%v: status %d, want %d", result.err, a.status, status)
		}
		close(gate)
		<-done
		testuser.Eventually(t, "the check to end", checked.Load)
	}
}

// waitsToClose reports whether the gateway is waiting for running requests in order to close its store.
func waitsToClose(p *Endpoint) bool {
	if !p.storeInUse.TryRLock() {
		return true
	}
	p.storeInUse.RUnlock()
	return false
}
