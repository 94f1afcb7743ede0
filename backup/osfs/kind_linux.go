package osfs

import (
	"errors"
	"runtime"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"coffer/backup/tree"
)

const virtualBoxMagic = 0x786f4256

// kindOf classifies the file system that contains an open directory, whose device number is dev. If statfs fails, it
// returns [Emulated], a kind whose change times are not trusted.
func kindOf(fd handle, dev uint64) Kind {
	var st unix.Statfs_t
	if unix.Fstatfs(fd, &st) != nil {
		return Emulated
	}

	switch uint32(st.Type) {
	case unix.NFS_SUPER_MAGIC:
		return NFS
	case unix.MSDOS_SUPER_MAGIC, unix.EXFAT_SUPER_MAGIC:
		return FAT
	case unix.CIFS_SUPER_MAGIC, unix.SMB2_SUPER_MAGIC, unix.V9FS_MAGIC, virtualBoxMagic:
		return Emulated
	case unix.FUSE_SUPER_MAGIC:
		// Only a file system on a block device has a major number other than 0.
		if unix.Major(dev) != 0 {
			return FUSEDisk
		}
		return Emulated
	}
	return Local
}

var errBadSector = errors.New("part of this directory cannot be read: its disk may have a bad sector")

// checkSectors returns an error if a FAT directory that was just listed has an unreadable sector. Linux skips such
// sectors silently, but never caches them. So checkSectors repeats the listing, and assumes damage if every repetition
// reads from the disk.
func checkSectors(fd int, buf []byte) error {
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()

	// A single read proves nothing, because the kernel may have dropped a page of the cache or of this program.
	const listings = 3
	for range listings {
		before := blocksRead()
		if err := list(fd, buf, new([]string)); err != nil {
			return err
		}
		if blocksRead() == before {
			return nil
		}
	}
	return errBadSector
}

// blocksRead returns how many blocks this thread has requested from disks, or 0 if the kernel does not count them.
func blocksRead() int64 {
	var usage unix.Rusage
	if unix.Getrusage(unix.RUSAGE_THREAD, &usage) != nil {
		return 0
	}
	return int64(usage.Inblock)
}

// MayHideFiles reports whether files missing from a directory may be on an offline disk rather than deleted. It takes
// the directory's path, its entry in an earlier backup, and that backup's start time.
//
// Disk pools such as mergerfs silently omit an offline disk's files, even over NFS. Unlike a deletion, this leaves the
// directory's timestamps unchanged. On other file systems the result is false, because they either report errors or
// have unreliable timestamps.
func MayHideFiles(path string, old *tree.Entry, since time.Time) bool {
	d, err := Open(path)
	if err != nil {
		return false
	}
	defer d.Close()

	// mergerfs shows the times of the first disk, even after a deletion on another one.
	if branches := poolBranches(d.fd); branches != nil {
		return unchangedSince(branches, since)
	}

	var now tree.Entry
	return d.kind == NFS && d.Stat("", &now) == nil && now.Mtime == old.Mtime && now.Ctime == old.Ctime
}

// poolBranches returns the underlying paths of a mergerfs directory on the pool's disks, or nil.
func poolBranches(fd int) []string {
	buf := make([]byte, 64<<10)
	n, err := unix.Fgetxattr(fd, "user.mergerfs.allpaths", buf)
	if err != nil || n == 0 {
		return nil
	}
	return strings.Split(strings.TrimSuffix(string(buf[:n]), "\x00"), "\x00")
}

// unchangedSince reports whether the ctime of every path is before the given time. It returns false if a path is
// inaccessible, as happens in a container that sees a mergerfs pool but not its underlying disks.
func unchangedSince(paths []string, since time.Time) bool {
	for _, path := range paths {
		var st unix.Stat_t
		if unix.Stat(path, &st) != nil || !time.Unix(st.Ctim.Unix()).Before(since) {
			return false
		}
	}
	return true
}
