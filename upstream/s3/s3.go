// Package s3 stores objects in a bucket of an S3 service.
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

	"coffer/upstream"
)

// Backend is an [upstream.ObjectBackend] in a bucket of an S3 service. It repeats failed
// requests if that is safe.
//
// Every read verifies a sealed object, so uploads use the cheapest checksum that is safe. This is a CRC32C if the body
// can be read twice; a service that refuses it gets an MD5 instead. Other bodies are protected by TLS. Over
// plain HTTP, they get a CRC32C in a trailer if the service verifies it, and otherwise signed chunks (SHA-256).
type Backend struct {
	core     minio.Core
	class    string // storage class
	lock     Lock
	bucket   string
	prefix   string
	region   string
	retry    upstream.RetryPolicy
	maxCopy  int64
	refused  atomic.Uint32 // features; see negotiate
	verifies atomic.Bool   // the service has returned the checksum of an upload
}

// New returns the bucket of c. It reads the access key, and sends no request.
func New(c Config) (_ *Backend, err error) {
	defer upstream.Describe(&err, "s3 bucket %q at %s", c.Bucket, c.Endpoint)
	u, err := url.Parse(c.Endpoint)
	if err != nil {
		return nil, err
	}
	creds, err := findCredentials(c)
	if err != nil {
		return nil, err
	}
	transport, err := newTransport(c)
	if err != nil {
		return nil, err
	}
	core, err := minio.NewCore(u.Host, &minio.Options{
		Creds:      creds,
		Secure:     u.Scheme == "https",
		Transport:  locator{transport},
		Region:     c.Region,
		MaxRetries: 1, // this package knows which requests may be repeated
	})
	if err != nil {
		return nil, err
	}
	return &Backend{
		core: *core, class: c.Class, lock: c.Lock, bucket: c.Bucket, prefix: c.Prefix, region: c.Region,
		retry: upstream.RetryPolicy{Retries: max(cmp.Or(c.Retries, upstream.DefaultRetries), 0), Log: c.Log}, maxCopy: maxCopy,
	}, nil
}

// Open returns an error if the bucket does not exist or cannot be read.
func (s *Backend) Open(ctx context.Context) error { return s.check(ctx, false) }

// Create creates the bucket, unless it exists.
func (s *Backend) Create(ctx context.Context) error { return s.check(ctx, true) }

// Close implements [upstream.Backend]. Idle connections expire.
func (s *Backend) Close() error { return nil }

func (s *Backend) check(ctx context.Context, create bool) error {
	err := s.do(ctx, func() error {
		ok, err := s.core.BucketExists(ctx, s.bucket)
		if err == nil && !ok {
			return errNoBucket
		}
		return err
	})
	if errors.Is(err, errNoBucket) && create {
		err = s.do(ctx, func() error {
			return s.core.MakeBucket(ctx, s.bucket, minio.MakeBucketOptions{Region: s.region, ObjectLocking: s.lock.Mode != ""})
		})
		var answer minio.ErrorResponse
		if errors.As(err, &answer) && answer.Code == minio.BucketAlreadyOwnedByYou {
			err = nil
		}
	}
	if err == nil && s.lock.Mode != "" {
		err = s.checkLock(ctx)
	}
	if err != nil {
		return fmt.Errorf("s3 bucket %q at %s: %w", s.bucket, s.core.EndpointURL(), err)
	}
	return nil
}

// Limits of S3.
const (
	maxCopy  = 5 << 30  // maximum size for a copy with one request
	partSize = 16 << 20 // for bodies of unknown size
)

// key returns the name of an object in the bucket.
func (s *Backend) key(name string) (string, error) {
	if err := upstream.CheckName(name); err != nil {
		return "", err
	}
	if len(s.prefix)+len(name) > upstream.MaxName {
		return "", fmt.Errorf("object name of %d bytes with its prefix, want at most %d", len(s.prefix)+len(name), upstream.MaxName)
	}
	return s.prefix + name, nil
}

func (s *Backend) ListsLate() bool { return false }

func (s *Backend) Free(context.Context) (int64, error) { return math.MaxInt64, nil }

func (s *Backend) Head(ctx context.Context, name string) (info upstream.Info, err error) {
	err = s.retry.Do(ctx, upstream.RetryAlways, func() error {
		info, err = s.stat(ctx, name)
		return err
	})
	return info, err
}

// stat is one attempt of Head.
func (s *Backend) stat(ctx context.Context, name string) (upstream.Info, error) {
	key, err := s.key(name)
	var found minio.ObjectInfo
	if err == nil {
		found, err = s.core.StatObject(ctx, s.bucket, key, minio.StatObjectOptions{})
		err = classify(ctx, err)
	}
	if err == nil && found.Size < 0 {
		err = fmt.Errorf("storage gives no size: %w", upstream.ErrDamaged)
	}
	if err != nil {
		return upstream.Info{}, fmt.Errorf("describing %q: %w", name, err)
	}
	return s3Info(name, found), nil
}

// s3Info converts the description of an object. Meta contains only the metadata that coffer has stored.
func s3Info(name string, found minio.ObjectInfo) upstream.Info {
	info := upstream.Info{Name: name, Size: found.Size, ModTime: found.LastModified, ETag: unquote(found.ETag), Meta: make(map[string]string)}
	for k, v := range found.UserMetadata {
		info.Meta[strings.ToLower(k)] = v
	}
	return info
}

func unquote(etag string) string { return strings.Trim(etag, `"`) }

func (s *Backend) List(ctx context.Context, prefix, after string, fn func(upstream.Info) error) error {
	last := s.prefix + after
	if after == "" {
		last = ""
	}
	var called error // of fn
	err := s.do(ctx, func() error {
		noOwner := false
		for o := range s.core.ListObjectsIter(ctx, s.bucket, minio.ListObjectsOptions{
			Prefix: s.prefix + prefix, StartAfter: last, Recursive: true, FetchOwner: &noOwner,
		}) {
			if o.Err != nil {
				return o.Err
			}
			if last != "" && o.Key <= last || !strings.HasPrefix(o.Key, s.prefix+prefix) {
				return fmt.Errorf("storage lists %q after %q, in the wrong order or outside the folder: %w", o.Key, last, upstream.ErrDamaged)
			}
			last = o.Key // another attempt continues here
			info := upstream.Info{Name: o.Key[len(s.prefix):], Size: o.Size, ModTime: o.LastModified, ETag: unquote(o.ETag)}
			if called = fn(info); called != nil {
				return errCallback
			}
		}
		return ctx.Err() // the iterator returns no error when ctx is done
	})
	if errors.Is(err, errCallback) {
		return called
	}
	if err != nil {
		return fmt.Errorf("listing %q: %w", prefix, err)
	}
	return nil
}

func (s *Backend) Delete(ctx context.Context, name string) error {
	key, err := s.key(name)
	var version string
	if err == nil && s.locks(name) {
		version, err = s.removable(ctx, key)
	}
	remove := func() error {
		return s.core.RemoveObject(ctx, s.bucket, key, minio.RemoveObjectOptions{VersionID: version})
	}
	if err == nil {
		err = s.do(ctx, remove)
	}
	if version != "" && IsDenied(err) { // some access keys may hide objects, but not delete versions
		version = ""
		err = s.do(ctx, remove)
	}
	if err != nil && !errors.Is(err, upstream.ErrNotExist) {
		return fmt.Errorf("deleting %q: %w", name, err)
	}
	return nil
}
