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

// knowsHoles reports whether the holes that the file system reports are really empty. It is always false, because APFS
// and ZFS may report a hole where data was written a moment ago (coreutils pull request 68, openzfs issue 15526).
func knowsHoles(int) bool { return false }

// startWriteback does nothing on this platform. On Linux, it starts flushing pages that were modified through mmap,
// so that later writes update the file's modification time.
func startWriteback(int, int) {}

// mountRoot always returns false on this system, where comparing device numbers is enough to detect mount points. The
// Linux version detects bind mounts, which can have the same device number as their parent directory.
func mountRoot(int, string) bool { return false }

// HoldsSnapshots reports whether a directory holds file system snapshots. They are detected only on Linux.
func HoldsSnapshots(string, uint64) bool { return false }

// visibleUser and visibleGroup return the given ID unchanged. Only on Linux can a user namespace hide a file's owner.
func visibleUser(id uint32) uint32  { return id }
func visibleGroup(id uint32) uint32 { return id }

// xattrsAt returns no extended attributes, so those of symlinks and devices are not saved. Reading them needs a path,
// and another process could replace the file at this path.
func xattrsAt(dirfd int, name string) ([]tree.Xattr, error) { return nil, nil }

// node is a symlink, device or FIFO whose attributes are being set. This system can reach it only by its name.
type node struct {
	dirfd int
	name  string
}

func openNode(dirfd int, name string) (node, error) { return node{dirfd, name}, nil }

func (node) close() {}

func (n node) stat(st *unix.Stat_t) error {
	return unix.Fstatat(n.dirfd, n.name, st, unix.AT_SYMLINK_NOFOLLOW)
}

func (n node) chown(uid, gid int) error {
	return unix.Fchownat(n.dirfd, n.name, uid, gid, unix.AT_SYMLINK_NOFOLLOW)
}

// setXattrs returns an error if e has extended attributes, because those of symlinks and devices are not set on this
// system; see xattrsAt.
func (node) setXattrs(e *tree.Entry) error {
	if len(e.Xattrs) > 0 {
		return fmt.Errorf("setting extended attributes: %w", unix.ENOTSUP)
	}
	return nil
}

func (n node) chmod(mode uint32) error {
	return unix.Fchmodat(n.dirfd, n.name, mode, unix.AT_SYMLINK_NOFOLLOW)
}

// syncFS flushes all file systems, because this system has no call for a single one.
func syncFS(int) error { return unix.Sync() }

// setTimes sets the access and the modification time of an open file to t, rounded to microseconds.
func setTimes(fd int, t unix.Timespec) error {
	tv := unix.NsecToTimeval(t.Nano())
	return unix.Futimes(fd, []unix.Timeval{tv, tv})
}
