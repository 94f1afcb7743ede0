package objects

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"golang.org/x/sync/singleflight"
)

// epochCheckInterval is how often the store rechecks whether another endpoint has written to the backend.
const epochCheckInterval = 5 * time.Second

// epochBits is the bit position of the epoch number within a generation. Putting the epoch in the high bits gives an
// endpoint higher generations than all its predecessors, even if it cannot see their objects.
const epochBits = 40

// epochOf returns the [Epoch] in which a generation, the sequence number of a write, was assigned.
func epochOf(generation uint64) uint64 { return (generation &^ format2Bit) >> epochBits }

// ErrEpochEnded means that another endpoint has written to the backend, so the store must be reopened.
var ErrEpochEnded = errors.New("another endpoint has used the storage in the meantime")

// epochGuard detects when the store is no longer the backend's only writer; see [Epoch].
type epochGuard struct {
	fetch           Epoch
	interval        time.Duration // epochCheckInterval; shorter in tests
	soleWriterSince uint64        // see [Epoch]
	number          uint64        // of the epoch in which the store was opened
	confirmed       atomic.Int64  // in Unix nanoseconds, because the monotonic clock stops while the machine sleeps
	fetching        singleflight.Group
}

// inEpoch runs the callback, and cancels its context if another S3 endpoint takes over the backend. A new owner waits
// before its first write, so a slow request is canceled before it can overwrite that owner's data.
func (s *Store) inEpoch(ctx context.Context, do func(context.Context) error) error {
	if s.epoch.fetch == nil {
		return do(ctx)
	}

	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	go s.watchEpoch(ctx, cancel)

	err := do(ctx)
	if cause := context.Cause(ctx); err != nil && errors.Is(cause, ErrEpochEnded) {
		return cause
	}
	return err
}

// watchEpoch calls cancel when another endpoint takes over the backend. It returns when ctx is done.
func (s *Store) watchEpoch(ctx context.Context, cancel context.CancelCauseFunc) {
	tick := time.NewTicker(s.epoch.interval)
	defer tick.Stop()

	for {
		select {
		case <-tick.C:
		case <-ctx.Done():
			return
		}
		if err := s.CheckEpoch(ctx); errors.Is(err, ErrEpochEnded) {
			cancel(err)
		}
	}
}

// CheckEpoch returns an error if another endpoint owns the backend or has written to it since the store was opened. A
// successful check is cached for epochCheckInterval, and concurrent callers share one request.
func (s *Store) CheckEpoch(ctx context.Context) error {
	age := time.Duration(time.Now().UnixNano() - s.epoch.confirmed.Load())
	checkedRecently := age >= 0 && age < s.epoch.interval
	if s.epoch.fetch == nil || checkedRecently {
		return nil
	}

	_, err, _ := s.epoch.fetching.Do("", func() (any, error) { return nil, s.epoch.confirm(ctx) })
	return err
}

// confirm fetches the current epoch and returns ErrEpochEnded if another endpoint has owned the backend since the store
// was opened.
func (g *epochGuard) confirm(ctx context.Context) error {
	// The request is shared with other callers, so the first must not be able to cancel it.
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), resolveTimeout)
	defer cancel()

	now := time.Now().UnixNano()
	first, _, err := g.fetch(ctx)
	if err != nil {
		return err
	}

	// first is the epoch since which this endpoint has been the only writer, so it changes if another one intervened.
	if first != g.soleWriterSince {
		return ErrEpochEnded
	}
	g.confirmed.Store(now)
	return nil
}
