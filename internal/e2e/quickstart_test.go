package e2e

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"

	"coffer/internal/testuser"
)

// All commands in the quick start work, in their order.
func TestQuickStart(t *testing.T) {
	text, err := os.ReadFile("../../docs/QUICKSTART.md")
	if err != nil {
		t.Fatal(err)
	}
	// As root, coffer would use /etc/coffer.
	script := `set -euo pipefail
trap 'kill $(jobs -p)' EXIT # the service
coffer() { COFFER_CONFIG=$HOME/.config/coffer/coffer.toml command coffer "$@"; }
export COFFER_CONFIG=$HOME/.config/coffer/coffer.toml
`
	blocks := strings.Split(string(text), "```sh\n")[1:]
	for _, b := range blocks {
		commands, _, ok := strings.Cut(b, "```")
		if !ok {
			t.Fatalf("a block of commands does not end:\n%s", b)
		}
		script += commands
	}
	if len(blocks) < 6 {
		t.Fatalf("only %d blocks of commands in the quick start", len(blocks))
	}
	_, port, _ := strings.Cut(freeAddress(t), ":")
	script = strings.ReplaceAll(script, "9421", port) // another program may use this port
	script = strings.ReplaceAll(script, "/media/anna/Backup", testuser.PlugIn(t, "Backup").Path)
	// A person types slowly enough for the service to start.
	script = regexp.MustCompile(`(?m)^cofferd .*$`).ReplaceAllString(script, "$0\nuntil ! coffer status | grep 'does not run' >/dev/null; do sleep 0.1; done")

	m := newMachine(t)
	cmd := exec.CommandContext(t.Context(), "bash", "-c", script)
	cmd.Dir = m.home
	cmd.Env = []string{"HOME=" + m.home, "PATH=" + filepath.Dir(program(t, "coffer")) + ":" + os.Getenv("PATH"), "LANG=C.UTF-8", "XDG_RUNTIME_DIR=" + m.path("run"), "TMPDIR=" + m.home}
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) }
	out, err := cmd.CombinedOutput()
	if cmd.Process != nil {
		syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) // after a failure, the daemon may still run
	}
	if err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	if n := strings.Count(string(out), "Dear Anna,"); n != 2 {
		t.Errorf("the letter was shown %d times, want twice:\n%s", n, out)
	}
	if !strings.Contains(string(out), "11 2026/anna.txt") {
		t.Errorf("aws does not list the object:\n%s", out)
	}
}
