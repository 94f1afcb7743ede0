//go:build unix

package install_test

import (
	"io/fs"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"testing"

	"coffer/app/cli"
	"coffer/test/clitest"
	"coffer/test/need"
)

func TestRecoverLinkedFolderWithoutItsDisk(t *testing.T) {
	need.Slow(t)
	for _, name := range []string{"keep", "replace"} {
		t.Run(name, func(t *testing.T) {
			p, said := clitest.WithMovedPictures(t, "files/Pictures").RecoverOnNewMachine(cli.ExitIncomplete)
			p.WantFile("files/notes", "one")
			command := regexp.MustCompile(`: (coffer restore .*)`).FindStringSubmatch(said)
			if command == nil || strings.Count(said, "is a link to") != 1 {
				t.Fatalf("want one warning with a command, got\n%s", said)
			}
			p.WantOutput("~/files/Pictures was not restored", cli.ExitIncomplete, "restore", "~/files")
			p.Coffer(cli.ExitFailed, "backup") // the service does not wait for the user

			restored := "files/Pictures/cat"
			if name == "keep" {
				p.Sh("mkdir -p disk/Pictures")
				restored = "disk/Pictures/cat"
			} else {
				p.Sh("rm files/Pictures")
			}
			coffer := p.Cmd()
			shell := exec.CommandContext(t.Context(), "sh", "-c", `coffer() { "$0" "$@"; }; `+command[1], coffer.Path)
			shell.Env = coffer.Env
			if out, err := shell.CombinedOutput(); err != nil {
				t.Fatalf("%s: %v\n%s", command[1], err, out)
			}
			p.WantFile(restored, "cat")
			p.WantOutput("no longer reported", cli.ExitOK, "dismiss", "--unrestored") // the recovery was incomplete
			p.BackUpWithoutWarning()
		})
	}
}

func TestOneFileRecreatesItsSourceFolder(t *testing.T) {
	need.Slow(t)
	p := clitest.WithFilesFolder(t)
	p.Sh("chmod 750 files")
	p.Coffer(cli.ExitOK, "backup")
	p.Sh("rm -r files")

	p.Coffer(cli.ExitOK, "restore", "~/files/notes")
	info, err := os.Stat(p.Path("files"))
	p.Check(err)
	if got := info.Mode().Perm(); got != 0o750 {
		t.Errorf("the folder has mode %o, want 750", got)
	}
}

func TestModesAboveRecoveredSources(t *testing.T) {
	need.Slow(t)
	old := clitest.WithFilesFolder(t)
	for _, name := range []string{"srv/www/site/index", "private/secret"} {
		old.Write(name, "text")
	}
	old.Sh("chmod 750 srv/www/site; chmod 700 private")
	for _, name := range []string{"srv/www/site", "private/secret"} {
		old.Coffer(cli.ExitOK, "add", old.Path(name))
	}
	outside := t.TempDir() + "/srv"
	old.Check(os.MkdirAll(outside+"/sites/www", 0o755))
	old.Check(os.WriteFile(outside+"/sites/www/index", []byte("text"), 0o600))
	old.Coffer(cli.ExitOK, "add", outside+"/sites/www")
	old.Coffer(cli.ExitOK, "backup")
	old.Check(os.RemoveAll(outside))

	p, said := old.RecoverOnNewMachine(cli.ExitOK)
	want := "Only you can open " + outside + " and " + outside + "/sites,"
	if !strings.Contains(said, want) || strings.Count(said, "Only you") != 1 || strings.Contains(said, "chmod") {
		t.Errorf("want only the hint %q, got\n%s", want, said)
	}
	p.Coffer(cli.ExitOK, "restore", "~/srv/www/site", "--to", p.Path("copy"))
	mode := func(name string) fs.FileMode {
		info, err := os.Stat(p.Path(name))
		p.Check(err)
		return info.Mode().Perm()
	}
	for name, want := range map[string]fs.FileMode{
		"srv": 0o700, "srv/www": 0o700, "srv/www/site": 0o750, "private": 0o700, "copy": 0o700,
	} {
		if got := mode(name); got != want {
			t.Errorf("%s has mode %o, want %o", name, got, want)
		}
	}
}
