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
	longestCall = 10 * time.Second // an HSM needs less than a second
	watchEvery  = 5 * time.Second
)

// Queue runs the operations of one device, one at a time. It is safe for concurrent use.
type Queue struct {
	turn   chan struct{} // has an element while an operation runs
	worked atomic.Int64  // successful operations
	failed atomic.Bool   // an operation has failed since the last test began
}

// NewQueue returns an empty queue.
func NewQueue() *Queue { return &Queue{turn: make(chan struct{}, 1)} }

// Do runs f when no other operation runs. It waits ten seconds for its turn, and ten more for f. After that time, or
// when ctx ends, the error is [ErrUnavailable]. Then f may still be running, because a call into a driver cannot be
// interrupted.
func (q *Queue) Do(ctx context.Context, f func() error) error {
	select {
	case q.turn <- struct{}{}:
	case <-ctx.Done():
		return fmt.Errorf("%w: %w", ErrUnavailable, ctx.Err())
	case <-time.After(longestCall):
		return fmt.Errorf("%w: other calls keep it busy", ErrUnavailable)
	}

	done := make(chan error, 1)
	go func() {
		defer func() { <-q.turn }()
		err := f()
		if err == nil {
			q.worked.Add(1)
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
	case <-time.After(longestCall):
		return fmt.Errorf("%w: a call does not return", ErrUnavailable)
	}
}

// Watch tests the device every few seconds, until ctx is done. It usually calls the cheap test alive. After a failed
// operation, it calls evaluate instead, because a device may answer and still fail to use its keys.
//
// Watch returns an error if three tests in a row fail. Then end the process and start it again, because a call that
// never returns cannot be stopped in another way.
func (q *Queue) Watch(ctx context.Context, alive, evaluate func() error) error {
	failures := 0
	var workedBefore int64
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-time.After(watchEvery):
		}

		var hadTurn atomic.Bool
		err := q.Do(ctx, func() error {
			hadTurn.Store(true)
			if q.failed.Swap(false) {
				return evaluate()
			}
			return alive()
		})
		failures++

		// A busy device may have no time for the test. That is no failure if other operations have succeeded meanwhile.
		workedNow := q.worked.Load()
		busy := !hadTurn.Load() && workedNow > workedBefore
		workedBefore = workedNow
		if err == nil || busy {
			failures = 0
		}
		if failures == 3 && ctx.Err() == nil {
			return err
		}
	}
}
