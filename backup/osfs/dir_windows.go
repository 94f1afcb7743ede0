package osfs

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"unsafe"

	"golang.org/x/sys/windows"

	"coffer/backup/tree"
)

// handle is an open directory.
type handle = windows.Handle

const closed = windows.InvalidHandle

// drives is the handle of "/". It contains the drives, such as "C:". Windows itself has no
// such directory.
const drives handle = 0

const shareAll = windows.FILE_SHARE_READ | windows.FILE_SHARE_WRITE | windows.FILE_SHARE_DELETE

// openTop opens a directory by its path, and follows links. "/" stands for the list of drives.
func openTop(path string) (handle, error) {
	if path == "/" {
		return drives, nil
	}

	p, err := windows.UTF16PtrFromString(filepath.Clean(path))
	if err != nil {
		return closed, err
	}
	h, err := windows.CreateFile(p, listAccess, shareAll, nil,
		windows.OPEN_EXISTING, windows.FILE_FLAG_BACKUP_SEMANTICS, 0)
	if err != nil {
		return h, err
	}
	return h, requireDir(h)
}

// listAccess are the rights to list a directory, and to open its entries.
const listAccess = windows.FILE_GENERIC_READ | windows.FILE_TRAVERSE

func openDir(parent handle, name string) (handle, error) {
	h, err := open(parent, name, listAccess)
	if err != nil {
		return h, err
	}
	return h, requireDir(h)
}

// requireDir checks that h is a directory. If the check fails, it closes h and returns an error.
func requireDir(h handle) error {
	var e tree.Entry
	if err := fill(&e, h); err != nil {
		windows.CloseHandle(h)
		return err
	}
	if e.Type != tree.Dir {
		windows.CloseHandle(h)
		return windows.ERROR_DIRECTORY
	}
	return nil
}

func closeDir(h handle) { windows.CloseHandle(h) }

// identify returns the volume and the file index of an open directory. Callers compare them to check that a reopened
// directory is still the same one.
func identify(h handle) (dev, ino uint64, err error) {
	var e tree.Entry
	err = fill(&e, h)
	return e.Device, e.Inode, err
}

