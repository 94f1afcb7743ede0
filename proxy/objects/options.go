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

// BackupChoice says whether and how the owner backs up a bucket.
type BackupChoice = index.BackupChoice

// BackupChoices returns the choice for each bucket.
func (s *Store) BackupChoices() (map[string]BackupChoice, error) {
	choices := make(map[string]BackupChoice)
	err := s.Buckets(func(name string, b *index.Bucket) bool {
		choices[name] = b.Backup
		return true
	})
	return choices, err
}

// SetBackupChoice stores the choice for a bucket in the backend. It does nothing if the bucket does not exist.
func (s *Store) SetBackupChoice(ctx context.Context, name string, c BackupChoice) error {
	return s.withBucket(ctx, name, func(loc location, b *index.Bucket) error {
		if b == nil {
			return nil
		}
		b.Backup = c
		return s.putBucket(ctx, loc, b)
	})
}

// HasCompared reports whether a comparison has completed. Until then, the backend may have newer settings of a bucket, which a
// change would overwrite.
func (s *Store) HasCompared() bool { return s.compared.Load() }

// resetGrants ends all grants of public reads in b, and prepares it for new ones if they are allowed.
func resetGrants(b *index.Bucket, allowed bool) {
	b.Policy = nil
	b.GrantID = ""
	if allowed {
		b.GrantID = rand.Text()
	}
}
