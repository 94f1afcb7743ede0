package machine

import (
	"context"
	"errors"
	"io/fs"
	"maps"
	"os"
	"slices"

	"coffer/machine/internal/bucket"
)

// MissingPaths returns the set of those absolute paths that certainly do not exist now. It looks for a path in a bucket at the
// S3 gateway, and for any other on the disk. If the gateway does not answer, the result is valid but lacks its objects.
func (m *Machine) MissingPaths(ctx context.Context, paths ...string) (missing map[string]bool, failed error) {
	missing = make(map[string]bool)
	inBuckets := make(map[string]map[string]string) // the paths, by bucket and by their name in it
	for _, path := range paths {
		f, name, inBucket := m.Settings.BucketAt(path)
		if !inBucket {
			if _, err := os.Lstat(path); errors.Is(err, fs.ErrNotExist) {
				missing[path] = true
			}
			continue
		}
		if inBuckets[f.Bucket] == nil {
			inBuckets[f.Bucket] = make(map[string]string)
		}
		inBuckets[f.Bucket][name] = path
	}

	for name, byName := range inBuckets {
		gone, err := bucket.FindMissing(ctx, m.Settings.S3, name, slices.Collect(maps.Keys(byName)))
		failed = errors.Join(failed, err)
		for _, object := range gone {
			missing[byName[object]] = true
		}
	}
	return missing, failed
}
