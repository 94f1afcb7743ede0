package targets

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"time"

	"coffer/app/op"
	"coffer/backup/snapshot"
	"coffer/internal/action"
	"coffer/internal/advice"
	"coffer/internal/ask"
	"coffer/internal/config"
	"coffer/internal/errhint"
	"coffer/internal/human"
	"coffer/machine"
)

// defaultLockDays leaves about a month to notice an attack, because a lock is renewed when half of it has passed.
const defaultLockDays = 60

// The allowed range for the duration of an object lock. A shorter lock could expire between two daily renewals. A
// longer one is probably a typing mistake, and a lock cannot be shortened afterwards.
const (
	minLockDays = 4
	maxLockDays = 400
)

// checkLockDays validates an object lock duration, where 0 means no lock.
func checkLockDays(days int) error {
	if days != 0 && (days < minLockDays || days > maxLockDays) {
		return op.Usagef("a lock must last from %d to %d days", minLockDays, maxLockDays)
	}
	return nil
}

// complianceLock returns a lock that no access key can bypass. For 0 days, it returns no lock.
func complianceLock(days int) config.Lock {
	if days == 0 {
		return config.Lock{}
	}
	return config.Lock{Mode: "compliance", Days: days}
}

// OfferLock offers to make the backups on t immutable, if t is a bucket that supports object lock. The boolean says
// whether it may prompt. If not, it only mentions the option, because locking costs storage and cannot be undone.
func OfferLock(ctx context.Context, s *op.Session, t *machine.Target, mayPrompt bool) error {
	if !IsBucket(t.Target) {
		return nil
	}
	if t.Lock.Mode != "" {
		// The bucket may have had backups already.
		return lockAll(ctx, s, t)
	}

	b, err := machine.Bucket(t.Target)
	if err != nil {
		return err
	}
	if lockable, err := b.HasObjectLock(ctx); err != nil || !lockable {
		return err
	}

	caveat := ""
	if b.IsMinIO() {
		caveat = " " + machine.MinIOCaveat
	}
	if !mayPrompt {
		s.Tell(ask.Info, fmt.Sprintf("%q supports object lock.%s", t.Name, caveat),
			advice.Do("To protect its backups from malware", action.LockTarget.For(t.Name, strconv.Itoa(defaultLockDays))))
		return nil
	}
	yes, err := s.Confirm(ctx, "Lock the backups", "Leave them unlocked", fmt.Sprintf("Protect these backups from malware?\n"+
		"%q can lock each backup for %d days. During that time the provider refuses to delete it, even for you, and you pay for its space.",
		t.Name, defaultLockDays)+caveat)
	if err != nil || !yes {
		return err
	}
	return Lock(ctx, s, t.Machine, t.Name, defaultLockDays)
}

// Lock makes the existing and future backups in a bucket immutable for a number of days.
func Lock(ctx context.Context, s *op.Session, m *machine.Machine, name string, days int) error {
	if err := checkLockDays(days); err != nil {
		return err
	}
	t, err := chooseBucket(ctx, s, m, name)
	if err != nil {
		return err
	}
	locked := t.Target
	locked.Lock = complianceLock(days)
	b, err := machine.Bucket(locked)
	if err != nil {
		return err
	}
	lockable, err := b.HasObjectLock(ctx)
	if err != nil {
		return t.Explain(err)
	}
	if !lockable {
		return errhint.With(fmt.Errorf("%q does not support object lock, or its access key may not use it", t.Name),
			"Create a bucket with object lock at your provider, and add it as a target.")
	}

	// With a key that may not set locks, every later backup would fail.
	if _, err := b.CanDestroy(ctx); err != nil {
		return errhint.With(err, "Nothing was changed. The access key needs the permission s3:PutObjectRetention.")
	}

	err = config.Edit(s.ConfigFile, func(cfg *config.Settings) {
		if i := slices.IndexFunc(cfg.Targets, func(c config.Target) bool { return c.Name == t.Name }); i >= 0 {
			cfg.Targets[i].Lock = locked.Lock
		}
	})
	if err != nil {
		return err
	}

	// The service must lock its new objects before the existing ones are listed.
	if m, err = s.OpenToWrite(); err != nil {
		return err
	}
	if err := s.ReloadService(ctx, m.Settings); err != nil {
		return err
	}
	if t, err = m.Target(t.Name); err != nil {
		return err
	}
	return lockAll(ctx, s, t)
}

// lockAll applies the configured object lock to a bucket's existing backups.
func lockAll(ctx context.Context, s *op.Session, t *machine.Target) error {
	s.ShowStatus("Locking your backups")
	until, err := t.Immutability().Renew(ctx)
	if err != nil {
		err = fmt.Errorf("not all backups are locked: %w", t.Explain(err))
		if errors.Is(err, snapshot.ErrRollback) {
			return err // trying again does not help, and this error has its own advice
		}
		return errhint.Do(err,
			"Check that the access key has s3:ListBucketVersions, s3:GetObjectRetention and s3:PutObjectRetention. Then try again",
			action.LockTarget.For(t.Name, strconv.Itoa(t.Lock.Days)))
	}
	s.Done("The backups on %q are locked until %s. The service renews the lock as long as it keeps them.",
		t.Name, human.Day(until, time.Now()))
	if t.State().ConfirmedLock.MinIO {
		s.Warn("%s", machine.MinIOCaveat)
	}
	return nil
}
