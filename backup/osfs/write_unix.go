//go:build unix

package osfs

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"

	"golang.org/x/sys/unix"

	"coffer/backup/tree"
)

var processIDs = sync.OnceValues(EffectiveIDs)

// Mkdir makes a directory that only its owner may use.
func (d *Dir) Mkdir(name string) error {
	return d.with(func(fd int) error { return unix.Mkdirat(fd, name, 0o700) })
}

// MakeSpecial makes a symlink, device or FIFO. Apply sets its metadata.
func (d *Dir) MakeSpecial(e *tree.Entry) error {
	return d.with(func(fd int) error {
		switch e.Type {
		case tree.Symlink:
			return unix.Symlinkat(e.Target, fd, e.Name)
		case tree.FIFO:
			return mknodat(fd, e.Name, unix.S_IFIFO|0o600, 0)
		case tree.CharDevice:
			return mknodat(fd, e.Name, unix.S_IFCHR|0o600, unix.Mkdev(e.Major, e.Minor))
		case tree.BlockDevice:
			return mknodat(fd, e.Name, unix.S_IFBLK|0o600, unix.Mkdev(e.Major, e.Minor))
		}
		return unix.EINVAL
	})
}

// Link creates a hard link to the named entry of d. The last two arguments are the directory and the name of the new
// link. That name must not exist yet.
func (d *Dir) Link(name string, to *Dir, as string) error {
	return d.with(func(from int) error {
		return to.with(func(fd int) error { return unix.Linkat(from, name, fd, as, 0) })
	})
}

// Rename moves an entry of d to the given directory and name. It replaces an existing file, but not a non-empty
// directory.
func (d *Dir) Rename(name string, to *Dir, as string) error {
	return d.with(func(from int) error {
		return to.with(func(fd int) error { return unix.Renameat(from, name, fd, as) })
	})
}

// Move moves an entry of d to the given directory and name. It returns fs.ErrExist if the new name is taken. No other
// program may be using the old name.
//
// On file systems without an exclusive rename, Move creates a hard link and removes the old name. If hard links are
// unsupported too, it falls back to [Dir.MoveNonAtomic], which can overwrite a concurrently created file.
func (d *Dir) Move(name string, to *Dir, as string) error {
	err := d.with(func(from int) error {
		return to.with(func(fd int) error { return moveat(from, name, fd, as) })
	})
	if err != unix.EINVAL && !errors.Is(err, errors.ErrUnsupported) {
		return err
	}
	if d.Link(name, to, as) == nil {
		return d.Remove(name)
	}
	return d.MoveNonAtomic(name, to, as)
}

// Exchange atomically swaps two existing entries. It fails on the many file systems that do not support this.
func (d *Dir) Exchange(name string, to *Dir, as string) error {
	return d.with(func(from int) error {
		return to.with(func(fd int) error { return exchangeat(from, name, fd, as) })
	})
}

// Remove removes a file or an empty directory, if it exists.
func (d *Dir) Remove(name string) error {
	err := d.with(func(fd int) error {
		err := unix.Unlinkat(fd, name, 0)

		// For a directory, Linux returns EISDIR, and other systems return EPERM.
		if err == unix.EISDIR || err == unix.EPERM {
			err = unix.Unlinkat(fd, name, unix.AT_REMOVEDIR)
		}
		return err
	})
	if err != nil && !errors.Is(err, unix.ENOENT) {
		return fmt.Errorf("removing: %w", err)
	}
	return nil
}

// Sync flushes the directory's whole file system to disk.
func (d *Dir) Sync() error { return d.with(syncFS) }

// Chmod sets the mode of the directory. It ignores the bits of the file type.
func (d *Dir) Chmod(mode uint32) error {
	return d.with(func(fd int) error { return unix.Fchmod(fd, mode&0o7777) })
}

// OwnedBySelf reports whether the directory belongs to the user of this process.
func (d *Dir) OwnedBySelf() bool {
	var st unix.Stat_t
	uid, _ := processIDs()
	return d.with(func(fd int) error { return unix.Fstat(fd, &st) }) == nil && st.Uid == uid
}

