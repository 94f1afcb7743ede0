package objects

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"go.uber.org/zap"

	"coffer/proxy/internal/index"
	"coffer/seal"
	"coffer/upstream"
)

// maxSettings is the maximum size of the sealed settings of a bucket, in bytes.
const maxSettings = 1 << 20

// Bucket returns the settings of a bucket. During a takeover, its first call for a bucket asks the backend.
func (s *Store) Bucket(name string) (*index.Bucket, error) {
	if err := s.catchUpUnlocked(name, ""); err != nil {
		return nil, err
	}
	return s.index.Bucket(name)
}

// KnownBucket is like [Store.Bucket] for a name that anyone may have invented, and that must therefore cost no request. During a
// takeover, it returns [ErrRebuilding] unless the index has objects in that bucket.
func (s *Store) KnownBucket(name string) (*index.Bucket, error) {
	if s.isBehind(name, "") {
		if empty, err := s.index.Empty(name); err != nil || empty {
			return nil, cmp.Or(err, ErrRebuilding)
		}
	}
	return s.Bucket(name)
}

// Buckets calls fn for each bucket in name order, until fn returns false.
func (s *Store) Buckets(fn func(name string, b *index.Bucket) bool) error {
	if err := s.awaitTakeoverFor(s.epoch.life, maxTakeoverWait); err != nil {
		return err
	}
	return s.index.Buckets(fn)
}

// HasBuckets reports whether there is any bucket.
func (s *Store) HasBuckets() (bool, error) {
	all, err := s.allBuckets()
	return len(all) > 0, err
}

// CreateBucket creates a bucket, or returns ErrBucketExists. The tags are as for [Store.SetBucketTags].
func (s *Store) CreateBucket(ctx context.Context, name, tags string) error {
	if err := checkBucketTags(tags); err != nil {
		return err
	}
	return s.withBucket(ctx, name, func(loc location, old *index.Bucket) error {
		if old != nil {
			return ErrBucketExists
		}
		return s.putBucket(ctx, loc, &index.Bucket{Created: time.Now().UnixNano(), Tags: tags})
	})
}

// withBucket locks the named bucket's settings and passes them to the callback. The settings are nil if the bucket
// does not exist.
func (s *Store) withBucket(ctx context.Context, name string, do func(loc location, b *index.Bucket) error) error {
	if err := s.catchUpUnlocked(name, ""); err != nil {
		return err
	}
	loc, err := s.locate(name, "", "")
	if err != nil {
		return err
	}
	return s.locked(ctx, loc, func() error {
		b, err := s.index.Bucket(name)
		if err != nil && !errors.Is(err, index.ErrNoBucket) {
			return err
		}
		return do(loc, b)
	})
}

// UpdateBucket lets change edit the settings of a bucket, and stores them in the backend unless it fails. The error is
// [seal.ErrTooLarge] if they exceed 1 MiB.
func (s *Store) UpdateBucket(ctx context.Context, name string, change func(*index.Bucket) error) error {
	return s.withBucket(ctx, name, func(loc location, b *index.Bucket) error {
		if b == nil {
			return index.ErrNoBucket
		}
		if err := change(b); err != nil {
			return err
		}
		return s.putBucket(ctx, loc, b)
	})
}

// SetVersioning sets a bucket's versioning status, which must be Enabled or Suspended.
func (s *Store) SetVersioning(ctx context.Context, name, status string) error {
	return s.UpdateBucket(ctx, name, func(b *index.Bucket) error {
		if b.Options.ObjectLock && status != "Enabled" {
			return ErrLockPermanent
		}
		b.Versioning = status
		return nil
	})
}

// MaxBucketTags is the maximum size of [index.Bucket.Tags] in bytes.
const MaxBucketTags = 3 << 10

func checkBucketTags(tags string) error {
	if len(tags) > MaxBucketTags {
		return fmt.Errorf("tags of %d bytes: %w", len(tags), seal.ErrTooLarge)
	}
	return nil
}

// SetBucketTags replaces the tags of a bucket. It returns seal.ErrTooLarge if they exceed [MaxBucketTags].
func (s *Store) SetBucketTags(ctx context.Context, name, tags string) error {
	if err := checkBucketTags(tags); err != nil {
		return err
	}
	return s.UpdateBucket(ctx, name, func(b *index.Bucket) error {
		b.Tags = tags
		return nil
	})
}

// putBucket saves the bucket settings b in a new backend file and deletes the old file. It updates b.Generation, the
// file's sequence number. On entry, that field must identify the old file, or be 0 for a new bucket. The caller must
// hold the bucket's lock.
func (s *Store) putBucket(ctx context.Context, loc location, b *index.Bucket) (err error) {
	previous := b.Generation
	b.Format = index.BucketFormat
	b.Generation, err = s.index.NextGeneration()
	if err != nil {
		return err
	}
	plain, err := b.Marshal()
	if err != nil {
		return fmt.Errorf("encoding a bucket: %w", err)
	}

	name := loc.file(b.Generation)
	sealed := s.keys.SealFenced(name, plain)
	if len(sealed) > maxSettings {
		return fmt.Errorf("settings of %d bytes: %w", len(sealed), seal.ErrTooLarge)
	}
	send := func(ctx context.Context) error {
		_, err := s.backend.Put(ctx, name, bytes.NewReader(sealed), int64(len(sealed)), upstream.PutOptions{})
		return err
	}
	updateIndex := func(c *index.Batch) { c.PutBucket(loc.bucket, b) }
	if err := s.write(ctx, loc.intent(b.Generation), send, updateIndex); err != nil {
		return err
	}

	// The write succeeded, so leave a failed deletion for Maintain to retry.
	if previous != 0 {
		_ = s.deleteFiles(ctx, loc, []uint64{previous})
	}
	return nil
}

