package install_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"coffer/app/cli"
	"coffer/test/clitest"
)

// A setup fails after it has written the paper key, because the target is too new. With another target, the same
// command works.
func TestSetupAgainAtOtherTarget(t *testing.T) {
	other, p, paper := clitest.NewSetUpUser(t), clitest.NewUser(t), filepath.Join(t.TempDir(), "paper")
	other.Write("target/.coffer/layout", "coffer folder 2\n")
	other.Check(os.RemoveAll(other.Path("target/repo")))
	p.Coffer(cli.ExitFailed, "setup", "--yes", "--target", other.Path("target"), "--paper-key", paper)
	_, err := os.Stat(paper)
	p.Check(err)
	p.Coffer(cli.ExitOK, "setup", "--yes", "--target", t.TempDir(), "--paper-key", paper)
	p.Coffer(cli.ExitOK, "key", "try", "--paper-key", paper)
}

func TestMistypedPath(t *testing.T) {
	p := clitest.NewUser(t)
	p.Write("Backup/x", "")
	got := p.Coffer(cli.ExitUsage, "setup", "--target", p.Path("Bakcup"), "--folder", p.Path("Backup"))
	if want := "✗ There is no " + p.Path("Bakcup") + ".\n  Did you mean " + p.Path("Backup") + "?\n"; !strings.HasSuffix(got, want) {
		t.Errorf("got\n%swant\n%s", got, want)
	}
	if _, err := os.Stat(p.Path("Bakcup")); err == nil {
		t.Error("the mistyped folder was created")
	}
	if got := p.Coffer(cli.ExitUsage, "setup", "--target", "s3.example.org/anna-backups", "--folder", p.Path("Backup")); !strings.Contains(got, "An address starts with https:// or sftp://.") {
		t.Errorf("got %s", got)
	}

}
