package gateway_test

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"coffer/app/cli"
	"coffer/app/keys"
	"coffer/internal/action"
	"coffer/internal/problem"
	"coffer/machine/checkup"
	"coffer/test/clitest"
	"coffer/test/need"
)

// An unattended "key replace" re-encrypts the objects. If that fails or is cancelled, the gateway serves and the status fails.
func TestReplacedKeyMovesObjects(t *testing.T) {
	need.Slow(t)
	p, app := clitest.WithGateway(t, "--no-backup")
	app.Put("cat", "a cat")
	objectFiles := func() []string {
		files, err := filepath.Glob(filepath.Join(p.Settings().Targets[0].Dir(), "s3/*/?/?/*.o*"))
		p.Check(err)
		return files
	}
	replace := func() []string { return []string{"key", "replace", "--paper-key", filepath.Join(t.TempDir(), "key")} }

	old := objectFiles()
	p.WantOutput("clients can read but not write", cli.ExitOK, replace()...)
	moved := objectFiles()
	if len(old) != 1 || len(moved) != 1 || moved[0] == old[0] || app.Contents()["cat"] != "a cat" {
		t.Fatalf("the object was in %q, and is in %q", old, moved)
	}
	p.Coffer(cli.ExitOK, "status")

	// A move never leaves an object behind.
	p.Check(os.Remove(moved[0]))
	p.WantOutput("Re-encrypting the S3 objects", cli.ExitIncomplete, replace()...)
	app.Put("cat", "another cat")
	p.WantOutput("is not finished", cli.ExitFailed, "status")

	p.Coffer(cli.ExitOK, "s3", "move", "--cancel")
	p.WantOutput("The S3 gateway still has the old key", cli.ExitFailed, "status")
	p.Coffer(cli.ExitOK, "s3", "move")
	p.Coffer(cli.ExitOK, "status")
}

// If the user puts the move off, the status fails, and its advice is a button of the web UI that re-encrypts the objects.
func TestReencryptButton(t *testing.T) {
	need.Slow(t)
	p, app := clitest.WithGateway(t, "--no-backup")
	app.Put("cat", "a cat")
	press := func(choice string) string {
		script := clitest.Script{"with the new key now?": clitest.Click(choice)}
		return p.Flow(script, "page", "s3", "move").WantStatus(t, cli.ExitOK).VisibleText()
	}
	if text := press("Yes"); !strings.Contains(text, "does not use an old key") {
		t.Errorf("with only one key, the flow says\n%s", text)
	}

	m := p.Open()
	next, err := m.Ring.Next()
	p.Check(err)
	p.Check(m.Ring.UseNext(next, m.Settings.Host, keys.PaperMethod()))
	p.Check(m.Targets()[0].BackupKeys().Sync(t.Context()))
	offersButton := func(found problem.Problem) bool {
		return found.Severity == problem.Error && found.Hint.Offers(action.ReencryptObjects)
	}

	press("No")
	if found := checkup.Keys(p.Open()); !slices.ContainsFunc(found, offersButton) {
		t.Errorf("before the move, the problems are %+v", found)
	}
	if text := press("Yes"); !strings.Contains(text, "with your newest key") || app.Contents()["cat"] != "a cat" {
		t.Errorf("the flow says\n%s", text)
	}
	if found := checkup.Keys(p.Open()); slices.ContainsFunc(found, offersButton) {
		t.Errorf("after the move, the problems are %+v", found)
	}
}
