package checkup

import (
	"bufio"
	"bytes"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"

	"coffer/internal/action"
	"coffer/internal/advice"
	"coffer/internal/config"
	"coffer/internal/disk"
	"coffer/internal/errhint"
	"coffer/internal/problem"
	"coffer/machine"
)

// DiskRisk warns if t's disk is a poor place for backups, for example because it also holds the original files. It
// does not access network shares.
func DiskRisk(t *machine.Target) problem.List {
	return append(sameDisk(t), fragileDisk(t)...)
}

// fragileDisk warns if t is on a file system (NTFS) where a pulled cable or a power cut can damage completed backups.
func fragileDisk(t *machine.Target) (all problem.List) {
	dir := realPath(t.Dir())
	if dir != "" && disk.IsFragile(dir) {
		all.Warn(KindDisk,
			advice.Do("Always eject it before you unplug it. A disk with exFAT or ext4 is safer", action.MoveTarget.For(t.Name)),
			"%q uses NTFS, so a pulled cable or a power cut during a backup can damage older backups", t.Name)
	}
	return all
}

// sameDisk warns if a target is on the same physical disk as a folder that is backed up. It also warns of a target in
// the folder of a cloud drive, because the backups may be only in a cache on this machine.
func sameDisk(t *machine.Target) (found problem.List) {
	if err := machine.RefuseCloudFolder(t.Target); err != nil {
		found.Warn(KindDisk, errhint.Of(err), "%v", err)
		return found
	}

	own := drives(t.Dir())
	if len(own) == 0 || !machine.HasBackups(t.Dir()) { // an empty mount point is not the disk that belongs there
		return nil
	}
	for _, f := range t.Machine.Settings.Folders {
		if len(f.Command) > 0 || f.Bucket != "" {
			continue
		}
		if slices.ContainsFunc(drives(f.Path), func(d string) bool { return slices.Contains(own, d) }) {
			found.Warn(KindDisk, advice.Do("Back up to another disk or a bucket", action.AddTarget),
				"%q is on the same disk as %s, so a disk failure would destroy both", t.Name, f.Name)
			return found
		}
	}
	return nil
}

// drives returns the physical drives that store path. It returns nil if path does not exist, because the disk that
// belongs there may be unplugged.
func drives(path string) []string {
	path = realPath(path)
	if path == "" {
		return nil
	}
	return disk.Drives(path)
}

// realPath returns path without symlinks. It returns "" if path does not exist, or is on a share.
func realPath(path string) string {
	if path == "" || config.OnShare(path) {
		return ""
	}
	path, err := filepath.EvalSymlinks(path)
	if err != nil {
		return ""
	}
	return path
}

// swap warns about unencrypted swap, to which the kernel might write the key. list is the path of a file in the
// format of /proc/swaps.
func (f *findings) swap(list string) {
	if runtime.GOOS == "windows" { // BitLocker encrypts the swap file with the disk
		return
	}

	// The file does not exist on macOS, which encrypts its swap, or if Linux was built without swap.
	b, err := os.ReadFile(list)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		f.Warn(KindSwap, nil, "coffer cannot tell whether swap is encrypted: %v", err)
		return
	}

	if unencrypted := unencryptedSwaps(b); len(unencrypted) > 0 {
		f.Warn(KindSwap, advice.Say("Encrypt it, or use zram."),
			"swap that may not be encrypted: %s",
			strings.Join(unencrypted, " "))
	} else {
		f.OK(KindSwap, "swap is encrypted, or there is none")
	}
}

// unencryptedSwaps parses b, the contents of /proc/swaps, and returns the swap areas that appear to be unencrypted.
// It skips areas in memory (zram) and device-mapper devices, which are usually encrypted.
func unencryptedSwaps(b []byte) (names []string) {
	s := bufio.NewScanner(bytes.NewReader(b))
	s.Scan() // the heading
	for s.Scan() {
		name, _, _ := strings.Cut(s.Text(), " ")
		name, _, _ = strings.Cut(name, "\t")
		if name != "" && !strings.HasPrefix(name, "/dev/dm-") && !strings.HasPrefix(name, "/dev/mapper/") &&
			!strings.HasPrefix(name, "/dev/zram") {
			names = append(names, name)
		}
	}
	return names
}
