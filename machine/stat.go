package machine

import (
	"context"
	"errors"
	"io/fs"
	"maps"
	"os"
	"slices"

	"coffer/backup/tree"
	"coffer/machine/internal/bucket"
)

// MissingPaths returns the set of those absolute paths that certainly do not exist now. It looks for a path in a bucket at the
// S3 gateway, and for any other on the disk. If the gateway does not answer, the result is valid but lacks its objects.
func (m *Machine) MissingPaths(ctx context.Context, paths ...string) (missing map[string]bool, failed error) {
	objects, failed := m.StatObjects(ctx, paths...)
	missing = make(map[string]bool)
	for _, path := range paths {
		if _, _, inBucket := m.Settings.BucketAt(path); inBucket {
			if e, answered := objects[path]; answered && e == nil {
				missing[path] = true
			}
		} else if _, err := os.Lstat(path); errors.Is(err, fs.ErrNotExist) {
			missing[path] = true
		}
	}
	return missing, failed
}

// StatObjects asks the S3 gateway about those absolute paths that lie in a bucket. It maps each to the entry that a backup would
// see there, or to nil if there is none. After an error, the result is valid but lacks the buckets that did not answer.
func (m *Machine) StatObjects(ctx context.Context, paths ...string) (objects map[string]*tree.Entry, failed error) {
	inBuckets := make(map[string]map[string]string) // the names, by bucket and path
	for _, path := range paths {
		f, name, inBucket := m.Settings.BucketAt(path)
		if !inBucket {
			continue
		}
		if inBuckets[f.Bucket] == nil {
			inBuckets[f.Bucket] = make(map[string]string)
		}
		inBuckets[f.Bucket][path] = name
	}

	objects = make(map[string]*tree.Entry)
	for bucketName, names := range inBuckets {
		entries, err := bucket.Stat(ctx, m.Settings.S3, bucketName, slices.Collect(maps.Values(names)))
		if err != nil {
			failed = errors.Join(failed, err)
			continue
		}
		for path, name := range names {
			objects[path] = entries[name]
		}
	}
	return objects, failed
}
