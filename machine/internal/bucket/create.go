package bucket

import (
	"context"
	"fmt"

	"github.com/minio/minio-go/v7"

	"coffer/internal/config"
)

// Create creates a bucket, unless it exists. It uses the first access key that has write permission for the bucket.
func Create(ctx context.Context, settings config.S3, name string) (created bool, err error) {
	c, err := connect(ctx, settings, name, forWriting)
	if err != nil {
		return false, err
	}
	return !c.exists, c.create(ctx)
}

// create creates the bucket of c, unless it exists.
func (c *client) create(ctx context.Context) error {
	if c.exists {
		return nil
	}
	if err := c.MakeBucket(ctx, c.bucket, minio.MakeBucketOptions{}); err != nil {
		return fmt.Errorf("creating bucket %q: %w", c.bucket, err)
	}
	return nil
}
