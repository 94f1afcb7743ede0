//go:build unix

package durable

import (
	"errors"
	"os"
	"syscall"
)

// OtherOwner returns the owner of dir if this process runs as root and dir belongs to another user. Otherwise, it
// returns 0. Callers give new files in dir to this owner, so that a command with sudo does not lock him out.
func OtherOwner(dir string) (uid, gid int) {
	info, err := os.Stat(dir)
	if err != nil || os.Geteuid() != 0 {
		return 0, 0
	}
	st, ok := info.Sys().(*syscall.Stat_t)
	if !ok || st.Uid == 0 {
		return 0, 0
	}
	return int(st.Uid), int(st.Gid)
}

// keepGroup gives f the group of the file at path, if that file exists, and this process may do so.
func keepGroup(f *os.File, path string) {
	var old syscall.Stat_t
	if syscall.Lstat(path, &old) == nil {
		// If this fails, the file has the group of a new file.
		_ = f.Chown(-1, int(old.Gid))
	}
}

// SyncNames is like [SyncDir], for an open folder.
func SyncNames(dir *os.File) error {
	err := dir.Sync()

	// EINVAL means that this file system cannot sync folders.
	if errors.Is(err, syscall.EINVAL) {
		return nil
	}
	return err
}

func rename(from, to string) error { return os.Rename(from, to) }
