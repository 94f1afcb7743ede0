package appbackup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"coffer/backup/choose"
	"coffer/backup/report"
	"coffer/backup/restore"
	"coffer/backup/snapshot"
	"coffer/backup/tree"
	"coffer/internal/durable"
	"coffer/keyring"
)

// RestoreOptions controls [Backup.Restore]. The zero value restores the newest complete snapshot and tolerates no
// data loss.
type RestoreOptions struct {
	// Before, if set, selects the newest snapshot started before this time. To roll back to an earlier day, call
	// TurnOff, unlock the backup again and restore with Before.
	Before time.Time

	// AcceptDamage lets the restore continue even if newer snapshots or parts of Files are missing from the drive.
	// Set it only after ErrDamaged and with the user's consent. A damaged export, a failed request or a local storage
	// error still fails the restore.
	AcceptDamage bool

	// PostponeFiles restores only the export, so that the app is usable at once, and leaves [Config.Files] to
	// [Backup.RestoreFiles]. Until that has succeeded, each new backup includes the files that have not arrived yet,
	// and the restored backup does not expire.
	PostponeFiles bool
}

// Restore restores the app's data and changes the state from [Restoring] to [On]. It first adds missing files to
// [Config.Files], never overwriting existing ones. It then downloads the whole export, makes this phone the owner of
// the backup and calls [Data.Import]. A retry continues where the last call stopped, also within a file.
//
// Restore works even if the drive accepts no uploads; see [Status.TakeoverPending]. It skips the files that the old
// phone had not uploaded, which [Status.MissingFiles] lists afterwards.
//
// Its errors include:
//   - [ErrNoBackup]: there is no complete snapshot, or none before o.Before.
//   - [ErrDamaged]: data is corrupt or missing, or the account records a newer snapshot than the drive has. Stale
//     listings can cause this for up to an hour after a backup. If the export is damaged, set o.Before to restore
//     an earlier snapshot.
//   - [ErrBusy]: the old phone made a new snapshot during the download. Retry to restore that one.
func (b *Backup) Restore(ctx context.Context, o RestoreOptions) error {
	return b.do(ctx, Restoring, func(c *call, ctx context.Context) error {
		// A restore writes a token, so it must reject a target in a newer format.
		if _, err := keyring.LoadTarget(ctx, c.backend); err != nil && !errors.Is(err, keyring.ErrNotSetUp) {
			return err
		}
		if err := c.openRepo(); err != nil {
			return err
		}
		chosen, _, err := c.chooseSnapshot(ctx, o)
		if err != nil {
			return err
		}

		// Restoring the export reports it if it cannot be found.
		if export, err := c.repo.Stat(ctx, chosen, "/"+exportName); err == nil {
			c.progress.total = export.Size
		}

		lostFiles := false
		if o.PostponeFiles {
			err = c.postponeFiles(ctx, chosen)
		} else {
			lostFiles, err = c.restoreFiles(ctx, chosen, o.AcceptDamage)
		}
		if err != nil {
			return err
		}
		if err := c.restoreExport(ctx, chosen); err != nil {
			return err
		}
		if err := c.recordSnapshot(ctx, chosen); err != nil {
			return err
		}

		// The download may have taken hours, in which the old phone was still the owner.
		c.backend.invalidateListing()
		again, newest, err := c.chooseSnapshot(ctx, o)
		if err != nil {
			return err
		}
		if again.ID != chosen.ID {
			return fmt.Errorf("%w: the old phone made a backup during the download; retry the call", ErrBusy)
		}

		complete := chosen
		if lostFiles {
			complete = nil
		}
		if err := c.continueHistory(newest, complete); err != nil {
			return err
		}
		if err := c.takeOver(ctx, c.tryPutToken); err != nil {
			return err
		}
		return c.importExport(ctx, chosen)
	})
}

// continueHistory makes this phone's snapshots the successors of newest. restored is a snapshot whose files are all on
// this phone or will be carried over, or nil.
func (c *call) continueHistory(newest, restored *snapshot.Snapshot) error {
	if err := snapshot.BecomeSuccessor(c.dir, newest, time.Time{}); err != nil {
		return fmt.Errorf("continuing the backup history: %w", err)
	}
	if restored == nil {
		return nil
	}
	if err := c.repo.RaiseWatermarks(snapshot.Succession{}.With(restored)); err != nil {
		return fmt.Errorf("recording the restore: %w", err)
	}
	return nil
}

