package open

import (
	"context"
	"io"
	"regexp"
	"time"

	"coffer/upstream"
	"coffer/upstream/s3"
)

// targetFile is the only object of the backups outside the repositories.
const targetFile = "coffer.json"

// asOfBucket reads the backups in a versioned bucket as they were at some time. It has no objects of the S3 gateway.
type asOfBucket struct {
	reader // the bucket itself, for the methods that do not depend on the time
	view   *s3.AsOfView
}

func asOf(b *s3.Backend, at time.Time) Backend {
	// A later prune may have moved needed chunks to new packs, and the bucket may have let the old ones expire. A pack
	// cannot do harm, because a reader ignores it unless chunks are missing, and verifies each chunk.
	isPack := regexp.MustCompile(`^repo/[0-9a-f]{32}/packs/[0-9a-f]{2}/[0-9a-f]{32}$`).MatchString
	return readOnly{asOfBucket{reader: b, view: b.AsOf(at, []string{targetFile, repository}, isPack)}}
}

func (b asOfBucket) Get(ctx context.Context, name string, off, n int64) (io.ReadCloser, upstream.Info, error) {
	return b.view.Get(ctx, name, off, n)
}

func (b asOfBucket) Head(ctx context.Context, name string) (upstream.Info, error) {
	return b.view.Head(ctx, name)
}

func (b asOfBucket) List(ctx context.Context, prefix, after string, fn func(upstream.Info) error) error {
	return b.view.List(ctx, prefix, after, fn)
}
