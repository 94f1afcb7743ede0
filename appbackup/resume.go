package appbackup

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"coffer/internal/durable"
	"coffer/seal"
)

// resumption is the part of the [state] that survives TurnOff, to show that this phone has the backup's data. It
// contains no secret. The device key alone would not show that, because the iOS Keychain outlives a deleted app.
type resumption struct {
	Repository     seal.ID      `json:"repository"`
	Token          fencingToken `json:"token"`
	TokenPending   bool         `json:"token_pending"`
	ManifestOrder  time.Time    `json:"manifest_order"`
	PendingRestore position     `json:"pending_restore"`
}

// TurnOff removes the key from this phone and changes the state to [Off], leaving the stored backup and its password
// intact. It works offline and in any state. To turn the backup on again, unlock it and call [Backup.Resume].
func (b *Backup) TurnOff(ctx context.Context) error {
	return b.locked(ctx, func() error {
		// An unreadable state is discarded too.
		s, err := b.loadState()
		if err != nil || s.State != On {
			return b.erase()
		}
		return errors.Join(b.saveResumption(s), b.erase())
	})
}

// Resume changes the state from [Restoring] to [On] without restoring anything, so that the next [Backup.Run] backs up
// the data that the app has now. Do not call it if the app has discarded its data since [Backup.TurnOff], as at a
// logout, because a restore would then return the empty app by default; see [Config.Retention].
//
// It returns [ErrNotOwner] unless this phone has turned the backup off and no phone has restored it since. Call
// [Backup.Restore] in that case.
func (b *Backup) Resume(ctx context.Context) error { return b.do(ctx, Restoring, (*call).resume) }

func (c *call) resume(ctx context.Context) error {
	if err := c.loadResumption(); err != nil {
		return err
	}
	if err := c.openRepo(); err != nil {
		return err
	}
	if err := c.checkOwner(ctx); err != nil {
		return err
	}
	if _, err := c.loadManifestAsOwner(ctx); err != nil {
		return err
	}

	drive, err := c.listRestorable(ctx)
	if err != nil {
		return err
	}
	if newest := drive.newest(); newest != nil {
		if err := c.continueHistory(newest, newest); err != nil {
			return err
		}
		if err := c.recordSnapshot(ctx, newest); err != nil {
			return err
		}
	}

	c.State = On
	return c.save()
}

func (b *Backup) saveResumption(s state) error {
	plain, err := json.Marshal(resumption{
		Repository:     s.Profile.Repository,
		Token:          s.Token,
		TokenPending:   s.TokenPending,
		ManifestOrder:  s.ManifestOrder,
		PendingRestore: s.PendingRestore,
	})
	if err != nil {
		return err
	}

	sealed := b.device.Seal(resumeFile, plain)
	if err := durable.WriteFile(filepath.Join(b.config.StateDir, resumeFile), sealed, 0o600); err != nil {
		return fmt.Errorf("the backup cannot be resumed without a restore: %w", err)
	}
	return nil
}

// loadResumption adds what TurnOff has kept to the state.
func (c *call) loadResumption() error {
	sealed, err := os.ReadFile(filepath.Join(c.config.StateDir, resumeFile))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}

	// A file that the system has copied from another phone does not open.
	var r resumption
	plain, err := c.device.Open(resumeFile, sealed)
	if err != nil || json.Unmarshal(plain, &r) != nil || r.Repository != c.Profile.Repository {
		return fmt.Errorf("%w: this backup was not turned off on this phone; restore it instead", ErrNotOwner)
	}

	c.Token = r.Token
	c.TokenPending = r.TokenPending
	c.ManifestOrder = r.ManifestOrder
	c.PendingRestore = r.PendingRestore
	return nil
}
