package proxy

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"coffer/proxy/internal/s3"
)

// busy returns how many requests run.
func (a *admission) busy() (n int) {
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, running := range a.running {
		n += running
	}
	return n
}

// TestAdmission: a request waits for a place, but not forever.
func TestAdmission(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a := newAdmission(1)
		leave, err := a.enter(t.Context(), "key")
		if err != nil {
			t.Fatal(err)
		}
		start := time.Now()
		if _, err := a.enter(t.Context(), "key"); !errors.Is(err, s3.ErrSlowDown) || time.Since(start) != maxWait {
			t.Errorf("got %v after %v", err, time.Since(start))
		}
		if _, err := a.enter(t.Context(), "key"); !strings.Contains(err.Error(), "Too many concurrent requests") {
			t.Errorf("the refusal does not name the limit: %v", err)
		}
		ctx, cancel := context.WithCancel(t.Context())
		time.AfterFunc(time.Second, cancel)
		if _, err := a.enter(ctx, "key"); !errors.Is(err, context.Canceled) {
			t.Errorf("a client that hung up: %v", err)
		}
		time.AfterFunc(time.Second, leave)
		leave, err = a.enter(t.Context(), "key")
		if err != nil {
			t.Fatal(err)
		}
		leave()
		if n := a.busy(); n != 0 || a.free != 1 {
			t.Errorf("%d places are taken, %d free", n, a.free)
		}
	})
}

// TestAdmissionIsFair: however many slow requests a client sends, others still find a place.
func TestAdmissionIsFair(t *testing.T) {
	a := newAdmission(maxRequests)
	brief, cancel := context.WithCancel(t.Context())
	cancel()
	for _, client := range []string{"", "greedy", "greedy too"} {
		for range 2 * maxRequests {
			if _, err := a.enter(brief, client); err != nil {
				break
			}
		}
	}
	if _, err := a.enter(brief, "modest"); err != nil {
		t.Errorf("with %d requests of others: %v", a.busy(), err)
	}
}
