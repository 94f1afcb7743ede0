package disk

import (
	"path/filepath"
	"slices"

	"coffer/internal/env"
)

// IsSeparate reports whether path is known to be on other drives than each of the other paths. Paths that do not exist have
// no drive.
func IsSeparate(path string, others ...string) bool {
	// Simulated disks are folders of one file system.
	if _, simulated := env.As[Env](); simulated {
		if _, err := At(path); err == nil {
			return true
		}
	}

	own := realDrives(path)
	sharesDrive := func(other string) bool {
		return slices.ContainsFunc(realDrives(other), func(drive string) bool { return slices.Contains(own, drive) })
	}
	return len(own) > 0 && !slices.ContainsFunc(others, sharesDrive)
}

// realDrives is [Drives] for a path that may contain symlinks.
func realDrives(path string) []string {
	path, err := filepath.EvalSymlinks(path)
	if err != nil {
		return nil
	}
	return Drives(path)
}
