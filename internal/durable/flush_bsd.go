//go:build darwin || freebsd

package durable

import (
	"os"
	"slices"
	"strings"

	"golang.org/x/sys/unix"
)

// NeedsFlush reports whether a power cut can undo a rename in the file system of f, although the file and its folder
// were synced. The drivers for FAT and NTFS have many names, so unknown file systems need a flush.
func NeedsFlush(f *os.File) bool {
	return !slices.Contains([]string{"apfs", "zfs", "ufs", "tmpfs", "nfs", "smbfs"}, kind(f))
}

// OnFUSE reports whether a program provides the file system of f.
func OnFUSE(f *os.File) bool { return strings.Contains(kind(f), "fuse") }

// kind returns the name of the file system of f, or "" if it is unknown.
func kind(f *os.File) string {
	var fs unix.Statfs_t
	if unix.Fstatfs(int(f.Fd()), &fs) != nil {
		return ""
	}
	return unix.ByteSliceToString(fs.Fstypename[:])
}

// syncFS flushes all file systems, because there is no system call for a single one.
func syncFS(*os.File) error { return unix.Sync() }
