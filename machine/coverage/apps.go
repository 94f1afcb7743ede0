package coverage

import (
	"context"
	"fmt"
	"os"
	"slices"

	"coffer/backup/osfs"
	"coffer/internal/config"
	"coffer/internal/disk"
	"coffer/machine"
	"coffer/machine/apps"
)

// Volumes returns the directories with files that the Compose projects in the folders keep outside all folders.
func Volumes(ctx context.Context, cfg *config.Settings) (found []Finding) {
	for f, v := range apps.ProjectVolumes(ctx, cfg) {
		// A container that mounts a parent of the folder or coffer's own files only has access to them.
		inFolder := slices.ContainsFunc(cfg.Folders, func(f config.Folder) bool { return f.OnDisk() && contains(f.Path, v.Path) })
		isOwn := slices.ContainsFunc(cfg.OwnDirs(), func(own string) bool { return contains(own, v.Path) })
		isScratch := v.Path == "/tmp" || v.Path == "/var/tmp" || v.Path == "/tmp/.X11-unix"
		repeated := slices.ContainsFunc(found, func(other Finding) bool { return contains(other.Path, v.Path) })
		if inFolder || isOwn || isScratch || repeated || contains(v.Path, f.Path) || isAccepted(f, v.Path) {
			continue
		}

		if entries, err := os.ReadDir(v.Path); (err != nil || len(entries) > 0) && !isTarget(v.Path) && !osfs.IsVaultServerAt(v.Path) {
			found = append(found, Finding{Kind: Volume, Folder: f, Path: v.Path, App: v.Project, Unreadable: os.IsPermission(err)})
		}
	}
	return found
}

// databases returns the running servers whose files are copied without a dump, unless the user has allowed that.
func databases(ctx context.Context, m *machine.Machine) (found []Finding) {
	add := func(s apps.Server, unseen bool) {
		folders := foldersWith(m.Settings, s.Dir)
		repeated := slices.ContainsFunc(found, func(f Finding) bool { return contains(f.Path, s.Dir) })
		allowed := slices.ContainsFunc(folders, func(f config.Folder) bool {
			return slices.ContainsFunc(f.AllowLiveDatabases, func(entry string) bool { return covers(f, entry, s.Dir) })
		})
		if len(folders) > 0 && !repeated && !allowed {
			found = append(found, Finding{Kind: Database, Folder: folders[0], Path: s.Dir, App: s.Name, Unseen: unseen})
		}
	}

	for _, s := range apps.Undumped(ctx, m.Settings) {
		add(s, false)
	}
	for _, f := range m.Settings.Folders {
		for _, marker := range m.Landmarks(f) {
			if s, ok := apps.UndumpedAt(m.Settings, marker); ok && (config.OnShare(marker) || disk.Exists(marker)) {
				add(s, true)
			}
		}
	}
	return found
}

// foldersWith returns the folders whose backups contain dir.
func foldersWith(cfg *config.Settings, dir string) []config.Folder {
	return slices.DeleteFunc(slices.Clone(cfg.Folders), func(f config.Folder) bool {
		return !apps.Server{Dir: dir}.InFolders(&config.Settings{Folders: []config.Folder{f}})
	})
}

// LiveDatabaseEntries returns the list [config.Folder.AllowLiveDatabases] that also lets f copy the files of the servers at or
// below dir. The path of f must be absolute. ok is false if f has nothing to do with dir.
func LiveDatabaseEntries(f config.Folder, dir string) (entries []string, ok bool) {
	rel, inside := config.Within(f.Path, dir)
	if !f.OnDisk() || !inside {
		return f.AllowLiveDatabases, false
	}
	return withEntries(f.AllowLiveDatabases, rel), true
}

// AcceptLiveDatabases saves in the settings that the files of the servers at or below dir may be copied while they run. It returns
// the names of the folders that contain dir. No server needs to be running, so that a script can answer in advance.
func AcceptLiveDatabases(m *machine.Machine, dir string) (names []string, err error) {
	lists := make(map[string][]string)
	for _, f := range m.Settings.Folders {
		if entries, ok := LiveDatabaseEntries(f, dir); ok {
			lists[f.Name] = entries
			names = append(names, f.Name)
		}
	}
	if len(names) == 0 {
		return nil, fmt.Errorf("%s is not in a folder that is backed up", config.FolderName(dir))
	}

	return names, config.Edit(m.File, func(cfg *config.Settings) {
		for i, f := range cfg.Folders {
			cfg.Folders[i].AllowLiveDatabases = withEntries(f.AllowLiveDatabases, lists[f.Name]...)
		}
	})
}
