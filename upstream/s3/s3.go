// Package s3 implements a backend for S3-compatible services on top of minio-go. It adapts at run time to services
// that lack checksums, conditional writes or sorted listings, and supports object lock ([Lock]) and point-in-time
// reads of versioned buckets ([AsOfView]).
package s3

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"net/url"
	"strings"
	"sync/atomic"

	"github.com/minio/minio-go/v7"

	"coffer/internal/errhint"
	"coffer/upstream"
)

// Backend is an [upstream.ObjectBackend] in an S3 bucket. It retries failed requests where that is safe.
//
// Because encrypted objects are authenticated on every read, uploads use the cheapest safe checksum. A body that can
// be read twice gets a CRC32C, or an MD5 if the service rejects that. Streams rely on TLS or, over plain HTTP, get a
// trailing CRC32C if the service verifies it and SHA-256 signed chunks otherwise. In a bucket with object lock, every
// upload and part has a checksum; see [Backend.needsChecksums].
type Backend struct {
	core        minio.Core
	transport   *transport
	class       string // storage class
	lock        Lock
	bucket      string
	prefix      string
	region      string
	retry       upstream.RetryPolicy
	maxCopy     int64
	refused     atomic.Uint32 // features; see negotiate
	echoesCRC   atomic.Bool   // the service has returned the checksum of an upload
	listsSorted atomic.Bool   // the service has shown that it lists in byte order

	bucketLock       atomic.Pointer[bool] // the answer of mayHaveObjectLock; nil until there is one
	demandsChecksums atomic.Bool          // the service has refused an upload for lacking a checksum
}

// New returns the backend for c. It reads no file and sends no request.
func New(c Config) (_ *Backend, err error) {
	defer upstream.WrapError(&err, "s3 bucket %q at %s", c.Bucket, c.Endpoint)

	u, err := url.Parse(c.Endpoint)
	if err != nil {
		return nil, err
	}
	creds, err := findCredentials(c)
	if err != nil {
		return nil, err
	}

	transport := newTransport(c)
	core, err := minio.NewCore(u.Host, &minio.Options{
		Creds:      creds,
		Secure:     u.Scheme == "https",
		Transport:  lifecycleRecorder{regionFallback{sharedRegions{transport}}},
		Region:     c.Region,
		MaxRetries: 1, // this package knows which requests may be repeated
	})
	if err != nil {
		return nil, err
	}

	retries := max(cmp.Or(c.Retries, upstream.DefaultRetries), 0)
	return &Backend{
		core:      *core,
		transport: transport,
		class:     c.Class,
		lock:      c.Lock,
		bucket:    c.Bucket,
		prefix:    c.Prefix,
		region:    c.Region,
		retry:     upstream.RetryPolicy{Retries: retries, Log: c.Log},
		maxCopy:   maxCopy,
	}, nil
}

// Open returns an error if the bucket does not exist or cannot be read.
func (b *Backend) Open(ctx context.Context) error { return b.check(ctx, false) }

// Create is the same as Open, because a prefix needs no preparation. It never creates the bucket: a mistyped name would
// send the backups to a bucket that lacks the intended lock, policy and region, and that the user does not know of.
func (b *Backend) Create(ctx context.Context) error { return b.Open(ctx) }

// IsMinIO reports whether an earlier response has named MinIO as its server. A reverse proxy may hide that.
func (b *Backend) IsMinIO() bool { return b.transport.sawMinIO.Load() }

// Close implements [upstream.Backend]. It does nothing, because idle connections expire on their own.
func (b *Backend) Close() error { return nil }

// check verifies that the bucket exists and, if a lock mode is configured, that it has object lock enabled. If create
// is set, a missing bucket is created.
func (b *Backend) check(ctx context.Context, create bool) (err error) {
	defer upstream.WrapError(&err, "s3 bucket %q at %s", b.bucket, b.core.EndpointURL())

	err = b.do(ctx, func() error { return b.probe(ctx) })
	if errors.Is(err, ErrNoBucket) && create {
		err = b.createBucket(ctx)
	}
	if errors.Is(err, ErrNoBucket) {
		return errhint.With(err, NoBucketHint)
	}
	if err != nil {
		return err
	}

	if b.lock.Mode == "" {
		return nil
	}
	return b.checkLock(ctx)
}

