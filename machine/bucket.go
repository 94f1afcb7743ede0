package machine

import (
	"context"
	"fmt"
	"slices"

	"github.com/minio/minio-go/v7/pkg/s3utils"

	"coffer/internal/config"
	"coffer/machine/internal/bucket"
)

// CreateBucket creates a bucket on the S3 endpoint if it does not exist. It authenticates with the access key named
// after the bucket, which also proves that the key works.
func (m *Machine) CreateBucket(ctx context.Context, name string) (created bool, err error) {
	endpoint := m.Settings.S3
	isOther := func(key config.S3Key) bool { return key.AccessKey != name }
	endpoint.Keys = slices.DeleteFunc(slices.Clone(endpoint.Keys), isOther)
	return bucket.Create(ctx, endpoint, name)
}

// CheckBucketName returns an error unless name is valid for a new bucket.
func CheckBucketName(name string) error {
	if s3utils.CheckValidBucketNameStrict(name) != nil {
		return fmt.Errorf(`%q is not a valid bucket name: use 3 to 63 lower-case letters, digits, "-" and "."`, name)
	}
	return nil
}