// upgradeBuckets rewrites the settings of earlier formats, so that older releases stop even if the claim is lost. It waits for a complete
// comparison, because it would otherwise overwrite newer settings that the index lacks.
func (s *Store) upgradeBuckets(ctx context.Context) error {
	buckets, err := s.allBuckets()
	if err != nil || !s.compared.Load() {
		return err
	}
	for name := range buckets {
		err := s.withBucket(ctx, name, func(loc location, b *index.Bucket) error {
			if b == nil || b.Format >= index.BucketFormat {
				return nil
			}
			return s.putBucket(ctx, loc, b)
		})
		if err != nil {
			return fmt.Errorf("upgrading the settings of bucket %q: %w", name, err)
		}
	}
	return nil
}

// readBucket reads the settings of a bucket from the backend, and heals their file if parity can repair it.
func (s *Store) readBucket(ctx context.Context, name string) (b *index.Bucket, err error) {
	err = s.readOrHeal(ctx, name, func(ctx context.Context) error {
		b, err = s.readBucketOnce(ctx, name)
		return err
	})
	return b, err
}

// readSealed returns the plaintext of a file of at most limit bytes that is bound to its name.
func (s *Store) readSealed(ctx context.Context, name string, limit int64) ([]byte, error) {
	body, _, err := s.backend.Get(ctx, name, 0, limit)
	if err != nil {
		return nil, err
	}
	defer body.Close()
	sealed, err := io.ReadAll(body)
	if err != nil {
		return nil, err
	}
	return s.keys.Open(name, sealed)
}

func (s *Store) readBucketOnce(ctx context.Context, name string) (*index.Bucket, error) {
	plain, err := s.readSealed(ctx, name, maxSettings)
	if err != nil {
		return nil, err
	}
	b := new(index.Bucket)
	if err := b.Unmarshal(plain); err != nil {
		return nil, fmt.Errorf("settings of a bucket: %w", seal.ErrCorrupt)
	}
	return b, nil
}

// DeleteBucket deletes an empty bucket and its unfinished uploads.
func (s *Store) DeleteBucket(ctx context.Context, name string) error {
	if err := s.awaitTakeoverFor(ctx, maxTakeoverWait); err != nil {
		return err
	}
	return s.withBucket(ctx, name, func(loc location, b *index.Bucket) error {
		if b == nil {
			return index.ErrNoBucket
		}

		// Refuse early, without waiting for writers.
		if err := s.checkEmpty(name); err != nil {
			return err
		}
		if err := s.removeBucket(ctx, loc, b); err != nil {
			return err
		}

		// Do this outside removeBucket's lock to avoid a deadlock: completing an upload takes the upload's lock
		// before the bucket's.
		inBucket := func(bucket string, _ *index.Upload) bool { return bucket == name }
		if err := s.endUploads(ctx, inBucket); err != nil {
			s.log.Warn("uploads of a deleted bucket will be removed later", zap.Error(err))
		}
		return nil
	})
}

// checkEmpty returns ErrNotEmpty if a bucket contains a version.
func (s *Store) checkEmpty(bucket string) error {
	empty, err := s.index.Empty(bucket)
	if err != nil {
		return err
	}
	if !empty {
		return ErrNotEmpty
	}
	return nil
}

// removeBucket waits for writes to the bucket to finish and then removes it if it is empty.
func (s *Store) removeBucket(ctx context.Context, loc location, b *index.Bucket) error {
	lock := s.bucketLock(loc.bucket)
	lock.Lock()
	defer lock.Unlock()

	if err := s.checkEmpty(loc.bucket); err != nil {
		return err
	}
	const lost = false
	files, err := s.allFiles(ctx, loc, b.Generation, lost)
	if err != nil {
		return err
	}

	remove := func(ctx context.Context) error { return s.deleteFiles(ctx, loc, files) }
	updateIndex := func(c *index.Batch) {
		c.DropBucket(loc.bucket)
		s.addOwnTombstone(c, loc)
	}
	return s.write(ctx, loc.intent(noNewFile), remove, updateIndex)
}

// List returns a page of the objects in a bucket.
func (s *Store) List(ctx context.Context, bucket string, q index.Query) (index.Page, error) {
	if err := s.prepareListing(ctx, bucket); err != nil {
		return index.Page{}, err
	}
	return s.index.List(bucket, q)
}

// Versions returns a page of all versions in a bucket. If id is set, the page starts after that version of the key
// q.After.
func (s *Store) Versions(ctx context.Context, bucket string, q index.Query, id string) (index.Page, error) {
	if err := s.prepareListing(ctx, bucket); err != nil {
		return index.Page{}, err
	}
	return s.index.Versions(bucket, q, id)
}

// prepareListing checks that a bucket exists, and asks the backend for the outcome of any interrupted writes to the
// bucket so that the listing reflects them.
func (s *Store) prepareListing(ctx context.Context, bucket string) error {
	if err := s.awaitTakeoverFor(ctx, maxTakeoverWait); err != nil {
		return err
	}
	if _, err := s.index.Bucket(bucket); err != nil {
		return err
	}
	return s.resolveBeforeListing(ctx, bucket)
}
