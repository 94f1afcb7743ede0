//go:build unix

package osfs

import (
	"fmt"
	"io"
	"slices"
	"sync"

	"golang.org/x/sys/unix"

	"coffer/backup/tree"
	"coffer/internal/eintr"
	"coffer/internal/env"
	"coffer/internal/safepath"
)

// handle is an open directory. On Windows, it has another type.
type handle = int

const closed handle = -1

func openTop(path string) (handle, error) { return safepath.OpenDir(path) }

func openDir(parent handle, name string) (handle, error) {
	if err := simulateOpen(parent, name); err != nil {
		return closed, err
	}
	return openat(parent, name, unix.O_RDONLY|unix.O_DIRECTORY|unix.O_NOFOLLOW|unix.O_CLOEXEC, 0)
}

func closeDir(fd handle) { unix.Close(fd) }

// identify returns the device and the inode of an open directory, by which it is recognised when it is opened again.
func identify(fd handle) (dev, ino uint64, err error) {
	var st unix.Stat_t
	err = unix.Fstat(fd, &st)
	return uint64(st.Dev), uint64(st.Ino), err
}

var listBuffers = sync.Pool{New: func() any { return new([1 << 20]byte) }}

// maxLists limits how many times [Dir.Names] lists a directory that keeps changing.
const maxLists = 4

// Names returns the names in the directory in byte order. Only one goroutine may list a directory at a time.
//
// Linux locks a directory only for a single system call, so on btrfs and tmpfs a listing can miss a file that is
// being replaced. If the directory changes during the listing, Names lists it again and returns the union.
//
// If part of a FAT directory is unreadable, Names returns the other names along with the error.
func (d *Dir) Names() ([]string, error) {
	fd, err := d.acquire()
	if err != nil {
		return nil, err
	}
	defer d.release()

	buf := listBuffers.Get().(*[1 << 20]byte)
	defer listBuffers.Put(buf)
	var names []string
	for range maxLists {
		var changed bool
		changed, err = listAndDetectChange(fd, buf[:], &names)
		if err != nil {
			return nil, fmt.Errorf("reading a directory: %w", err)
		}
		if !changed {
			break
		}
	}

	if d.kind == FAT {
		err = checkSectors(fd, buf[:])
	}
	slices.Sort(names)
	return slices.Compact(names), err
}

// listAndDetectChange is like list, and reports whether the directory has changed meanwhile.
func listAndDetectChange(fd int, buf []byte, names *[]string) (changed bool, err error) {
	var before, after unix.Stat_t
	if err := unix.Fstat(fd, &before); err != nil {
		return false, err
	}
	if err := list(fd, buf, names); err != nil {
		return false, err
	}
	if err := unix.Fstat(fd, &after); err != nil {
		return false, err
	}
	return after.Mtim != before.Mtim, nil
}

// list appends the names in a directory to names.
func list(fd int, buf []byte, names *[]string) error {
	// btrfs lists only the files that existed at the moment of this call.
	if _, err := unix.Seek(fd, 0, io.SeekStart); err != nil {
		return err
	}

	for {
		n, err := eintr.RetryInt(func() (int, error) { return unix.ReadDirent(fd, buf) })
		if n <= 0 || err != nil {
			return err
		}
		_, _, *names = unix.ParseDirent(buf[:n], -1, *names)
	}
}

// Stat fills e with the metadata of name, or of the directory itself if name is "". Device identifies the file
// system. Sockets, which are not backed up, get a zero Type.
func (d *Dir) Stat(name string, e *tree.Entry) error {
	fd, err := d.acquire()
	if err != nil {
		return err
	}
	defer d.release()

	var st unix.Stat_t
	if name == "" {
		err = unix.Fstat(fd, &st)
	} else {
		err = eintr.Retry(func() error { return unix.Fstatat(fd, name, &st, unix.AT_SYMLINK_NOFOLLOW) })
	}
	if err != nil {
		return err
	}

	*e = tree.Entry{Name: name}
	fill(e, &st)
	if e.Type == tree.Dir && d.mountPoint(fd, name, &st) {
		e.Flags |= tree.Mounted
	}
	return nil
}

// Env simulates mount points, slow or unreadable files and writes that leave no trace in the ctime, on top of the real
// file system. See package env.
type Env interface {
	IsMountPoint(inode uint64) bool

	// Opening is called before a file or directory is opened for reading, which fails if Opening returns an error.
	Opening(name string, inode uint64) error

	// ChangeTime returns the change time that a file shows instead of the real one.
	ChangeTime(inode uint64, real tree.Time) tree.Time
}

