package history

import (
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	"coffer/backup/choose"
	"coffer/backup/osfs"
	"coffer/backup/report"
	"coffer/backup/restore"
	"coffer/backup/tree"
	"coffer/internal/action"
	"coffer/internal/advice"
	"coffer/internal/config"
	"coffer/internal/errhint"
)

// spareMissingDisks keeps a restore in place out of the mount points of this machine's unmounted disks. Files written there
// would be hidden once the disk is back, and the files on the disk would stay as they are.
//
// The user asks for such a place by naming it. That is not enough for an exact restore or one of missing files, which
// coffer itself suggests for whole folders, so these need o.Force too.
func (h *History) spareMissingDisks(plan Plan, o RestoreOptions) (Plan, error) {
	for _, disk := range h.Machine.Disks() {
		name := config.FolderName(disk)
		named := choose.Within(disk, o.Path)
		switch {
		case len(plan.Parts) == 0 || (!named && !choose.Within(o.Path, disk)) || isMountPoint(disk):
			continue
		case named && (o.Force || (!o.Exact && !o.Missing)):
			continue
		case named:
			return Plan{}, errhint.With(fmt.Errorf("nothing was changed, because the disk of %s is not mounted", name),
				"Connect or mount it, and try again. If it is gone and you want its files in its place, add --force.")
		}

		plan.Gaps = append(plan.Gaps, report.Gap{
			Kind: report.NotMounted,
			Text: fmt.Sprintf("%s was left out, because its disk is not mounted.", name),
			Hint: h.missingDiskHint(disk, partOf(plan.Parts, disk), o),
		})

		plan.Parts = slices.DeleteFunc(plan.Parts, func(p Part) bool { return choose.Within(disk, p.Path) })
		for i, p := range plan.Parts {
			if inside, ok := pathIn(p.Backup, disk); ok {
				plan.Parts[i].missingDisks = append(p.missingDisks, inside)
			}
		}
	}
	return plan, nil
}

// missingDiskHint says how to get the files that a restore of p has left out because their disk is not mounted.
func (h *History) missingDiskHint(disk string, p Part, o RestoreOptions) advice.Hint {
	hint := advice.Say("Connect or mount the disk, and repeat this.").
		Do("If it is gone, put its files in its place", h.restoreFrom(action.RestoreBackup, o, disk, p.Backup.ID))

	// The warning that has led to this restore stays for as long as coffer waits for the disk.
	if o.Exact || o.Missing {
		hint = hint.Do("Then stop waiting for it, and repeat this", action.GiveUpDisk.For(config.FolderName(disk)))
	}
	return hint
}

// skipMissingDisks changes the restore options r to leave the named directories of the snapshot alone.
func skipMissingDisks(r *restore.Options, disks []string) {
	isDisk := func(name string) bool { return slices.Contains(disks, "/"+strings.TrimPrefix(name, "/")) }
	skip, spare := r.Skip, r.Spare
	r.Skip = func(name string, dir bool) bool { return isDisk(name) || skip(name, dir) }
	r.Spare = func(name string, dir bool, size int64) bool { return isDisk(name) || spare(name, dir, size) }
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
