package objects

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"
)

// epochCheckInterval is how often the store rechecks whether another gateway has written to the backend.
const epochCheckInterval = 5 * time.Second

// epochBits is the bit position of the epoch number within a generation. Putting the epoch in the high bits gives a
// gateway higher generations than all its predecessors, even if it cannot see their objects.
const epochBits = 40

// epochOf returns the [Epoch] in which a generation, the sequence number of a write, was assigned.
func epochOf(generation uint64) uint64 { return (generation &^ format2Bit) >> epochBits }

// ErrEpochEnded means that another gateway has written to the backend, so the store must be reopened.
var ErrEpochEnded = errors.New("another gateway has used the storage in the meantime")

// epochGuard detects when the store is no longer the backend's only writer; see [Epoch].
type epochGuard struct {
	fetch           Epoch
	interval        time.Duration // epochCheckInterval; shorter in tests
	soleWriterSince uint64        // see [Epoch]
	number          uint64        // of the epoch in which the store was opened

	// confirmed holds the start of the last check that has allowed each kind of access. It is in Unix nanoseconds, because
	// the monotonic clock stops while the machine sleeps.
	confirmed [accessKinds]atomic.Int64

	life context.Context // of the checks, which are shared and therefore belong to no caller
	stop context.CancelFunc

	mu      sync.Mutex
	running *epochCheck // nil: none
}

// access is what the store wants to do with the backend.
type access int

const (
	toRead access = iota
	toWrite
	accessKinds
)

// epochCheck is one call of an [Epoch] function.
type epochCheck struct {
	started int64 // in Unix nanoseconds
	done    chan struct{}
	errs    [accessKinds]error // valid once done is closed
}

// inEpoch runs the callback, and cancels its context if another S3 gateway takes over the backend. A new owner waits
// before its first write, so a slow request is canceled before it can overwrite that owner's data.
func (s *Store) inEpoch(ctx context.Context, do func(context.Context) error) error {
	if s.epoch.fetch == nil {
		return do(ctx)
	}

	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)

	// Most requests end before the first check is due, and so need no goroutine.
	watch := time.AfterFunc(s.epoch.interval, func() { s.watchEpoch(ctx, cancel) })
	defer watch.Stop()

	err := do(ctx)
	if cause := context.Cause(ctx); err != nil && errors.Is(cause, ErrEpochEnded) {
		return cause
	}
	return err
}

// watchEpoch calls cancel when another gateway takes over the backend. It returns when ctx is done.
func (s *Store) watchEpoch(ctx context.Context, cancel context.CancelCauseFunc) {
	tick := time.NewTicker(s.epoch.interval)
	defer tick.Stop()

	for ctx.Err() == nil {
		if err := s.CheckEpoch(ctx); errors.Is(err, ErrEpochEnded) {
			cancel(err)
		}
		select {
		case <-tick.C:
		case <-ctx.Done():
		}
	}
}

// CheckEpoch returns an error if the store may not change the backend, above all because another gateway owns it or has
// written to it since the store was opened. A successful check is cached for epochCheckInterval, and concurrent callers
// share one request. It ignores the cancellation of ctx, so that a finished write can still be committed.
func (s *Store) CheckEpoch(ctx context.Context) error {
	return s.epoch.confirm(context.WithoutCancel(ctx), toWrite)
}

// CheckCurrent returns an error unless the backend has confirmed, within the last epochCheckInterval, that no other gateway
// has taken over. Call it before answering from the index, which lacks the other gateway's writes. Unlike
// [Store.CheckEpoch], it succeeds on a backend that is full or read-only.
func (s *Store) CheckCurrent(ctx context.Context) error { return s.epoch.confirm(ctx, toRead) }

// observe makes later writes outrank a generation that was found in the backend. It first confirms the claim, because a gateway
// that has been replaced must not learn its successor's generations, or its tombstones would cover the successor's writes.
func (s *Store) observe(ctx context.Context, generation uint64) error {
	if generation <= s.index.LastGeneration() {
		return nil
	}
	if err := s.CheckCurrent(ctx); err != nil {
		return err
	}
	s.index.ObserveGeneration(generation)
	return nil
}

// confirm returns the result of a check that started at most g.interval before the call.
func (g *epochGuard) confirm(ctx context.Context, a access) error {
	if g.fetch == nil {
		return nil
	}

	now := time.Now().UnixNano()
	if age := time.Duration(now - g.confirmed[a].Load()); age >= 0 && age < g.interval {
		// Renew the result early, so that a busy gateway never stalls for it.
		if age >= g.interval/2 {
			g.start()
		}
		return nil
	}

	// A check that is already running may be too old, for example if the process was suspended.
	check := g.start()
	if err := check.wait(ctx, a); err != nil || time.Duration(now-check.started) < g.interval {
		return err
	}
	return g.start().wait(ctx, a)
}

// wait returns the result of c for a kind of access.
func (c *epochCheck) wait(ctx context.Context, a access) error {
	select {
	case <-c.done:
		return c.errs[a]
	case <-ctx.Done():
		return ctx.Err()
	}
}

// start returns the running check, after starting one if there is none.
func (g *epochGuard) start() *epochCheck {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.running == nil {
		g.running = &epochCheck{started: time.Now().UnixNano(), done: make(chan struct{})}
		go g.run(g.running)
	}
	return g.running
}

// run fetches the current epoch, and records in c and g what it allows.
func (g *epochGuard) run(c *epochCheck) {
	ctx, cancel := context.WithTimeout(g.life, resolveTimeout)
	defer cancel()

	first, number, err := g.fetch(ctx)
	switch {
	case err != nil && number == 0:
		c.errs = [...]error{toRead: err, toWrite: err}
	case first != g.soleWriterSince:
		// first is the epoch since which this gateway has been the only writer, so it changes if another one intervened.
		c.errs = [...]error{toRead: ErrEpochEnded, toWrite: ErrEpochEnded}
	default:
		c.errs[toWrite] = err
	}
	for a, err := range c.errs {
		if err == nil {
			g.confirmed[a].Store(c.started)
		}
	}

	g.mu.Lock()
	defer g.mu.Unlock()
	g.running = nil
	close(c.done)
}

// close cancels the running check and waits for it.
func (g *epochGuard) close() {
	g.stop()
	g.mu.Lock()
	running := g.running
	g.mu.Unlock()
	if running != nil {
		<-running.done
	}
}
