package appbackup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"time"

	"coffer/backup/report"
	"coffer/backup/snapshot"
	"coffer/upstream"
)

// checkpointEvery bounds the work lost when the app is killed, not counting packs in flight. Tests shorten it.
var checkpointEvery = 30 * time.Second

// Run makes a backup. It requires state [On] and should be called at least nightly. It stores the export first, which
// can then be restored, and continues with the new files, the smallest first. Every 30 seconds it completes the uploads
// in progress and stores a checkpoint, from which the next Run resumes after an error or interruption.
//
// At most once every 20 hours, Run also performs maintenance: it checks the password, and deletes the snapshots that
// are older than [Config.Retention]. Previous phones' snapshots are deleted 30 days after this phone's first one. Every
// 30 days, or if it sees signs of damage, Run verifies all metadata and about 32 MiB of the data, and repairs them. It
// compacts partly unused packs every 30 days too, and whenever the drive is full.
//
// After an error, [Backup.Status] shows whether the export was stored, and which files are missing. Errors include:
//   - [ErrFull]: the export, some files or the reserve for the next exports do not fit. Run then frees the space of
//     the files that the app has deleted, and unless only files are missing, that of earlier exports. It keeps previous
//     phones' snapshots. Freeing space takes two more nights.
//   - [ErrNotOwner]: another phone owns the backup, or StateDir has been rolled back.
//   - [ErrNoBackup]: the backup was deleted, or this is a different drive; see [Backup.Move].
//   - [ErrInput]: Export wrote nothing, or Files is missing or contains a database or a link that leads out of it.
//   - [ErrDamaged]: the drive has lost older snapshots or pending files, or does not list them at present.
//   - [ErrNoTries]: wrong guesses have disabled the password. This is returned until the user sets a new one.
//   - [ErrFailed]: among other causes, a file is unreadable, or too few vault servers are able to return the key.
func (b *Backup) Run(ctx context.Context) error { return b.do(ctx, On, (*call).run) }

// run makes a backup if this phone is still the owner, and then performs maintenance.
func (c *call) run(ctx context.Context) error {
	if err := c.openRepo(); err != nil {
		return err
	}
	if err := c.checkOwner(ctx); err != nil {
		return err
	}

	// An unreachable account must not prevent the backup. The error surfaces later, when the manifest is updated.
	if _, err := c.loadManifestAsOwner(ctx); errors.Is(err, ErrNotOwner) {
		return err
	}
	if c.TokenPending {
		if err := c.putToken(ctx); err != nil {
			return err
		}
		if err := c.save(); err != nil {
			return err
		}
	}

	// A snapshot that lacks some files comes with an error, but is recorded nevertheless. A full drive needs
	// maintenance even without a snapshot, because only pruning frees space.
	s, err := c.backUp(ctx)
	if s == nil && !errors.Is(err, upstream.ErrFull) {
		return err
	}
	return c.afterBackup(ctx, s, err)
}

// afterBackup records the new snapshot s, if any, in the user's account. It then runs the password check and drive
// maintenance if they are due. backupErr is the error from [call.backUp]. afterBackup returns the most important error
// among backupErr and its own failures.
func (c *call) afterBackup(ctx context.Context, s *snapshot.Snapshot, backupErr error) error {
	// The backup may have taken hours. Another phone may have taken over meanwhile, or the user may have switched
	// accounts, which leaves a part of the snapshot in each drive. Without an account, only a new listing shows a takeover.
	if c.config.Account == nil {
		c.backend.invalidateListing()
	}
	if err := c.checkOwner(ctx); err != nil {
		return err
	}

	newest := noNewSnapshot
	if s != nil {
		newest = positionOf(s)
	}
	manifestErr := c.updateManifest(ctx, newest)
	if errors.Is(manifestErr, ErrNotOwner) {
		return manifestErr
	}

	// The two checks are independent, so a failure in one does not skip the other. The password goes first, because
	// the operating system may kill every run before the slow drive check finishes.
	var driveErr, vaultErr error
	if isDue(c.LastVaultCheck) && c.hasPassword() {
		vaultErr = c.checkVault(ctx)
	}
	if isDue(c.LastMaintenance) {
		driveErr = c.maintain(ctx, shortageOf(backupErr))
	}
	return cmp.Or(driveErr, backupErr, manifestErr, vaultErr)
}

// fileError returns the error for a file that could not be backed up, normally [ErrFailed]. It returns [ErrDamaged] if
// the file is still waiting to be restored. Such a file comes from an earlier snapshot, so a failure means that the
// drive has lost data.
func (c *call) fileError(failed report.FileError) error {
	name := strings.TrimPrefix(failed.Path, sourcePath+"/"+filesName)

	// If the phone can read its own folder, the failure concerns the pending entries of that folder.
	_, err := os.ReadDir(filepath.Join(c.config.Files, name))
	if c.filesPending() && (err == nil || errors.Is(err, fs.ErrNotExist)) {
		return fmt.Errorf("%w: carrying over %s: %s", ErrDamaged, failed.Path, failed.Err)
	}
	return fmt.Errorf("%w: reading %s: %s", ErrFailed, failed.Path, failed.Err)
}

// checkFiles returns [ErrInput] unless Files is a folder that does not overlap with StateDir. Unlike Open, it
// resolves symlinks.
func (c *call) checkFiles() error {
	if c.config.Files == "" && c.filesPending() {
		return errNoFiles
	}
	if c.config.Files == "" {
		return nil
	}

	files, err := filepath.EvalSymlinks(c.config.Files)
	if err != nil {
		return fmt.Errorf("%w: Files: %v", ErrInput, err)
	}
	if info, err := os.Stat(files); err != nil || !info.IsDir() {
		return fmt.Errorf("%w: Files is not a folder", ErrInput)
	}
	stateDir, err := filepath.EvalSymlinks(c.config.StateDir)
	if err != nil {
		return err
	}
	if nested(files, stateDir) {
		return errNested
	}
	return nil
}

// export has the app write its data into an empty folder, validates the result, and returns its size in bytes.
func (c *call) export(ctx context.Context) (size int64, err error) {
	dir := c.path(exportDir)
	if err := os.RemoveAll(dir); err != nil {
		return 0, fmt.Errorf("removing the last export: %w", err)
	}
	if err := os.Mkdir(dir, 0o700); err != nil {
		return 0, err
	}
	if err := c.config.Data.Export(ctx, dir); err != nil {
		return 0, fmt.Errorf("%w: Export: %v", ErrFailed, err)
	}

	// The export must contain at least one file, and nothing except files and folders.
	files := 0
	err = filepath.Walk(dir, func(_ string, info fs.FileInfo, err error) error {
		switch {
		case err != nil || info.IsDir():
			return err
		case !info.Mode().IsRegular():
			return fmt.Errorf("%w: Export wrote %s, which is not a regular file", ErrInput, info.Name())
		}
		files++
		size += info.Size()
		return nil
	})
	if err == nil && files == 0 {
		return 0, fmt.Errorf("%w: Export wrote nothing", ErrInput)
	}
	return size, err
}