// chooseSnapshot returns the snapshot to restore and the newest complete snapshot in the drive. Unless o.AcceptDamage
// is set, it returns [ErrDamaged] if a newer snapshot may be missing or unreadable.
func (c *call) chooseSnapshot(ctx context.Context, o RestoreOptions) (chosen, newest *snapshot.Snapshot, err error) {
	m, err := c.loadManifest(ctx)
	if err != nil {
		return nil, nil, err
	}
	drive, err := c.listRestorable(ctx)
	if err != nil {
		return nil, nil, err
	}

	// The listing is stale, or the drive has been rolled back.
	recorded := m.entryOf(c.Profile.Repository).Newest
	if !o.AcceptDamage && drive.endsBefore(recorded) {
		return nil, nil, fmt.Errorf("%w: the drive is missing the backup of %s",
			ErrDamaged, recorded.Time.Format(time.RFC3339))
	}

	chosen, err = c.latestBefore(ctx, drive, o.Before)
	if err != nil {
		return nil, nil, err
	}

	// An unreadable snapshot may be newer than the chosen one.
	if !o.AcceptDamage && snapshot.MayHide(drive.damage, chosen) {
		return nil, nil, fmt.Errorf("%w: %v", ErrDamaged, drive.damage)
	}
	return chosen, drive.newest(), ctx.Err()
}

// restorable holds the complete snapshots that phones have stored in the drive.
type restorable struct {
	snapshots []*snapshot.Snapshot
	damage    error // why some snapshots are unreadable; nil if none is
}

// listRestorable lists the snapshots in the drive. Damage is not an error yet, because it may not affect the restore.
func (c *call) listRestorable(ctx context.Context) (restorable, error) {
	all, err := c.repo.Snapshots(ctx)
	if err != nil && !isDamage(err) {
		return restorable{}, err
	}

	all = slices.DeleteFunc(all, func(s *snapshot.Snapshot) bool {
		byPhone := tokenOf(s) != ""
		return s.Incomplete || !byPhone
	})
	return restorable{snapshots: all, damage: err}, nil
}

// newest returns the snapshot with the highest [position], or nil if there is none.
func (r restorable) newest() (newest *snapshot.Snapshot) {
	for _, s := range r.snapshots {
		if newest == nil || positionOf(s).after(positionOf(newest)) {
			newest = s
		}
	}
	return newest
}

// endsBefore reports whether p is a snapshot's position that is later than all in r.
func (r restorable) endsBefore(p position) bool {
	var end position
	if newest := r.newest(); newest != nil {
		end = positionOf(newest)
	}
	return p.after(end)
}

// candidates returns the snapshots started before the given time, or at any time if it is zero. If they come from
// several phones, only those of the most recent owner are returned.
func (r restorable) candidates(before time.Time) []*snapshot.Snapshot {
	var inTime []*snapshot.Snapshot
	var owner fencingToken
	for _, s := range r.snapshots {
		if before.IsZero() || s.Time.Before(before) {
			inTime = append(inTime, s)
			owner = max(owner, tokenOf(s))
		}
	}
	return slices.DeleteFunc(inTime, func(s *snapshot.Snapshot) bool { return tokenOf(s) != owner })
}

// latestBefore returns the latest of [restorable.candidates]. If there is none, the error is [ErrDamaged] if some
// snapshots are unreadable, and otherwise [ErrNoBackup].
func (c *call) latestBefore(ctx context.Context, drive restorable, before time.Time) (*snapshot.Snapshot, error) {
	var backups []choose.Backup
	for _, s := range drive.candidates(before) {
		backups = append(backups, choose.Backup{Snapshot: s, LocalDir: sourcePath, Repo: c.repo.Browser})
	}
	if len(backups) == 0 && drive.damage != nil {
		return nil, fmt.Errorf("%w: %v", ErrDamaged, drive.damage)
	}
	if len(backups) == 0 {
		return nil, fmt.Errorf("%w: the drive has no finished backup for this time", ErrNoBackup)
	}

	selection, err := choose.TopSelection(ctx, backups, choose.Request{Path: sourcePath})
	if err != nil {
		return nil, fmt.Errorf("choosing a backup: %w", err)
	}
	return selection.Backup.Snapshot, nil
}

