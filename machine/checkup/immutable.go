package checkup

import (
	"context"
	"fmt"
	"strconv"
	"time"

	"coffer/internal/action"
	"coffer/internal/advice"
	"coffer/internal/human"
	"coffer/machine"
	"coffer/upstream/s3"
)

const lockCheck = KindLock

// immutability adds findings on whether malware with this machine's S3 credentials could destroy the backups in
// bucket t. This risk is normal for an ordinary bucket, so it counts as a failure only if Object Lock is configured.
func (f *findings) immutability(ctx context.Context, t *machine.Target) {
	b, err := machine.Bucket(t.Target)
	if err != nil {
		f.Fail(lockCheck, err, nil)
		return
	}
	canDestroy, err := b.CanDestroy(ctx)
	if err != nil {
		f.Fail(lockCheck, fmt.Errorf("%s: %w", t.Name, err), nil)
		return
	}

	locked := t.Lock.Mode != ""
	switch {
	case locked && canDestroy:
		err := fmt.Errorf("%s: this machine's access key can bypass the lock, so malware could destroy the backups", t.Name)
		f.Fail(lockCheck, err, advice.Do("Use compliance mode", action.LockTarget.For(t.Name, strconv.Itoa(t.Lock.Days))))
	case locked:
		f.locks(ctx, t)
	case canDestroy:
		f.OK(lockCheck, "%s: the backups are not immutable, so malware on this machine could destroy them", t.Name)
		return
	default:
		f.unlockedVersions(ctx, t, b)
	}

	switch backdates, err := b.AcceptsBackdating(ctx); {
	case err != nil:
		f.Fail(lockCheck, fmt.Errorf("%s: %w", t.Name, err), nil)
	case backdates:
		f.Warn(lockCheck, advice.Say("Put it behind a reverse proxy that removes the X-Minio-Source-* headers."),
			"%s: this server lets clients backdate objects, so malware could hide forgeries from a rewind", t.Name)
	}

	switch exposed, err := t.Immutability().AccessKeyInBackups(ctx); {
	case err != nil:
		f.Fail(lockCheck, err, nil)
	case exposed:
		f.Warn(lockCheck, advice.Do("Create a new access key, delete this one, and enter the new one", action.EditTarget.For(t.Name)),
			"%s: backups made by 1.0.0-rc.1 contain this access key", t.Name)
	}
}

// unlockedVersions reports how long a versioned bucket without Object Lock keeps old object versions, and warns if that
// is too short. If malware overwrites the backups, the user has only that long to recover them.
func (f *findings) unlockedVersions(ctx context.Context, t *machine.Target, b *s3.Backend) {
	const text = "%s: this machine's access key cannot destroy earlier versions, but coffer sets no lock"
	const expires = text + ", and a lifecycle rule deletes them after %s"

	switch rules, err := b.Lifecycle(ctx); {
	case err != nil:
		f.Fail(lockCheck, fmt.Errorf("%s: %w", t.Name, err), nil)
	case rules == nil || rules.VersionDays == 0:
		f.OK(lockCheck, text, t.Name)
	case rules.VersionDays < versionDays:
		fix := advice.Sayf("That is all the time you have to undo an attack. Raise it to %d days.", versionDays)
		f.Warn(lockCheck, fix, expires, t.Name, human.Count(rules.VersionDays, "day"))
	default:
		f.OK(lockCheck, expires, t.Name, human.Count(rules.VersionDays, "day"))
	}
}

// locks checks that the backups in bucket t are under S3 Object Lock. It reports a failure if less than a quarter of
// the lock period remains, which means that the locks are not being renewed.
func (f *findings) locks(ctx context.Context, t *machine.Target) {
	// A lock is renewed once half of it has passed.
	quarter := time.Duration(t.Lock.Days) * 6 * time.Hour
	switch until, err := t.Immutability().LockedUntil(ctx); {
	case err != nil:
		f.Fail(lockCheck, fmt.Errorf("%s: %w", t.Name, err), nil)
	case time.Until(until) < quarter:
		err := fmt.Errorf("%s: some backups have no lock, or one that ends soon. The service renews locks when it prunes", t.Name)
		f.Fail(lockCheck, err, advice.Do("Lock them now", action.LockTarget.For(t.Name, strconv.Itoa(t.Lock.Days))))
	default:
		f.OK(lockCheck, "%s: the backups are locked, and this machine's access key cannot destroy them", t.Name)
	}
}
