package coverage

import (
	"io/fs"
	"maps"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"coffer/backup/osfs"
	"coffer/internal/config"
	"coffer/internal/disk"
	"coffer/internal/ignore"
	"coffer/machine"
	"coffer/machine/apps"
)

// mountDirs maps the directories in which disks are mounted to the patterns with which the whole machine excludes them. Their
// fixed disks are folders of their own, so that a stick or a disk under repair never ends up in the backups.
var mountDirs = map[string]string{"/mnt": "/mnt/", "/media": "/media/", "/run/media": "/run/"}

// DesktopTrash matches the trash of Linux desktops, Flatpak and macOS in any home folder.
var DesktopTrash = []string{"**/.local/share/Trash/", "**/.var/app/*/data/Trash/", "/Users/*/.Trash/"}

// wholeMachine is the folder "/".
type wholeMachine struct {
	settings *config.Settings
	folder   config.Folder
	chosen   ignore.Rules // its exclusions, without the built-in ones that may hide data
}

func findWholeMachine(cfg *config.Settings) (w wholeMachine, found bool) {
	i := slices.IndexFunc(cfg.Folders, func(f config.Folder) bool { return f.Path == "/" && f.OnDisk() })
	if i < 0 {
		return w, false
	}

	builtIn := append(slices.Collect(maps.Values(mountDirs)), machine.AnyTrash)
	chosen := slices.DeleteFunc(slices.Clone(cfg.Folders[i].Exclude), func(p string) bool { return slices.Contains(builtIn, p) })
	return wholeMachine{settings: cfg, folder: cfg.Folders[i], chosen: ignore.New(append(chosen, DesktopTrash...))}, true
}

// isDecided reports whether the file or directory at name is backed up, or left out for a better reason than a built-in pattern.
// It accesses no share.
func (w wholeMachine) isDecided(name string, dir bool) bool {
	isAdded := slices.ContainsFunc(w.settings.Folders, func(f config.Folder) bool {
		return f.Path != "/" && f.OnDisk() && contains(f.Path, name)
	})
	isExcluded := ignore.New(w.folder.Exclude).Excludes(name[1:], dir)
	return isAdded || !isExcluded || w.chosen.Excludes(name[1:], dir) || isAccepted(w.folder, name) || apps.HasDump(w.settings, name)
}

// hidesFiles reports whether there is a file at or below top that needs a decision. Backups and the housekeeping of file
// systems do not count, whereas a directory that cannot be read does.
func (w wholeMachine) hidesFiles(top string) bool {
	own := w.settings.OwnDirs()
	shares := disk.Shares()
	housekeeping := ignore.New([]string{osfs.LostAndFound, ".Trash-*", "System Volume Information", "$RECYCLE.BIN"})

	return filepath.WalkDir(top, func(name string, e fs.DirEntry, err error) error {
		if os.IsNotExist(err) {
			return nil
		}
		if err != nil {
			return err
		}

		isOtherShare := name != top && slices.ContainsFunc(shares, func(s disk.Share) bool { return s.Path == name })
		if isOtherShare {
			return fs.ErrExist
		}
		skipped := w.isDecided(name, e.IsDir()) || slices.Contains(own, name) || housekeeping.Match(e.Name(), e.IsDir())
		switch {
		case e.IsDir() && (skipped || isTarget(name) || osfs.IsVaultServerAt(name)):
			return fs.SkipDir
		case e.Type().IsRegular() && !skipped:
			return fs.ErrExist
		}
		return nil
	}) != nil
}

// isTarget reports whether dir holds the backups of any machine.
func isTarget(dir string) bool {
	entries, _ := os.ReadDir(dir) // the walk reports the error
	return slices.ContainsFunc(entries, func(e fs.DirEntry) bool { return osfs.IsTargetFile(e.Name()) })
}

// Disks returns the disks, shares and other files in /mnt and /media that the backups of the whole machine leave out only because
// of their built-in exclusions.
func Disks(cfg *config.Settings) (found []Finding) {
	w, ok := findWholeMachine(cfg)
	if !ok || w.folder.OneFileSystem {
		return nil
	}
	for _, dir := range slices.Sorted(maps.Keys(mountDirs)) {
		// If it is a link, as on Fedora Silverblue, the pattern misses its destination.
		if info, err := os.Lstat(dir); config.OnShare(dir) || (err == nil && info.IsDir()) {
			found = append(found, w.survey(dir, true, disk.MountPointsIn(dir))...)
		}
	}
	return found
}

// survey returns a finding for each mount point at or below name, and for each file or directory beside them.
func (w wholeMachine) survey(name string, dir bool, mounts map[string]disk.MountPoint) (found []Finding) {
	if w.isDecided(name, dir) {
		return nil
	}
	if mount, isMounted := mounts[name]; isMounted {
		return w.examine(mount)
	}

	leadsToMount := slices.ContainsFunc(slices.Collect(maps.Keys(mounts)), func(p string) bool { return strings.HasPrefix(p, name+"/") })
	if !leadsToMount && mountDirs[name] == "" {
		if !w.hidesFiles(name) {
			return nil
		}
		return []Finding{{Kind: Excluded, Tenure: Permanent, Folder: w.folder, Path: name}}
	}

	entries, _ := os.ReadDir(name) // a backup could not read it either
	for _, e := range entries {
		found = append(found, w.survey(path.Join(name, e.Name()), e.IsDir(), mounts)...)
	}
	return found
}

// examine returns the finding for a mount point, if there is one.
func (w wholeMachine) examine(mount disk.MountPoint) []Finding {
	f := Finding{Kind: Excluded, Folder: w.folder, Path: mount.Path}

	// A desktop mounts whatever the user opens at /media/USER/LABEL or /run/media/USER/LABEL.
	inMnt := isOn("/mnt", mount.Path)
	byDesktop := !inMnt && path.Dir(mount.Path) != "/media"

	switch {
	case mount.MayHang && hasFolderOn(w.settings, mount.Path):
		return nil
	case mount.MayHang:
		f.Kind, f.Tenure = Share, shareTenure(w.settings, mount)
	case !w.hidesFiles(mount.Path):
		return nil
	case mount.InFstab || !(mount.Removable || byDesktop):
		f.Tenure = Permanent
	case mount.Removable && !inMnt:
		f.Tenure = Visiting
	}
	return []Finding{f}
}

// hiddenTrash returns the directories that [machine.AnyTrash] excludes although they are not the desktop's trash.
func hiddenTrash(m *machine.Machine) (found []Finding) {
	w, ok := findWholeMachine(m.Settings)
	if !ok {
		return nil
	}
	for _, name := range m.Landmarks(w.folder) {
		if path.Base(name) == "Trash" && w.hidesFiles(name) {
			found = append(found, Finding{Kind: Excluded, Tenure: Permanent, Folder: w.folder, Path: name})
		}
	}
	return found
}

// FixedDisks returns the findings of [Disks] that belong to the machine, and that a new backup of all of it therefore includes.
func FixedDisks(cfg *config.Settings) []Finding {
	return slices.DeleteFunc(Disks(cfg), func(f Finding) bool { return f.Kind != Excluded || f.Tenure != Permanent })
}
