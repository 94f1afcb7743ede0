package objects

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"golang.org/x/sync/singleflight"
)

// termTime is the time after which the store asks again whether another gateway has written to the storage.
const termTime = 5 * time.Second

// termBits is the number of bits in a generation below the number of its term. So a gateway uses higher generations
// than all gateways before it, even if it cannot see their objects.
const termBits = 40

// ErrTerm means that another gateway has written to the storage. Open the store again.
var ErrTerm = errors.New("another gateway has used the storage meanwhile")

type term struct {
	ask    Term
	fresh  time.Duration // termTime; shorter in tests
	first  uint64        // see [Term]
	number uint64        // of the term in which the store was opened
	asked  atomic.Int64  // Unix nanoseconds: the monotonic clock stops while the machine sleeps
	asking singleflight.Group
}

// inTerm calls do, and cancels its context when another gateway takes over the storage. The other gateway waits before
// it writes. So a long request, such as the copy of a large object, cannot replace what the other gateway has stored.
func (s *Store) inTerm(ctx context.Context, do func(context.Context) error) error {
	if s.term.ask == nil {
		return do(ctx)
	}
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	go func() {
		tick := time.NewTicker(s.term.fresh)
		defer tick.Stop()
		for {
			select {
			case <-tick.C:
			case <-ctx.Done():
				return
			}
			if err := s.CheckTerm(ctx); errors.Is(err, ErrTerm) {
				cancel(err)
			}
		}
	}()
	err := do(ctx)
	if lost := context.Cause(ctx); err != nil && errors.Is(lost, ErrTerm) {
		err = lost
	}
	return err
}

// CheckTerm returns an error if another gateway has written to the storage since the store was opened, or is writing
// now.
func (s *Store) CheckTerm(ctx context.Context) error {
	age := time.Duration(time.Now().UnixNano() - s.term.asked.Load())
	if s.term.ask == nil || age >= 0 && age < s.term.fresh {
		return nil
	}
	_, err, _ := s.term.asking.Do("", func() (any, error) {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), settleTimeout) // other callers wait, too
		defer cancel()
		now := time.Now().UnixNano()
		first, _, err := s.term.ask(ctx)
		if err == nil && first != s.term.first {
			err = ErrTerm
		}
		if err == nil {
			s.term.asked.Store(now)
		}
		return nil, err
	})
	return err
}
