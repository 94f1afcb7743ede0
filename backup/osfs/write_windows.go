package osfs

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"unsafe"

	"golang.org/x/sys/windows"

	"coffer/backup/tree"
)

// Mkdir makes a directory.
func (d *Dir) Mkdir(name string) error {
	return d.with(func(dir handle) error {
		h, err := openat(dir, name, windows.FILE_LIST_DIRECTORY, windows.FILE_CREATE, windows.FILE_DIRECTORY_FILE)
		if err != nil {
			return err
		}
		return windows.CloseHandle(h)
	})
}

// MakeSpecial makes a symlink. Windows has no devices and FIFOs.
func (d *Dir) MakeSpecial(e *tree.Entry) error {
	if e.Type != tree.Symlink {
		return errors.New("not supported on Windows")
	}

	err := d.with(func(dir handle) error {
		path, err := pathOf(dir)
		if err != nil {
			return err
		}
		return os.Symlink(filepath.FromSlash(e.Target), path+`\`+e.Name)
	})

	if errors.Is(err, windows.ERROR_PRIVILEGE_NOT_HELD) {
		return errors.New("creating symbolic links requires administrator rights or Windows Developer Mode")
	}
	if err != nil {
		return err
	}

	// This fails if the path led to another directory.
	return d.Stat(e.Name, new(tree.Entry))
}

// Link creates a hard link to the named entry of d. The last two arguments are the directory and the name of the new
// link. That name must not exist yet.
func (d *Dir) Link(name string, to *Dir, as string) error {
	const fileLinkInformation = 11
	return d.rename(name, to, as, windows.FILE_WRITE_ATTRIBUTES, 0, fileLinkInformation)
}

// Rename moves the named entry of d into the given directory under a new name. It replaces an existing file, but not
// a non-empty directory.
func (d *Dir) Rename(name string, to *Dir, as string) error {
	const fileRenameInformationEx = 65
	const replace = windows.FILE_RENAME_REPLACE_IF_EXISTS
	const flags = replace | windows.FILE_RENAME_POSIX_SEMANTICS | windows.FILE_RENAME_IGNORE_READONLY_ATTRIBUTE

	// Only this call can replace a file that another program has open.
	err := d.rename(name, to, as, windows.DELETE, flags, fileRenameInformationEx)
	aboutNames := errors.Is(err, fs.ErrNotExist) || errors.Is(err, fs.ErrExist)
	if err == nil || aboutNames || errors.Is(err, windows.ERROR_NOT_SAME_DEVICE) {
		return err
	}

	// FAT and older versions of Windows support only this call.
	return d.rename(name, to, as, windows.DELETE, replace, windows.FileRenameInformation)
}

// Move moves an entry of d to the given directory and name. It returns fs.ErrExist if the new name is taken.
func (d *Dir) Move(name string, to *Dir, as string) error {
	return d.rename(name, to, as, windows.DELETE, 0, windows.FileRenameInformation)
}

// Exchange fails, because Windows cannot exchange two names in one step.
func (d *Dir) Exchange(string, *Dir, string) error { return errors.ErrUnsupported }

// rename renames or hard-links the named entry of d, depending on the information class that it passes to
// NtSetInformationFile. One function serves both because FILE_RENAME_INFORMATION and FILE_LINK_INFORMATION have the
// same layout.
func (d *Dir) rename(name string, to *Dir, as string, access, flags, class uint32) error {
	if strings.ContainsAny(as, `\/:`) {
		return windows.ERROR_INVALID_NAME
	}

	text, err := windows.UTF16FromString(as)
	if err != nil {
		return err
	}
	var info struct {
		flags  uint32
		dir    handle
		length uint32
		name   [256]uint16 // the longest name, and a zero
	}
	info.flags = flags
	info.length = uint32(len(text)-1) * 2
	if copy(info.name[:], text) < len(text) {
		return windows.ERROR_FILENAME_EXCED_RANGE
	}

	return d.with(func(from handle) error {
		h, err := openat(from, name, access, windows.FILE_OPEN, windows.FILE_OPEN_REPARSE_POINT)
		if err != nil {
			return err
		}
		defer windows.CloseHandle(h)
		return to.with(func(dir handle) error {
			info.dir = dir
			var status windows.IO_STATUS_BLOCK
			size := uint32(unsafe.Sizeof(info))
			return errno(windows.NtSetInformationFile(h, &status, (*byte)(unsafe.Pointer(&info)), size, class))
		})
	})
}

// Remove removes a file or an empty directory, if it exists.
func (d *Dir) Remove(name string) error {
	if err := d.remove(name); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("removing: %w", err)
	}
	return nil
}

// remove deletes the named entry, even if it is read-only, without following links. It first tries POSIX semantics,
// which free the name immediately, and falls back to deletion when the last handle is closed.
func (d *Dir) remove(name string) error {
	return d.with(func(dir handle) error {
		const access = windows.DELETE | windows.FILE_WRITE_ATTRIBUTES
		h, err := openat(dir, name, access, windows.FILE_OPEN, windows.FILE_OPEN_REPARSE_POINT)
		if err != nil {
			return err
		}
		defer windows.CloseHandle(h)

		set := func(class uint32, info *uint32) error {
			var status windows.IO_STATUS_BLOCK
			return errno(windows.NtSetInformationFile(h, &status, (*byte)(unsafe.Pointer(info)), 4, class))
		}
		flags := uint32(windows.FILE_DISPOSITION_DELETE | windows.FILE_DISPOSITION_POSIX_SEMANTICS |
			windows.FILE_DISPOSITION_IGNORE_READONLY_ATTRIBUTE)
		err = set(windows.FileDispositionInformationEx, &flags)
		if err == nil || errors.Is(err, windows.ERROR_DIR_NOT_EMPTY) {
			return err
		}

		// On FAT and older systems, the name disappears after all programs have closed the file.
		_ = setBasicInfo(h, &basicInfo{attributes: windows.FILE_ATTRIBUTE_NORMAL})
		yes := uint32(1)
		return set(windows.FileDispositionInformation, &yes)
	})
}

// Sync does nothing on Windows, where only administrators may flush a volume. [File.Flush] flushes each file instead.
// On Unix, Sync flushes the whole file system.
func (d *Dir) Sync() error { return nil }

// Chmod sets the mode of the directory on Unix systems. On Windows, a directory has no mode, so it does nothing.
func (d *Dir) Chmod(uint32) error { return nil }

// OwnedBySelf always returns false on Windows, where a restore does not need the answer. On Unix, it reports whether the
// current user owns the directory.
func (d *Dir) OwnedBySelf() bool { return false }

// OwnsNewFiles reports whether new files in the directory get this process's user and group, so that a restore need not set
// them. It is always true, because a restore sets no owners on Windows.
func (d *Dir) OwnsNewFiles() bool { return true }

// MakeWritable makes a read-only directory writable on Unix systems, and returns its old mode. On Windows, the read-only
// attribute does not prevent changes in a directory, so MakeWritable changes nothing and returns 0.
func (d *Dir) MakeWritable() (was uint32) { return 0 }

// Unlock makes a subdirectory with mode 000 readable on Unix systems. On Windows, it changes nothing and returns 0.
func (d *Dir) Unlock(string) (was uint32) { return 0 }

// Apply sets the modification time and read-only attribute of the named entry from e. An empty name means the
// directory itself.
func (d *Dir) Apply(name string, e *tree.Entry) error {
	return d.with(func(dir handle) error {
		h, err := openat(dir, name, windows.FILE_WRITE_ATTRIBUTES, windows.FILE_OPEN, windows.FILE_OPEN_REPARSE_POINT)
		if err != nil {
			return err
		}
		defer windows.CloseHandle(h)
		return apply(h, e)
	})
}
