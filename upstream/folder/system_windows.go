package folder

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"
	"time"

	"golang.org/x/sys/windows"

	"coffer/upstream/layout"
)

const noFollow = 0 // os.Root follows no link out of the folder

// System errors that correspond to an error of package upstream.
var (
	fullErrors = []syscall.Errno{
		windows.ERROR_DISK_FULL, windows.ERROR_HANDLE_DISK_FULL, windows.ERROR_DISK_QUOTA_EXCEEDED,
	}
	readOnlyErrors    = []syscall.Errno{windows.ERROR_WRITE_PROTECT}
	unavailableErrors = []syscall.Errno{
		windows.ERROR_NOT_READY, windows.ERROR_CRC, windows.ERROR_IO_DEVICE, windows.ERROR_DEV_NOT_EXIST,
		windows.ERROR_DEVICE_NOT_CONNECTED, windows.ERROR_NO_SUCH_DEVICE, windows.ERROR_BAD_NETPATH,
		windows.ERROR_NETNAME_DELETED, windows.ERROR_UNEXP_NET_ERR, windows.ERROR_SEM_TIMEOUT,
		windows.ERROR_TOO_MANY_OPEN_FILES,
	}
)

// move moves a temporary file into toDir, replacing any existing file. The last argument, which forbids replacing on
// Linux, is ignored. The caller has already locked the destination and checked whether it exists.
func (b *Backend) move(temp string, toDir *os.File, to string, _ bool) error {
	dir, err := filepath.Rel(b.root.Name(), toDir.Name())
	if err != nil {
		return err
	}
	// Unlike os.Rename, this can replace a file that is open for reading.
	return b.root.Rename(filepath.Join(layout.Tmp, temp), filepath.Join(dir, to))
}

// isDeleted reports whether the open folder was deleted.
func isDeleted(d *os.File) bool {
	_, err := os.Lstat(d.Name())
	return errors.Is(err, fs.ErrNotExist)
}

// lockByte blocks until it has locked byte n of file. It polls, because a blocking call would stall every other call
// on the file, including the unlock.
func lockByte(file *os.File, n byte) (unlock func(), err error) {
	const flags = windows.LOCKFILE_EXCLUSIVE_LOCK | windows.LOCKFILE_FAIL_IMMEDIATELY
	handle := windows.Handle(file.Fd())
	at := &windows.Overlapped{Offset: uint32(n)}
	for {
		err := windows.LockFileEx(handle, flags, 0, 1, 0, at)
		if err == nil {
			return func() { _ = windows.UnlockFileEx(handle, 0, 1, 0, at) }, nil
		}
		if !errors.Is(err, windows.ERROR_LOCK_VIOLATION) {
			return nil, err
		}
		time.Sleep(time.Millisecond)
	}
}

// allocate extends the reserve file f to size bytes. Errors are ignored, because the reserve is optional.
func allocate(f *os.File, size int64) { _ = f.Truncate(size) }

// mediaErrors may mean a bad sector.
var mediaErrors = []syscall.Errno{
	windows.ERROR_CRC, windows.ERROR_IO_DEVICE, windows.ERROR_SECTOR_NOT_FOUND, windows.ERROR_READ_FAULT,
	windows.ERROR_FILE_CORRUPT, windows.ERROR_DEVICE_HARDWARE_ERROR,
}

// bypassCache reopens file without buffering, so that reads bypass the system's cache. It returns the original handle
// if reopening fails.
func bypassCache(file *os.File) *os.File {
	const share = windows.FILE_SHARE_READ | windows.FILE_SHARE_WRITE | windows.FILE_SHARE_DELETE
	reOpenFile := windows.NewLazySystemDLL("kernel32.dll").NewProc("ReOpenFile")
	handle, _, _ := reOpenFile.Call(file.Fd(), windows.GENERIC_READ, share, windows.FILE_FLAG_NO_BUFFERING)
	if windows.Handle(handle) == windows.InvalidHandle {
		return file
	}
	return os.NewFile(handle, file.Name())
}
