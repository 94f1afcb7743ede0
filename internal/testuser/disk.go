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
)

// Disk behaves like a USB disk. It is a file with a real file system. The test must run as root.
type Disk struct {
	Path string // where it is mounted while it is plugged in

	t      testing.TB
	device string
}

// LockDisks waits until no other test has a [Disk], and prevents new ones until t ends. Coffer finds all disks of the
// machine, also those of tests in other packages.
func LockDisks(t testing.TB) {
	t.Helper()
	unlock, err := flock.Lock(filepath.Join(os.TempDir(), fmt.Sprintf("coffer-test-disks-%d.lock", os.Getuid())))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(unlock)
}

// PlugIn creates a disk of 64 MB, and mounts it below /media. It calls [LockDisks].
func PlugIn(t testing.TB, label string) *Disk {
	t.Helper()
	LockDisks(t)
	image := filepath.Join(t.TempDir(), "disk.img")
	at, err := os.MkdirTemp("/media", "coffer-test-")
	if err != nil {
		t.Fatal(err)
	}
	d := &Disk{Path: filepath.Join(at, label), t: t}
	if err := os.Mkdir(d.Path, 0o755); err != nil {
		t.Fatal(err)
	}
	d.run("truncate", "-s", "64M", image)
	d.run("mkfs.ext4", "-q", "-L", label, image)
	d.device = d.run("losetup", "--find", "--show", image)
	t.Cleanup(func() {
		_ = exec.Command("umount", "--lazy", d.Path).Run() // it may be unplugged
		d.run("losetup", "--detach", d.device)
		os.RemoveAll(at)
	})
	d.PlugIn()
	return d
}

func (d *Disk) run(name string, args ...string) string {
	d.t.Helper()
	out, err := exec.Command(name, args...).CombinedOutput()
	if err != nil {
		d.t.Fatalf("%s %v: %v\n%s", name, args, err, out)
	}
	return strings.TrimSpace(string(out))
}

// PlugIn mounts the disk again.
func (d *Disk) PlugIn() {
	d.t.Helper()
	d.run("mount", d.device, d.Path)
}

// Unplug unmounts the disk, even if a program uses it.
func (d *Disk) Unplug() {
	d.t.Helper()
	d.run("umount", "--lazy", d.Path)
}

var artefacts = regexp.MustCompile(`(?m)^(  Changed ~/(\.config/coffer/)?coffer\.toml\.|(\n  )?! .* is on the same disk as .*\n.*)\n`)

// Ordinary removes the lines that coffer prints only because a test keeps its targets next to its files, and its
// settings in an unusual file.
func Ordinary(output string) string { return artefacts.ReplaceAllString(output, "") }

// Shell runs a script in dir. If a command fails, the test ends.
func Shell(t testing.TB, dir, script string) {
	t.Helper()
	cmd := exec.Command("bash", "-euc", script)
	cmd.Dir = dir
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
}
