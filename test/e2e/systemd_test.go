package e2e

import (
	"fmt"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"testing"

	"coffer/test/need"
	"coffer/test/testuser"
)

// TestUnitScores: no change weakens the sandbox of a unit. systemd gives a strict sandbox a low score.
func TestUnitScores(t *testing.T) {
	need.Programs(t, "systemd-analyze")
	t.Parallel()
	units, err := filepath.Abs("../../systemd")
	must(t, err)
	for unit, most := range map[string]int{ // of 100
		"system/coffer.service":       55, // it must restore every file with its owner
		"system/coffer-vault.service": 13,
		"user/coffer.service":         66, // scored as if root ran it
	} {
		testuser.New(t).Must("systemd-analyze", "security", "--offline=true", fmt.Sprint("--threshold=", most), filepath.Join(units, unit))
	}
}

// packages returns a folder with the packages of both programs.
func packages(t testing.TB) string {
	need.Mounts(t)
	need.Programs(t, "rpm")
	testuser.Tool(t, "bin/image") // its source is ours, so it may be out of date
	return testuser.Build(t, "test/packages",
		`VERSION=1.0.0-rc.1 FORMATS="deb rpm image" RESTORE=linux/amd64 packaging/build.sh "$OUT"`)
}

// systemdMachine is a machine with its own systemd; see testdata/boot.sh. Root runs its commands, and Home is its root folder.
type systemdMachine struct {
	*testuser.Machine
	system *testuser.Process
}

// boot starts a machine, and installs packages on it. It stops when the test ends.
func boot(t testing.TB, install ...string) *systemdMachine {
	t.Helper()
	if len(install) > 0 {
		need.Nightly(t)
	}
	need.Disks(t)
	need.Programs(t, "systemd-analyze", "/usr/lib/polkit-1/polkitd", "udisksctl", "desktop-file-validate")
	b := &systemdMachine{Machine: testuser.New(t)}
	b.system = testuser.StartProcess(t, exec.Command("bash", "testdata/boot.sh"))
	b.system.WaitUntil("systemd", func() bool {
		out, _, _ := b.Run("pgrep", "--exact", "systemd", "--parent", fmt.Sprint(b.system.Cmd.Process.Pid))
		b.PID = strings.TrimSpace(out)
		return b.PID != ""
	})
	b.Home, b.Wrapper = "/proc/"+b.PID+"/root", []string{"nsenter", "--target", b.PID, "--all", "--"}
	b.Env = []string{"PATH=/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin", "HOME=/root", "LANG=C.UTF-8", "SYSTEMD_PAGER=", "TERM=dumb"}
	t.Cleanup(func() {
		if t.Failed() && !b.system.Exited() {
			t.Log(b.Must("journalctl", "-n", "40", "-o", "cat"))
		}
		b.powerOff()
	})
	b.system.WaitUntil("the end of the boot", func() bool {
		state, _, _ := b.Run("systemctl", "is-system-running")
		return state == "running\n" || state == "degraded\n"
	})
	for _, name := range install {
		deb := name + "_" + runtime.GOARCH + ".deb"
		testuser.New(t).Must("cp", filepath.Join(packages(t), deb), b.Path("root", name+".deb"))
		b.Must("dpkg", "-i", "/root/"+name+".deb")
	}
	return b
}

// powerOff cuts the power. The disk is lost, too.
func (m *systemdMachine) powerOff() {
	if !m.system.Exited() {
		testuser.New(m.T).Must("kill", "-KILL", m.PID)
		m.system.Wait()
	}
}

// login creates a user who sits at the machine.
func (m *systemdMachine) login(name string) *machine {
	m.T.Helper()
	const uid = "4711"
	m.Must("useradd", "--create-home", "--uid", uid, "--comment", strings.ToUpper(name[:1])+name[1:], name)
	m.Must("systemctl", "start", "dbus.socket", "systemd-logind.service")
	m.Must("systemd-run", "--uid="+name, "-p", "PAMName=login", "-E", "XDG_SEAT=seat0", "-E", "XDG_SESSION_TYPE=wayland", "sleep", "infinity")
	m.WaitForOutput(0, "", "test", "-S", "/run/user/"+uid+"/bus")
	return &machine{&testuser.Machine{
		T: m.T, Home: m.Path("home", name), Env: slices.Concat(m.Env, []string{"HOME=/home/" + name, "USER=" + name, "XDG_RUNTIME_DIR=/run/user/" + uid}),
		Wrapper: slices.Concat(m.Wrapper, []string{"setpriv", "--reuid", name, "--regid", name, "--init-groups", "env", "--chdir", "/home/" + name}),
	}}
}

// property returns a property of a systemd unit.
func (m *systemdMachine) property(unit, name string) string {
	m.T.Helper()
	return strings.TrimSpace(m.Must("systemctl", "show", "--value", "-p", name, unit))
}

// wantSaid runs a script, which must print all of want.
func wantSaid(m *testuser.Machine, script string, want ...string) {
	m.T.Helper()
	said := m.Sh("exec 2>&1; " + script)
	for _, text := range want {
		if !strings.Contains(said, text) {
			m.T.Errorf("no %q in\n%s", text, said)
		}
	}
}
