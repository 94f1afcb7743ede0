package bucket

import (
	"context"
	"fmt"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/s3utils"

	"coffer/internal/config"
)

// Create creates a bucket, unless it exists. It uses the first access key of g that may change the bucket.
func Create(ctx context.Context, g config.S3, name string) error {
	c, err := connect(ctx, g, name, true)
	if err != nil {
		return err
	}
	return c.create(ctx)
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

// CheckName returns an error unless name is valid for a new bucket.
func CheckName(name string) error {
	if s3utils.CheckValidBucketNameStrict(name) != nil {
		return fmt.Errorf(`%q is not a name for a bucket: use 3 to 63 lower-case letters, digits, "-" and "."`, name)
	}
	return nil
}
