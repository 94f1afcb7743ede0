package proxy

import (
	"context"
	"errors"

	"coffer/proxy/internal/index"
	"coffer/proxy/objects"
)

// ErrFrozen means that nothing can be changed because of [Endpoint.Freeze].
var ErrFrozen = errors.New("the S3 gateway is read-only while its objects are being moved")

// Write is like [Endpoint.WithStore] for a change that does not come from an S3 client. It fails with [ErrFrozen] during a move,
// and a move that starts later waits for it.
func (e *Endpoint) Write(ctx context.Context, do func(context.Context, *objects.Store) error) error {
	return e.WithStore(ctx, func(ctx context.Context, s *objects.Store) error {
		// Count the write before the check, so that Freeze cannot miss it.
		e.activeWrites.Add(1)
		defer e.activeWrites.Add(-1)
		if e.frozen.Load() {
			return ErrFrozen
		}
		return do(ctx, s)
	})
}

// BucketOptions returns the options of all buckets by name. It returns nil instead of blocking if the store is closed or closing.
func (e *Endpoint) BucketOptions() (all map[string]objects.BucketOptions) {
	e.ifOpen(func(s *objects.Store) {
		all = make(map[string]objects.BucketOptions)

		// After an error, closeIfStale replaces the damaged index.
		_ = s.Buckets(func(name string, b *index.Bucket) bool {
			all[name] = b.Options
			return true
		})
	})
	return all
}