// openat opens or creates a name in a directory. With the option FILE_OPEN_REPARSE_POINT, it does not follow links.
func openat(dir handle, name string, access, disposition, options uint32) (handle, error) {
	isPathOrStream := strings.ContainsAny(name, `\/:`)
	if isPathOrStream && dir != drives {
		return closed, windows.ERROR_INVALID_NAME
	}

	// The kernel's name for the top of a drive is \??\C:\.
	if dir == drives {
		name = `\??\` + name + `\`
	}

	nt, err := windows.NewNTUnicodeString(name)
	if err != nil {
		return closed, err
	}
	at := windows.OBJECT_ATTRIBUTES{RootDirectory: dir, ObjectName: nt, Attributes: windows.OBJ_CASE_INSENSITIVE}
	at.Length = uint32(unsafe.Sizeof(at))
	options |= windows.FILE_SYNCHRONOUS_IO_NONALERT | windows.FILE_OPEN_FOR_BACKUP_INTENT

	var h handle
	var status windows.IO_STATUS_BLOCK
	err = windows.NtCreateFile(&h, access|windows.SYNCHRONIZE, &at, &status, nil,
		windows.FILE_ATTRIBUTE_NORMAL, shareAll, disposition, options, 0, 0)
	if err != nil {
		return closed, errno(err)
	}
	return h, nil
}

// errno converts an NTSTATUS to an Errno so that it works with [errors.Is].
func errno(err error) error {
	if status, ok := err.(windows.NTStatus); ok {
		return status.Errno()
	}
	return err
}

// open opens the named entry of dir, which must exist. If the entry is a link, it opens the link itself.
func open(dir handle, name string, access uint32) (handle, error) {
	h, err := openat(dir, name, access, windows.FILE_OPEN, windows.FILE_OPEN_REPARSE_POINT)
	if err != nil {
		return closed, err
	}
	tag, err := reparseTag(h)
	if err != nil || tag == 0 || isLink(tag) {
		return h, err
	}

	// The file is deduplicated, compressed or in the cloud. Windows shows its content only if it is
	// opened without FILE_OPEN_REPARSE_POINT.
	var e tree.Entry
	err = fill(&e, h)
	if err == nil && e.InCloud && access == windows.FILE_READ_ATTRIBUTES {
		// Opening it again might download it.
		return h, nil
	}
	windows.CloseHandle(h)
	if err != nil {
		return closed, err
	}

	return reopenFollowing(dir, name, access, &e)
}

// reopenFollowing opens the named file in dir, following its reparse point. It returns [ErrMoved] if the opened file
// is not the one that e describes.
func reopenFollowing(dir handle, name string, access uint32, e *tree.Entry) (handle, error) {
	h, err := openat(dir, name, access, windows.FILE_OPEN, 0)
	if err != nil {
		return closed, err
	}

	var whole tree.Entry
	if err := fill(&whole, h); err != nil {
		windows.CloseHandle(h)
		return closed, err
	}
	if e.Device != whole.Device || e.Inode != whole.Inode {
		windows.CloseHandle(h)
		return closed, ErrMoved
	}
	return h, nil
}

// isLink reports whether a reparse point stands for another name, as a symlink and a junction do. The bit is the one
// that IsReparseTagNameSurrogate tests.
func isLink(tag uint32) bool { return tag&0x20000000 != 0 }

// reparseTag returns the reparse tag of an open file, or 0 if it is not a reparse point.
func reparseTag(h handle) (uint32, error) {
	var info struct{ attributes, tag uint32 }
	err := windows.GetFileInformationByHandleEx(h, windows.FileAttributeTagInfo,
		(*byte)(unsafe.Pointer(&info)), uint32(unsafe.Sizeof(info)))

	// Not every file system has reparse points.
	if err != nil || info.attributes&windows.FILE_ATTRIBUTE_REPARSE_POINT == 0 {
		return 0, nil
	}
	return info.tag, nil
}

// basicInfo is FILE_BASIC_INFO. Times are in units of 100 ns since 1601. A field that is 0 is not set.
type basicInfo struct {
	created, accessed, written, changed int64
	attributes                          uint32
	_                                   uint32
}

// inCloud contains the attributes of a file whose content Windows would download. FILE_ATTRIBUTE_RECALL_ON_OPEN is not
// among them, because this bit has another meaning outside the listing of a directory.
const inCloud = windows.FILE_ATTRIBUTE_RECALL_ON_DATA_ACCESS | windows.FILE_ATTRIBUTE_OFFLINE

// fill stores the metadata of an open file in e. Windows has no Unix owners or modes, so the owner is unknown and the
// mode is private.
func fill(e *tree.Entry, h handle) error {
	if h == drives {
		e.Type = tree.Dir
		e.Mode = 0o755
		e.UID = UnknownID
		e.GID = UnknownID
		return nil
	}

	var info windows.ByHandleFileInformation
	if err := windows.GetFileInformationByHandle(h, &info); err != nil {
		return err
	}
	var basic basicInfo
	err := windows.GetFileInformationByHandleEx(h, windows.FileBasicInfo,
		(*byte)(unsafe.Pointer(&basic)), uint32(unsafe.Sizeof(basic)))
	if err != nil {
		return err
	}

	tag, err := reparseTag(h)
	switch {
	case err != nil:
		return err
	case isLink(tag):
		e.Type = tree.Symlink
		e.Mode = 0o777
	case info.FileAttributes&windows.FILE_ATTRIBUTE_DIRECTORY != 0:
		e.Type = tree.Dir
		e.Mode = 0o700
	default:
		e.Type = tree.File
		e.Mode = 0o600
		e.Size = int64(info.FileSizeHigh)<<32 | int64(info.FileSizeLow)
		if info.FileAttributes&windows.FILE_ATTRIBUTE_READONLY != 0 {
			e.Mode = 0o400
		}
		e.InCloud = info.FileAttributes&inCloud != 0
		if info.NumberOfLinks > 1 {
			e.Flags |= tree.Linked
		}
	}

	e.UID = UnknownID
	e.GID = UnknownID
	e.Device = uint64(info.VolumeSerialNumber)
	e.Inode = uint64(info.FileIndexHigh)<<32 | uint64(info.FileIndexLow)
	e.Mtime = timeOf(basic.written)
	e.Ctime = timeOf(basic.changed)
	return nil
}

// sinceWindows is the time from 1601 to 1970, in seconds.
const sinceWindows = 11644473600

// timeOf converts a Windows timestamp, which counts 100 ns intervals since 1601.
func timeOf(t int64) tree.Time {
	// The file system does not store this time.
	if t == 0 {
		return tree.Time{}
	}
	return tree.Time{Sec: t/1e7 - sinceWindows, Nsec: uint32(t % 1e7 * 100)}
}

func fileTime(t tree.Time) int64 { return (t.Sec+sinceWindows)*1e7 + int64(t.Nsec)/100 }

// Stat fills e with the metadata of name, or of the directory itself if name is "". Device is the volume's serial
// number.
func (d *Dir) Stat(name string, e *tree.Entry) error {
	*e = tree.Entry{Name: name}
	return d.with(func(dir handle) error {
		if name == "" {
			return fill(e, dir)
		}
		h, err := open(dir, name, windows.FILE_READ_ATTRIBUTES)
		if err != nil {
			return err
		}
		defer windows.CloseHandle(h)
		return fill(e, h)
	})
}

// Details sets e.Target if the named entry is a symlink. It is separate from [Dir.Stat] because it is slower.
func (d *Dir) Details(name string, e *tree.Entry) error {
	if name == "" || e.Type != tree.Symlink {
		return nil
	}
	return d.with(func(dir handle) error {
		path, err := pathOf(dir)
		if err != nil {
			return err
		}
		target, err := os.Readlink(path + `\` + name)
		e.Target = filepath.ToSlash(target)
		return err
	})
}

// pathOf returns the current path of an open directory.
func pathOf(h handle) (string, error) {
	b := make([]uint16, 512)
	for {
		n, err := windows.GetFinalPathNameByHandle(h, &b[0], uint32(len(b)), 0)
		if err != nil {
			return "", err
		}
		if int(n) < len(b) {
			return windows.UTF16ToString(b[:n]), nil
		}
		b = make([]uint16, n)
	}
}

var listBuffers = sync.Pool{New: func() any { return new([32 << 10]byte) }}

// Names returns the names in the directory in byte order. Only one goroutine may
// list a directory at a time.
func (d *Dir) Names() (names []string, err error) {
	err = d.with(func(dir handle) error {
		// Drives are not listed, so callers must know their names.
		if dir == drives {
			return nil
		}

		buf := listBuffers.Get().(*[32 << 10]byte)
		defer listBuffers.Put(buf)
		for class := uint32(windows.FileIdBothDirectoryRestartInfo); ; class = windows.FileIdBothDirectoryInfo {
			err := windows.GetFileInformationByHandleEx(dir, class, &buf[0], uint32(len(buf)))
			if err == windows.ERROR_NO_MORE_FILES || err == windows.ERROR_FILE_NOT_FOUND {
				return nil
			}
			if err != nil {
				return fmt.Errorf("reading a directory: %w", err)
			}
			names = appendNames(names, buf[:])
		}
	})
	slices.Sort(names)
	return slices.Compact(names), err
}

// appendNames parses b as a list of FILE_ID_BOTH_DIR_INFO records and appends their file names, except "." and "..".
func appendNames(names []string, b []byte) []string {
	const (
		nameLength = 60  // offset of FileNameLength
		nameStart  = 104 // offset of FileName
	)

	for {
		n := *(*uint32)(unsafe.Pointer(&b[nameLength]))
		name := windows.UTF16ToString(unsafe.Slice((*uint16)(unsafe.Pointer(&b[nameStart])), n/2))
		if name != "." && name != ".." {
			names = append(names, name)
		}
		next := *(*uint32)(unsafe.Pointer(&b[0]))
		if next == 0 {
			return names
		}
		b = b[next:]
	}
}

// HoldsSnapshots reports whether a directory holds file system snapshots. They are detected only on Linux.
func HoldsSnapshots(string, uint64) bool { return false }
