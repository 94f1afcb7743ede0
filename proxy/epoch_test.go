package proxy

import (
	"context"
	"io"
	"net/http"
	"sync/atomic"
	"testing"

	"coffer/proxy/objects"
	"coffer/test/testuser"
)

// TestEpochChangeDuringUpload: during a long upload, the endpoint answers other requests. It also does so if the backend
// does not say whether another endpoint uses it. If another endpoint does, the answer is an error.
func TestEpochChangeDuringUpload(t *testing.T) {
	for _, c := range []struct {
		err    error
		status int
	}{{context.DeadlineExceeded, http.StatusOK}, {objects.ErrEpochEnded, http.StatusServiceUnavailable}} {
		var fails atomic.Bool
		w := newBucket(t, func(config *Config) {
			config.Epoch = func(context.Context) (_, _ uint64, err error) {
				if fails.Load() {
					err = c.err
				}
				return 1, 1, err
			}
		})
		w.endpoint.restart() // forgets the last answer
		gate, done := make(chan struct{}), make(chan testResponse)
		put := w.request(testRequest{method: "PUT", path: "/bucket/key", payload: "UNSIGNED-PAYLOAD"})
		w.sign(put)
		put.Body, put.ContentLength = io.NopCloser(readerFunc(gated([]byte("data"), gate))), 4
		go func() { done <- w.send(put) }()
		testuser.Eventually(t, "the upload to start", func() bool { return w.endpoint.activeWrites.Load() > 0 })
		w.get("/bucket")

		fails.Store(true)
		var checked atomic.Bool
		go func() {
			w.endpoint.closeIfStale(t.Context())
			checked.Store(true)
		}()
		testuser.Eventually(t, "the check to end or to wait for the upload", func() bool {
			return checked.Load() || waitsToClose(w.endpoint.Endpoint)
		})

		// The upload cannot end before the gate opens, so a request that waits for it gets no answer.
		answer := make(chan testResponse, 1)
		go func() { answer <- w.do(testRequest{method: "GET", path: "/bucket"}) }()
		testuser.Eventually(t, "an answer during the upload", func() bool { return len(answer) > 0 })
		if a := <-answer; a.status != c.status {
			t.Errorf("%v: status %d, want %d", c.err, a.status, c.status)
		}
		close(gate)
		<-done
	}
}

// waitsToClose reports whether the endpoint is waiting for running requests in order to close its store.
func waitsToClose(p *Endpoint) bool {
	if !p.storeInUse.TryRLock() {
		return true
	}
	p.storeInUse.RUnlock()
	return false
}