// OwnsNewFiles reports whether new files in the directory get the process's user and group and no ACL. A setgid bit, a
// mount option or a default ACL can prevent that.
func (d *Dir) OwnsNewFiles() bool {
	var st unix.Stat_t
	var xattrs []byte
	uid, gid := processIDs()

	err := d.with(func(fd int) error {
		// This fails if the file system has no ACLs.
		xattrs, _ = readSized(func(b []byte) (int, error) { return listXattrs(fd, b) })
		return unix.Fstat(fd, &st)
	})
	return err == nil && st.Uid == uid && st.Gid == gid && !strings.Contains(string(xattrs), aclPrefix)
}

// MakeWritable makes a read-only directory owned by this user, such as one in Go's module cache, writable. It returns the
// old mode, or 0 if it changed nothing.
func (d *Dir) MakeWritable() (was uint32) {
	uid, _ := processIDs()

	// If this fails, the next operation returns the error.
	_ = d.with(func(fd int) error {
		var st unix.Stat_t

		// Root needs no rights, and only the owner may change the mode.
		if uid == 0 || unix.Fstat(fd, &st) != nil || st.Uid != uid || st.Mode&0o700 == 0o700 {
			return nil
		}

		mode := uint32(st.Mode) & 0o7777
		if err := unix.Fchmod(fd, mode|0o700); err != nil {
			return err
		}
		was = mode
		return nil
	})
	return was
}

// Unlock gives this user full rights to their own subdirectory if its mode, such as 000, keeps them from listing it. It
// returns the old mode, including the file type, or 0 if it changed nothing.
func (d *Dir) Unlock(name string) (was uint32) {
	uid, _ := processIDs()
	if uid == 0 {
		return 0
	}

	// If this fails, the next operation returns the error.
	_ = d.with(func(fd int) error {
		sub, err := openNode(fd, name)
		if err != nil {
			return err
		}
		defer sub.close()

		var st unix.Stat_t
		if err := sub.stat(&st); err != nil {
			return err
		}
		mode := uint32(st.Mode)
		locked := mode&unix.S_IFMT == unix.S_IFDIR && st.Uid == uid && mode&0o500 != 0o500
		if locked && sub.chmod(mode&0o7777|0o700) == nil {
			was = mode
		}
		return nil
	})
	return was
}

// Apply sets the owner, mode, extended attributes and times of the named entry to those in e. An empty name means the
// directory itself. If one attribute cannot be set, Apply continues with the others and joins the errors.
//
// Because another user may have swapped a named file, root changes neither the owner of a regular file nor makes it
// [Privileged] in this way. Use [File.Apply] on a new file instead.
func (d *Dir) Apply(name string, e *tree.Entry) error {
	return d.with(func(fd int) error {
		if name == "" {
			return apply(fd, e, false)
		}

		// Prefer an open file, so that all attributes go to the same inode. If it cannot be opened, use its name.
		if e.Type == tree.File || e.Type == tree.Dir {
			flags := unix.O_RDONLY | unix.O_NOFOLLOW | unix.O_NONBLOCK | unix.O_CLOEXEC
			if open, err := openat(fd, name, flags, 0); err == nil {
				defer unix.Close(open)
				if err := checkSoleName(fd, name, open); err != nil {
					return err
				}
				err := checkNamed(e, func(now *unix.Stat_t) error { return unix.Fstat(open, now) })
				if errors.As(err, new(*OwnerError)) {
					// On a file system without owners, the time is all that can be restored.
					return errors.Join(err, setTimes(open, timespec(e.Mtime)))
				}
				if err != nil {
					return err
				}
				return apply(open, e, false)
			}
		}
		if err := checkSoleName(fd, name, closed); err != nil {
			return err
		}
		return applyAt(fd, name, e)
	})
}

var errReplaced = errors.New("refusing to change its owner or mode because another user may have replaced it")

