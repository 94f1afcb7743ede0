package gateway_test

import (
	"os"
	"path/filepath"
	"testing"

	"coffer/app/cli"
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
