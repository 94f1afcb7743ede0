//go:build kernel && linux

package kernel

import (
	"strings"
	"testing"
)

// fileSystem says how to use a USB disk. In its commands, $dev is the disk, and $dir the mount point.
type fileSystem struct {
	name   string // also of the disk, and of the machine that backs up to it
	format string
	mount  string // as a desktop does it: without fsck
	close  string // after the unmount

	journal bool
}

const luksKey = "--key-file /etc/hosts"

var (
	fat32 = fileSystem{name: "fat32", format: "mkfs.vfat -I -F32 $dev", mount: "mount -o flush $dev $dir"}
	exFAT = fileSystem{name: "exfat", format: "mkfs.exfat $dev", mount: "mount -t exfat $dev $dir"}

	// ntfs-3g does not write the journal of NTFS, and refuses a disk whose two tables of files differ.
	ntfs = fileSystem{
		name:   "ntfs",
		format: "mkfs.ntfs --quick --force $dev",
		mount:  "ntfs-3g -o big_writes $dev $dir || { date >>ntfsfix; ntfsfix $dev; ntfs-3g -o big_writes $dev $dir; }",
	}

	ext4 = fileSystem{name: "ext4", format: "mkfs.ext4 -q $dev", mount: "mount -o errors=remount-ro $dev $dir", journal: true}
	luks = fileSystem{
		name: "luks",
		format: "cryptsetup luksFormat -q --pbkdf pbkdf2 --pbkdf-force-iterations 1000 " + luksKey + " $dev\n" +
			"cryptsetup open " + luksKey + " $dev luks; mkfs.ext4 -q /dev/mapper/luks; await cryptsetup close luks",
		mount:   "cryptsetup open " + luksKey + " $dev luks; udevadm trigger --settle /dev/mapper/luks; mount /dev/mapper/luks $dir",
		close:   "await cryptsetup close luks",
		journal: true,
	}
)

// prelude returns the start of a script for the machine and the disk of fs.
func (fs fileSystem) prelude() string {
	return "computer " + fs.name + "; dev=$(realpath -m $(usb " + fs.name + ")); dir=/media/" + fs.name + "\n"
}

// setUp formats a new disk, and sets its machine up to save the folder ~/files there.
func (g *guest) setUp(fs fileSystem) {
	g.t.Helper()
	g.plug(fs.name)
	g.run("%s%s; udevadm trigger --settle $dev", fs.prelude(), fs.format)
	g.mount(fs)
	setup := "coffer setup --yes --folder ~/files --target $dir --paper-key ~/key"
	if fs.name == ntfs.name {
		if said := g.run("%smkdir -p files; %s 2>&1 || true", fs.prelude(), setup); !strings.Contains(said, "--allow-ntfs") {
			g.t.Fatalf("setup must refuse NTFS, but says:\n%s", said)
		}
		setup += " --allow-ntfs"
	}
	said := g.run(`%s
		mkdir -p files
		echo letter >files/letter
		%s 2>&1
		sync --file-system ~`, fs.prelude(), setup)

	if strings.Contains(said, "can damage older backups") != (fs.name == ntfs.name) {
		g.t.Errorf("setup must warn of NTFS, and only of NTFS. On %s, it says:\n%s", fs.name, said)
	}
}

func (g *guest) mount(fs fileSystem) {
	g.t.Helper()
	g.run("%smkdir -p $dir; %s", fs.prelude(), fs.mount)
}

// replug unmounts a disk that was pulled, and connects it again.
func (g *guest) replug(fs fileSystem) {
	g.t.Helper()
	g.run("%sawait test ! -e $(usb %s); await umount $dir; %s", fs.prelude(), fs.name, fs.close)
	g.plug(fs.name)
	g.mount(fs)
}

// The file system of a pulled disk stays mounted, and fails like that of a broken one. A locked disk hides its UUID.
func TestOfflineDisks(t *testing.T) {
	t.Parallel()
	g := newGuest(t)
	for _, fs := range []fileSystem{ext4, luks} {
		g.setUp(fs)
		g.run("%scoffer backup; echo more >>files/letter", fs.prelude())
		g.pull(fs.name)
		g.run("await test ! -e $(usb %s)", fs.name)
		g.expect(fs.prelude()+"coffer backup", "the disk is not plugged in")
	}

	g.run("%sumount $dir; %s", luks.prelude(), luks.close)
	g.plug(luks.name)
	g.expect(luks.prelude()+"coffer backup", "Unlock the encrypted disk")
	g.run("%scofferd &>/tmp/log &\nawait grep -q 'control socket' /tmp/log", luks.prelude())
	g.expect(luks.prelude()+"coffer status", "locked")
}