// simulateOpen calls [Env.Opening] in a simulation.
func simulateOpen(dir handle, name string) error {
	e, simulated := env.As[Env]()
	if !simulated {
		return nil
	}

	var st unix.Stat_t
	if err := unix.Fstatat(dir, name, &st, unix.AT_SYMLINK_NOFOLLOW); err != nil {
		return err
	}
	return e.Opening(name, uint64(st.Ino))
}

// mountPoint reports whether the named subdirectory of d is a mount point. An empty name means d itself. st must be
// the stat result for the directory being tested.
func (d *Dir) mountPoint(fd int, name string, st *unix.Stat_t) bool {
	if e, simulated := env.As[Env](); simulated {
		return e.IsMountPoint(uint64(st.Ino))
	}

	// A mount point has another device than its parent, unless it is a bind mount. mountRoot finds those.
	up := d.dev
	if name == "" {
		var parent unix.Stat_t
		if unix.Fstatat(fd, "..", &parent, 0) != nil {
			return false
		}
		up = uint64(parent.Dev)
	}
	return uint64(st.Dev) != up || mountRoot(fd, name)
}

// fill copies the result of stat(2) into e.
func fill(e *tree.Entry, st *unix.Stat_t) {
	switch uint32(st.Mode) & unix.S_IFMT {
	case unix.S_IFREG:
		e.Type = tree.File
		e.Size = st.Size
	case unix.S_IFDIR:
		e.Type = tree.Dir
	case unix.S_IFLNK:
		e.Type = tree.Symlink
	case unix.S_IFIFO:
		e.Type = tree.FIFO
	case unix.S_IFCHR:
		e.Type = tree.CharDevice
	case unix.S_IFBLK:
		e.Type = tree.BlockDevice
	}

	e.Mode = uint32(st.Mode) & 0o7777
	e.UID = visibleUser(st.Uid)
	e.GID = visibleGroup(st.Gid)
	e.Inode = uint64(st.Ino)
	e.Device = uint64(st.Dev)
	e.InCloud = dataless(st)
	e.Mtime = timeOf(st.Mtim)
	e.Ctime = timeOf(st.Ctim)

	if system, simulated := env.As[Env](); simulated {
		e.Ctime = system.ChangeTime(e.Inode, e.Ctime)
	}
	if e.Type == tree.CharDevice || e.Type == tree.BlockDevice {
		e.Major = unix.Major(uint64(st.Rdev))
		e.Minor = unix.Minor(uint64(st.Rdev))
	}
	if e.Type != tree.Dir && st.Nlink > 1 {
		e.Flags |= tree.Linked
	}
}

func timeOf(t unix.Timespec) tree.Time {
	sec, nsec := t.Unix()
	return tree.Time{Sec: sec, Nsec: uint32(nsec)}
}

func timespec(t tree.Time) unix.Timespec {
	ts := unix.NsecToTimespec(int64(t.Nsec))
	ts.Sec = t.Sec
	return ts
}

// Details adds the extended attributes of the named entry to e and, for a symlink, its target. An empty name means
// the directory itself. Details is separate from [Dir.Stat] because it is slower.
func (d *Dir) Details(name string, e *tree.Entry) (err error) {
	fd, err := d.acquire()
	if err != nil {
		return err
	}
	defer d.release()

	if name == "" {
		e.Xattrs, err = xattrs(fd)
		return err
	}
	if e.Type == tree.Symlink {
		e.Target, err = readlink(fd, name)
		if err != nil {
			return err
		}
	}
	e.Xattrs, err = xattrsAt(fd, name)
	return err
}

// readlink returns the target of a symlink. A full buffer may mean that the target was cut off, so it tries a larger
// one.
func readlink(dirfd int, name string) (string, error) {
	for size := 256; ; size *= 2 {
		b := make([]byte, size)
		n, err := unix.Readlinkat(dirfd, name, b)
		if err != nil {
			return "", fmt.Errorf("reading a symlink: %w", err)
		}
		if n < size {
			return string(b[:n]), nil
		}
	}
}

func openat(dirfd int, name string, flags int, mode uint32) (fd int, err error) {
	return eintr.RetryInt(func() (int, error) { return unix.Openat(dirfd, name, flags, mode) })
}
