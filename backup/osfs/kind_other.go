//go:build !linux

package osfs

import (
	"time"

	"coffer/backup/tree"
)

// MayHideFiles reports whether files that are missing in a directory are out of reach. Only Linux can tell.
func MayHideFiles(string, *tree.Entry, time.Time) bool { return false }
