//go:build darwin || freebsd

package osfs

import (
	"runtime"

	"golang.org/x/sys/unix"
)

// isNosuid reports whether the file system of fd is mounted with nosuid.
func isNosuid(fd handle) bool {
	var st unix.Statfs_t
	return unix.Fstatfs(fd, &st) == nil && st.Flags&unix.MNT_NOSUID != 0
}

// isNodev reports whether the file system of fd is mounted with nodev. FreeBSD has no such option, because its devices
// work only in devfs.
func isNodev(fd handle) bool {
	const darwinNodev = 0x10 // MNT_NODEV
	var st unix.Statfs_t
	return runtime.GOOS == "darwin" && unix.Fstatfs(fd, &st) == nil && st.Flags&darwinNodev != 0
}
