package disk

import (
	"cmp"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"unsafe"

	"golang.org/x/sys/windows"
)

// List returns the drives with a file system, without network drives and CDs. A disk has the same UUID as on Linux.
func List() ([]Disk, error) {
	var all []Disk
	for letter := 'A'; letter <= 'Z'; letter++ {
		if d, ok := drive(string(letter) + ":"); ok {
			all = append(all, d)
		}
	}
	return all, nil
}

// drive describes the drive with a name such as "E:". ok is false unless it is a local disk with a file system.
func drive(name string) (d Disk, ok bool) {
	d = Disk{Path: name + `\`}
	root, err := windows.UTF16PtrFromString(d.Path)
	if err != nil {
		return d, false
	}
	kind := windows.GetDriveType(root)
	if kind != windows.DRIVE_FIXED && kind != windows.DRIVE_REMOVABLE {
		return d, false
	}

	var label, system [windows.MAX_PATH + 1]uint16
	var serial, flags uint32
	err = windows.GetVolumeInformation(root, &label[0], uint32(len(label)), &serial, nil, &flags,
		&system[0], uint32(len(system)))
	if err != nil || serial == 0 {
		// This happens with an empty card reader, for example.
		return d, false
	}

	// Write the serial number as Linux does: in two groups for FAT and exFAT, and with all 64 bits for NTFS.
	d.UUID = fmt.Sprintf("%04X-%04X", serial>>16, serial&0xffff)
	if windows.UTF16ToString(system[:]) == "NTFS" {
		d.UUID = cmp.Or(ntfsSerial(name), d.UUID)
	}
	d.Label = cmp.Or(windows.UTF16ToString(label[:]), name)
	d.Free, d.Size, _ = Space(d.Path) // unknown: 0
	d.ReadOnly = flags&windows.FILE_READ_ONLY_VOLUME != 0

	// Windows reports USB disks as fixed drives.
	d.External = kind == windows.DRIVE_REMOVABLE || !strings.EqualFold(name, os.Getenv("SystemDrive"))
	return d, true
}

// Drives returns a name for the volume that stores path. It returns nil for a network disk.
func Drives(path string) []string {
	if d, ok := drive(filepath.VolumeName(path)); ok {
		return []string{d.UUID}
	}
	return nil
}

// ntfsSerial returns the whole serial number of a volume. GetVolumeInformation returns only one half of it.
func ntfsSerial(drive string) string {
	path, err := windows.UTF16PtrFromString(`\\.\` + drive)
	if err != nil {
		return ""
	}
	const share = windows.FILE_SHARE_READ | windows.FILE_SHARE_WRITE
	h, err := windows.CreateFile(path, 0, share, nil, windows.OPEN_EXISTING, 0, 0)
	if err != nil {
		return ""
	}
	defer windows.CloseHandle(h)

	var volume [16]uint64 // NTFS_VOLUME_DATA_BUFFER, which starts with the serial number
	var n uint32
	err = windows.DeviceIoControl(h, windows.FSCTL_GET_NTFS_VOLUME_DATA, nil, 0,
		(*byte)(unsafe.Pointer(&volume)), uint32(unsafe.Sizeof(volume)), &n, nil)
	if err != nil {
		return ""
	}
	return fmt.Sprintf("%016X", volume[0])
}

// Space returns how many bytes the caller may write to the disk at path, and the size of the disk.
func Space(path string) (free, size int64, err error) {
	p, err := windows.UTF16PtrFromString(path)
	if err != nil {
		return 0, 0, err
	}
	var mine, whole uint64
	err = windows.GetDiskFreeSpaceEx(p, &mine, &whole, nil)
	return int64(mine), int64(whole), err
}

// Flush writes cached data to a disk before it is unplugged. It has nothing to do here, because Windows writes to
// external disks without a delay by default.
func Flush(string) error { return nil }

// WhyNotPortable returns why other machines cannot read the disk at path, or "". It does not recognise BitLocker.
func WhyNotPortable(path string) string {
	volume := filepath.VolumeName(path)
	if len(volume) != len("C:") || strings.EqualFold(volume, os.Getenv("SystemDrive")) {
		return "it is not a removable disk"
	}
	return ""
}

// bsdShares returns nil, because [Shares] needs this hook only on macOS and FreeBSD. On Windows, network drives are
// detected by [IsNetworkVolume].
func bsdShares() []Share { return nil }

// IsNetworkVolume reports whether a volume name, such as Z: or \\nas\photos, is a share. It does not access the share.
func IsNetworkVolume(volume string) bool {
	if len(volume) != len("C:") {
		return volume != ""
	}

	root, err := windows.UTF16PtrFromString(volume + `\`)
	return err == nil && windows.GetDriveType(root) == windows.DRIVE_REMOTE
}

// AnyLocked reports whether an encrypted disk is plugged in and locked. It is always false here, because coffer
// recognises such disks only on Linux.
func AnyLocked() bool { return false }

// IsFragile reports whether an interrupted write can damage other files on a disk, as with NTFS on Linux. It is
// always false here, because Windows maintains the NTFS journal.
func IsFragile(string) bool { return false }
