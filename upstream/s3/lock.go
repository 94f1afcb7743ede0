package s3

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"sync"
	"time"

	"github.com/minio/minio-go/v7"
	"golang.org/x/sync/errgroup"

	"coffer/upstream"
)

// Lock configures S3 Object Lock, which protects objects from deletion for a period, even by an attacker who has the
// access keys. The bucket must have the feature enabled. It then keeps all versions, so deleting or overwriting an
// object only hides it.
type Lock struct {
	Mode   string // "governance" (some keys may override the lock), "compliance", or "": no lock
	Days   int    // number of days from each write and each renewal
	Prefix string // only names with this prefix are locked
}

func (l Lock) mode() minio.RetentionMode { return minio.RetentionMode(strings.ToUpper(l.Mode)) }

// until returns the expiry time of a lock that starts now.
func (l Lock) until() time.Time { return time.Now().AddDate(0, 0, l.Days).UTC().Truncate(time.Second) }

func (b *Backend) Locker() upstream.Locker {
	if b.lock.Mode == "" {
		return nil
	}
	return b
}

// locks reports whether objects of this name are locked when they are written.
func (b *Backend) locks(name string) bool {
	return b.lock.Mode != "" && strings.HasPrefix(name, b.lock.Prefix)
}

// retention is the lock of one version, as the service reports it. The zero value means that there is none.
type retention struct {
	mode  minio.RetentionMode
	until time.Time
}

// expiry returns when r stops providing the protection that l asks for, or the zero time if it never did.
func (l Lock) expiry(r retention) time.Time {
	if r.mode != minio.Compliance && r.mode != l.mode() {
		return time.Time{}
	}
	return r.until
}

// isDue reports whether r must be renewed.
func (l Lock) isDue(r retention) bool {
	return time.Until(l.expiry(r)) < time.Duration(l.Days)*12*time.Hour
}

// renewers is how many versions are renewed at the same time.
const renewers = 8

// Renew implements [upstream.Locker]. It sends one request for each version, and two more for each renewal.
func (b *Backend) Renew(ctx context.Context, prefix string, needed func(name string) bool) (time.Time, error) {
	earliest := b.lock.until()
	var refused error
	var mu sync.Mutex // protects earliest and refused

	group, groupCtx := errgroup.WithContext(ctx)
	group.SetLimit(renewers)
	renew := func(o minio.ObjectInfo) error {
		until, err := b.renewVersion(groupCtx, o.Key, o.VersionID)
		mu.Lock()
		defer mu.Unlock()
		switch {
		case errors.Is(err, upstream.ErrNotExist):
			// A prune may have deleted the version since it was listed. A check reports it if it is needed.
		case IsRefusal(err), errors.Is(err, upstream.ErrNotLocked):
			// An attacker could otherwise plant one such version to let all later locks expire.
			refused = cmp.Or(refused, fmt.Errorf("version %s of %q is %w", o.VersionID, o.Key, asNotLocked(err)))
		case err != nil:
			return fmt.Errorf("locking %q: %w", o.Key, err)
		case until.Before(earliest):
			earliest = until
		}
		return nil
	}

	listErr := b.eachVersion(groupCtx, prefix, func(name string, o minio.ObjectInfo) {
		if !o.IsDeleteMarker && b.locks(name) && needed(name) {
			group.Go(func() error { return renew(o) })
		}
	})

	// The group's error takes precedence, because it is what stopped the listing.
	renewErr := group.Wait()
	if err := cmp.Or(renewErr, listErr, refused); err != nil {
		return time.Time{}, err
	}
	return earliest, nil
}

// asNotLocked returns err as an [upstream.ErrNotLocked].
func asNotLocked(err error) error {
	if errors.Is(err, upstream.ErrNotLocked) {
		return err
	}
	return fmt.Errorf("%w: %w", upstream.ErrNotLocked, err)
}

// renewVersion renews the lock of one version if it is due, and returns the end of the lock as read from the service.
func (b *Backend) renewVersion(ctx context.Context, key, version string) (time.Time, error) {
	was, err := b.retention(ctx, key, version)
	if err != nil || !b.lock.isDue(was) {
		return was.until, err
	}

	// A compliance lock can be extended, but not weakened.
	mode := b.lock.mode()
	if was.mode == minio.Compliance && time.Now().Before(was.until) {
		mode = minio.Compliance
	}
	options := minio.PutObjectRetentionOptions{VersionID: version, Mode: &mode, RetainUntilDate: new(b.lock.until())}
	put := func() error { return b.core.PutObjectRetention(ctx, b.bucket, key, options) }
	err = b.do(ctx, put)

	// Replacing a governance lock may count as bypassing it, and always does if that lock is longer.
	if IsRefusal(err) && was.mode == minio.Governance {
		options.GovernanceBypass = true
		err = b.do(ctx, put)
	}
	if err != nil && !IsRefusal(err) {
		return time.Time{}, err
	}

	// Only the result counts, since another machine may have renewed the lock in the meantime.
	now, readErr := b.retention(ctx, key, version)
	if readErr == nil && b.lock.isDue(now) {
		return time.Time{}, cmp.Or(err, upstream.ErrNotLocked)
	}
	return now.until, readErr
}

// LockedUntil returns when the lock of an object's current version ends. It is the zero time if that version has no
// lock, or a weaker one than is configured.
func (b *Backend) LockedUntil(ctx context.Context, name string) (time.Time, error) {
	key, err := b.key(name)
	if err != nil {
		return time.Time{}, err
	}
	r, err := b.retention(ctx, key, "")
	if err != nil {
		return time.Time{}, fmt.Errorf("reading the lock of %q: %w", name, err)
	}
	return b.lock.expiry(r), nil
}

// retention reads the lock of a version, or of the current one if version is "".
func (b *Backend) retention(ctx context.Context, key, version string) (r retention, err error) {
	err = b.do(ctx, func() error {
		mode, until, err := b.core.GetObjectRetention(ctx, b.bucket, key, version)
		if mode != nil && until != nil {
			r = retention{mode: *mode, until: *until}
		}
		return err
	})
	if code := responseOf(err).Code; code == "NoSuchObjectLockConfiguration" || code == "ObjectLockConfigurationNotFoundError" {
		return retention{}, nil
	}
	return r, err
}

// removableVersion returns the ID of an object's current version, or "" if a retention period or legal hold protects
// that version. The ID is needed to free the space, because a deletion without a version ID only adds a delete
// marker.
func (b *Backend) removableVersion(ctx context.Context, key string) (version string, err error) {
	var found minio.ObjectInfo
	err = b.do(ctx, func() error {
		found, err = b.headObject(ctx, key, "")
		return err
	})
	if err != nil {
		return "", err
	}

	until, err := time.Parse(time.RFC3339, found.Metadata.Get("X-Amz-Object-Lock-Retain-Until-Date"))
	retained := err == nil && time.Now().Before(until)
	held := strings.EqualFold(found.Metadata.Get("X-Amz-Object-Lock-Legal-Hold"), "ON")
	if retained || held {
		return "", nil
	}
	return found.VersionID, nil
}

// checkLock returns an error if the bucket has no object lock.
func (b *Backend) checkLock(ctx context.Context) error {
	err := b.do(ctx, func() error {
		_, _, _, _, err := b.core.GetObjectLockConfig(ctx, b.bucket)
		return err
	})
	if responseOf(err).StatusCode == http.StatusNotFound {
		return fmt.Errorf("the bucket was created without object lock: %w", err)
	}
	return err
}
