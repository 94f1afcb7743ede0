package e2e

import (
	"fmt"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

// usbDisk makes a file system on a loop device, whose owner is the user with this id. It
// returns the device.
func usbDisk(t *testing.T, owner int) string {
	t.Helper()
	image := filepath.Join(t.TempDir(), "disk.img")
	run := func(name string, args ...string) string {
		t.Helper()
		out, err := exec.Command(name, args...).CombinedOutput()
		if err != nil {
			t.Fatalf("%s %v: %v\n%s", name, args, err, out)
		}
		return strings.TrimSpace(string(out))
	}
	run("truncate", "-s", "256M", image)
	run("mkfs.ext4", "-q", "-L", "Backup", "-E", fmt.Sprintf("root_owner=%d:%[1]d", owner), image)
	device := run("losetup", "--find", "--show", image)
	t.Cleanup(func() { run("losetup", "--detach", device) })
	return device
}

// attach plugs a loop device in as a USB disk: udev, udisks and polkit treat it as one.
func (b *booted) attach(device string) {
	b.t.Helper()
	var st unix.Stat_t
	if err := unix.Stat(device, &st); err != nil {
		b.t.Fatal(err)
	}
	b.must("mknod", device, "b", fmt.Sprint(unix.Major(st.Rdev)), fmt.Sprint(unix.Minor(st.Rdev)))
	b.file("/run/udev/rules.d/99-usb.rules", `KERNEL=="loop*", ENV{UDISKS_SYSTEM}="0"`)
	b.file("/etc/polkit-1/rules.d/10-usb.rules", `// A loop device is not plugged into the user's seat.
polkit.addRule(function (action, subject) {
	if (action.id.endsWith("-other-seat") && subject.active && subject.local) return "yes";
});`)
	b.announce(device)
	b.must("systemctl", "restart", "polkit.service", "udisks2.service")
}

// announce does what udev does when a device appears. A running systemd-udevd would serve the host's devices, too.
func (b *booted) announce(device string) {
	b.t.Helper()
	b.must("udevadm", "test", "/sys/block/"+filepath.Base(device))
}

// login creates a user who sits at the machine.
func (b *booted) login(name string, uid int) {
	b.t.Helper()
	b.must("useradd", "--create-home", "--uid", fmt.Sprint(uid), name)
	b.must("systemctl", "start", "dbus.socket", "systemd-logind.service")
	b.must("systemd-run", "--uid="+name, "-p", "PAMName=login", "-E", "XDG_SEAT=seat0", "-E", "XDG_SESSION_TYPE=wayland", "sleep", "infinity")
	eventually(b.t, name+" is logged in", 20*time.Second, func() bool {
		_, err := b.try("test", "-S", fmt.Sprintf("/run/user/%d/bus", uid))
		return err == nil
	})
}

// desktop runs a script as a program of a user who is logged in.
func (b *booted) desktop(name, script string) string {
	b.t.Helper()
	file := "/home/" + name + "/.script"
	b.file(file, "cd\n"+script)
	return b.sh(name, `export XDG_RUNTIME_DIR=/run/user/$UID; systemd-run --user --quiet --pipe --wait --collect bash -eu `+file)
}

// status waits until "coffer status" says want.
func (b *booted) status(name, want string) {
	b.t.Helper()
	last := ""
	for end := time.Now().Add(time.Minute); time.Now().Before(end); time.Sleep(100 * time.Millisecond) {
		if last = b.sh(name, "export XDG_RUNTIME_DIR=/run/user/$UID; coffer status || true"); strings.Contains(last, want) {
			return
		}
	}
	journal, _ := b.try("journalctl", "--no-pager", "-n", "40", "-o", "cat")
	b.t.Fatalf("status never says %q:\n%s\n%s", want, last, journal)
}

// usbBackups sets a user's machine up with a USB disk that is not mounted. The disk is ejected on the page and plugged
// in again, and a file is restored. The user edits no file and does not need systemctl.
func usbBackups(b *booted, device string) {
	b.t.Helper()
	alice := func(script string) string { b.t.Helper(); return b.desktop("alice", script) }
	said := alice(`mkdir docs; echo first > docs/letter
		printf '1\n' | script -qec "coffer setup --folder docs --paper-key paper.key" /dev/null`)
	if !strings.Contains(said, "1  Backup      disk  268 MB, not mounted") || !strings.Contains(said, "✓ coffer now runs by itself") {
		b.t.Errorf("setup says\n%s", said)
	}
	b.status("alice", "✓ Everything is backed up")
	b.status("alice", "safe to remove")

	if page := alice(`link=$(coffer web --print | sed s/coffer.localhost/127.0.0.1/)
		curl -sS -c cookies -o /dev/null --data-urlencode token="${link#*#}" "${link%#*}"
		curl -sS -b cookies -L --data-urlencode target=Backup "${link%/login*}/eject"`); !strings.Contains(page, "You can unplug the disk.") {
		b.t.Errorf("after Eject, the page says\n%s", page)
	}
	b.status("alice", "not plugged in")
	b.must("bash", "-c", "rm /dev/disk/by-uuid/*") // udev does this when the disk is unplugged
	alice("echo second > docs/letter")
	b.status("alice", `○ 1 file is waiting for "Backup"`)
	b.announce(device) // no desktop mounts the disk, so the service does
	began := time.Now()
	b.status("alice", "✓ Everything is backed up")
	b.t.Logf("backed up %v after the disk was plugged in", time.Since(began))
	if got := alice("echo spoiled > docs/letter; coffer restore docs/letter >&2; cat docs/letter"); !strings.HasSuffix(got, "second\n") {
		b.t.Errorf("restored %q", got)
	}
}

// commands checks that the commands of a folder run outside the service's sandbox, where
// NoNewPrivs would be 1, that systemd leaves their variables alone, and that the machine stays awake meanwhile.
func commands(b *booted) {
	b.t.Helper()
	said := b.desktop("alice", `mkdir wiki
		coffer add wiki --before '[ -e ~/before ] && exit; grep NoNewPrivs /proc/self/status > ~/before; timeout 60 sh -c "until systemd-inhibit --list | grep coffer; do sleep 1; done" >> ~/before' --after 'echo after >> ~/before'
		coffer backup wiki
		cat before
		coffer add --as /dumps/shop.sql -- bash -c 'me=$(id -un); echo ${me}; grep NoNewPrivs /proc/self/status'
		coffer backup /dumps/shop.sql
		coffer restore /dumps/shop.sql --to -`)
	for _, want := range []string{"NoNewPrivs:\t0\ncoffer", "sleep:idle A backup is running block", "after\n", "alice\nNoNewPrivs:\t0\n"} {
		if !strings.Contains(said, want) {
			b.t.Errorf("no %q in\n%s", want, said)
		}
	}
}
