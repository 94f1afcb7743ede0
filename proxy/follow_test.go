package proxy

import (
	"context"
	"io"
	"net/http"
	"sync/atomic"
	"testing"
	"time"

	"coffer/proxy/objects"
)

// TestFollowDuringUpload: during a long upload, the endpoint answers other requests. It also does so if the backend
// does not say whether another endpoint uses it. If another endpoint does, the answer is an error.
func TestFollowDuringUpload(t *testing.T) {
	for _, c := range []struct {
		err    error
		status int
	}{{context.DeadlineExceeded, http.StatusOK}, {objects.ErrEpoch, http.StatusServiceUnavailable}} {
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
		gate, done := make(chan struct{}), make(chan answered)
		put := w.request(call{method: "PUT", path: "/bucket/key", payload: "UNSIGNED-PAYLOAD"})
		w.sign(put)
		put.Body, put.ContentLength = io.NopCloser(readerFunc(gated([]byte("data"), gate))), 4
		go func() { done <- w.send(put) }()
		time.Sleep(100 * time.Millisecond) // until it runs
		w.get("/bucket")
		fails.Store(true)
		go w.endpoint.closeIfStale(t.Context())
		time.Sleep(100 * time.Millisecond)
		answer := make(chan answered, 1)
		go func() { answer <- w.do(call{method: "GET", path: "/bucket"}) }()
		select {
		case a := <-answer:
			if a.status != c.status {
				t.Errorf("%v: status %d, want %d", c.err, a.status, c.status)
			}
		case <-time.After(2 * time.Second):
			t.Errorf("%v: no answer", c.err)
		}
		close(gate)
		<-done
	}
}
