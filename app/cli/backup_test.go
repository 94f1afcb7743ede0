package cli_test

import (
	"os"
	"testing"

	"coffer/app/cli"
	"coffer/test/clitest"
	"coffer/test/need"
)

func TestQuiet(t *testing.T) {
	need.Slow(t)
	p := clitest.WithFilesFolder(t)
	if got := p.Coffer(cli.ExitOK, "backup", "--quiet"); got != "" {
		t.Errorf("the backup prints %q", got)
	}
	p.WantOutput("~/files/notes", cli.ExitOK, "find", "-q", "notes")

	p.Write("files/notes", "two")
	if got := p.Coffer(cli.ExitOK, "restore", "-q", p.Path("files/notes")); got != "" {
		t.Errorf("the restore prints %q", got)
	}
	p.WantFile("files/notes", "one")

	p.Check(os.RemoveAll(p.Path("files")))
	p.WantOutput("✗", cli.ExitFailed, "backup", "--quiet")
}
