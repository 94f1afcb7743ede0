//go:build darwin || freebsd

package osfs

import (
	"fmt"

	"golang.org/x/sys/unix"

	"coffer/backup/tree"
)

const (
	noAccessTime = 0
	errNoXattr   = unix.ENOATTR
)

// knowsHoles is false, because APFS and ZFS may report a hole where data was written a moment ago (coreutils
// pull request 68, openzfs issue 15526).
func knowsHoles(int) bool { return false }

func startWriteback(int, int) {}

// mountRoot returns false. mountPoint compares device numbers, which is enough here.
func mountRoot(int, string) bool { return false }

// Snapshots reports whether a directory contains only older copies of files. Only Linux knows such directories.
func Snapshots(string, uint64) bool { return false }

func visibleUser(id uint32) uint32  { return id }
func visibleGroup(id uint32) uint32 { return id }

// Extended attributes of symlinks and devices are not saved. Reading them needs a path, and another
// process could replace the file at this path.
func xattrsAt(dirfd int, name string) ([]tree.Xattr, error) { return nil, nil }

func setXattrsAt(_ int, _ string, e *tree.Entry) error {
	if len(e.Xattrs) > 0 {
		return fmt.Errorf("setting extended attributes: %w", unix.ENOTSUP)
	}
	return nil
}

func chmodAt(dirfd int, name string, mode uint32) error {
	return unix.Fchmodat(dirfd, name, mode, unix.AT_SYMLINK_NOFOLLOW)
}

func syncFS(int) error { return unix.Sync() }

func setTimes(fd int, t unix.Timespec) error {
	tv := unix.NsecToTimeval(t.Nano())
	return unix.Futimes(fd, []unix.Timeval{tv, tv})
}
