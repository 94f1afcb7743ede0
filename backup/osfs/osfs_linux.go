package osfs

import (
	"errors"
	"fmt"
	"io"
	"os"
	"runtime"
	"strconv"
	"strings"
	"sync"
	"unsafe"

	"github.com/moby/sys/mountinfo"
	"golang.org/x/sys/unix"

	"coffer/backup/tree"
)

const (
	noAccessTime = unix.O_NOATIME
	errNoXattr   = unix.ENODATA
)

// mountRoot reports whether a directory is a mount point, including a bind mount from the same file system.
func mountRoot(fd int, name string) bool {
	// Before version 11, Android kills an app that calls statx.
	if runtime.GOOS == "android" {
		return false
	}

	var st unix.Statx_t
	flags := unix.AT_SYMLINK_NOFOLLOW | unix.AT_NO_AUTOMOUNT
	if name == "" {
		flags |= unix.AT_EMPTY_PATH
	}
	return unix.Statx(fd, name, flags, 0, &st) == nil && st.Attributes&unix.STATX_ATTR_MOUNT_ROOT != 0
}

// HoldsSnapshots reports whether a directory contains only older copies of files: it is a mount point of "coffer mount", the
// btrfs subvolume of Snapper, or a read-only btrfs snapshot. dev is its device.
func HoldsSnapshots(path string, dev uint64) bool {
	table, err := mountinfo.GetMounts(nil)
	if err != nil {
		return false
	}
	for _, m := range table {
		if unix.Mkdev(uint32(m.Major), uint32(m.Minor)) == dev && m.FSType != "btrfs" {
			return m.FSType == "fuse.coffer"
		}
	}

	// mountinfo does not list the devices of subvolumes.
	return btrfsSnapshots(path)
}

// btrfsSnapshots reports whether path is a read-only Btrfs snapshot or the ".snapshots" subvolume used by the Snapper
// tool. A snapshot from "btrfs receive" does not count, because its original is on another file system and may be gone.
func btrfsSnapshots(path string) bool {
	const (
		getSubvolInfo  = 0x81f8943c // BTRFS_IOC_GET_SUBVOL_INFO
		subvolumeInode = 256
		readOnly       = 1
	)

	fd, err := openTop(path)
	if err != nil {
		return false
	}
	defer unix.Close(fd)

	var fs unix.Statfs_t
	if unix.Fstatfs(fd, &fs) != nil || uint32(fs.Type) != unix.BTRFS_SUPER_MAGIC {
		return false
	}

	// The top directory of each subvolume has the same inode number. Snapper calls its subvolume ".snapshots".
	var st unix.Stat_t
	if unix.Fstat(fd, &st) != nil || st.Ino != subvolumeInode {
		return false
	}
	if strings.HasSuffix(path, "/.snapshots") {
		return true
	}

	// This is btrfs_ioctl_get_subvol_info_args. Only a snapshot has a parent.
	var info struct {
		_                      [288]byte
		flags                  uint64
		uuid, parent, received [16]byte
		_                      [160]byte
	}
	_, _, errno := unix.Syscall(unix.SYS_IOCTL, uintptr(fd), getSubvolInfo, uintptr(unsafe.Pointer(&info)))
	return errno == 0 && info.flags&readOnly != 0 && info.parent != [16]byte{} && info.received == [16]byte{}
}

// knowsHoles reports whether fd's file system can be trusted to identify the holes in sparse files. ZFS cannot,
// because some versions report a hole where data was just written (openzfs issue 15526).
func knowsHoles(fd int) bool {
	const zfs = 0x2fc12fc1
	var st unix.Statfs_t
	return unix.Fstatfs(fd, &st) == nil && st.Type != zfs
}

// startWriteback asks the kernel to start flushing the next n bytes of a file, so that later changes through mmap are
// noticed. Writing to an already dirty page does not update the file's timestamps, and the next backup would miss that
// change. Call it before reading the bytes.
func startWriteback(fd, n int) {
	if at, err := unix.Seek(fd, 0, io.SeekCurrent); err == nil {
		// Some file systems cannot do this.
		_ = unix.SyncFileRange(fd, at, int64(n), unix.SYNC_FILE_RANGE_WRITE)
	}
}

// overflowID is the owner that the kernel reports for IDs that are not mapped in the process's user namespace. When
// the service runs as a user, only that user is mapped.
const overflowID = 65534

var (
	hiddenUsers  = sync.OnceValue(func() bool { return !mapsOverflowID("/proc/self/uid_map") })
	hiddenGroups = sync.OnceValue(func() bool { return !mapsOverflowID("/proc/self/gid_map") })
)

