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
	var g errgroup.Group
	g.SetLimit(16)
	var away atomic.Bool
	for _, name := range names {
		g.Go(func() (err error) {
			if !away.Load() {
				err = b.Delete(ctx, name)
				away.CompareAndSwap(false, errors.Is(err, ErrUnavailable))
			}
			return err
		})
	}
	return g.Wait()
}
