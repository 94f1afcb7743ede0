package catalog

import (
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	"coffer/backup/osfs"
	"coffer/backup/report"
	"coffer/backup/restore"
	"coffer/backup/tree"
	"coffer/internal/action"
	"coffer/internal/advice"
	"coffer/internal/config"
	"coffer/internal/errhint"
	"coffer/internal/subpath"
)

// dropMissingDisks keeps a restore in place out of the mount points of this machine's unmounted disks. Files written there
// would be hidden once the disk is back, and the files on the disk would stay as they are.
//
// The user asks for such a place by naming it. That is not enough for an exact restore or one of missing files, which
// coffer itself suggests for whole folders, so these need o.Force too.
func (cat *Catalog) dropMissingDisks(plan Plan, o RestoreOptions) (Plan, error) {
	for _, disk := range cat.Machine.KnownMountPoints() {
		name := config.FolderName(disk)
		named := subpath.Contains(disk, o.Path)
		switch {
		case len(plan.Entries) == 0 || (!named && !subpath.Contains(o.Path, disk)) || isMountPoint(disk):
			continue
		case named && (o.Force || (!o.Exact && !o.Missing)):
			continue
		case named:
			return Plan{}, errhint.With(fmt.Errorf("nothing was changed, because the disk of %s is not mounted", name),
				"Connect or mount it, and try again. If it is gone and you want its files in its place, add --force.")
		}

		plan.Gaps = append(plan.Gaps, report.Gap{
			Kind: report.NotMounted,
			Text: fmt.Sprintf("%s was not restored, because its disk is not mounted.", name),
			Hint: cat.missingDiskHint(disk, entryFor(plan.Entries, disk), o),
		})

		plan.Entries = slices.DeleteFunc(plan.Entries, func(p PlanEntry) bool { return subpath.Contains(disk, p.Path) })
		for i, p := range plan.Entries {
			if inside, ok := pathIn(p.Snapshot, disk); ok {
				plan.Entries[i].missingDisks = append(p.missingDisks, inside)
			}
		}
	}
	return plan, nil
}

// fillsMissingDisk reports whether the user has asked for a restore into the place of an unmounted disk.
func (cat *Catalog) fillsMissingDisk(o RestoreOptions) bool {
	return o.To == "" && slices.ContainsFunc(cat.Machine.KnownMountPoints(), func(disk string) bool {
		return subpath.Contains(disk, o.Path) && !isMountPoint(disk)
	})
}

const mountAdvice = "Connect or mount the disk, and repeat this."

// missingDiskHint says how to get the files that a restore of p has skipped because their disk is not mounted.
func (cat *Catalog) missingDiskHint(disk string, p PlanEntry, o RestoreOptions) advice.Hint {
	hint := advice.Say(mountAdvice).
		Do("If it is gone, put its files in its place", cat.restoreAction(action.RestoreBackup, o, disk, p.Snapshot.ID))

	// Until then, the restore cannot be complete.
	if o.Exact || o.Missing {
		hint = hint.Do("Then stop waiting for it, and repeat this", action.DismissMissingDisk.For(config.FolderName(disk)))
	}
	return hint
}

// skipMissingDisks changes the restore options r to leave the named directories of the snapshot alone.
func skipMissingDisks(r *restore.Options, disks []string) {
	isDisk := func(name string) bool { return slices.Contains(disks, "/"+strings.TrimPrefix(name, "/")) }
	skip, spare := r.Skip, r.Excluded
	r.Skip = func(name string, dir bool) bool { return isDisk(name) || skip(name, dir) }
	r.Excluded = func(name string, dir bool, size int64) bool { return isDisk(name) || spare(name, dir, size) }
}

// isMountPoint reports whether a disk is mounted at path, which may be a symlink.
func isMountPoint(path string) bool {
	path, err := filepath.EvalSymlinks(path)
	if err != nil {
		return false
	}
	e, err := osfs.Stat(path)
	return err == nil && e.Flags&tree.Mounted != 0
}
