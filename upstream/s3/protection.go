package s3

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"time"

	"github.com/minio/minio-go/v7"

	"coffer/upstream"
)

// HasObjectLock reports whether the bucket was created with object lock. It returns false if the service does not
// implement the feature or the access key lacks permission to read the setting.
func (b *Backend) HasObjectLock(ctx context.Context) (bool, error) {
	err := b.checkLock(ctx)
	if IsRefusal(err) {
		return false, nil
	}
	return err == nil, err
}

// KeepsVersions reports whether versioning is or was enabled for the bucket. It returns false if the service does not
// implement versioning. If the access key lacks permission to read the setting, the error satisfies [IsDenied].
func (b *Backend) KeepsVersions(ctx context.Context) (bool, error) {
	var versioning minio.BucketVersioningConfiguration
	err := b.do(ctx, func() (err error) {
		versioning, err = b.core.GetBucketVersioning(ctx, b.bucket)
		return err
	})
	if IsRefusal(err) && !IsDenied(err) {
		return false, nil
	}
	if err != nil {
		return false, fmt.Errorf("asking whether the bucket keeps versions: %w", err)
	}
	return versioning.Enabled() || versioning.Suspended(), nil
}

// IsRefusal reports whether err means that the service understood the request and rejected it permanently.
func IsRefusal(err error) bool {
	status := responseOf(err).StatusCode
	rejected := (status >= 400 && status < 500) || status == http.StatusNotImplemented
	return rejected && !errors.Is(err, upstream.ErrUnavailable) && !errors.Is(err, upstream.ErrDenied)
}

const (
	// accessTest is the object that CanDestroy uses, below [Lock.Prefix] so that the same permissions apply to it as to
	// the backups.
	accessTest = "access-test"

	// accessTestLock is longer than the clock skew that S3 tolerates.
	accessTestLock = 20 * time.Minute
)

// CanDestroy reports whether the access key was able to destroy a newly written object. It uploads a test object in
// the configured lock mode and tries to delete that version, first normally and then by bypassing governance mode.
//
// A false result proves nothing, because the service may offer other ways to destroy a version.
func (b *Backend) CanDestroy(ctx context.Context) (_ bool, err error) {
	defer upstream.WrapError(&err, "testing whether the access key can destroy backups")

	key := b.prefix + b.lock.Prefix + accessTest
	options := minio.PutObjectOptions{SendContentMd5: true}
	if b.lock.Mode != "" {
		options.Mode = b.lock.mode()
		options.RetainUntilDate = time.Now().Add(accessTestLock).UTC().Truncate(time.Second)
	}

	var stored minio.UploadInfo
	err = b.do(ctx, func() (err error) {
		const text = "coffer tests whether this access key can destroy backups.\n"
		stored, err = b.core.Client.PutObject(ctx, b.bucket, key, strings.NewReader(text), int64(len(text)), options)
		return err
	})
	if err != nil {
		return false, fmt.Errorf("writing: %w", err)
	}

	remove := func(o minio.RemoveObjectOptions) (removed bool, err error) {
		err = b.do(ctx, func() error { return b.core.RemoveObject(ctx, b.bucket, key, o) })
		if IsRefusal(err) {
			return false, nil
		}
		return err == nil, err
	}

	// Without versions, overwriting destroys an object as well as deleting does.
	if stored.VersionID == "" || stored.VersionID == "null" {
		_, err := remove(minio.RemoveObjectOptions{})
		return true, err
	}

	for _, bypass := range []bool{false, true} {
		removed, err := remove(minio.RemoveObjectOptions{VersionID: stored.VersionID, GovernanceBypass: bypass})
		if removed || err != nil {
			return removed, err
		}
	}

	// Hide the object if possible, so that a lifecycle rule frees it.
	_, err = remove(minio.RemoveObjectOptions{})
	return false, err
}
