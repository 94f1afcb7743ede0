package coverage

import (
	"slices"
	"strings"

	"coffer/internal/config"
	"coffer/internal/disk"
	"coffer/internal/ignore"
)

// Shares returns the network shares and cloud drives that are mounted inside the folders, except those that the user has
// excluded or backs up some of. It accesses none of them.
func Shares(cfg *config.Settings) (found []Finding) {
	for _, f := range cfg.Folders {
		if !f.OnDisk() || f.OneFileSystem {
			continue
		}

		for _, path := range (config.Shares{}).Below(f.Path) {
			rel, _ := config.Within(f.Path, path)
			share, _ := config.ShareOf(path)
			excluded := ignore.Folder(f.Path, f.Exclude).Excludes(rel, true)
			repeated := slices.ContainsFunc(found, func(other Finding) bool { return other.Path == path })
			if excluded || repeated || share.Encrypted() || isAccepted(f, path) || hasFolderOn(cfg, share.Path) {
				continue
			}

			mount := disk.MountPointsIn(share.Path)[share.Path]
			mount.Share = share
			found = append(found, Finding{Kind: Share, Tenure: shareTenure(cfg, mount), Folder: f, Path: path})
		}
	}
	return found
}

// shareTenure judges a mount that cannot be searched for files because it may hang.
func shareTenure(cfg *config.Settings, mount disk.MountPoint) Tenure {
	// A file manager keeps these mounted for whatever the user browses.
	isBrowser := mount.Kind == "fuse.gvfsd-fuse" || mount.Kind == "fuse.kio-fuse"
	holdsTarget := slices.ContainsFunc(cfg.Targets, func(t config.Target) bool {
		if t.Disk != "" {
			return strings.Contains(strings.ToLower(mount.Source), strings.ToLower(t.Disk))
		}
		return t.URL == "" && isOn(mount.Path, t.Path)
	})

	switch {
	case isBrowser || holdsTarget:
		return Visiting
	case mount.InFstab:
		return Permanent
	}
	return Uncertain
}

// hasFolderOn reports whether one of the folders is on the share at a mount point.
func hasFolderOn(cfg *config.Settings, mountPoint string) bool {
	return slices.ContainsFunc(cfg.Folders, func(f config.Folder) bool { return f.OnDisk() && isOn(mountPoint, f.Path) })
}

// isOn reports whether path leads to or into a mount point, without accessing a share.
func isOn(mountPoint, path string) bool {
	_, real := config.ShareOf(path)
	return strings.HasPrefix(real+"/", mountPoint+"/")
}
