package cli_test

import (
	"encoding/json"
	"strings"
	"testing"

	"coffer/app/cli"
	"coffer/test/clitest"
)

func TestNameAddsNoLine(t *testing.T) {
	const name = "a\nforged"
	p := clitest.NewSetUpUser(t)
	p.Write(name, "text")
	for _, args := range [][]string{
		{"backup", "--dry-run"}, {"backup"}, {"history"}, {"find", "forged"}, {"purge", "~/" + name},
		{"restore", "~/" + name, "--to", t.TempDir()}, {"restore", "~/" + name + "/absent"}, {"add", "~/" + name + "/absent"},
	} {
		out, _ := p.Cmd(args...).CombinedOutput()
		if len(out) == 0 || strings.Contains(string(out), "\nforged") {
			t.Errorf("coffer %q:\n%s", args, out)
		}
	}
}

func TestHistoryKeepsItsColumns(t *testing.T) {
	p := clitest.NewSetUpUser(t)
	p.SaveLetter("first")
	if out := p.Coffer(cli.ExitOK, "history"); !strings.Contains(out, "  ~  ") {
		t.Errorf("the folder has no column of its own:\n%s", out)
	}
}

func TestAtAcceptsTimeFromJSON(t *testing.T) {
	p := clitest.NewSetUpUser(t)
	p.SaveLetter("first")
	var history []struct{ Time string }
	p.Check(json.Unmarshal([]byte(p.Coffer(cli.ExitOK, "history", "--json")), &history))
	p.SaveLetter("second")
	p.WantOutput("first", cli.ExitOK, "restore", "~/letter", "--at", history[0].Time, "--to", "-")
}

func TestMissingTargetIsNoSignOfRansomware(t *testing.T) {
	p := clitest.NewSetUpUser(t)
	p.AddSecondTarget()
	p.Sh("mv second elsewhere")
	for _, args := range [][]string{{"backup"}, {"status"}, {"check"}} {
		if out, _ := p.Cmd(args...).CombinedOutput(); !strings.Contains(string(out), "second") || strings.Contains(string(out), "ransomware") {
			t.Errorf("coffer %s prints\n%s", args[0], out)
		}
	}
}
