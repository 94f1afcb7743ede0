package appbackup

import (
	"context"
	"errors"
	"fmt"
	"os"
	"time"

	"coffer/keyring"
)

// Move continues the backup in [Config.Drive], after the user has signed in to another, empty drive. The key, the
// password and the passkeys stay the same. It requires state [On]. Call [Backup.Run] next, which uploads everything
// again. Move neither needs nor changes the old drive, so earlier snapshots stay there.
//
// Its errors include:
//   - [ErrExists]: the drive has a different backup.
//   - [ErrNotOwner]: another phone owns the backup.
//   - [ErrState]: files are pending, so the old drive has their only copy.
func (b *Backup) Move(ctx context.Context) error {
	return b.do(ctx, On, func(c *call, ctx context.Context) error {
		if c.filesPending() {
			return fmt.Errorf("%w: some files exist only in the old drive; call RestoreFiles first", ErrState)
		}
		if _, err := c.loadManifestAsOwner(ctx); err != nil {
			return err
		}
		inDrive, err := c.newestProfile(ctx)
		if err == nil && inDrive.Repository != c.Profile.Repository {
			return errDriveHasBackup
		}
		if err != nil && !errors.Is(err, keyring.ErrNotSetUp) {
			return err
		}

		// If the phone owns a backup in this drive, it has moved already.
		if err := c.openRepo(); err != nil {
			return err
		}
		if err := c.checkOwner(ctx); !errors.Is(err, ErrNoBackup) {
			return err
		}

		// The token comes last, because Run works as soon as it exists. The phone keeps its token and the order of its
		// snapshots, so the manifest stays valid.
		if err := c.forgetOldDrive(); err != nil {
			return err
		}
		if err := c.syncKeyFiles(ctx); err != nil {
			return err
		}
		if err := c.putToken(ctx); err != nil {
			return err
		}
		return c.save()
	})
}

// forgetOldDrive discards what the phone knows about the stored snapshots, so that it does not miss them in the new
// drive.
func (c *call) forgetOldDrive() error {
	c.repo.AcceptLoss()
	if err := os.RemoveAll(c.path(cacheDir)); err != nil {
		return fmt.Errorf("removing the cache: %w", err)
	}

	c.LastBackup = time.Time{}
	c.LastCheck = time.Time{}
	c.Loss = ""
	c.MissingFiles = nil
	c.MissingCount = 0
	return c.save()
}
