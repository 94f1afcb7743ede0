package testsystem

import (
	"os"
	"testing"

	"golang.org/x/sys/unix"

	"coffer/internal/disk"
	"coffer/test/testfiles"
)

// MountDisk mounts a new disk with the named files at dir.
func MountDisk(t testing.TB, dir string, files ...string) {
	t.Helper()
	testfiles.Must(t, os.MkdirAll(dir, 0o700))
	testfiles.Must(t, unix.Mount("disk", dir, "tmpfs", 0, ""))
	for _, name := range files {
		testfiles.Write(t, dir, name, "data")
	}
}

// Enter makes an empty file system the root of this isolated process until the test ends.
func Enter(t testing.TB) {
	root := t.TempDir()
	MountDisk(t, root, "etc/fstab", "proc/x", "tmp/x", "sys/block/x", "dev/fuse")
	testfiles.Must(t, unix.Mount("/proc", root+"/proc", "", unix.MS_BIND|unix.MS_REC, ""))
	if _, err := os.Stat("/dev/fuse"); err == nil {
		testfiles.Must(t, unix.Mount("/dev/fuse", root+"/dev/fuse", "", unix.MS_BIND, ""))
	}
	outside, err := os.Open("/")
	testfiles.Must(t, err)
	testfiles.Must(t, unix.Chroot(root))
	t.Cleanup(func() {
		testfiles.Must(t, outside.Chdir())
		testfiles.Must(t, unix.Chroot("."))
		testfiles.Must(t, unix.Unmount(root, unix.MNT_DETACH))
	})
}

// PlugIn mounts a disk that sysfs shows on USB, and returns a function that unplugs it.
func PlugIn(t testing.TB, dir string, files ...string) (unplug func()) {
	MountDisk(t, dir, files...)
	link := "/sys/block/" + disk.Drives(dir)[0]
	testfiles.Must(t, os.Symlink("../devices/pci0000:00/usb1/1-1/block/sdb", link))
	return func() {
		testfiles.Must(t, unix.Unmount(dir, unix.MNT_DETACH))
		testfiles.Must(t, os.Remove(link))
	}
}
