package upstream

import (
	"cmp"
	"context"
	"errors"
	"sync/atomic"

	"golang.org/x/sync/errgroup"
)

// BulkDeleter is implemented by backends that may be able to delete many objects with one request.
type BulkDeleter interface {
	// DeleteBulk makes one attempt to delete objects, and returns the names whose deletion the storage has confirmed. It
	// reports no errors, because the caller passes the other names to [Backend.Delete], which retries and explains them.
	DeleteBulk(ctx context.Context, names []string) (deleted map[string]bool)
}

// DeleteBulk calls [BulkDeleter.DeleteBulk] if b has it, and otherwise deletes nothing.
func DeleteBulk(ctx context.Context, b Backend, names []string) (deleted map[string]bool) {
	if bulk, ok := b.(BulkDeleter); ok {
		return bulk.DeleteBulk(ctx, names)
	}
	return nil
}

// DeleteEach deletes objects, in bulk if b can do so, and returns an error or nil for each name.
func DeleteEach(ctx context.Context, b Backend, names []string) []error {
	var deleted map[string]bool
	if len(names) > 1 {
		deleted = DeleteBulk(ctx, b, names)
	}
	return deleteSingly(ctx, b, names, deleted)
}

// DeleteAll deletes objects concurrently, and returns the error of the first one that fails. It continues after an error,
// unless the backend is unavailable.
func DeleteAll(ctx context.Context, b Backend, names []string) error {
	return cmp.Or(deleteSingly(ctx, b, names, nil)...)
}

// deleteSingly sends a request for each name that is not in skip. Once the backend is unavailable, the remaining names get
// that error.
func deleteSingly(ctx context.Context, b Backend, names []string, skip map[string]bool) []error {
	var group errgroup.Group
	group.SetLimit(16)

	failures := make([]error, len(names))
	var unavailable atomic.Pointer[error]
	for i, name := range names {
		if skip[name] {
			continue
		}
		group.Go(func() error {
			if err := unavailable.Load(); err != nil {
				failures[i] = *err
				return nil
			}

			err := b.Delete(ctx, name)
			if errors.Is(err, ErrUnavailable) {
				unavailable.Store(&err)
			}
			failures[i] = err
			return nil
		})
	}
	_ = group.Wait() // the errors are in failures
	return failures
}
