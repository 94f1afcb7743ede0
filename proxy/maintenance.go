package proxy

import (
	"context"
	"time"

	"coffer/proxy/internal/index"
	"coffer/proxy/internal/s3"
	"coffer/proxy/objects"
)

var errFrozen = s3.ErrSlowDown.WithMessage("The objects are read-only while they are being moved. Try again later.")

// Damage lists the lost object versions and foreign files on the target. Long lists are truncated.
type Damage struct {
	Lost    []index.Name
	Foreign []string // see [objects.Store.Foreign]
}

// WithStore calls do with the open store, once its index is complete, and a context that is canceled when the gateway closes.
func (e *Endpoint) WithStore(ctx context.Context, do func(context.Context, *objects.Store) error) error {
	e.storeInUse.RLock()
	defer e.storeInUse.RUnlock()

	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	detach := context.AfterFunc(e.shutdownCtx, cancel)
	defer detach()

	s, err := e.store(ctx)
	if err != nil {
		return err
	}
	if err := s.AwaitTakeover(ctx); err != nil {
		return err
	}
	return do(ctx, s)
}

// Check looks for missing or damaged objects in the backend, and returns the damage that remains. It reads the content
// only of the selected versions. If giveUp is set, it deletes unrecoverable objects and unrecognized files (see
// [objects.Store.Foreign]).
func (e *Endpoint) Check(ctx context.Context, verify objects.Subset, giveUp bool) (damage Damage, err error) {
	err = e.WithStore(ctx, func(ctx context.Context, s *objects.Store) (err error) {
		if err := s.Compare(ctx, verify); err != nil {
			return err
		}
		if giveUp {
			if err := s.GiveUp(ctx); err != nil {
				return err
			}
		}

		damage.Foreign = s.Foreign()
		damage.Lost, err = s.Lost()
		return err
	})
	return damage, err
}

// Damage returns the damage found by earlier checks and reads. It never blocks, so the result is empty while the
// store is closed or closing.
func (e *Endpoint) Damage() (damage Damage) {
	e.ifOpen(func(s *objects.Store) {
		// After an error, closeIfStale replaces the damaged index.
		damage.Lost, _ = s.Lost()
		damage.Foreign = s.Foreign()
	})
	return damage
}

// Buckets returns the sorted names of all buckets in the index. It returns nil instead of blocking if the store is
// closed or closing.
func (e *Endpoint) Buckets() (names []string) {
	e.ifOpen(func(s *objects.Store) {
		// After an error, closeIfStale replaces the damaged index.
		_ = s.Buckets(func(name string, _ *index.Bucket) bool {
			names = append(names, name)
			return true
		})
	})
	return names
}

// IsFrozen reports whether [Endpoint.Freeze] is in effect.
func (e *Endpoint) IsFrozen() bool { return e.frozen.Load() }

// ifOpen is like [Endpoint.ifServing], but also skips a store that is still rebuilding its index.
func (e *Endpoint) ifOpen(do func(*objects.Store)) {
	e.ifServing(func(s *objects.Store) {
		if !s.IsTakingOver() {
			do(s)
		}
	})
}

// ifServing calls do with the store, unless the store is not open or is being closed.
func (e *Endpoint) ifServing(do func(*objects.Store)) {
	if !e.storeInUse.TryRLock() {
		return
	}
	defer e.storeInUse.RUnlock()

	if s := e.openedStore.Load(); s != nil {
		do(s)
	}
}

// Freeze rejects new writes with a retryable error and waits for those in progress to finish. Reads are unaffected.
// Even if Freeze fails, writes are rejected until [Endpoint.Thaw] is called.
func (e *Endpoint) Freeze(ctx context.Context) error {
	e.frozen.Store(true)
	for e.activeWrites.Load() > 0 {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(10 * time.Millisecond):
		}
	}
	return nil
}

// Thaw allows writes again after [Endpoint.Freeze].
func (e *Endpoint) Thaw() { e.frozen.Store(false) }
