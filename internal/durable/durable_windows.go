package durable

import (
	"errors"
	"os"
	"path/filepath"
	"time"

	"golang.org/x/sys/windows"
)

// OtherOwner always returns zeros on Windows, meaning that new files need no chown. They inherit the permissions of
// their directory.
func OtherOwner(string) (uid, gid int) { return 0, 0 }

// setOwner does nothing, because files inherit the permissions of their directory.
func setOwner(*os.File, *os.Root, string) {}

// SyncOpenDir is like [SyncDir], for an open folder.
func SyncOpenDir(dir *os.File) error {
	path, err := windows.UTF16PtrFromString(dir.Name())
	if err != nil {
		return err
	}

	const share = windows.FILE_SHARE_READ | windows.FILE_SHARE_WRITE | windows.FILE_SHARE_DELETE
	// Only a folder that is open for writing can be flushed.
	h, err := windows.CreateFile(path, windows.FILE_WRITE_DATA, share, nil,
		windows.OPEN_EXISTING, windows.FILE_FLAG_BACKUP_SEMANTICS, 0)
	if err != nil {
		return &os.PathError{Op: "sync", Path: dir.Name(), Err: err}
	}
	defer windows.CloseHandle(h)

	err = windows.FlushFileBuffers(h)
	if errors.Is(err, windows.ERROR_ACCESS_DENIED) || errors.Is(err, windows.ERROR_INVALID_FUNCTION) {
		// This file system cannot sync folders.
		return nil
	}
	return err
}

// rename replaces a file. It tries for two seconds, because a virus scanner may have the file open for a moment.
func rename(dir *os.Root, from, to string) error {
	for began := time.Now(); ; time.Sleep(10 * time.Millisecond) {
		err := os.Rename(filepath.Join(dir.Name(), from), filepath.Join(dir.Name(), to))
		busy := errors.Is(err, windows.ERROR_ACCESS_DENIED) || errors.Is(err, windows.ERROR_SHARING_VIOLATION)
		if !busy || time.Since(began) > 2*time.Second {
			return err
		}
	}
}
