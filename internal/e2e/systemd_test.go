package e2e

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"
)

const unitDir = "../../systemd"

// TestUnitScores: no change weakens the sandbox of a unit. systemd gives a strict sandbox a low score.
func TestUnitScores(t *testing.T) {
	for unit, most := range map[string]float64{
		"system/coffer.service":       5.5, // it must restore every file with its owner
		"system/coffer-vault.service": 1.3,
		"user/coffer.service":         6.5, // scored as if root ran it
	} {
		out, err := exec.CommandContext(t.Context(), "systemd-analyze", "security", "--offline=true", "--no-pager", filepath.Join(unitDir, unit)).CombinedOutput()
		if err != nil {
			t.Errorf("%s: %v\n%s", unit, err, out)
			continue
		}
		m := regexp.MustCompile(`Overall exposure level for \S+: ([0-9.]+)`).FindSubmatch(out)
		if m == nil {
			t.Errorf("%s: no score in\n%s", unit, out)
			continue
		}
		if score, err := strconv.ParseFloat(string(m[1]), 64); err != nil || score > most {
			t.Errorf("%s: score %s (%v), at most %v", unit, m[1], err, most)
		}
	}
}

// booted is a machine with its own systemd; see testdata/boot.sh.
type booted struct {
	t   *testing.T
	pid int // of its systemd, in the PID namespace of the host
}

// boot starts a machine with the programs and units of the repository. It stops when the test ends.
func boot(t *testing.T) *booted {
	t.Helper()
	install := t.TempDir()
	for _, name := range []string{"coffer", "cofferd", "coffer-vault"} {
		copyFile(t, program(t, name), filepath.Join(install, "usr/bin", name), 0o755)
	}
	for from, to := range map[string]string{"system": "usr/lib/systemd/system", "user": "usr/lib/systemd/user", "sysusers.d": "usr/lib/sysusers.d"} {
		files, err := os.ReadDir(filepath.Join(unitDir, from))
		if err != nil || len(files) == 0 {
			t.Fatalf("no units in %s: %v", from, err)
		}
		for _, f := range files {
			copyFile(t, filepath.Join(unitDir, from, f.Name()), filepath.Join(install, to, f.Name()), 0o644)
		}
	}
	b := bootWith(t, install)
	b.must("systemd-sysusers")
	return b
}

// bootWith starts a machine whose root directory also contains the files in install.
func bootWith(t *testing.T, install string) *booted {
	t.Helper()
	dir, err := os.MkdirTemp("/var/tmp", "coffer-boot-") // overlayfs does not work on top of another overlay
	if err != nil {
		t.Fatal(err)
	}
	name := "coffer-test" + strings.TrimPrefix(filepath.Base(dir), "coffer-boot")
	cmd := exec.Command("bash", "testdata/boot.sh", name, dir, install)
	var out bytes.Buffer
	cmd.Stdout, cmd.Stderr = &out, &out
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	ended := make(chan struct{})
	go func() { cmd.Wait(); close(ended) }()
	b := &booted{t: t}
	t.Cleanup(func() {
		if b.pid != 0 {
			b.try("systemctl", "--no-block", "poweroff")
		}
		select {
		case <-ended:
		case <-time.After(20 * time.Second):
			t.Error("the booted systemd did not power off")
			_ = cmd.Process.Kill() // this also kills the systemd that unshare has started
			<-ended
		}
		removeGroups(t, name)
		if err := os.RemoveAll(dir); err != nil {
			t.Error(err)
		}
	})
	eventually(t, "systemd boots", time.Minute, func() bool {
		select {
		case <-ended:
			t.Fatalf("boot.sh ended:\n%s", &out)
		default:
		}
		children, _ := os.ReadFile(fmt.Sprintf("/proc/%d/task/%[1]d/children", cmd.Process.Pid))
		pid, err := strconv.Atoi(strings.TrimSpace(string(children)))
		if err != nil {
			return false
		}
		if comm, _ := os.ReadFile(fmt.Sprintf("/proc/%d/comm", pid)); strings.TrimSpace(string(comm)) != "systemd" {
			return false
		}
		b.pid = pid
		state, _ := b.try("systemctl", "is-system-running")
		return strings.HasPrefix(state, "running") || strings.HasPrefix(state, "degraded")
	})
	return b
}

// removeGroups removes the cgroups that the booted systemd made.
func removeGroups(t *testing.T, name string) {
	for _, top := range []string{"/sys/fs/cgroup/unified", "/sys/fs/cgroup"} {
		root := filepath.Join(top, name)
		if _, err := os.Stat(root); err != nil {
			continue
		}
		var dirs []string
		_ = filepath.WalkDir(root, func(path string, d os.DirEntry, err error) error {
			if err == nil && d.IsDir() {
				dirs = append(dirs, path)
			}
			return nil
		})
		for i := len(dirs) - 1; i >= 0; i-- {
			if err := os.Remove(dirs[i]); err != nil {
				t.Error(err)
			}
		}
	}
}

func copyFile(t testing.TB, from, to string, perm os.FileMode) {
	t.Helper()
	data, err := os.ReadFile(from)
	if err == nil {
		err = os.MkdirAll(filepath.Dir(to), 0o755)
	}
	if err == nil {
		err = os.WriteFile(to, data, perm)
	}
	if err != nil {
		t.Fatal(err)
	}
}

// try runs a command in the machine.
func (b *booted) try(args ...string) (out string, err error) {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	cmd := exec.CommandContext(ctx, "nsenter", append([]string{"-t", strconv.Itoa(b.pid), "-m", "-p", "-u", "-i", "-n", "-C", "--"}, args...)...)
	cmd.Env = []string{"PATH=/usr/sbin:/usr/bin:/sbin:/bin", "LANG=C.UTF-8", "SYSTEMD_PAGER=", "TERM=dumb"}
	text, err := cmd.CombinedOutput()
	return string(text), err
}

func (b *booted) must(args ...string) string {
	b.t.Helper()
	out, err := b.try(args...)
	if err != nil {
		journal, _ := b.try("journalctl", "--no-pager", "-n", "60", "-o", "cat")
		b.t.Fatalf("%s: %v\n%s\njournal:\n%s", strings.Join(args, " "), err, out, journal)
	}
	return out
}

// sh runs a shell command as a user.
func (b *booted) sh(user, script string) string {
	b.t.Helper()
	return b.must("runuser", "-u", user, "--", "env", "HOME=/home/"+user, "bash", "-euc", script)
}

// file writes a file that belongs to root.
func (b *booted) file(path, text string) {
	b.t.Helper()
	b.must("bash", "-euc", `mkdir -p "$(dirname "$1")" && printf %s "$2" > "$1"`, "-", path, text)
}

// property returns a property of a systemd unit.
func (b *booted) property(unit, name string) string {
	b.t.Helper()
	return strings.TrimSpace(b.must("systemctl", "show", "--value", "-p", name, unit))
}
