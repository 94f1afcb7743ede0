package durable

import (
	"os"

	"golang.org/x/sys/unix"
)

// Types of file systems that package unix lacks.
const (
	ntfsMagic    = 0x5346544e
	ntfs3Magic   = 0x7366746e
	hfsPlusMagic = 0x482b
)

// NeedsFlush reports whether a power cut can undo a rename in the file system of f, although the file and its folder
// were synced. FAT, for example, stores the size of a renamed file only later.
func NeedsFlush(f *os.File) bool {
	switch magic(f) {
	case unix.MSDOS_SUPER_MAGIC, unix.EXFAT_SUPER_MAGIC, ntfsMagic, ntfs3Magic, hfsPlusMagic, unix.UDF_SUPER_MAGIC:
		return true
	case unix.FUSE_SUPER_MAGIC, unknownMagic:
		// Any of the others may be behind it.
		return true
	}
	return false
}

// OnFUSE reports whether a program provides the file system of f.
func OnFUSE(f *os.File) bool { return magic(f) == unix.FUSE_SUPER_MAGIC }

const unknownMagic = 0

// magic returns the type of the file system of f.
func magic(f *os.File) uint32 {
	var fs unix.Statfs_t
	if unix.Fstatfs(int(f.Fd()), &fs) != nil {
		return unknownMagic
	}
	return uint32(fs.Type)
}

func syncFS(f *os.File) error { return unix.Syncfs(int(f.Fd())) }
