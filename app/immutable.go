package app

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"coffer/backup/snapshot"
	"coffer/internal/action"
	"coffer/internal/advice"
	"coffer/internal/ask"
	"coffer/internal/config"
	"coffer/internal/errhint"
	"coffer/internal/human"
	"coffer/keyring"
	"coffer/machine"
	"coffer/seal"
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
		return Usagef("a lock must last from %d to %d days", minLockDays, maxLockDays)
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

// offerLock offers to make the backups on t immutable, if t is a bucket that supports object lock. The boolean says
// whether it may prompt. If not, it only mentions the option, because locking costs storage and cannot be undone.
func (a *App) offerLock(ctx context.Context, t *machine.Target, mayPrompt bool) error {
	if !isBucket(t.Target) {
		return nil
	}
	if t.Lock.Mode != "" {
		// The bucket may have had backups already.
		return a.lockAll(ctx, t)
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
		a.tell(ask.Info, fmt.Sprintf("%q supports object lock.%s", t.Name, caveat),
			advice.Do("To protect its backups from malware", action.LockTarget.For(t.Name, strconv.Itoa(defaultLockDays))))
		return nil
	}
	yes, err := a.confirm(ctx, "Lock the backups", "Leave them unlocked", fmt.Sprintf("Protect these backups from malware?\n"+
		"%q can lock each backup for %d days. During that time the provider refuses to delete it, even for you, and you pay for its space.",
		t.Name, defaultLockDays)+caveat)
	if err != nil || !yes {
		return err
	}
	return a.LockTarget(ctx, t.Machine, t.Name, defaultLockDays)
}

// LockTarget makes the existing and future backups in a bucket immutable for a number of days.
func (a *App) LockTarget(ctx context.Context, m *machine.Machine, name string, days int) error {
	if err := checkLockDays(days); err != nil {
		return err
	}
	t, err := a.chooseBucket(ctx, m, name)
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

	err = config.Edit(a.ConfigFile, func(cfg *config.Settings) {
		if i := slices.IndexFunc(cfg.Targets, func(c config.Target) bool { return c.Name == t.Name }); i >= 0 {
			cfg.Targets[i].Lock = locked.Lock
		}
	})
	if err != nil {
		return err
	}

	// The service must lock its new objects before the existing ones are listed.
	if m, err = a.OpenToWrite(); err != nil {
		return err
	}
	if err := a.ReloadService(ctx, m.Settings); err != nil {
		return err
	}
	if t, err = m.Target(t.Name); err != nil {
		return err
	}
	return a.lockAll(ctx, t)
}

// lockAll applies the configured object lock to a bucket's existing backups.
func (a *App) lockAll(ctx context.Context, t *machine.Target) error {
	a.showStatus("Locking your backups")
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
	a.Done("The backups on %q are locked until %s. The service renews the lock as long as it keeps them.",
		t.Name, human.Day(until, time.Now()))
	if t.State().ConfirmedLock.MinIO {
		a.warn("%s", machine.MinIOCaveat)
	}
	return nil
}

// supplyAccessKey fills in missing S3 credentials for the bucket t during a recovery, and reports whether it found any.
// It prompts for them or, in non-interactive mode, reads the environment. Answers are cached in f.
func (a *App) supplyAccessKey(ctx context.Context, f *RecoverOptions, t *config.Target) (supplied bool, err error) {
	keys, answered := f.accessKeys[t.URL]
	if !answered {
		if keys, err = a.askMissingKey(ctx, f, *t); err != nil {
			return false, err
		}
		if f.accessKeys == nil {
			f.accessKeys = make(map[string]*config.AccessKeys)
		}
		f.accessKeys[t.URL] = keys
	}

	switch {
	case keys == nil:
		return false, nil
	case a.readOnly:
		t.Keys = keys
		return true, nil
	}
	return true, machine.SaveAccessKeys(a.ConfigFile, t, keys.Access, keys.Secret)
}

// askMissingKey asks the user for an access key that can read the bucket t. In non-interactive mode, it tries the key
// in the environment instead. It returns nil if no working key is available.
func (a *App) askMissingKey(ctx context.Context, f *RecoverOptions, t config.Target) (*config.AccessKeys, error) {
	try := func(access, secret string) error {
		t.Keys = &config.AccessKeys{Access: access, Secret: strings.TrimSpace(secret)}
		whole, err := (&config.Settings{Targets: []config.Target{t}}).Completed(filepath.Dir(a.ConfigFile))
		if err != nil {
			return err
		}
		b, err := machine.OpenBackend(ctx, whole.Targets[0])
		if err != nil {
			return errhint.Advise(fmt.Errorf("coffer cannot use %s: %w", t.URL, err),
				errhint.Of(err).Or(advice.Say("Check the access key and the secret key.")))
		}
		return b.Close()
	}

	// The environment has a key for at most one provider, so a failure is no surprise. The web UI must not use the
	// environment of the service.
	access, secret := os.Getenv("AWS_ACCESS_KEY_ID"), os.Getenv("AWS_SECRET_ACCESS_KEY")
	if !f.mayPrompt && access != "" && os.Getenv("AWS_SESSION_TOKEN") == "" && try(access, secret) == nil {
		return t.Keys, nil
	}
	if !f.mayPrompt {
		return nil, nil
	}

	yes, err := a.confirm(ctx, "Enter an access key", "Continue without it", fmt.Sprintf("Do you have an access key for %q?\n"+
		"There may be backups at %s. If that address is yours, your provider can give you a new key.", t.Name, t.URL))
	if err != nil || !yes {
		return nil, err
	}

	q := ask.Question{Title: fmt.Sprintf("Enter the access key for %q", t.Name), Text: t.URL, Fields: accessKeyFields}
	q.Check = func(answer ask.Answer) error { return try(answer[0], answer[1]) }
	if _, err := a.ask(ctx, q); err != nil {
		return nil, err
	}
	return t.Keys, nil
}

// suggestAsOf adds advice about --as-of to an error that malware could have caused, since a versioned bucket can
// still be read as it was before the attack.
func (a *App) suggestAsOf(ctx context.Context, t config.Target, err error) error {
	hint := advice.Do("If malware has attacked this bucket, read it as it was before", action.Recover.With(action.AsOf("TIME")))
	if !t.AsOf.IsZero() {
		hint = advice.Say("The bucket is read as it was at that time, so check the time, and use the key that was valid then.")
	}

	causes := []error{keyring.ErrNotSetUp, keyring.ErrVersion, seal.ErrKey}
	if !slices.ContainsFunc(causes, func(cause error) bool { return errors.Is(err, cause) }) {
		return err
	}
	if versioned, _ := machine.KeepsVersions(ctx, t); !versioned { // without an answer, err stays as it is
		return err
	}
	return errhint.Advise(err, errhint.Of(err).Then(hint))
}
