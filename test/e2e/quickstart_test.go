package e2e

import (
	"os"
	"regexp"
	"strings"
	"testing"

	"coffer/test/need"
	"coffer/test/testuser"
)

// All commands in the quick start work, in their order.
func TestQuickStart(t *testing.T) {
	need.Programs(t, "aws")
	t.Parallel()
	text, err := os.ReadFile("../../docs/QUICKSTART.md")
	must(t, err)
	script := `trap 'kill $(jobs -p)' EXIT # the service
coffer() { COFFER_CONFIG=$HOME/coffer.toml command coffer "$@"; } # the quick start changes HOME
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
	_, port, _ := strings.Cut(testuser.FreeAddress(t), ":")
	script = strings.ReplaceAll(script, "9421", port) // another program may use this port
	script = strings.ReplaceAll(script, "/media/anna/Backup", testuser.PlugIn(t, "Backup").Path)
	// A person types slowly enough for the service to start.
	script = regexp.MustCompile(`(?m)^cofferd .*$`).ReplaceAllString(script, "$0\nuntil ! coffer status | grep 'does not run' >/dev/null; do sleep 0.1; done")

	out := newMachine(t).Sh(script)
	if n := strings.Count(out, "Dear Anna,"); n != 2 {
		t.Errorf("the letter was shown %d times, want twice:\n%s", n, out)
	}
	if !strings.Contains(out, "11 2026/anna.txt") {
		t.Errorf("aws does not list the object:\n%s", out)
	}
}