// checkNamed returns an error unless a file that was found by its name may receive the attributes of e. The callback
// performs stat(2) on the file. If the file has the wrong owner, the error is an [OwnerError].
func checkNamed(e *tree.Entry, stat func(*unix.Stat_t) error) error {
	var st unix.Stat_t
	if err := stat(&st); err != nil {
		return err
	}
	var now tree.Entry
	fill(&now, &st)

	uid, _ := processIDs()
	switch {
	case now.Type != e.Type:
		return errReplaced
	case uid != 0 || e.Type != tree.File:
		return nil
	case Privileged(e):
		return errReplaced
	case now.UID != e.UID && e.UID != UnknownID:
		return &OwnerError{UID: st.Uid, GID: st.Gid, Err: errReplaced}
	}
	return nil
}

var errHardLink = errors.New("refusing to change its owner or mode as root because it may be a hard link to another file")

// checkSoleName protects root from hard link attacks, in which a user plants a link to a file such as /etc/shadow to
// make root change its owner. It returns an error if the named file has several hard links. If the last argument is an
// open descriptor, the name must also refer to the same file as that descriptor.
//
// It does nothing unless the process runs as root.
func checkSoleName(dirfd int, name string, open int) error {
	if uid, _ := processIDs(); uid != 0 {
		return nil
	}

	// Count the links by name. The count of the open file would drop to one if the user removed the link again.
	var named, opened unix.Stat_t
	if err := unix.Fstatat(dirfd, name, &named, unix.AT_SYMLINK_NOFOLLOW); err != nil {
		return err
	}
	if named.Mode&unix.S_IFMT != unix.S_IFDIR && named.Nlink > 1 {
		return errHardLink
	}
	if open == closed {
		return nil
	}
	if err := unix.Fstat(open, &opened); err != nil {
		return err
	}
	if opened.Dev != named.Dev || opened.Ino != named.Ino {
		return errHardLink
	}
	return nil
}

// Apply sets owner, mode, extended attributes and times. Set isNew if this process created the file in a directory
// where [Dir.OwnsNewFiles] is true. This saves two system calls.
func (f *File) Apply(e *tree.Entry, isNew bool) error { return apply(f.fd, e, isNew) }

// apply sets the attributes in an order in which no step undoes an earlier one. If the owner cannot be
// set, the file gets no setuid and setgid bits, because it would run with the rights of the wrong
// user.
func apply(fd int, e *tree.Entry, isNew bool) error {
	var errs []error
	mode := modeOf(e)
	setOwner := func(uid, gid int) error { return unix.Fchown(fd, uid, gid) }
	stat := func(now *unix.Stat_t) error { return unix.Fstat(fd, now) }
	if err := chown(e, isNew, setOwner, stat); err != nil {
		errs = append(errs, withOwner(err, stat))
		mode &^= unix.S_ISUID | unix.S_ISGID
	}

	if !isNew {
		errs = append(errs, removeXattrs(fd, e))
	}

	// Setting extended attributes requires write permission, even for the owner.
	writableMode := mode
	if len(e.Xattrs) > 0 {
		writableMode |= unix.S_IWUSR
	}
	err := unix.Fchmod(fd, writableMode)

	// "user" comes before "system", because an ACL can make the file read-only.
	for _, x := range slices.Backward(e.Xattrs) {
		if err := unix.Fsetxattr(fd, x.Name, x.Value, 0); err != nil {
			errs = append(errs, fmt.Errorf("setting extended attribute %s: %w", x.Name, err))
		}
	}
	if err == nil && writableMode != mode {
		err = unix.Fchmod(fd, mode)
	}
	if err != nil {
		errs = append(errs, fmt.Errorf("setting the mode: %w", err))
	}

	if err := setTimes(fd, timespec(e.Mtime)); err != nil {
		errs = append(errs, fmt.Errorf("setting the times: %w", err))
	}
	return errors.Join(errs...)
}

