package testuser

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"coffer/internal/flock"
	"coffer/test/need"
)

// Disk simulates a USB disk with a real file system in an image file. It requires root.
type Disk struct {
	Path string // where it is mounted while it is plugged in

	m      *Machine
	device string
}

// LockDisks waits until no other test has a [Disk] and blocks new ones until t ends, because coffer would also
// discover the disks of tests in other packages.
func LockDisks(t testing.TB) {
	t.Helper()
	t.Cleanup(lockDisks(t))
}

// WithoutDisks is like [LockDisks], but only until do returns.
func WithoutDisks(t testing.TB, do func()) {
	t.Helper()
	defer lockDisks(t)()
	do()
}

func lockDisks(t testing.TB) (unlock func()) {
	t.Helper()
	unlock, err := flock.Lock(filepath.Join(os.TempDir(), fmt.Sprintf("coffer-test-disks-%d.lock", os.Getuid())))
	must(t, err)
	return unlock
}

// Loop creates a loop device of a size such as "64M", and formats it with the command mkfs. It returns the device.
func (m *Machine) Loop(size, mkfs string) string {
	m.T.Helper()
	need.Programs(m.T, strings.Fields(mkfs)[0])
	need.Disks(m.T)
	image := filepath.Join(m.T.TempDir(), "disk.img")
	device := strings.TrimSpace(m.Sh(fmt.Sprintf("truncate -s %s %s; %s %[2]s >&2; losetup --find --show %[2]s", size, image, mkfs)))
	m.T.Cleanup(func() { m.Must("losetup", "--detach", device) })
	return device
}

// PlugIn creates a disk of 64 MB, and mounts it below /media. It calls [LockDisks].
func PlugIn(t testing.TB, label string) *Disk {
	t.Helper()
	need.Disks(t)
	LockDisks(t)
	return PlugInAnother(t, label)
}

// PlugInAnother is like [PlugIn], for a test that has called PlugIn or [LockDisks].
func PlugInAnother(t testing.TB, label string) *Disk {
	t.Helper()
	return PlugInSized(t, label, "64M")
}

// PlugInSized is like [PlugInAnother], for a disk of a size such as "1G".
func PlugInSized(t testing.TB, label, size string) *Disk {
	t.Helper()
	need.Disks(t)
	at, err := os.MkdirTemp("/media", "coffer-test-")
	must(t, err)
	d := &Disk{Path: filepath.Join(at, label), m: New(t)}
	d.device = d.m.Loop(size, "mkfs.ext4 -q -L '"+label+"'")
	t.Cleanup(func() {
		d.m.Run("umount", "--lazy", d.Path) // it may be unplugged
		os.RemoveAll(at)
	})
	d.PlugIn()
	return d
}

// PlugIn mounts the disk again.
func (d *Disk) PlugIn() { d.m.Must("mount", "--mkdir", d.device, d.Path) }

// Unplug unmounts the disk, even if a program uses it.
func (d *Disk) Unplug() { d.m.Must("umount", "--lazy", d.Path) }

var testArtifacts = regexp.MustCompile(`(?m)^(  Changed ~/(\.config/coffer/)?coffer\.toml\.|(\n  )?! .* is on the same disk as .*\n.*)\n`)

// WithoutTestArtifacts removes the lines that coffer prints only because a test keeps its targets next to its files, and its
// settings in an unusual file.
func WithoutTestArtifacts(output string) string { return testArtifacts.ReplaceAllString(output, "") }

// Shell runs a script in dir. If a command fails, the test ends.
func Shell(t testing.TB, dir, script string) {
	t.Helper()
	cmd := exec.Command("bash", "-euc", script)
	cmd.Dir = dir
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
}