// probe lists one key below the prefix. HeadBucket would not do, because its errors have no body that tells a wrong
// secret from a missing permission, and because it fails for an access key that is limited to the prefix.
func (b *Backend) probe(ctx context.Context) error {
	options := minio.ListObjectsOptions{Prefix: b.prefix, Recursive: true, MaxKeys: 1, FetchOwner: new(bool)}
	for first := range b.core.ListObjectsIter(ctx, b.bucket, options) {
		if responseOf(first.Err).Code == minio.NoSuchBucket {
			return ErrNoBucket
		}
		return first.Err
	}

	// The iterator returns no error when ctx is done.
	return ctx.Err()
}

// createBucket creates the bucket, and also succeeds if the same account has just created it.
func (b *Backend) createBucket(ctx context.Context) error {
	options := minio.MakeBucketOptions{Region: b.region, ObjectLocking: b.lock.Mode != ""}
	err := b.do(ctx, func() error { return b.core.MakeBucket(ctx, b.bucket, options) })
	if responseOf(err).Code == minio.BucketAlreadyOwnedByYou {
		return nil
	}
	return err
}

const (
	// maxCopy is the most that one request copies. Amazon allows 5 GiB, but Backblaze only 5 GB.
	maxCopy = 4 << 30

	// usualPartSize is the size of the parts into which a body of unknown size is split; see partSizeFor.
	usualPartSize = 16 << 20
)

// key validates an object name and returns its full S3 key, including the backend's prefix.
func (b *Backend) key(name string) (string, error) {
	if err := upstream.CheckName(name); err != nil {
		return "", err
	}

	key := b.prefix + name
	if len(key) > upstream.MaxName {
		return "", fmt.Errorf("object name of %d bytes with its prefix, want at most %d", len(key), upstream.MaxName)
	}
	return key, nil
}

func (b *Backend) EventuallyConsistent() bool { return false }

func (b *Backend) Parity() upstream.Parity { return nil }

func (b *Backend) Free(context.Context) (int64, error) { return math.MaxInt64, nil }

func (b *Backend) Head(ctx context.Context, name string) (info upstream.Info, err error) {
	err = b.retry.Do(ctx, upstream.RetryAlways, func() error {
		info, err = b.stat(ctx, name, "")
		return err
	})
	return info, err
}

// stat returns the metadata of the given version of an object. An empty version means the current one. Unlike
// [Backend.Head], it does not retry.
func (b *Backend) stat(ctx context.Context, name, version string) (_ upstream.Info, err error) {
	defer upstream.WrapError(&err, "describing %q", name)

	key, err := b.key(name)
	if err != nil {
		return upstream.Info{}, err
	}

	found, err := b.headObject(ctx, key, version)
	if err != nil {
		return upstream.Info{}, classify(ctx, err)
	}
	if found.Size < 0 {
		return upstream.Info{}, fmt.Errorf("storage returned no size: %w", upstream.ErrDamaged)
	}
	return s3Info(name, found), nil
}

// headObject sends a HEAD request for a version of the object with the given full key.
func (b *Backend) headObject(ctx context.Context, key, version string) (minio.ObjectInfo, error) {
	found, err := b.core.StatObject(ctx, b.bucket, key, minio.StatObjectOptions{VersionID: version})
	return found, b.explainHead(ctx, key, version, err)
}

// s3Info converts the description of an object. Meta contains only the metadata that coffer has stored.
func s3Info(name string, found minio.ObjectInfo) upstream.Info {
	meta := make(map[string]string)
	for key, value := range found.UserMetadata {
		meta[strings.ToLower(key)] = value
	}
	return upstream.Info{
		Name:    name,
		Size:    found.Size,
		ModTime: found.LastModified,
		ETag:    unquote(found.ETag),
		Meta:    meta,
	}
}

func unquote(etag string) string { return strings.Trim(etag, `"`) }

func (b *Backend) Delete(ctx context.Context, name string) error {
	err := b.delete(ctx, name)
	if err != nil && !errors.Is(err, upstream.ErrNotExist) {
		return fmt.Errorf("deleting %q: %w", name, err)
	}
	return nil
}

// delete deletes the named object. For objects that use S3 object lock, it tries to remove the current version
// permanently. If the lock or the access key forbids that, it adds a delete marker instead.
func (b *Backend) delete(ctx context.Context, name string) error {
	key, err := b.key(name)
	if err != nil {
		return err
	}
	remove := func(version string) error {
		options := minio.RemoveObjectOptions{VersionID: version}
		return b.do(ctx, func() error { return b.core.RemoveObject(ctx, b.bucket, key, options) })
	}
	if !b.locks(name) {
		return remove("")
	}

	version, err := b.removableVersion(ctx, key)
	if err != nil {
		return err
	}
	err = remove(version)

	// Some access keys may hide objects, but not delete versions.
	if version != "" && IsDenied(err) {
		return remove("")
	}
	return err
}
