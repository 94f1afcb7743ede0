package disk

import (
	"context"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"coffer/test/need"
	"coffer/test/testmount"
)

const uuid = "0b5e1a52-7f2b-4a53-9b0e-5d1c1f3a9e01"

func run(t *testing.T, name string, args ...string) string {
	t.Helper()
	out, err := exec.Command(name, args...).CombinedOutput()
	if err != nil {
		t.Fatalf("%s %v: %v\n%s", name, args, err, out)
	}
	return strings.TrimSpace(string(out))
}

// TestPlugged mounts a real file system on a loop device in two places, one after
// the other: the disk is found by its UUID, and each change is reported.
func TestPlugged(t *testing.T) {
	need.Disks(t)
	image := filepath.Join(t.TempDir(), "disk.img")
	run(t, "truncate", "-s", "16M", image)
	run(t, "mkfs.ext4", "-q", "-U", uuid, "-L", "Backup", image)
	device := run(t, "losetup", "--find", "--show", image)
	t.Cleanup(func() { run(t, "losetup", "--detach", device) })

	changes := make(chan struct{}, 100)
	watching := make(chan error)
	ctx, cancel := context.WithCancel(context.Background())
	go func() { watching <- Watch(ctx, func() { changes <- struct{}{} }) }()
	<-changes // Watch calls fn once at the start
	if _, err := Find(uuid); !errors.Is(err, ErrNotMounted) {
		t.Fatalf("before the mount: %v", err)
	}
	for _, name := range []string{"My Disk", "elsewhere"} {
		at := filepath.Join(t.TempDir(), name)
		if err := os.Mkdir(at, 0o700); err != nil {
			t.Fatal(err)
		}
		if err := unix.Mount(device, at, "ext4", 0, ""); err != nil {
			t.Fatal(err)
		}
		mounted := true
		t.Cleanup(func() {
			if mounted {
				_ = unix.Unmount(at, unix.MNT_DETACH)
			}
		})
		wait(t, changes, func() bool { d, err := Find(strings.ToUpper(uuid)); return err == nil && d.Path == at })
		d, err := At(filepath.Join(at, "coffer", "repo"))
		if err != nil || d.UUID != uuid || d.Free <= 0 || d.Size < d.Free {
			t.Errorf("disk at %s: %+v, %v", at, d, err)
		}
		if err := Flush(at); err != nil {
			t.Error(err)
		}
		if err := testmount.Unmount(at, 0); err != nil {
			t.Fatal(err)
		}
		mounted = false
		wait(t, changes, func() bool { _, err := Find(uuid); return errors.Is(err, ErrNotMounted) })
	}
	cancel()
	if err := <-watching; err != nil {
		t.Error(err)
	}
}

// Partitions, bind mounts and subvolumes are on the drive that contains them. A file system may span two drives.
func TestDrives(t *testing.T) {
	need.Disks(t)
	need.Programs(t, "mkfs.btrfs")
	dir := t.TempDir()
	sh := func(script string) string { return run(t, "bash", "-euc", `cd "$0"; `+script, dir) }
	var loops []string
	for _, image := range []string{"one", "two"} {
		loop := sh("truncate -s 300M " + image + "; losetup --find --show --partscan " + image)
		t.Cleanup(func() { run(t, "losetup", "--detach", loop) })
		loops = append(loops, filepath.Base(loop))
	}
	t.Cleanup(func() { sh("umount --lazy --quiet sub 'bound here' btrfs ext4 || true") })
	sh(`a=/dev/` + loops[0] + ` b=/dev/` + loops[1] + `; addpart $a 1 2048 32768; addpart $a 2 40960 500000
		mkfs.ext4 -q ${a}p1; mkfs.btrfs -q ${a}p2 $b; mkdir ext4 btrfs sub 'bound here'
		mount ${a}p1 ext4; mkdir ext4/in; mount --bind ext4/in 'bound here'
		mount -o device=$b ${a}p2 btrfs; btrfs subvolume create btrfs/home; mount -o subvol=home ${a}p2 sub`)
	for path, want := range map[string][]string{"ext4/absent": loops[:1], "bound here": loops[:1], "btrfs/home": loops, "sub/absent": loops, "ext42": Drives(dir)} {
		if got := Drives(filepath.Join(dir, path)); !slices.Equal(slices.Sorted(slices.Values(got)), slices.Sorted(slices.Values(want))) {
			t.Errorf("%s is on %q, want %q", path, got, want)
		}
	}
	if got := Drives("/proc/self"); got != nil { // like a network disk, it has no device
		t.Errorf("/proc is on %q", got)
	}

	// LUKS on LVM on a partition, as sysfs shows it. Not every kernel that runs tests has the device mapper.
	sh(`mkdir -p sda/sda3 dm-0/slaves dm-1/slaves; touch sda/sda3/partition; ln -s ../../sda/sda3 dm-0/slaves; ln -s ../../dm-0 dm-1/slaves`)
	if got := drivesOf(filepath.Join(dir, "dm-1")); !slices.Equal(got, []string{"sda"}) {
		t.Errorf("dm-1 is on %q", got)
	}
}

// wait returns when ok returns true after a reported change.
func wait(t *testing.T, changes <-chan struct{}, ok func() bool) {
	t.Helper()
	for late := time.After(30 * time.Second); ; {
		select {
		case <-changes:
			if ok() {
				return
			}
		case <-late:
			t.Fatal("the change was not reported")
		}
	}
}

func TestUnescape(t *testing.T) {
	for in, want := range map[string]string{`/media/My\040Disk`: "/media/My Disk", `a\134b`: `a\b`, `end\04`: `end\04`, `My\x20Disk`: "My Disk", `a"b`: `a"b`, `K\xc3\xa4se`: "Käse"} {
		if got := unescape(in); got != want {
			t.Errorf("unescape(%q) = %q, want %q", in, got, want)
		}
	}
}
