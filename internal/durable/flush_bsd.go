//go:build darwin || freebsd

package durable

import (
	"os"
	"slices"

	"golang.org/x/sys/unix"
)

// NeedsFlush reports whether a power cut can undo a rename in the file system of f, although the file and its folder
// were synced. Unknown file systems need a flush, too.
func NeedsFlush(f *os.File) bool {
	var fs unix.Statfs_t
	if unix.Fstatfs(int(f.Fd()), &fs) != nil {
		return true
	}
	return !slices.Contains([]string{"apfs", "hfs", "zfs", "ufs", "tmpfs", "nfs", "smbfs"}, unix.ByteSliceToString(fs.Fstypename[:]))
}

// syncFS flushes all file systems, because there is no system call for a single one.
func syncFS(*os.File) error { return unix.Sync() }
