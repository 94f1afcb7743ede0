package catalog

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"time"

	"coffer/backup/report"
	"coffer/internal/action"
	"coffer/internal/advice"
	"coffer/internal/config"
	"coffer/internal/errhint"
)

// This file handles directories that the user has moved to another disk, leaving a symlink behind. Older snapshots
// still have their files under the old path.

// checkMoved returns an error if a parent directory of path has been moved and replaced by a symlink. Newer backups
// are then stored under the resolved path, which the error suggests to the user. The resolved path is not restored
// automatically, because whoever created the symlink could then control what is restored.
func (cat *Catalog) checkMoved(ctx context.Context, path string) error {
	if !cat.ofThisMachine() || config.OnShare(path) {
		return nil
	}
	_, dir, err := config.ExistingPrefix(filepath.Dir(path))
	if err != nil || dir == filepath.Dir(path) {
		return ctx.Err() // there is no link to follow
	}

	// The restore itself reports snapshots that cannot be read.
	real := filepath.Join(dir, filepath.Base(path))
	old, oldErr := cat.At(ctx, path, time.Time{})
	moved, err := cat.At(ctx, real, time.Time{})
	gone := old.Deleted || errors.Is(oldErr, ErrNotBackedUp)
	if gone && err == nil && moved.Time.After(old.Time) {
		name := config.FolderName(real)
		err := fmt.Errorf("%s is behind a link and is backed up as %s", config.FolderName(path), name)
		return errhint.Do(err, "Use that path", action.Restore.For(name))
	}
	return ctx.Err()
}

// BehindLink returns the path under which the data behind a symlink is backed up, if path is a link to such a folder or file
// both on the disk and in the version v. Otherwise, it returns "". To its user, such a link is simply the folder or file.
func (cat *Catalog) BehindLink(ctx context.Context, path string, v Version) string {
	if v.Entry.Type != "symlink" || !cat.ofThisMachine() || config.OnShare(path) {
		return ""
	}
	target, err := os.Readlink(path)
	if err != nil || target != v.Entry.Target {
		return ""
	}

	real, err := filepath.EvalSymlinks(path)
	if errors.Is(err, os.ErrNotExist) { // the user may be looking for the deleted destination
		if !filepath.IsAbs(target) {
			target = filepath.Join(filepath.Dir(path), target)
		}
		_, real, err = config.ExistingPrefix(target)
	}
	if err != nil {
		return ""
	}
	if data, err := cat.At(ctx, real, time.Time{}); err != nil || (!data.Entry.Dir() && data.Entry.Type != "file") {
		return ""
	}
	return real
}

// linkGaps warns if the user asks for a folder or file by the name of a link to it, because a restore follows no link.
func (cat *Catalog) linkGaps(ctx context.Context, p PlanEntry) []report.Gap {
	real := cat.BehindLink(ctx, p.Path, p.Version)
	if real == "" {
		return nil
	}
	return []report.Gap{{
		Kind: report.Skipped,
		Text: fmt.Sprintf("%s is only a link, so what it leads to is not restored.", config.FolderName(p.Path)),
		Hint: advice.Sayf("Repeat the command with %s instead.", config.FolderName(real)),
	}}
}

// linksToOtherFolder reports whether the path dir passes through a symlink into another of the configured folders. Only
// the path components below the directory top are checked.
func linksToOtherFolder(folders []config.Folder, top, dir string) bool {
	for ; len(dir) > len(top) && dir != filepath.Dir(dir); dir = filepath.Dir(dir) {
		if _, err := os.Readlink(dir); err != nil {
			continue
		}

		_, staysInside := config.Within(top, dir)
		covers := func(f config.Folder) bool {
			_, inside := config.Within(f.Path, dir)
			return f.OnDisk() && (f.Path == dir || (inside && !staysInside))
		}
		if slices.ContainsFunc(folders, covers) {
			return true
		}
	}
	return false
}
