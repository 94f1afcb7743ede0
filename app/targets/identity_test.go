package targets_test

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"coffer/app/cli"
	"coffer/test/clitest"
	"coffer/test/need"
	"coffer/test/testuser"
)

// A folder with backups has a note for people who open it. The note is not listed as an object, and coffer does not
// overwrite the owner's changes.
func TestTargetReadme(t *testing.T) {
	need.Slow(t)
	p := clitest.NewSetUpUser(t)
	note := p.Path("target", "READ ME.txt")
	if b, err := os.ReadFile(note); err != nil || !strings.Contains(string(b), `"coffer recover"`) {
		t.Fatalf("the note is %q, %v", b, err)
	}
	if strings.Contains(p.Read("target/READ ME.txt"), "example.org") {
		t.Error("the note names an address that does not exist")
	}
	p.Write("target/READ ME.txt", "Anna's")
	p.Write("cake.md", "one")
	p.Coffer(cli.ExitOK, "backup")
	p.Coffer(cli.ExitOK, "check")
	other := clitest.NewUser(t)
	other.Coffer(cli.ExitOK, "recover", "--yes", "--target", p.Path("target"), "--paper-key", p.Home+".key")
	other.Coffer(cli.ExitOK, "backup")
	if b, err := os.ReadFile(note); err != nil || string(b) != "Anna's" {
		t.Errorf("the note is now %q, %v", b, err)
	}
	if err := os.Remove(note); err != nil { // older targets have no note
		t.Fatal(err)
	}
	p.Coffer(cli.ExitOK, "backup")
	if b, err := os.ReadFile(note); err != nil || !strings.Contains(string(b), `"coffer recover"`) {
		t.Errorf("after the next backup, the note is %q, %v", b, err)
	}
}

// A paper key needs no public file. If they are deleted or damaged, the next backup or check restores them.
func TestLostProfile(t *testing.T) {
	need.Slow(t)
	p := clitest.NewSetUpUser(t)
	p.Write("cake.md", "one")
	p.Coffer(cli.ExitOK, "backup")
	for _, lose := range []func(string) error{os.Remove, func(file string) error { return os.Truncate(file, 0) }} {
		for _, command := range []string{"backup", "check"} {
			public, err := filepath.Glob(p.Path("target/repo/*/key*"))
			if err != nil || len(public) != 2 {
				t.Fatal(public, err)
			}
			for _, file := range append(public, p.Path("target/coffer.json=")) {
				if err := lose(file); err != nil {
					t.Fatal(err)
				}
			}
			other := clitest.NewUser(t)
			other.Coffer(cli.ExitOK, "recover", "--yes", "--target", p.Path("target"), "--paper-key", p.Home+".key")
			other.WantTranscript("~/cake.md 1 version, last today …", "find", "cake")
			p.Coffer(cli.ExitOK, command)
			other.Coffer(cli.ExitOK, "check") // both machines agree on the id of the target
		}
	}
	if err := errors.Join(os.Remove(p.Path("target/coffer.json=")), os.RemoveAll(p.Path("target/repo"))); err != nil {
		t.Fatal(err)
	}
	p.Coffer(cli.ExitOK, "backup") // of everything
	clitest.NewUser(t).Coffer(cli.ExitOK, "recover", "--yes", "--target", p.Path("target"), "--paper-key", p.Home+".key")
}

// If a target folder is missing, the message also says what to do if it was deleted.
func TestDeletedTarget(t *testing.T) {
	p := clitest.NewSetUpUser(t)
	if err := os.RemoveAll(p.Path("target")); err != nil {
		t.Fatal(err)
	}
	want := "✗ target: " + p.Path("target") + " is not there.\n  Connect the disk or share of " + p.Path("target") + ".\n  If the folder was deleted: coffer target remove target\n"
	if got := p.Coffer(cli.ExitTemporary, "backup"); got != want {
		t.Errorf("got\n%swant\n%s", got, want)
	}
}

// Two disks take turns at one path. Each has its own keys, so a backup must not go to the wrong one.
func TestSwappedDisks(t *testing.T) {
	p := clitest.NewSetUpUser(t)
	p.Write("letter", "dear")
	p.Coffer(cli.ExitOK, "backup")
	if err := errors.Join(os.CopyFS(p.Path("copy"), os.DirFS(p.Path("target"))), os.Mkdir(p.Path("second"), 0o700)); err != nil {
		t.Fatal(err)
	}
	if got := p.Coffer(cli.ExitFailed, "target", "add", p.Path("copy")); !strings.Contains(got, "copy of the target \"target\"") {
		t.Errorf("got %s", got)
	}
	p.Coffer(cli.ExitOK, "target", "add", p.Path("second"))
	if err := errors.Join(os.RemoveAll(p.Path("target")), os.Rename(p.Path("second"), p.Path("target"))); err != nil {
		t.Fatal(err)
	}
	if got := p.Coffer(cli.ExitFailed, "backup"); !strings.Contains(got, "contains another target") {
		t.Errorf("got %s", got)
	}
	if made, err := filepath.Glob(p.Path("target/repo/*/snapshots/*")); err != nil || len(made) > 0 {
		t.Errorf("the backup went to the wrong disk: %q, %v", made, err)
	}
}

// The user gives a target another name in the settings. This machine still knows its backups there.
func TestRenamedTarget(t *testing.T) {
	p := clitest.NewSetUpUser(t)
	p.Write("letter", "dear")
	p.Coffer(cli.ExitOK, "backup")
	settings, err := os.ReadFile(p.Path(".config/coffer/coffer.toml"))
	if err != nil {
		t.Fatal(err)
	}
	p.Write(".config/coffer/coffer.toml", strings.Replace(string(settings), "name = 'target'", "name = 'disk'", 1))
	p.WantTranscript("today … 4 B", "find", p.Path("letter"))
}

// The target of another person is at the same path, and has lost its coffer.json.
func TestOtherTargetWithoutPublicFile(t *testing.T) {
	p := clitest.NewSetUpUser(t)
	p.SaveLetter("mine")
	other := clitest.NewSetUpUser(t)
	other.SaveLetter("hers")
	testuser.Shell(t, p.Home, "rm -r target && cp -a "+other.Path("target")+" target && rm target/coffer.json*")

	p.WantOutput("contains another target", cli.ExitFailed, "backup")
	testuser.Shell(t, p.Home, "diff -r target/repo "+other.Path("target/repo"))
}
