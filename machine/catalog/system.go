package catalog

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"coffer/backup/report"
	"coffer/backup/restore"
	"coffer/backup/snapshot"
	"coffer/internal/action"
	"coffer/internal/advice"
	"coffer/internal/human"
	"coffer/internal/subpath"
)

// systemFolders lists the paths that hold the operating system: the Filesystem Hierarchy Standard directories,
// Debian's kernel symlinks, and the directories of NixOS, Snap and macOS. They are specific to one installation. A
// new machine would not boot with the old /etc/fstab, and its files would have the wrong owners with the old
// /etc/passwd.
var systemFolders = []string{
	"/bin", "/boot", "/efi", "/etc", "/lib", "/lib32", "/lib64", "/libx32", "/sbin", "/usr", "/var",
	"/initrd.img", "/initrd.img.old", "/vmlinuz", "/vmlinuz.old", "/nix", "/snap", "/Library", "/System", "/private",
}

// innerHomes lists the home directories of FreeBSD and Fedora Atomic, which lie inside system folders but are not
// part of the system.
var innerHomes = []string{"/usr/home", "/var/home", "/var/roothome"}

// systemFolderOf returns the system folder that is or contains path, or "".
func systemFolderOf(path string) string {
	contains := func(folder string) bool { return subpath.Contains(folder, path) }
	i := slices.IndexFunc(systemFolders, contains)
	if i < 0 || slices.ContainsFunc(innerHomes, contains) {
		return ""
	}
	return systemFolders[i]
}

// coversSystem reports whether a restore of path would write a whole system folder.
func coversSystem(path string) bool { return path == "/" || slices.Contains(systemFolders, path) }

// dropSystemFolders removes another machine's system folders, such as /etc, from the plan for an in-place restore, and adds
// a warning about them. A path inside a system folder is still restored if the user asked for that path or configured
// it as a source.
func (cat *Catalog) dropSystemFolders(ctx context.Context, plan Plan) Plan {
	safe := plan
	safe.Entries = nil
	for _, p := range plan.Entries {
		if !coversSystem(p.Path) || p.Repo().HasOwnID(p.Snapshot) {
			safe.Entries = append(safe.Entries, p)
			continue
		}

		if spared := cat.foldersIn(ctx, p, systemFolders); len(spared) > 0 {
			safe.Gaps = append(safe.Gaps, cat.systemGap(spared, p.Snapshot))
		}

		p.skipsSystem = true
		p.wanted = cat.foldersIn(ctx, p, innerHomes)
		for _, inner := range plan.Entries {
			if subpath.Contains(p.Path, inner.Path) && !coversSystem(inner.Path) {
				p.wanted = append(p.wanted, inner.Path)
			}
		}
		if p.Path == "/" || len(p.wanted) > 0 {
			safe.Entries = append(safe.Entries, p)
		} else {
			safe.skippedSystem = append(safe.skippedSystem, p)
		}
	}
	return safe
}

// foldersIn filters the folders to those that restoring p may write. A folder is dropped if it is outside p.Path or
// known to be absent from the snapshot. Symlinks below p.Path, such as /bin -> /usr/bin, are dropped too.
func (cat *Catalog) foldersIn(ctx context.Context, p PlanEntry, folders []string) []string {
	var found []string
	for _, folder := range folders {
		if !subpath.Contains(p.Path, folder) {
			continue
		}

		v, err := cat.versionIn(ctx, p.Snapshot, folder)
		isLink := err == nil && v.Entry.Type == "symlink" && folder != p.Path
		if !isLink && !errors.Is(err, snapshot.ErrNoPath) {
			found = append(found, folder)
		}
	}
	return found
}

// skipSystem changes the restore options r to skip system folders such as /etc. This includes their symlinks, which
// might dangle. Missing parent directories of the wanted paths are still restored, because only root could access those
// paths otherwise.
func skipSystem(r *restore.Options, wanted []string) {
	isSystem := func(name string) bool { return systemFolderOf(filepath.Join(r.To, name)) != "" }
	skip, spare := r.Skip, r.Excluded

	r.MergeDir = isSystem
	r.Excluded = func(name string, dir bool, size int64) bool { return isSystem(name) || spare(name, dir, size) }
	r.Skip = func(name string, dir bool) bool {
		if !isSystem(name) {
			return skip(name, dir)
		}

		path := filepath.Join(r.To, name)
		if !dir || !slices.ContainsFunc(wanted, func(inner string) bool { return subpath.Contains(path, inner) }) {
			return true
		}

		// The restore may pass through a directory of the new system, but must not replace a link such as /lib.
		info, err := os.Lstat(path)
		wouldReplace := err == nil && !info.IsDir()
		return wouldReplace || skip(name, dir)
	}
}

// systemGap builds the warning that the system folders in the snapshot s were not restored. The suggested command
// selects s by ID, because the newest snapshot of those paths will soon be a backup of the new system.
func (cat *Catalog) systemGap(folders []string, s *snapshot.Snapshot) report.Gap {
	return report.Gap{
		Kind: report.Skipped,
		Text: fmt.Sprintf("The old computer's files in %s were not restored because this computer might not boot with them.",
			human.And(folders)),
		Hint: advice.Do("Get individual files or folders from there",
			cat.restoreAction(action.RestoreBackup, RestoreOptions{}, "PATH", s.ID)).
			Say("To look at them first, add --to DIR."),
	}
}
