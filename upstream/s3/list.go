package s3

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"

	"github.com/minio/minio-go/v7"

	"coffer/upstream"
)

// S3 lists keys in byte order, but Storj lists them in the order of their ciphertexts if the user manages the
// encryption. Its start-after follows the same order, so it would skip the wrong keys. A Backend therefore sorts each
// listing itself until the service has shown that it does so.
const (
	// minSortedKeys is how many keys must arrive in ascending order to rule out coincidence.
	minSortedKeys = 100

	// pageKeys is the usual number of keys in one response.
	pageKeys = 1000

	// maxUnsorted limits the memory that an unsorted listing takes to about 500 MB.
	maxUnsorted = 2_000_000
)

// List implements [upstream.Backend].
func (b *Backend) List(ctx context.Context, prefix, after string, fn func(upstream.Info) error) error {
	if b.listsSorted.Load() {
		return b.stream(ctx, prefix, after, fn)
	}

	all, err := b.collect(ctx, b.prefix+prefix)
	more := errors.Is(err, errSorted)
	if err != nil && !more {
		return fmt.Errorf("listing %q: %w", prefix, err)
	}

	for _, info := range all {
		info.Name = info.Name[len(b.prefix):]
		if info.Name <= after {
			continue
		}
		if err := ctx.Err(); err != nil {
			return err
		}
		if err := fn(info); err != nil {
			return err
		}
		after = info.Name
	}
	if more {
		return b.stream(ctx, prefix, after, fn)
	}
	return nil
}

// errSorted ends a collection that is unnecessary, because the service sorts.
var errSorted = errors.New("the listing is sorted")

// collect lists the objects under prefix and sorts them in memory, for services that return unsorted listings. The
// names in the result are full S3 keys. If the first page is full and sorted, collect returns only that page, along
// with errSorted.
func (b *Backend) collect(ctx context.Context, prefix string) ([]upstream.Info, error) {
	var all []upstream.Info
	byName := func(x, y upstream.Info) int { return strings.Compare(x.Name, y.Name) }
	err := b.do(ctx, func() error {
		all = nil
		return b.listKeys(ctx, prefix, "", func(info upstream.Info) error {
			all = append(all, info)
			switch {
			case len(all) == pageKeys && slices.IsSortedFunc(all, byName):
				return errSorted
			case len(all) > maxUnsorted:
				return fmt.Errorf("the service does not sort its listings, and has more than %d objects", maxUnsorted)
			}
			return nil
		})
	})

	// Storj treats a prefix that does not end in a slash differently: older projects sort it, and newer ones refuse it.
	folder := prefix[:strings.LastIndexByte(prefix, '/')+1]
	if responseOf(err).StatusCode == http.StatusNotImplemented && prefix != folder {
		all, err = b.collect(ctx, folder)
		return slices.DeleteFunc(all, func(i upstream.Info) bool { return !strings.HasPrefix(i.Name, prefix) }), err
	}
	if err != nil && !errors.Is(err, errSorted) {
		return nil, err
	}
	if len(all) >= minSortedKeys && prefix == folder && slices.IsSortedFunc(all, byName) {
		b.listsSorted.Store(true)
	}

	slices.SortFunc(all, byName)
	for i := 1; i < len(all); i++ {
		if all[i].Name == all[i-1].Name {
			return nil, fmt.Errorf("storage lists %q twice: %w", all[i].Name, upstream.ErrDamaged)
		}
	}
	return all, err
}

// stream implements List without buffering, for services that return sorted listings. After a failed request, it
// resumes after the last name passed to fn.
func (b *Backend) stream(ctx context.Context, prefix, after string, fn func(upstream.Info) error) error {
	// last is the key after which the next attempt continues.
	last := ""
	if after != "" {
		last = b.prefix + after
	}

	// An error from fn must not trigger a retry, so save it in fnErr and return errCallback instead.
	var fnErr error
	err := b.do(ctx, func() error {
		return b.listKeys(ctx, b.prefix+prefix, last, func(info upstream.Info) error {
			if info.Name <= last {
				return fmt.Errorf("storage lists %q after %q: %w", info.Name, last, upstream.ErrDamaged)
			}

			last = info.Name
			info.Name = info.Name[len(b.prefix):]
			if fnErr = fn(info); fnErr != nil {
				return errCallback
			}
			return nil
		})
	})

	if errors.Is(err, errCallback) {
		return fnErr
	}
	if err != nil {
		return fmt.Errorf("listing %q: %w", prefix, err)
	}
	return nil
}

// listKeys lists the bucket once, without retries and in the service's own order, passing full keys to fn.
func (b *Backend) listKeys(ctx context.Context, prefix, after string, fn func(upstream.Info) error) error {
	options := minio.ListObjectsOptions{Prefix: prefix, StartAfter: after, Recursive: true, FetchOwner: new(bool)}
	for object := range b.core.ListObjectsIter(ctx, b.bucket, options) {
		if object.Err != nil {
			return object.Err
		}
		if !strings.HasPrefix(object.Key, prefix) {
			return fmt.Errorf("storage lists %q outside of the folder: %w", object.Key, upstream.ErrDamaged)
		}

		err := fn(upstream.Info{
			Name: object.Key, Size: object.Size, ModTime: object.LastModified, ETag: unquote(object.ETag),
		})
		if err != nil {
			return err
		}
	}

	// The iterator returns no error when ctx is done.
	return ctx.Err()
}