// isDamage reports whether err was caused by corrupt or missing data in the drive, as opposed to a failed request, a
// local problem or a newer format.
func isDamage(err error) bool {
	if errors.Is(err, report.ErrVersion) {
		return false
	}
	kinds := []error{snapshot.ErrBadSnapshot, snapshot.ErrRollback, report.ErrNeverSaved, snapshot.ErrBadTombstone}
	return report.IsLost(err) || slices.ContainsFunc(kinds, func(kind error) bool { return errors.Is(err, kind) })
}

// hasFiles reports whether s contains a Files folder. If it does, Config.Files must be set.
func (c *call) hasFiles(ctx context.Context, s *snapshot.Snapshot) (bool, error) {
	_, err := c.repo.Stat(ctx, s, "/"+filesName)
	if errors.Is(err, snapshot.ErrNoPath) {
		return false, nil
	}
	if err == nil && c.config.Files == "" {
		err = errNoFiles
	}
	return err == nil, err
}

var errNoFiles = fmt.Errorf("%w: the backup has files, but Config.Files is empty", ErrInput)

// postponeFiles records that the files of snapshot s are to be downloaded later by [Backup.RestoreFiles], and creates
// their folder. The caller must save this record in the same write that changes the state to [On].
func (c *call) postponeFiles(ctx context.Context, s *snapshot.Snapshot) error {
	if has, err := c.hasFiles(ctx, s); !has {
		return err
	}
	c.PendingRestore = positionOf(s)
	return durable.MkdirAll(c.config.Files, 0o700)
}

// largeFileBytes is the size from which a file is restored after the others, so that videos do not hold up photos.
const largeFileBytes = 4 << 20

// restoreFiles downloads the files of s that are missing from Files, and reports whether it skipped damaged ones.
func (c *call) restoreFiles(ctx context.Context, s *snapshot.Snapshot, acceptDamage bool) (lost bool, err error) {
	if has, err := c.hasFiles(ctx, s); !has {
		return false, err
	}

	// The restore below reports a damaged directory.
	large := make(map[string]bool)
	neverSaved := make(map[string]bool)
	err = c.walkFiles(ctx, s, func(path string, e snapshot.Entry) {
		if e.Missing {
			neverSaved[path] = true
			return
		}

		c.progress.total += e.Size
		if _, err := os.Lstat(filepath.Join(c.config.Files, path)); err == nil {
			c.progress.finished += e.Size
		} else if e.Size >= largeFileBytes {
			large[path] = true
		}
	})
	if err != nil && !isDamage(err) {
		return false, err
	}

	err = c.restoreFilesExcept(ctx, s, func(path string) bool { return neverSaved[path] || large[path] })
	if len(large) > 0 && (err == nil || errors.Is(err, ErrDamaged)) {
		err = cmp.Or(c.restoreFilesExcept(ctx, s, func(path string) bool { return neverSaved[path] }), err)
	}
	if err == nil {
		err = c.checkFoldersListed(ctx, s)
	}

	lost = acceptDamage && errors.Is(err, ErrDamaged)
	if err != nil && !lost {
		return false, err
	}
	return lost, c.removePartialFiles()
}

// checkFoldersListed returns [ErrDamaged] if the backup that made s could not list a folder, as when the drive was missing
// its pending files. Such a snapshot lacks even the names of those files, so [Status.MissingFiles] cannot report them.
func (c *call) checkFoldersListed(ctx context.Context, s *snapshot.Snapshot) error {
	if !s.Partial {
		return nil
	}
	return c.repo.Walk(ctx, s, "/", func(path string, e snapshot.Entry) error {
		if e.Dir() && e.Changed {
			return fmt.Errorf("%w: this backup could not list %s, so an earlier one may have more files", ErrDamaged, path)
		}
		return nil
	})
}

// restoreFilesExcept downloads the files of s that are missing from Files, unless skip returns true for their path in
// that folder.
func (c *call) restoreFilesExcept(ctx context.Context, s *snapshot.Snapshot, skip func(path string) bool) error {
	// Skip existing paths, but descend into folders that exist on both sides, since they may be incomplete.
	skipOrExists := func(path string, dir bool) bool {
		path = strings.TrimPrefix(path, filesName+"/")
		info, err := os.Lstat(filepath.Join(c.config.Files, path))
		exists := err == nil && !(dir && info.IsDir())
		return exists || skip(path)
	}
	return c.restoreArea(ctx, s, restore.Options{To: c.config.Files, Paths: []string{filesName}, Skip: skipOrExists})
}