// visibleUser returns id, or [UnknownID] if it is the placeholder for an owner outside the user namespace.
func visibleUser(id uint32) uint32 {
	if id == overflowID && hiddenUsers() {
		return UnknownID
	}
	return id
}

// visibleGroup is like visibleUser, for a group.
func visibleGroup(id uint32) uint32 {
	if id == overflowID && hiddenGroups() {
		return UnknownID
	}
	return id
}

// mapsOverflowID reports whether the kernel's placeholder ID for unmapped owners is also a real ID in this user
// namespace. It reads the given uid_map or gid_map file; see user_namespaces(7).
func mapsOverflowID(file string) bool {
	text, err := os.ReadFile(file)
	if err != nil {
		// The kernel has no user namespaces.
		return true
	}

	for line := range strings.Lines(string(text)) {
		var inside, outside, count uint64
		n, _ := fmt.Sscan(line, &inside, &outside, &count)
		if n == 3 && inside <= overflowID && overflowID < inside+count {
			return true
		}
	}
	return false
}

// procPath returns a path for an open file, or for a name in an open directory. Some system calls only
// accept paths.
func procPath(fd int, name string) string {
	p := "/proc/self/fd/" + strconv.Itoa(fd)
	if name != "" {
		p += "/" + name
	}
	return p
}

// xattrsAt returns the extended attributes of a name in an open directory. It does not follow a symlink.
func xattrsAt(dirfd int, name string) ([]tree.Xattr, error) {
	p := procPath(dirfd, name)
	return readXattrs(func(b []byte) (int, error) { return unix.Llistxattr(p, b) },
		func(name string, b []byte) (int, error) { return unix.Lgetxattr(p, name, b) })
}

// node is a symlink, device or FIFO whose attributes are being set. It is an O_PATH descriptor, so that they all go to
// the same file even if another process replaces its name.
type node int

// openNode opens the named file in the directory dirfd. It does not follow a symlink.
func openNode(dirfd int, name string) (node, error) {
	fd, err := openat(dirfd, name, unix.O_PATH|unix.O_NOFOLLOW|unix.O_CLOEXEC, 0)
	return node(fd), err
}

func (n node) close() { unix.Close(int(n)) }

func (n node) stat(st *unix.Stat_t) error { return unix.Fstat(int(n), st) }

func (n node) chown(uid, gid int) error {
	return unix.Fchownat(int(n), "", uid, gid, unix.AT_EMPTY_PATH)
}

// chmod goes through /proc, because fchmodat2 requires Linux 6.6.
func (n node) chmod(mode uint32) error { return unix.Chmod(procPath(int(n), ""), mode) }

// setXattrs sets the extended attributes of e, and removes any ACLs and "user." attributes that e does not have. The
// link in /proc leads to the node itself, even if that is a symlink.
func (n node) setXattrs(e *tree.Entry) error {
	p := procPath(int(n), "")
	var errs []error
	for _, name := range extraXattrs(e, func(b []byte) (int, error) { return unix.Listxattr(p, b) }) {
		if err := unix.Removexattr(p, name); err != nil {
			errs = append(errs, fmt.Errorf("removing extended attribute %s: %w", name, err))
		}
	}
	for _, x := range e.Xattrs {
		if err := unix.Setxattr(p, x.Name, x.Value, 0); err != nil {
			errs = append(errs, fmt.Errorf("setting extended attribute %s: %w", x.Name, err))
		}
	}
	return errors.Join(errs...)
}

func mknodat(dirfd int, name string, mode uint32, dev uint64) error {
	return unix.Mknodat(dirfd, name, mode, int(dev))
}

// moveat renames a file, and fails if the new name exists.
func moveat(from int, name string, to int, as string) error {
	return unix.Renameat2(from, name, to, as, unix.RENAME_NOREPLACE)
}

// exchangeat swaps two names in one step.
func exchangeat(from int, name string, to int, as string) error {
	return unix.Renameat2(from, name, to, as, unix.RENAME_EXCHANGE)
}

func syncFS(fd int) error { return unix.Syncfs(fd) }

// setTimes is utimensat(2) with a null path, for which x/sys has no wrapper.
func setTimes(fd int, t unix.Timespec) error {
	ts := [2]unix.Timespec{t, t}
	_, _, errno := unix.Syscall6(unix.SYS_UTIMENSAT, uintptr(fd), 0, uintptr(unsafe.Pointer(&ts)), 0, 0, 0)
	if errno != 0 {
		return errno
	}
	return nil
}

// dataless reports whether a file exists only in the cloud. Linux has no flag for this.
func dataless(*unix.Stat_t) bool { return false }
