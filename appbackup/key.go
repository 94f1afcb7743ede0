package appbackup

import (
	"context"
	"errors"
	"fmt"
	"time"

	"coffer/keyring"
	"coffer/seal"
	"coffer/upstream"
)

// profileHost is the host in the public profile of a phone's repository.
const profileHost = "mobile app"

// NewKey returns a key for the user to write down, formatted as four newline-terminated lines of 16 characters in
// groups of four. It requires state [Off] and works offline. Repeated calls return the same key until the state
// changes or TurnOff is called.
func (b *Backup) NewKey(ctx context.Context) (key string, err error) {
	err = b.do(ctx, Off, func(c *call, _ context.Context) error {
		if err := c.prepareKey(); err != nil {
			return err
		}
		key = keyring.PaperText(c.key)
		return nil
	})
	return key, err
}

// prepareKey generates the key for a new backup. A key from an earlier call is kept, because the user may already
// have written it down.
func (c *call) prepareKey() error {
	if c.Key != nil {
		return nil
	}
	if err := c.resetState(seal.NewKey()); err != nil {
		return err
	}
	return c.save()
}

// TurnOnWithKey changes the state from [Off] to [On]. Pass the key from [Backup.NewKey] as the user re-entered it;
// case, spaces, hyphens and line breaks are ignored. Call [Backup.Run] next.
//
// It returns [ErrInput] for a typo, [ErrWrongKey] for a different key, and [ErrExists] if the drive or the account
// shows that a backup already exists.
func (b *Backup) TurnOnWithKey(ctx context.Context, typed string) error {
	return b.do(ctx, Off, func(c *call, ctx context.Context) error {
		key, err := keyring.ParsePaper(typed)
		if err != nil {
			return err
		}
		if c.Key == nil || !key.Equal(c.key) {
			return fmt.Errorf("%w: this is not the result of NewKey", ErrWrongKey)
		}

		if err := c.prepareRepository(ctx); err != nil {
			return err
		}
		c.Profile = withMethod(c.Profile, keyring.MethodPaper)
		return c.turnOn(ctx)
	})
}

var errDriveHasBackup = fmt.Errorf("%w: the drive already has a backup", ErrExists)

// prepareRepository chooses the repository ID for a new backup and saves it in the local state. It returns
// [ErrExists] if the drive or the account shows that the user already has a different backup.
func (c *call) prepareRepository(ctx context.Context) error {
	inDrive, err := c.newestProfile(ctx)
	if err == nil && inDrive.Repository != c.Profile.Repository {
		return errDriveHasBackup
	}
	if err != nil && !errors.Is(err, keyring.ErrNotSetUp) {
		return err
	}

	m, err := c.loadManifest(ctx)
	if err != nil {
		return err
	}
	if len(m.without(c.Profile.Repository).Entries) > 0 {
		return fmt.Errorf("%w: the account refers to a backup that is not in this drive", ErrExists)
	}

	// An earlier, interrupted call already chose the repository.
	if !c.Profile.Created.IsZero() {
		return nil
	}

	target, err := keyring.LoadTarget(ctx, c.backend)
	if errors.Is(err, keyring.ErrNotSetUp) {
		target = seal.NewID()
	} else if err != nil {
		return err
	}

	// The state is saved before the first write, so that a repeated call recognises its own repository.
	c.Profile = keyring.NewProfile(c.key.Repository(target), profileHost, time.Now())
	return c.save()
}

func withMethod(p keyring.Profile, kind string) keyring.Profile {
	return p.With(keyring.Method{Kind: kind, Since: time.Now().UTC()})
}

// turnOn creates the repository in the drive, and makes this phone its owner. It saves the state [On] last, so that an
// interrupted call can be repeated.
func (c *call) turnOn(ctx context.Context) error {
	if err := c.syncKeyFiles(ctx); err != nil {
		return err
	}
	if err := c.openRepo(); err != nil {
		return err
	}
	if err := c.takeOver(ctx, c.putToken); err != nil {
		return err
	}
	if err := c.eraseOtherStates(); err != nil {
		return err
	}

	c.State = On
	c.LastVaultCheck = time.Now()
	return c.save()
}

