//go:build darwin || freebsd

package disk

import (
	"fmt"
	"path/filepath"
	"regexp"
	"slices"

	"golang.org/x/sys/unix"
)

// fileSystems returns the mount table. It does not access the file systems.
func fileSystems() ([]unix.Statfs_t, error) {
	n, err := unix.Getfsstat(nil, unix.MNT_NOWAIT)
	if err != nil {
		return nil, fmt.Errorf("listing disks: %w", err)
	}

	// Leave room for file systems mounted since the first call.
	table := make([]unix.Statfs_t, n+8)
	n, err = unix.Getfsstat(table, unix.MNT_NOWAIT)
	if err != nil {
		return nil, fmt.Errorf("listing disks: %w", err)
	}
	return table[:n], nil
}

// bsdShares returns the file systems that are not local.
func bsdShares() (all []Share) {
	// As on Linux, an error yields an empty list.
	table, _ := fileSystems()
	for _, m := range table {
		kind := unix.ByteSliceToString(m.Fstypename[:])
		if m.Flags&unix.MNT_LOCAL == 0 && kind != "devfs" {
			path := unix.ByteSliceToString(m.Mntonname[:])
			all = append(all, Share{Path: path, Kind: kind, Source: unix.ByteSliceToString(m.Mntfromname[:])})
		}
	}
	return all
}

// List returns the mounted external disks. The mount point stands in for the UUID. It is stable enough for that,
// because macOS and FreeBSD name mount points after the disk.
func List() ([]Disk, error) {
	table, err := fileSystems()
	if err != nil {
		return nil, err
	}

	var all []Disk
	for _, m := range table {
		at := unix.ByteSliceToString(m.Mntonname[:])
		if m.Flags&unix.MNT_LOCAL == 0 || !slices.Contains([]string{"/Volumes", "/media", "/mnt"}, filepath.Dir(at)) {
			continue
		}
		d := Disk{UUID: at, Label: filepath.Base(at), Path: at, External: true}
		d.ReadOnly = m.Flags&unix.MNT_RDONLY != 0
		d.Free, d.Size, _ = Space(at) // unknown: 0
		all = append(all, d)
	}
	return all, nil
}

// drive finds disk3 in /dev/disk3s5, and ada0 in /dev/ada0p2.
var drive = regexp.MustCompile(`^/dev/[a-z]+[0-9]+`)

// Drives returns the name of the drive that stores path. It returns nil if this is unknown, as on a network disk.
func Drives(path string) []string {
	var st unix.Statfs_t
	if unix.Statfs(path, &st) != nil {
		return nil
	}
	return drive.FindStringSubmatch(unix.ByteSliceToString(st.Mntfromname[:]))
}

// syncFS flushes all file systems, because there is no system call for a single one.
func syncFS(int) error { return unix.Sync() }

// WhyNotPortable returns why other systems cannot read the disk at path. It returns "" for FAT, exFAT and NTFS.
func WhyNotPortable(path string) string {
	var st unix.Statfs_t

	// On error, the type name stays empty.
	_ = unix.Statfs(path, &st)
	switch kind := unix.ByteSliceToString(st.Fstypename[:]); kind {
	case "msdos", "msdosfs", "exfat", "ntfs":
		return ""
	default:
		return "its file system is " + kind
	}
}

// AnyLocked reports whether an encrypted disk is plugged in and locked. It is always false here, because coffer
// recognises such disks only on Linux.
func AnyLocked() bool { return false }

// IsFragile reports whether an interrupted write can damage other files on a disk, as with NTFS on Linux. It is
// always false here, because these systems have no built-in NTFS write support.
func IsFragile(string) bool { return false }
