package node

import (
	"context"
	"net/http"
	"net/http/httptest"
	"testing"
	"testing/synctest"
	"time"
)

// One network gets only some of the slots. Its other requests wait, and get the slots that become free.
func TestOneNetworkCannotTakeAllSlots(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		s := newSlots()
		running := make(chan *http.Request, 2*maxRequests)
		for range cap(running) {
			go func() {
				if r, err := s.take(httptest.NewRequestWithContext(ctx, http.MethodPost, "/", nil)); err == nil {
					running <- r
				}
			}()
		}

		for range 3 {
			synctest.Wait()
			if len(running) != maxNetworkRequests || len(s.all) != maxNetworkRequests {
				t.Fatalf("%d requests run with %d slots, want %d", len(running), len(s.all), maxNetworkRequests)
			}
			r := <-running
			freeSlot(r)
			freeSlot(r)
		}
	})
}
