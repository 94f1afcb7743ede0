package upstream

import (
	"context"
	"errors"
	"sync/atomic"

	"golang.org/x/sync/errgroup"
)

// DeleteAll deletes objects concurrently, and returns the first error. It continues after an error, unless the backend
// is unavailable.
func DeleteAll(ctx context.Context, b Backend, names []string) error {
	var group errgroup.Group
	group.SetLimit(16)

	var unavailable atomic.Bool
	for _, name := range names {
		group.Go(func() error {
			if unavailable.Load() {
				return nil
			}

			err := b.Delete(ctx, name)
			if errors.Is(err, ErrUnavailable) {
				unavailable.Store(true)
			}
			return err
		})
	}
	return group.Wait()
}
