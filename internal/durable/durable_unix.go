//go:build unix

package durable

import (
	"errors"
	"os"
	"syscall"
)

// OtherOwner returns the user and group that should own new files in dir. For a root process, that is dir's owner, so
// that using sudo does not lock the owner out. It returns zeros if no chown is needed.
func OtherOwner(dir string) (uid, gid int) {
	info, err := os.Stat(dir)
	if err != nil {
		return 0, 0
	}
	return otherOwner(info)
}

func otherOwner(dir os.FileInfo) (uid, gid int) {
	st, ok := dir.Sys().(*syscall.Stat_t)
	if !ok || st.Uid == 0 || os.Geteuid() != 0 {
		return 0, 0
	}
	return int(st.Uid), int(st.Gid)
}

// setOwner sets the ownership of the temporary file f, which will replace the named file in dir. If root is writing
// into another user's directory, f is given to that user. If the named file exists, f takes over its group. Errors
// are ignored, which leaves the default owner or group.
func setOwner(f *os.File, dir *os.Root, name string) {
	if info, err := dir.Stat("."); err == nil {
		if uid, gid := otherOwner(info); uid != 0 {
			_ = f.Chown(uid, gid)
		}
	}
	if info, err := dir.Lstat(name); err == nil {
		if old, ok := info.Sys().(*syscall.Stat_t); ok {
			_ = f.Chown(-1, int(old.Gid))
		}
	}
}

// SyncOpenDir is like [SyncDir], for an open folder.
func SyncOpenDir(dir *os.File) error {
	err := dir.Sync()

	// EINVAL means that this file system cannot sync folders.
	if errors.Is(err, syscall.EINVAL) {
		return nil
	}
	return err
}

func rename(dir *os.Root, from, to string) error { return dir.Rename(from, to) }
