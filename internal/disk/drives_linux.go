package disk

import (
	"os"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"coffer/internal/env"
	"coffer/internal/subpath"
)

// mountOf returns the innermost mount that contains path, or the zero value if the mount table cannot be read.
func mountOf(path string) (found mount) {
	table, _ := mounts()
	for _, m := range table {
		if len(m.path) >= len(found.path) && subpath.Within(m.path, path) {
			found = m
		}
	}
	return found
}

// WhyNotPortable returns why other systems cannot read the disk at path. It returns "" for FAT, exFAT and NTFS.
func WhyNotPortable(path string) string {
	if real, err := filepath.EvalSymlinks(path); err == nil {
		path = real
	}
	switch m := mountOf(path); {
	case !slices.Contains([]string{"vfat", "exfat", "ntfs", "ntfs3", "fuseblk"}, m.kind):
		return "its file system is " + m.kind
	case strings.HasPrefix(m.source, "/dev/mapper/") || strings.HasPrefix(m.source, "/dev/dm-"):
		return "it is encrypted or uses LVM"
	}
	return ""
}

// FragileEnv lets tests simulate a disk with NTFS. See package env.
type FragileEnv interface {
	IsFragile(path string) bool // see [IsFragile]
}

// IsFragile reports whether an interrupted write can damage other files on the disk at path. That is the case for
// NTFS, whose journal only Windows maintains. path need not exist, and must not contain symlinks.
func IsFragile(path string) bool {
	if e, simulated := env.As[FragileEnv](); simulated {
		return e.IsFragile(path)
	}

	m := mountOf(path)
	if m.kind != "fuseblk" {
		return m.kind == "ntfs" || m.kind == "ntfs3"
	}
	if kind := udevProperties(m.number)["ID_FS_TYPE"]; kind != "" {
		return kind == "ntfs"
	}

	// A container has no udev, but ntfs-3g gives each file this attribute.
	_, err := unix.Getxattr(m.path, "system.ntfs_attrib", nil)
	return err == nil
}

// Drives returns names for the physical drives that store path, which must not contain symlinks. It returns nil if they
// are unknown, as on a network disk. It does not access path.
func Drives(path string) []string {
	m := mountOf(path)
	switch source := m.source; m.kind {
	case "":
		return nil

	// btrfs has no device number, and may have several devices. sysfs lists them in one folder.
	case "btrfs":
		if device, err := filepath.EvalSymlinks(source); err == nil {
			source = device
		}
		found, _ := filepath.Glob("/sys/fs/btrfs/*/devices/" + filepath.Base(source))
		if len(found) == 0 {
			return []string{source}
		}
		return drivesIn(filepath.Dir(found[0]))
	case "zfs":
		pool, _, _ := strings.Cut(source, "/")
		return []string{"zfs " + pool}

	// These file systems have no block device, so each counts as a drive of its own.
	case "overlay", "tmpfs":
		return []string{m.number}
	}
	return drivesOf("/sys/dev/block/" + m.number)
}

// drivesOf returns the names of the physical drives below a block device, such as "sda". link is the path of the device
// in sysfs. It follows partitions, LVM, LUKS and RAID.
func drivesOf(link string) []string {
	device, err := filepath.EvalSymlinks(link)
	if err != nil {
		return nil
	}

	// In sysfs, a partition is a subdirectory of its drive, and "slaves" lists a device's underlying devices.
	if _, err := os.Stat(filepath.Join(device, "partition")); err == nil {
		device = filepath.Dir(device)
	}
	if below := drivesIn(filepath.Join(device, "slaves")); below != nil {
		return below
	}
	return []string{filepath.Base(device)}
}

// drivesIn returns the drives of all block devices in a folder of sysfs.
func drivesIn(dir string) (all []string) {
	links, _ := os.ReadDir(dir)
	for _, l := range links {
		all = append(all, drivesOf(filepath.Join(dir, l.Name()))...)
	}
	return all
}
