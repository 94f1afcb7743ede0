//go:build linux

package hsm

import (
	"context"
	"fmt"
	"sync/atomic"
	"time"
)

// Tests lower these times.
var (
	callTimeout = 10 * time.Second // an HSM needs less than a second
	watchEvery  = 5 * time.Second
)

// Queue runs the operations of one device, one at a time. It is safe for concurrent use.
type Queue struct {
	active    chan struct{} // has an element while an operation runs
	successes atomic.Int64  // successful operations
	failed    atomic.Bool   // an operation has failed since the last test began
}

// NewQueue returns an empty queue.
func NewQueue() *Queue { return &Queue{active: make(chan struct{}, 1)} }

// Do runs f with exclusive access to the device. It waits up to ten seconds for access and another ten for f, and
// returns [ErrUnavailable] on timeout or cancellation. f may then still be running, because driver calls cannot be
// interrupted.
func (q *Queue) Do(ctx context.Context, f func() error) error {
	select {
	case q.active <- struct{}{}:
	case <-ctx.Done():
		return fmt.Errorf("%w: %w", ErrUnavailable, ctx.Err())
	case <-time.After(callTimeout):
		return fmt.Errorf("%w: busy with other calls", ErrUnavailable)
	}

	done := make(chan error, 1)
	go func() {
		defer func() { <-q.active }()
		err := f()
		if err == nil {
			q.successes.Add(1)
		} else {
			q.failed.Store(true)
		}
		done <- err
	}()

	select {
	case err := <-done:
		return err
	case <-ctx.Done():
		return fmt.Errorf("%w: %w", ErrUnavailable, ctx.Err())
	case <-time.After(callTimeout):
		return fmt.Errorf("%w: a call did not return", ErrUnavailable)
	}
}

// Watch checks the device's health every few seconds until ctx is done. It normally uses the cheap alive callback.
// After a failed operation it uses the evaluate callback instead, because a device that responds may still be unable
// to use its keys.
//
// Watch returns an error after three consecutive failures. The process should then be restarted, which is the only
// way to stop a hung call.
func (q *Queue) Watch(ctx context.Context, alive, evaluate func() error) error {
	failures := 0
	var successesBefore int64
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-time.After(watchEvery):
		}

		var wasActive atomic.Bool
		err := q.Do(ctx, func() error {
			wasActive.Store(true)
			if q.failed.Swap(false) {
				return evaluate()
			}
			return alive()
		})
		failures++

		// A test that could not run because the device was busy is not a failure, provided that other operations
		// succeeded.
		successesNow := q.successes.Load()
		busy := !wasActive.Load() && successesNow > successesBefore
		successesBefore = successesNow
		if err == nil || busy {
			failures = 0
		}
		if failures == 3 && ctx.Err() == nil {
			return err
		}
	}
}
