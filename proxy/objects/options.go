package objects

import (
	"context"
	"crypto/rand"
	"errors"
	"reflect"

	"coffer/proxy/internal/index"
)

// BucketOptions are the settings of a bucket that only its owner can change.
type BucketOptions = index.BucketOptions

// ErrOptionsChanged means that a bucket's options are no longer those that a change was based on.
var ErrOptionsChanged = errors.New("another command has changed the bucket's options in the meantime")

// SetBucketOptions replaces the options old of a bucket with next, which are in the backend once it has succeeded.
func (s *Store) SetBucketOptions(ctx context.Context, name string, old, next BucketOptions) error {
	return s.UpdateBucket(ctx, name, func(b *index.Bucket) error {
		if !reflect.DeepEqual(b.Options, old) {
			return ErrOptionsChanged
		}
		if err := s.switchObjectLock(b, next.ObjectLock); err != nil {
			return err
		}
		if next.PublicReads != old.PublicReads {
			resetGrants(b, next.PublicReads)
		}
		b.Options = next
		return nil
	})
}

// resetGrants ends all grants of public reads in b, and prepares it for new ones if they are allowed.
func resetGrants(b *index.Bucket, allowed bool) {
	b.Policy = nil
	b.GrantID = ""
	if allowed {
		b.GrantID = rand.Text()
	}
}
