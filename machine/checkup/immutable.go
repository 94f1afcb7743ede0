package checkup

import (
	"context"
	"fmt"
	"strconv"
	"strings"
	"time"

	"coffer/internal/action"
	"coffer/internal/advice"
	"coffer/internal/human"
	"coffer/internal/problem"
	"coffer/machine"
	"coffer/upstream/s3"
)

// Locks reports, for each target with object lock, the date until which maintenance has confirmed the locks. It fails
// if that date is near, which means that they are not being renewed. It does not contact any target.
func Locks(m *machine.Machine) (found problem.List) {
	for _, t := range m.Targets() {
		if t.Lock.Mode == "" {
			continue
		}
		until, known := t.Immutability().LockedUntil()
		day := human.Day(until, time.Now())
		switch {
		case !known:
			found.Warn(KindLock, renewLocksHint(t), "%s: coffer has not confirmed yet that the backups are locked", t.Name)
		case until.IsZero():
			found.Fail(KindLock, fmt.Errorf("%s: some backups could not be locked", t.Name), renewLocksHint(t))
		case until.Before(time.Now()):
			found.Fail(KindLock, fmt.Errorf("%s: the locks were not renewed, and began to expire %s", t.Name, day), renewLocksHint(t))
		case endsSoon(t, until):
			found.Fail(KindLock, fmt.Errorf("%s: the locks are not being renewed, and last only until %s", t.Name, day), renewLocksHint(t))
		case t.Lock.Mode == "governance":
			found.OK(KindLock, "%s: the backups are locked until %s, in a mode that some access keys can bypass", t.Name, day)
		default:
			found.OK(KindLock, "%s: the backups are locked until %s", t.Name, day)
		}
		last := &found[len(found)-1]
		last.Target = t.Name
		if known && t.State().ConfirmedLock.MinIO {
			last.Text = strings.TrimSuffix(last.Text, ".") + ". " + machine.MinIOCaveat
		}
	}
	return found
}

// endsSoon reports whether less than a quarter of t's lock period remains. A lock is renewed when half of it remains.
func endsSoon(t *machine.Target, until time.Time) bool {
	return time.Until(until) < time.Duration(t.Lock.Days)*6*time.Hour
}

func renewLocksHint(t *machine.Target) advice.Hint {
	return advice.Do("The service renews locks daily. To do it now",
		action.LockTarget.For(t.Name, strconv.Itoa(t.Lock.Days)))
}

// immutability looks for ways in which malware with this machine's S3 credentials could destroy the backups in
// bucket t. This risk is normal for an ordinary bucket, so it counts as a failure only if Object Lock is configured.
func (f *findings) immutability(ctx context.Context, t *machine.Target) {
	b, err := machine.Bucket(t.Target)
	if err != nil {
		f.Fail(KindLock, err, nil)
		return
	}
	canDestroy, err := b.CanDestroy(ctx)
	if err != nil {
		f.Fail(KindLock, fmt.Errorf("%s: %w", t.Name, err), nil)
		return
	}

	locked := t.Lock.Mode != ""
	switch {
	case locked && canDestroy:
		err := fmt.Errorf("%s: this computer's access key can bypass the lock, so malware could destroy the backups", t.Name)
		f.Fail(KindLock, err, advice.Do("Use compliance mode", action.LockTarget.For(t.Name, strconv.Itoa(t.Lock.Days))))
	case locked:
		f.sampleLocks(ctx, t)
	case canDestroy:
		f.Inform(KindLock, advice.Do("If the bucket supports object lock, turn it on", action.LockTarget.For(t.Name, "DAYS")),
			"%s: the backups are not immutable, so malware on this computer could destroy them", t.Name)
	default:
		f.unlockedVersions(ctx, t, b)
	}
}

// unlockedVersions reports how long a versioned bucket without Object Lock keeps old object versions, and warns if that
// is too short. If malware overwrites the backups, the user has only that long to recover them.
func (f *findings) unlockedVersions(ctx context.Context, t *machine.Target, b *s3.Backend) {
	const text = "%s: the bucket keeps earlier versions, but coffer sets no lock"
	const expires = text + ", and a lifecycle rule deletes them after %s"

	switch rules, err := b.Lifecycle(ctx); {
	case err != nil:
		f.Fail(KindLock, fmt.Errorf("%s: %w", t.Name, err), nil)
	case rules == nil || rules.VersionDays == 0:
		f.OK(KindLock, text, t.Name)
	case rules.VersionDays < versionDays:
		fix := advice.Sayf("That is all the time you have to undo an attack. Raise it to %d days.", versionDays)
		f.Warn(KindLock, fix, expires, t.Name, human.Count(rules.VersionDays, "day"))
	default:
		f.OK(KindLock, expires, t.Name, human.Count(rules.VersionDays, "day"))
	}
}

// sampleLocks reads some object locks in bucket t, to notice changes since the last renewal. A sample cannot confirm
// the rest, so it adds a finding only if it fails.
func (f *findings) sampleLocks(ctx context.Context, t *machine.Target) {
	switch until, err := t.Immutability().SampleLocks(ctx); {
	case err != nil:
		f.Fail(KindLock, fmt.Errorf("%s: %w", t.Name, err), nil)
	case endsSoon(t, until):
		err := fmt.Errorf("%s: some backups have no lock in %s mode, or one that ends soon", t.Name, t.Lock.Mode)
		f.Fail(KindLock, err, renewLocksHint(t))
	}
}
