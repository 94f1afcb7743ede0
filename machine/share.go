package machine

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
	"slices"

	"coffer/internal/config"
	"coffer/internal/errhint"
	"coffer/internal/human"
)

// Online reports whether the target's folder can be accessed without hanging. It is false only for a mounted network
// share that does not respond within a few seconds. Buckets and servers are not tested.
func (t *Target) Online() bool { return t.guard.Online() }

// ErrCloudFolder means that a folder cannot be a target because a cloud sync client uploads its files asynchronously.
var ErrCloudFolder = errors.New("is on a cloud drive, which may keep backups only in a cache on this computer")

// RefuseCloudFolder returns [ErrCloudFolder] if t is a folder on a mounted or synced cloud drive. The error advises
// the user to use an rclone address instead. The check does not access a mounted drive.
func RefuseCloudFolder(t config.Target) error {
	dir := t.Dir()
	if dir == "" {
		return nil
	}

	share, real := config.ShareOf(dir)
	synced := slices.ContainsFunc(syncedFolders(), func(top string) bool {
		_, inside := config.Within(top, dir)
		return inside
	})
	if !share.Cloud() && !synced {
		return nil
	}

	hint := "Run rclone config and use this address instead: rclone:REMOTE:PATH"
	if address := share.RcloneAddress(real); address != "" {
		hint = "Use this address instead: " + human.ShellArg(address)
	}
	return errhint.With(fmt.Errorf("%s %w", dir, ErrCloudFolder), hint)
}

// syncMarkers are the files that Dropbox, Syncthing, Nextcloud, ownCloud, Resilio, Synology Drive and MEGA keep at the
// top of the folder that they upload.
var syncMarkers = []string{
	".dropbox.cache", ".stfolder", ".sync_*.db", "._sync_*.db", ".sync/ID", ".SynologyWorkingDirectory", ".debris",
}

// IsLocal reports whether t is on a local disk and, as far as coffer can tell, is not uploaded by a sync client such
// as Dropbox. It does not access network shares.
func IsLocal(t config.Target) bool {
	if t.Disk != "" {
		return true
	}
	share, dir := config.ShareOf(t.Path)
	if t.URL != "" || share.Remote() || RefuseCloudFolder(t) != nil {
		return false
	}

	for ; dir != filepath.Dir(dir); dir = filepath.Dir(dir) {
		for _, marker := range syncMarkers {
			if found, _ := fs.Glob(os.DirFS(dir), marker); len(found) > 0 { // the patterns are valid
				return false
			}
		}
	}
	return true
}

// syncedFolders returns the folders in which Windows and macOS show cloud drives. They are not mount points.
func syncedFolders() []string {
	home, _ := os.UserHomeDir() // without a home folder, there are no such folders
	switch {
	case home == "":
		return nil
	case runtime.GOOS == "darwin":
		return []string{filepath.Join(home, "Library/CloudStorage"), filepath.Join(home, "Library/Mobile Documents")}
	case runtime.GOOS == "windows":
		return []string{cmp.Or(os.Getenv("OneDrive"), filepath.Join(home, "OneDrive")),
			filepath.Join(home, "iCloudDrive")}
	}
	return nil
}
