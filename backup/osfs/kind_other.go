//go:build !linux

package osfs

import (
	"time"

	"coffer/backup/tree"
)

// MayHideFiles reports whether files that are missing in a directory are out of reach, and not deleted, as in a pool of
// disks that lacks one disk. Only Linux can tell, so here they count as deleted.
func MayHideFiles(string, *tree.Entry, time.Time) bool { return false }
