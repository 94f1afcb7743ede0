package durable

import (
	"os"

	"golang.org/x/sys/unix"
)

const zfsMagic = 0x2fc12fc1

// NeedsFlush reports whether a power cut can undo a rename in the file system of f, although the file and its folder
// were synced. FAT, for example, stores the size of a renamed file only later. Unknown file systems need a flush, too.
func NeedsFlush(f *os.File) bool {
	var fs unix.Statfs_t
	if unix.Fstatfs(int(f.Fd()), &fs) != nil {
		return true
	}

	switch uint32(fs.Type) {
	case unix.EXT4_SUPER_MAGIC, unix.XFS_SUPER_MAGIC, unix.BTRFS_SUPER_MAGIC, zfsMagic, unix.TMPFS_MAGIC:
		return false
	case unix.NFS_SUPER_MAGIC, unix.CIFS_SUPER_MAGIC, unix.SMB2_SUPER_MAGIC:
		// The server owns the disk, and a flush does not reach it.
		return false
	}
	return true
}

func syncFS(f *os.File) error { return unix.Syncfs(int(f.Fd())) }
