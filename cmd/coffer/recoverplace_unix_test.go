//go:build unix

package main

import (
	"io/fs"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"testing"

	"coffer/test/need"
)

func TestRecoverLinkedFolderWithoutItsDisk(t *testing.T) {
	need.Slow(t)
	for name, hint := range map[string]string{"keep": `: (coffer restore .*)`, "replace": `: (rm .*)`} {
		t.Run(name, func(t *testing.T) {
			p, said := withMovedPictures(t, "files/Pictures").recoverOnNewMachine(exitIncomplete)
			p.wantFile("files/notes", "one")
			command := regexp.MustCompile(hint).FindStringSubmatch(said)
			if command == nil || strings.Count(said, "is a link to") != 1 {
				t.Fatalf("want one warning with a command, got\n%s", said)
			}
			p.wantOutput("~/files/Pictures was not restored", exitIncomplete, "restore", "~/files")
			p.run(exitFailed, "backup") // the service does not wait for the user

			restored := "files/Pictures/cat"
			if name == "keep" {
				p.Sh("mkdir -p disk/Pictures")
				restored = "disk/Pictures/cat"
			}
			coffer := p.command()
			shell := exec.CommandContext(t.Context(), "sh", "-c", `coffer() { "$0" "$@"; }; `+command[1], coffer.Path)
			shell.Env = coffer.Env
			if out, err := shell.CombinedOutput(); err != nil {
				t.Fatalf("%s: %v\n%s", command[1], err, out)
			}
			p.wantFile(restored, "cat")
			p.backUpWithoutWarning()
		})
	}
}

func TestOneFileRecreatesItsSourceFolder(t *testing.T) {
	need.Slow(t)
	p := withFilesFolder(t)
	p.Sh("chmod 750 files")
	p.run(exitOK, "backup")
	p.Sh("rm -r files")

	p.run(exitOK, "restore", "~/files/notes")
	info, err := os.Stat(p.path("files"))
	p.check(err)
	if got := info.Mode().Perm(); got != 0o750 {
		t.Errorf("the folder has mode %o, want 750", got)
	}
}

func TestModesAboveRecoveredSources(t *testing.T) {
	need.Slow(t)
	old := withFilesFolder(t)
	for _, name := range []string{"srv/www/site/index", "private/secret"} {
		old.write(name, "text")
	}
	old.Sh("chmod 750 srv/www/site; chmod 700 private")
	for _, name := range []string{"srv/www/site", "private/secret"} {
		old.run(exitOK, "add", old.path(name))
	}
	outside := t.TempDir() + "/srv"
	old.check(os.MkdirAll(outside+"/sites/www", 0o755))
	old.check(os.WriteFile(outside+"/sites/www/index", []byte("text"), 0o600))
	old.run(exitOK, "add", outside+"/sites/www")
	old.run(exitOK, "backup")
	old.check(os.RemoveAll(outside))

	p, said := old.recoverOnNewMachine(exitOK)
	want := "chmod go+rx " + outside + " " + outside + "/sites\n"
	if !strings.Contains(said, want) || strings.Count(said, "chmod") != 1 {
		t.Errorf("want only the hint %q, got\n%s", want, said)
	}
	p.run(exitOK, "restore", "~/srv/www/site", "--to", p.path("copy"))
	mode := func(name string) fs.FileMode {
		info, err := os.Stat(p.path(name))
		p.check(err)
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
