package catalog

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"coffer/internal/config"
	"coffer/machine"
	"coffer/upstream"
)

func TestLoader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var latency, requests, answers atomic.Int64
		var down atomic.Bool
		l := NewLoader(t.Context(), func(*machine.Target, error) { answers.Add(1) })
		l.list = func(ctx context.Context, _ *machine.Target, _ string) (*Listing, error) {
			requests.Add(1)
			time.Sleep(time.Duration(latency.Load()))
			if down.Load() {
				return nil, upstream.ErrUnavailable
			}
			return new(Listing), ctx.Err()
		}
		target := &machine.Target{Target: config.Target{Name: "cloud"}}
		want := func(what string, version uint64, wantErr error, wait time.Duration, wantRequests int64) {
			t.Helper()
			started := time.Now()
			got := l.await(t.Context(), target, "", version)
			samePending := errors.Is(got.err, ErrPending) == errors.Is(wantErr, ErrPending)
			if !errors.Is(got.err, wantErr) || !samePending || time.Since(started) != wait || requests.Load() != wantRequests {
				t.Fatalf("%s: %v after %v and %d requests", what, got.err, time.Since(started), requests.Load())
			}
		}

		latency.Store(int64(time.Second))
		gone, cancel := context.WithCancel(t.Context())
		cancel()
		l.await(gone, target, "", 1)
		want("after a caller has left", 1, nil, time.Second, 1)
		want("again", 1, nil, 0, 1)
		want("after a change", 2, nil, time.Second, 2)

		latency.Store(int64(4 * time.Second))
		want("slower than before", 3, ErrPending, loaderWait+2*time.Second, 3)
		time.Sleep(time.Second)
		want("the late answer", 4, nil, 0, 3)
		if answers.Load() != 3 {
			t.Errorf("%d answers were reported", answers.Load())
		}
		time.Sleep(time.Hour)
		want("known to be slow", 4, nil, 4*time.Second, 4)

		down.Store(true)
		want("down", 5, upstream.ErrUnavailable, 4*time.Second, 5)
		down.Store(false)
		want("not back yet", 6, upstream.ErrUnavailable, loaderWait, 6)
		time.Sleep(3 * time.Second)
		want("back", 6, nil, 0, 6)
	})
}
