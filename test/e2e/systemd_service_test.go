package e2e

import (
	"path/filepath"
	"strings"
)

// addDevice makes a loop device of the host available.
func (m *systemdMachine) addDevice(device string) {
	m.Sh("mknod " + device + " b $(tr : ' ' </sys/block/" + filepath.Base(device) + "/dev)")
}

// attach plugs a loop device in as a USB disk: udev, udisks and polkit treat it as one.
func (m *systemdMachine) attach(device string) {
	m.T.Helper()
	m.addDevice(device)
	m.Write("run/udev/rules.d/99-usb.rules", `KERNEL=="loop*", ENV{UDISKS_SYSTEM}="0"`)
	m.Write("etc/polkit-1/rules.d/10-usb.rules", `// A loop device is not plugged into the user's seat.
polkit.addRule(function (action, subject) {
	if (action.id.endsWith("-other-seat") && subject.active && subject.local) return "yes";
});`)
	m.Must("chmod", "a+r", "/etc/polkit-1/rules.d/10-usb.rules")
	m.announce(device)
	m.Must("systemctl", "restart", "polkit.service", "udisks2.service")
}

// announce does what udev does when a device appears. A running systemd-udevd would serve the host's devices, too.
func (m *systemdMachine) announce(device string) {
	m.T.Helper()
	m.Must("udevadm", "test", "/sys/block/"+filepath.Base(device))
}

// runInSession runs a script as a program in the session of a user who is logged in.
func (m *machine) runInSession(script string) string {
	m.T.Helper()
	m.Must("bash", "-c", `printf %s "$0" >.script`, script)
	return m.Sh("systemd-run --user --quiet --pipe --wait --collect bash -eu .script 2>&1")
}

// waitForStatus waits until "coffer status" says want.
func (m *machine) waitForStatus(want string) {
	m.T.Helper()
	m.WaitForOutput(0, want, "sh", "-c", "coffer status || true")
}

// checkUSBBackups sets a user's machine up with a USB disk that is not mounted. The disk is ejected in the web UI and plugged
// in again, and a file is restored. The user edits no file and does not need systemctl.
func checkUSBBackups(b *systemdMachine, alice *machine, device string) {
	b.T.Helper()
	said := alice.runInSession(`mkdir docs; echo first > docs/letter
		printf '1\n' | script -qec "coffer setup --folder docs --paper-key paper.key" /dev/null`)
	if !strings.Contains(said, "1  Backup  (268 MB)") || !strings.Contains(said, "✓ coffer now runs automatically") {
		b.T.Errorf("setup says\n%s", said)
	}
	alice.waitForStatus("✓ Everything is backed up")
	alice.waitForStatus("safe to remove")

	page := alice.runInSession(`link=$(coffer web --print | sed 's/coffer-[a-z0-9]*.localhost/127.0.0.1/')
		root=$(curl -sS -c cookies -o /dev/null -w '%{redirect_url}' --data-urlencode token="${link#*#}" "${link%#*}")
		curl -sS -b cookies -L --data-urlencode target=Backup "${root}eject"`)
	if !strings.Contains(page, "You can unplug the disk.") {
		b.T.Errorf("after Eject, the web UI says\n%s", page)
	}
	alice.waitForStatus("not plugged in")
	b.Must("bash", "-c", "rm /dev/disk/by-uuid/*") // udev does this when the disk is unplugged
	alice.runInSession("echo second > docs/letter")
	alice.waitForStatus(`○ 1 file is waiting for "Backup"`)
	b.announce(device) // no desktop mounts the disk, so the service does
	alice.waitForStatus("✓ Everything is backed up")
	alice.waitForStatus("safe to remove")

	alice.runInSession("coffer pause") // otherwise, a busy machine may back up the spoiled letter first
	if got := alice.runInSession("echo spoiled > docs/letter; coffer restore docs/letter >&2; cat docs/letter"); !strings.HasSuffix(got, "second\n") {
		b.T.Errorf("restored %q", got)
	}
	alice.runInSession("coffer pause off")
}

// checkFolderCommands checks that the commands of a folder run outside the service's sandbox, where
// NoNewPrivs would be 1, that systemd leaves their variables alone, and that the machine stays awake meanwhile.
func checkFolderCommands(alice *machine) {
	alice.T.Helper()
	said := alice.runInSession(`mkdir wiki
		coffer add wiki --before '[ -e ~/before ] && exit; grep NoNewPrivs /proc/self/status > ~/before; timeout 60 sh -c "until systemd-inhibit --list | grep coffer; do sleep 1; done" >> ~/before' --after 'echo after >> ~/before'
		coffer backup wiki
		cat before
		coffer add --as /dumps/shop.sql -- bash -c 'me=$(id -un); echo ${me}; grep NoNewPrivs /proc/self/status'
		coffer backup /dumps/shop.sql
		coffer restore /dumps/shop.sql --to -`)
	for _, want := range []string{"NoNewPrivs:\t0\ncoffer", "sleep:idle A backup is running block", "after\n", "alice\nNoNewPrivs:\t0\n"} {
		if !strings.Contains(said, want) {
			alice.T.Errorf("no %q in\n%s", want, said)
		}
	}
}

// runWebFlows runs flows inside the sandbox of the service. One makes a PDF file, and one adds a target.
func runWebFlows(alice *machine) {
	alice.T.Helper()
	said := alice.runInSession(`link=$(coffer web --print | sed 's/coffer-[a-z0-9]*.localhost/127.0.0.1/')
		root=$(curl -sS -c cookies -o /dev/null -w '%{redirect_url}' --data-urlencode token="${link#*#}" "${link%#*}")
		post() {
			id=$(sed -n 's/.*name="id" value="\([A-Z0-9]*\)".*/\1/p' screen | head -1)
			curl -sS -b cookies -L -o screen -d "id=$id" --data-urlencode "$2" "$root$1"
			while grep -q 'id="work"' screen; do sleep 0.2; curl -sS -b cookies -o screen "${root}flow"; done
			grep -o '<h1>[^<]*' screen
		}
		touch screen
		post flow/start 'flow=key print'
		post flow value=print
		curl -sS -b cookies -o /dev/null -w '%{content_type}\n' "$root$(grep -o 'flow/paper/[^"]*' screen)"
		post flow stop=1

		mkdir second
		post flow/start 'flow=target add'
		post flow value=folder
		post flow 'value=~/second'
		coffer backup docs
		coffer target remove second
		curl -sS -b cookies "${root}activity" | grep -o 'Your recovery sheet was shown in a browser'`)
	for _, want := range []string{"application/pdf", "<h1>Stopped", "<h1>Backups now also go to", "Your recovery sheet was shown"} {
		if !strings.Contains(said, want) {
			alice.T.Errorf("no %q in\n%s", want, said)
		}
	}
}
