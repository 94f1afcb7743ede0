package osfs

import (
	"errors"
	"os"
	"unsafe"

	"golang.org/x/sys/windows"

	"coffer/backup/tree"
)

// File is an open regular file.
type File struct{ *file }

type file = os.File // unexported, so that File does not export the embedded field

// InUse reports whether err means that another program has locked the file, or a part of it.
func InUse(err error) bool {
	return errors.Is(err, windows.ERROR_SHARING_VIOLATION) || errors.Is(err, windows.ERROR_LOCK_VIOLATION)
}

// File opens a file for reading.
func (d *Dir) File(name string) (*File, error) {
	return d.openFile(name, func(dir handle) (handle, error) { return open(dir, name, windows.FILE_GENERIC_READ) })
}

// Create creates a file for writing. It is an error if the name exists.
func (d *Dir) Create(name string) (*File, error) {
	return d.openFile(name, func(dir handle) (handle, error) {
		return openat(dir, name, readWrite, windows.FILE_CREATE, windows.FILE_NON_DIRECTORY_FILE)
	})
}

// Reopen opens a file previously made by Create for further writing.
func (d *Dir) Reopen(name string) (*File, error) {
	return d.openFile(name, func(dir handle) (handle, error) { return open(dir, name, readWrite) })
}

const readWrite = windows.FILE_GENERIC_READ | windows.FILE_GENERIC_WRITE

func (d *Dir) openFile(name string, open func(dir handle) (handle, error)) (f *File, err error) {
	err = d.with(func(dir handle) error {
		h, err := open(dir)
		if err != nil {
			return err
		}
		f = &File{os.NewFile(uintptr(h), name)}
		return nil
	})
	return f, err
}

func (f *File) handle() handle { return handle(f.Fd()) }

// Stat describes the file as [Dir.Stat] does, without its name.
func (f *File) Stat(e *tree.Entry) error {
	*e = tree.Entry{}
	return fill(e, f.handle())
}

// Inode returns the file's index on its volume, or 0 if it has been unlinked.
func (f *File) Inode() uint64 {
	var info windows.ByHandleFileInformation
	if windows.GetFileInformationByHandle(f.handle(), &info) != nil || info.NumberOfLinks == 0 {
		return 0
	}
	return uint64(info.FileIndexHigh)<<32 | uint64(info.FileIndexLow)
}

// Details does nothing, because Windows has no extended attributes like those of Unix.
func (f *File) Details(*tree.Entry) error { return nil }

// Holes always returns nil on Windows, so a backup reads the holes of a sparse file as zeros.
func (f *File) Holes(int64) ([]tree.Hole, error) { return nil, nil }

// NextData returns the first offset that may have data, at off or later. On Windows, coffer does not look for holes, so
// this is always off.
func (f *File) NextData(off int64) int64 { return off }

// SetSparse saves space for ranges that are never written, if the file system supports that.
func (f *File) SetSparse() {
	var n uint32
	_ = windows.DeviceIoControl(f.handle(), windows.FSCTL_SET_SPARSE, nil, 0, nil, 0, &n, nil)
}

// Flush returns the errors of earlier writes. On Windows, it also waits for the disk, because [Dir.Sync] cannot flush
// the volume.
func (f *File) Flush() error { return f.Sync() }

// Apply sets the file's timestamps and read-only attribute to match e.
func (f *File) Apply(e *tree.Entry, _ bool) error { return apply(f.handle(), e) }

// apply sets the modification time. A file becomes read-only if its mode does not let the owner write.
func apply(h handle, e *tree.Entry) error {
	info := basicInfo{written: fileTime(e.Mtime)}
	if e.Type == tree.File {
		info.attributes = windows.FILE_ATTRIBUTE_ARCHIVE
		if e.Mode&0o200 == 0 {
			info.attributes |= windows.FILE_ATTRIBUTE_READONLY
		}
	}
	return setBasicInfo(h, &info)
}

func setBasicInfo(h handle, info *basicInfo) error {
	size := uint32(unsafe.Sizeof(*info))
	return windows.SetFileInformationByHandle(h, windows.FileBasicInfo, (*byte)(unsafe.Pointer(info)), size)
}
