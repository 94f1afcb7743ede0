package config

import (
	"os"
	"path/filepath"
	"slices"
	"strings"

	"coffer/internal/disk"
)

// maxLinks limits the number of symlinks in a path, as Linux does.
const maxLinks = 40

// OnShare reports whether path is on a network share, possibly through symlinks, without accessing the share.
func OnShare(path string) bool {
	share, _ := ShareOf(path)
	return share.Path != ""
}

// ShareOf returns the network or FUSE mount that contains path, or the zero value. The second result is path with its
// symlinks resolved as far as that mount point. ShareOf never accesses such a mount, since it may hang.
func ShareOf(path string) (share disk.Share, real string) { return ShareIn(disk.Shares(), path) }

// ShareIn is like [ShareOf] for a caller that looks up many paths in one result of [disk.Shares].
func ShareIn(shares []disk.Share, path string) (share disk.Share, real string) {
	if volume := filepath.VolumeName(path); disk.IsNetworkVolume(volume) {
		return disk.Share{Path: volume, Kind: "smbfs"}, path
	}
	return shareAmong(shares, path)
}

// shareAmong is like [ShareOf] but searches the given shares, which must be listed in the order in which they were
// mounted.
func shareAmong(shares []disk.Share, path string) (found disk.Share, real string) {
	real = resolveUpTo(shares, filepath.Clean(path))

	// The innermost share wins. At the same mount point, a later mount hides an earlier one.
	for _, s := range shares {
		contains := strings.HasPrefix(real+"/", s.Path+"/")
		if contains && len(s.Path) >= len(found.Path) {
			found = s
		}
	}
	return found, real
}

// resolveUpTo resolves the symlinks in path from left to right. It stops at the mount point of any of the given
// shares, because reading a link on a share may hang.
func resolveUpTo(shares []disk.Share, path string) string {
	// path[:end] grows by one name at a time. Reading a link inside a share could block, so the loop stops at a mount
	// point.
	links := 0
	for end := 1; len(shares) > 0 && end <= len(path) && links < maxLinks; end++ {
		if end < len(path) && path[end] != '/' {
			continue
		}

		at := path[:end]
		if slices.ContainsFunc(shares, func(s disk.Share) bool { return s.Path == at }) {
			break
		}
		target, err := os.Readlink(at)
		if err != nil {
			continue
		}

		if !filepath.IsAbs(target) {
			target = filepath.Join(filepath.Dir(at), target)
		}

		// The link target may itself contain symlinks, so start over.
		path = filepath.Join(target, path[end:])
		end = 0
		links++
	}
	return path
}

// Shares finds the shares that backups omit.
type Shares struct{}

// Below returns the mount points that a backup of folder should skip: network shares, cloud drives and unlocked
// encrypted folders. Each path starts with folder. No share is accessed.
//
// Network shares are not skipped if the user evidently wants them, that is, if folder is itself on one or is an autofs
// mount point.
func (Shares) Below(folder string) (paths []string) {
	shares := disk.Shares()
	own, real := shareAmong(shares, folder)
	added := own.Remote() || (own.Kind == "autofs" && own.Path == real)

	for _, s := range shares {
		rel, below := strings.CutPrefix(s.Path, strings.TrimSuffix(real, "/")+"/")
		omitted := s.Cloud() || s.Encrypted() || (s.Remote() && !added)
		if below && omitted {
			paths = append(paths, filepath.Join(folder, rel))
		}
	}
	slices.Sort(paths)
	return slices.Compact(paths)
}