// applyAt sets the attributes of files that cannot be opened: symlinks, devices and FIFOs.
func applyAt(dirfd int, name string, e *tree.Entry) error {
	// The files of an unknown user stay with root, but package safepath would then trust this user's symlinks.
	if uid, _ := processIDs(); uid == 0 && e.Type == tree.Symlink && e.UID == UnknownID {
		e = new(*e)
		e.UID = Nobody
	}

	file, err := openNode(dirfd, name)
	if err != nil {
		return err
	}
	defer file.close()
	if err := checkNamed(e, file.stat); err != nil {
		return err
	}

	var errs []error
	mode := modeOf(e)
	if err := chown(e, false, file.chown, file.stat); err != nil {
		errs = append(errs, withOwner(err, file.stat))
		mode &^= unix.S_ISUID | unix.S_ISGID
	}

	// Symlinks have no mode.
	if e.Type != tree.Symlink {
		if err := file.chmod(mode); err != nil {
			errs = append(errs, fmt.Errorf("setting the mode: %w", err))
		}
	}
	if err := file.setXattrs(e); err != nil {
		errs = append(errs, err)
	}

	t := timespec(e.Mtime)
	if err := unix.UtimesNanoAt(dirfd, name, []unix.Timespec{t, t}, unix.AT_SYMLINK_NOFOLLOW); err != nil {
		errs = append(errs, fmt.Errorf("setting the times: %w", err))
	}
	return errors.Join(errs...)
}

// removeXattrs removes the extended attributes that e does not have.
func removeXattrs(fd int, e *tree.Entry) error {
	extra := extraXattrs(e, func(b []byte) (int, error) { return listXattrs(fd, b) })
	if len(extra) == 0 {
		return nil
	}

	// Removing extended attributes requires write permission, even for the owner.
	_ = unix.Fchmod(fd, 0o700)

	var errs []error
	for _, name := range extra {
		if err := unix.Fremovexattr(fd, name); err != nil {
			errs = append(errs, fmt.Errorf("removing extended attribute %s: %w", name, err))
		}
	}
	return errors.Join(errs...)
}

// extraXattrs returns the ACLs and "user." attributes that a file has but e does not. A new file may inherit ACLs
// from its directory, which would give other users access.
func extraXattrs(e *tree.Entry, list func([]byte) (int, error)) []string {
	// After an error, there are none.
	names, _ := readSized(list)
	return slices.DeleteFunc(xattrNames(names), func(name string) bool {
		removable := strings.HasPrefix(name, "user.") || strings.HasPrefix(name, aclPrefix)
		return !removable || slices.ContainsFunc(e.Xattrs, func(x tree.Xattr) bool { return x.Name == name })
	})
}

// modeOf returns the mode to restore. If the owner is unknown, it removes setuid and setgid, because
// the file would run with the rights of the user who restores it.
func modeOf(e *tree.Entry) uint32 {
	if e.UID == UnknownID || e.GID == UnknownID {
		return e.Mode &^ (unix.S_ISUID | unix.S_ISGID)
	}
	return e.Mode
}

// chown sets a file's user and group to those in e, unless they are known to match already. The two callbacks perform
// chown(2) and stat(2) on the file. isNew means that the file was just created with this process's user and group.
func chown(e *tree.Entry, isNew bool, call func(uid, gid int) error, stat func(*unix.Stat_t) error) error {
	// A new file belongs to this process already.
	uid, gid := processIDs()
	isSelf := uid == e.UID && gid == e.GID
	if isSelf && isNew {
		return nil
	}

	// Some file systems that users mount have no chown, so avoid a needless call.
	var now unix.Stat_t
	if uid != 0 && stat(&now) == nil && now.Uid == e.UID && now.Gid == e.GID {
		return nil
	}

	// UnknownID becomes -1, for which chown leaves the owner or the group as it is.
	if err := call(int(int32(e.UID)), int(int32(e.GID))); err != nil {
		return fmt.Errorf("setting the owner %d:%d: %w", e.UID, e.GID, err)
	}
	return nil
}

// withOwner converts a refused chown into an [OwnerError]. Other errors, such as disk failures, are returned
// unchanged.
func withOwner(err error, stat func(*unix.Stat_t) error) error {
	// In a user namespace, an ID without a mapping is invalid.
	refused := errors.Is(err, unix.EPERM) || errors.Is(err, unix.EINVAL)
	var now unix.Stat_t
	if !refused || stat(&now) != nil {
		return err
	}
	return &OwnerError{UID: now.Uid, GID: now.Gid, Err: err}
}
