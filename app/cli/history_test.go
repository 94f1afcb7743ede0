package cli_test

import (
	"os"
	"strings"
	"testing"

	"coffer/app/cli"
	"coffer/test/clitest"
	"coffer/test/need"
)

// The target with the newest backup may have few backups. The others must not seem lost.
func TestHistoryReportsTargetWithMoreBackups(t *testing.T) {
	need.Slow(t)
	p := clitest.NewSetUpUser(t)
	p.SaveLetter("dear")
	p.SaveLetter("hello")
	p.AddSecondTarget()
	p.Coffer(cli.ExitOK, "target", "remove", "target")
	p.SaveLetter("goodbye")
	p.Coffer(cli.ExitOK, "target", "add", p.Path("target"))
	p.WantOutput(`There are more on "target": coffer history --target target`, cli.ExitOK, "history")
}

func TestPreviousVersion(t *testing.T) {
	need.Slow(t)
	p := clitest.NewSetUpUser(t)
	for _, text := range []string{"1", "22", "333"} {
		p.Write("d/letter", text)
		p.Coffer(cli.ExitOK, "backup")
	}
	id := strings.Fields(p.Coffer(cli.ExitOK, "history", "d/letter"))[2]
	p.WantTranscript("333", "restore", "d/letter", "--at", id, "--to", "-")

	p.Check(os.Remove(p.Path("d/letter")))
	p.WantTranscript("333", "restore", "d/letter", "--previous", "--to", "-")

	// The backups in between must not make the restores alternate between two versions.
	p.Write("d/letter", "not backed up")
	for _, want := range []string{"333", "22", "1"} {
		p.Coffer(cli.ExitOK, "restore", "d/letter", "--previous")
		if got := p.Read("d/letter"); got != want {
			t.Fatalf("got %q, want %q", got, want)
		}
		p.Coffer(cli.ExitOK, "backup")
	}
	p.WantOutput("no earlier version", cli.ExitFailed, "restore", "d/letter", "--previous")
	p.WantOutput("not a regular file", cli.ExitFailed, "restore", "d", "--previous")
}