// removePartialFiles removes the downloads that were interrupted and then no longer needed, for example because the
// old phone has deleted the file meanwhile.
func (c *call) removePartialFiles() error {
	// The final slash makes the walk follow a symlink to the folder.
	err := filepath.WalkDir(c.config.Files+"/", func(path string, entry fs.DirEntry, err error) error {
		if err == nil && !entry.IsDir() && tree.IsTemporary(entry.Name()) {
			err = os.Remove(path)
		}

		// The app may be deleting files.
		if errors.Is(err, fs.ErrNotExist) {
			return nil
		}
		return err
	})
	if err != nil {
		return fmt.Errorf("removing partial downloads: %w", err)
	}
	return nil
}

// downloadPath returns the folder into which the export of s is downloaded.
func (c *call) downloadPath(s *snapshot.Snapshot) string {
	return filepath.Join(c.path(downloadDir), s.ID)
}

// restoreExport downloads the app's exported data from snapshot s, continuing an earlier download of the same
// snapshot.
func (c *call) restoreExport(ctx context.Context, s *snapshot.Snapshot) error {
	// StateDir has room for only one export, so remove the one of an interrupted Import or of another snapshot.
	if err := os.RemoveAll(c.path(exportDir)); err != nil {
		return fmt.Errorf("removing the last export: %w", err)
	}
	if _, err := os.Stat(c.downloadPath(s)); err != nil {
		if err := os.RemoveAll(c.path(downloadDir)); err != nil {
			return fmt.Errorf("removing the last download: %w", err)
		}
	}

	err := c.restoreArea(ctx, s, restore.Options{To: c.downloadPath(s), Paths: []string{exportName}, Discard: true})
	if errors.Is(err, ErrDamaged) {
		return fmt.Errorf("%w, in the export of %s", err, s.Time.UTC().Format(time.RFC3339))
	}
	return err
}

// restoreArea restores one folder of a snapshot. It returns [ErrDamaged] only if every failure was due to damage in
// the drive.
func (c *call) restoreArea(ctx context.Context, s *snapshot.Snapshot, o restore.Options) error {
	// Remember the first failure that is not damage, such as a full phone, so that AcceptDamage cannot hide it.
	var once sync.Once
	var failure error
	o.Failed = func(path string, err error) {
		code := ErrFailed
		if errors.Is(err, report.ErrVersion) {
			code = ErrOutdated
		}
		if !isDamage(err) {
			once.Do(func() { failure = fmt.Errorf("%w: restoring %s: %v", code, path, err) })
		}
	}
	o.Strip = true
	o.Merge = true
	o.Resume = true
	o.SyncEach = true
	var last report.Progress
	o.Progress = func(p report.Progress) {
		last = p
		c.progress.update(p)
	}

	result, err := c.repo.Restore(ctx, s, o)
	switch {
	case ctx.Err() != nil:
		return ctx.Err()
	case failure != nil:
		return failure
	case errors.Is(err, report.ErrNeverSaved):
		return fmt.Errorf("%w: %v", ErrDamaged, err)
	case err != nil:
		return err
	case len(result.Failed) > 0:
		first := result.Failed[0]
		const text = "%w: %d files cannot be restored, such as %s: %s"
		return fmt.Errorf(text, ErrDamaged, len(result.Failed), first.Path, first.Err)
	}
	c.progress.finish(last.AllBytes)
	return nil
}

// importExport passes the restored export to the app, deletes it, and changes the state to [On].
func (c *call) importExport(ctx context.Context, s *snapshot.Snapshot) error {
	// Import may change the files, so no later restore may resume from them.
	if err := os.Rename(c.downloadPath(s), c.path(exportDir)); err != nil {
		return err
	}
	if err := c.config.Data.Import(ctx, c.path(exportDir)); err != nil {
		return fmt.Errorf("%w: Import: %v", ErrFailed, err)
	}
	if err := os.RemoveAll(c.path(exportDir)); err != nil {
		return fmt.Errorf("removing the export: %w", err)
	}

	c.State = On
	return c.save()
}
