//go:build unix

package folder

import (
	"os"
	"syscall"

	"golang.org/x/sys/unix"

	"coffer/internal/eintr"
)

// With noFollow, a reader does not follow a link or wait for a FIFO that somebody else has put into the folder.
const noFollow = unix.O_NOFOLLOW | unix.O_NONBLOCK

// System errors that correspond to an error of package upstream.
var (
	fullErrors        = []syscall.Errno{syscall.ENOSPC, syscall.EDQUOT}
	readOnlyErrors    = []syscall.Errno{syscall.EROFS}
	unavailableErrors = []syscall.Errno{
		syscall.EIO, syscall.ESTALE, syscall.ENODEV, syscall.ENXIO, syscall.ENOTCONN, syscall.EHOSTDOWN,
		syscall.ETIMEDOUT, syscall.EMFILE, syscall.ENFILE,
	}
)

// move moves a temporary file from .coffer/tmp into toDir under a new name. If the boolean argument is true, Linux
// refuses to replace an existing file; see renameat. The caller must hold the destination object's lock.
func (b *Backend) move(temp string, toDir *os.File, to string, absent bool) error {
	return renameat(int(b.tmp.Fd()), temp, int(toDir.Fd()), to, absent)
}

// isDeleted reports whether the open folder was deleted.
func isDeleted(d *os.File) bool {
	var st unix.Stat_t
	return unix.Fstat(int(d.Fd()), &st) == nil && st.Nlink == 0
}

// lockByte blocks until it has locked byte n of file. It succeeds immediately if the file system does not support
// locks.
func lockByte(file *os.File, n byte) (unlock func(), err error) {
	fd := file.Fd()
	flock := unix.Flock_t{Type: unix.F_WRLCK, Start: int64(n), Len: 1}
	err = eintr.Retry(func() error { return unix.FcntlFlock(fd, lockWait, &flock) })

	hasNoLocks := isAnyOf(err, []syscall.Errno{syscall.EINVAL, syscall.ENOLCK, syscall.EOPNOTSUPP})
	if err != nil && !hasNoLocks {
		return nil, err
	}

	return func() {
		flock.Type = unix.F_UNLCK
		_ = unix.FcntlFlock(fd, lockSet, &flock) // fails only if locking failed
	}, nil
}
