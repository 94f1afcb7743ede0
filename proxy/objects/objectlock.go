package objects

import (
	"context"
	"errors"
	"time"

	"coffer/proxy/internal/index"
	"coffer/proxy/internal/objectlock"
)

// The errors of Object Lock.
var (
	// ErrNoObjectLock means that a request needs Object Lock, which the bucket's owner has not turned on.
	ErrNoObjectLock = errors.New("the bucket has no Object Lock")

	// ErrLockPermanent means that a change would turn off the Object Lock or the versioning of a locked bucket.
	ErrLockPermanent = errors.New("neither Object Lock nor versioning can be turned off in a bucket that has Object Lock")

	// ErrLaggingTarget means that a new gateway could overlook a recent lock, and so let a client delete its version.
	ErrLaggingTarget = errors.New("a cloud drive cannot store a bucket with Object Lock, because its listings may lack new locks")

	// ErrDefaultWeakened means that a change would shorten or remove a bucket's default retention, or change its mode.
	ErrDefaultWeakened = errors.New("the default retention can only be extended")

	errLockedBucket = errors.New("the bucket has Object Lock")
)

// lockCheck says how a deletion treats the lock of its version.
type lockCheck int

const (
	ignoreLock lockCheck = iota // only for the owner, and for versions that are lost anyway
	respectLock
	bypassGovernance
)

func (d DeleteRequest) lockCheck() lockCheck {
	switch {
	case d.ignoreLock:
		return ignoreLock
	case d.BypassGovernance:
		return bypassGovernance
	}
	return respectLock
}

// checkLock returns an error if the version that d removes is protected. The caller must hold the key's lock.
func (s *Store) checkLock(ctx context.Context, d *deletion) error {
	if d.check == ignoreLock {
		return nil
	}

	// Until a comparison is complete, the backend may have a lock that the index lacks.
	if !s.compared.Load() {
		if b, err := s.index.Bucket(d.loc.bucket); err == nil && b.Options.ObjectLock {
			if err := s.reconcileListed(ctx, d.loc); err != nil {
				return err
			}
		}
	}

	o, err := s.index.Version(d.loc.bucket, d.loc.key, index.VersionID(d.loc.version))
	if err != nil || o == nil {
		return err
	}
	return objectlock.Of(o.Headers).CheckDeletion(time.Now(), d.check == bypassGovernance)
}

// prepareLock checks that the bucket b allows the lock of w, and records its default retention.
func (w *Write) prepareLock(b *index.Bucket) error {
	if w.Lock != (objectlock.Lock{}) && !b.Options.ObjectLock {
		return ErrNoObjectLock
	}
	w.defaultRetention = b.DefaultRetention.From(time.Now())
	return nil
}

// withLock returns headers with the lock l, to which it adds the bucket's default unless l has a retention.
func (w *Write) withLock(headers map[string]string, l objectlock.Lock) map[string]string {
	if l.Mode == "" {
		l.Retention = w.defaultRetention
	}
	return l.In(headers)
}

// SetLock changes the lock of the version v. It calls change with the key locked, and fails if change does.
func (s *Store) SetLock(ctx context.Context, v *Version, change func(*objectlock.Lock) error) error {
	if !v.Bucket.Options.ObjectLock {
		return ErrNoObjectLock
	}

	// Even an unchanged lock is written, so that it outranks a failed request to lift it, which may still reach the backend.
	return s.updateVersion(ctx, v, func() error {
		l := objectlock.Of(v.Object.Headers)
		if err := change(&l); err != nil {
			return err
		}
		return s.storeHeaders(ctx, v, l.In(v.Object.Headers))
	})
}

// SetDefaultRetention sets the retention of the versions that are written to a bucket from now on. Unless mayWeaken is set,
// it returns [ErrDefaultWeakened] for a change that is no extension.
func (s *Store) SetDefaultRetention(ctx context.Context, bucket string, d objectlock.Default, mayWeaken bool) error {
	return s.UpdateBucket(ctx, bucket, func(b *index.Bucket) error {
		if !b.Options.ObjectLock {
			return ErrNoObjectLock
		}
		if !mayWeaken && !d.Extends(b.DefaultRetention, time.Now()) {
			return ErrDefaultWeakened
		}
		b.DefaultRetention = d
		return nil
	})
}

// switchObjectLock prepares b for a new value of its option ObjectLock.
func (s *Store) switchObjectLock(b *index.Bucket, on bool) error {
	switch {
	case on == b.Options.ObjectLock:
		return nil
	case !on:
		return ErrLockPermanent
	case s.backend.EventuallyConsistent():
		return ErrLaggingTarget
	}
	b.Versioning = "Enabled"
	return nil
}

// CheckDestination returns [ErrLaggingTarget] if the store cannot move to a backend that is eventually consistent or not.
func (s *Store) CheckDestination(eventuallyConsistent bool) error {
	locked := false
	err := s.index.Buckets(func(_ string, b *index.Bucket) bool {
		locked = b.Options.ObjectLock
		return !locked
	})
	if locked && eventuallyConsistent {
		return ErrLaggingTarget
	}
	return err
}