// syncKeyFiles uploads the public files that a new phone needs to unlock the backup, if they are missing or outdated.
// They hold the target ID and the list of unlock methods. If there is a password, a third file holds half of the secret
// needed to try it. The caller must save the state.
func (c *call) syncKeyFiles(ctx context.Context) error {
	_, err := keyring.LoadTarget(ctx, c.backend)
	if errors.Is(err, keyring.ErrNotSetUp) {
		err = keyring.SaveTarget(ctx, c.backend, c.keys().Target(), upstream.PutOptions{})
	}
	if err != nil {
		return err
	}

	profile, err := keyring.SyncProfile(ctx, c.backend, c.keys(), c.Profile)
	if err != nil {
		return err
	}
	c.Profile = profile
	if !c.hasPassword() {
		return nil
	}
	return c.syncDriveHalf(ctx)
}

// UnlockWithKey unlocks the backup with a key that the user has typed, ignoring case, spaces, hyphens and line
// breaks. It changes the state from [Off] to [Restoring] without modifying the drive or the account. Call
// [Backup.Restore] next.
//
// It returns [ErrInput] for a typo, [ErrWrongKey] for another backup's key, and [ErrNoBackup] if the drive contains
// no backup.
func (b *Backup) UnlockWithKey(ctx context.Context, typed string) error {
	return b.do(ctx, Off, func(c *call, ctx context.Context) error {
		key, err := keyring.ParsePaper(typed)
		if err != nil {
			return err
		}
		profile, err := c.profileOf(ctx, key)
		if err != nil {
			return err
		}
		if !profile.Has(keyring.MethodPaper) {
			profile = withMethod(profile, keyring.MethodPaper)
		}
		return c.enterRestoring(key, profile, PasswordStatus{})
	})
}

// profileOf finds the repository that key unlocks and returns its verified metadata, including its unlock methods.
func (c *call) profileOf(ctx context.Context, key seal.Key) (keyring.Profile, error) {
	target, _, err := keyring.Open(ctx, c.backend, key)
	if err != nil {
		return keyring.Profile{}, err
	}
	return keyring.LoadProfile(ctx, c.backend, key.Repository(target), profileHost)
}

// ShowKey returns the backup's key in the same format as [Backup.NewKey]. It requires state [On] and works offline.
// The key decrypts all past and future snapshots, so authenticate the user with the screen lock first.
func (b *Backup) ShowKey(ctx context.Context) (key string, err error) {
	err = b.do(ctx, On, func(c *call, _ context.Context) error {
		key = keyring.PaperText(c.key)
		return nil
	})
	return key, err
}

// ConfirmKey checks the user's copy of the key from [Backup.ShowKey], after which the key counts as an unlock method.
// It requires state [On] and works offline. It returns [ErrInput] for a typo and [ErrWrongKey] for a different key.
func (b *Backup) ConfirmKey(ctx context.Context, typed string) error {
	return b.do(ctx, On, func(c *call, _ context.Context) error {
		key, err := keyring.ParsePaper(typed)
		if err != nil {
			return err
		}
		if !key.Equal(c.key) {
			return fmt.Errorf("%w: this is not the key for this backup", ErrWrongKey)
		}
		c.Profile = withMethod(c.Profile, keyring.MethodPaper)
		return c.save()
	})
}

var errLastMethod = fmt.Errorf("%w: nothing else would unlock the backup; add another unlock method first", ErrInput)

// startMethodChange prepares to add or remove an unlock method. It checks with both the drive and the account that this
// phone owns the backup. It then merges in the unlock methods listed in the drive, which may have changed.
func (c *call) startMethodChange(ctx context.Context) error {
	if err := c.openRepo(); err != nil {
		return err
	}
	if err := c.checkOwner(ctx); err != nil {
		return err
	}
	if _, err := c.loadManifestAsOwner(ctx); err != nil {
		return err
	}
	return c.syncKeyFiles(ctx)
}

// saveMethods stores the profile after an unlock method has changed. It writes to the drive before the local state, so
// that [Backup.Status] never shows a change that a new phone would not see.
func (c *call) saveMethods(ctx context.Context) error {
	if err := c.syncKeyFiles(ctx); err != nil {
		return err
	}
	return c.save()
}

// enterRestoring saves the key and changes the state to [Restoring]. It makes no network requests, because a failed
// request would discard the key, and the vault might not return the key a second time.
func (c *call) enterRestoring(key seal.Key, profile keyring.Profile, password PasswordStatus) error {
	if err := c.resetState(key); err != nil {
		return err
	}

	c.State = Restoring
	c.Profile = profile
	c.Password = password
	if err := c.save(); err != nil {
		return err
	}
	return c.eraseOtherStates()
}
