package s3

import (
	"context"
	"slices"
	"strings"

	"github.com/minio/minio-go/v7"
)

// DeleteBulk implements [upstream.BulkDeleter] with one DeleteObjects request for each 1,000 names. It leaves out locked
// objects, whose versions [Backend.Delete] has to look up.
func (b *Backend) DeleteBulk(ctx context.Context, names []string) (deleted map[string]bool) {
	var objects []minio.ObjectInfo
	for _, name := range names {
		if key, err := b.key(name); err == nil && !b.locks(name) {
			objects = append(objects, minio.ObjectInfo{Key: key})
		}
	}
	results, err := b.core.RemoveObjectsWithIter(ctx, b.bucket, slices.Values(objects), minio.RemoveObjectsOptions{})
	if err != nil {
		return nil
	}

	// Only an explicit success counts, because minio-go omits the keys that have failed with certain codes.
	deleted = make(map[string]bool, len(objects))
	for result := range results {
		if name, ours := strings.CutPrefix(result.ObjectName, b.prefix); ours && result.Err == nil {
			deleted[name] = true
		}
	}
	return deleted
}
