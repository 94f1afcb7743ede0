package restore_test

import (
	"encoding/json"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"coffer/app/cli"
	"coffer/test/clitest"
	"coffer/test/need"
	"coffer/test/testsqlite"
)

// A folder in the settings may be a single file. It is found and restored by its path, also in another home folder.
func TestSingleFile(t *testing.T) {
	old := clitest.NewUser(t)
	old.Write("Notes/notes.txt", "milk")
	old.Write("Notes/other", "not backed up")
	if err := os.Mkdir(old.Path("target"), 0o700); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.Remove(old.Home + ".key") })
	old.Coffer(cli.ExitOK, "setup", "--yes", "--folder", old.Path("Notes/notes.txt"), "--target", old.Path("target"), "--paper-key", old.Home+".key")
	old.Coffer(cli.ExitOK, "backup")
	old.WantTranscript("~/Notes/notes.txt 1 version, last today …", "find", "notes")
	check := func(p *clitest.User) {
		t.Helper()
		if got, err := os.ReadFile(p.Path("Notes/notes.txt")); err != nil || string(got) != "milk" {
			t.Errorf("got %q, %v", got, err)
		}
	}
	old.Write("Notes/notes.txt", "spoiled")
	old.Coffer(cli.ExitOK, "restore", old.Path("Notes/notes.txt"))
	check(old)
	p := clitest.NewUser(t)
	p.Coffer(cli.ExitOK, "recover", "--yes", "--target", old.Path("target"), "--paper-key", old.Home+".key")
	check(p)
	if settings, err := os.ReadFile(p.Path(".config/coffer/coffer.toml")); err != nil || !strings.Contains(string(settings), `~/Notes/notes.txt`) {
		t.Errorf("settings: %s, %v", settings, err)
	}
}

// The backup of a single file is not a backup of the folder around it, which may be backed up, too.
func TestSingleFileInFolder(t *testing.T) {
	need.Slow(t)
	old := clitest.NewSetUpUser(t)
	old.Write("Notes/notes.txt", "milk")
	old.Write("Notes/other", "eggs")
	old.Coffer(cli.ExitOK, "add", old.Path("Notes"))
	old.Coffer(cli.ExitOK, "add", old.Path("Notes/notes.txt"))
	old.Coffer(cli.ExitOK, "backup")
	old.Write("Notes/notes.txt", "more milk")
	old.Coffer(cli.ExitOK, "backup", old.Path("Notes/notes.txt"))
	old.WantTranscript("Changes:\n…\n…\n\n~/Notes/notes.txt 4 B\n~/Notes/other 4 B", "find", old.Path("Notes"))
	p := clitest.NewUser(t)
	p.Write("Notes/other", "flour")
	got := p.Coffer(cli.ExitOK, "recover", "--yes", "--target", old.Path("target"), "--paper-key", old.Home+".key")
	if !strings.Contains(got, "\n  ~/Notes/Replaced contains ") {
		t.Errorf("the message does not name the folder of the replaced files: %s", got)
	}
	for name, want := range map[string]string{"notes.txt": "more milk", "other": "eggs"} {
		if got, err := os.ReadFile(p.Path("Notes", name)); err != nil || string(got) != want {
			t.Errorf("%s: got %q, %v", name, got, err)
		}
	}
}

// A path in the settings may be a symlink to a file, and later a folder. Commands find its backups by this path.
func TestSingleFileChangesKind(t *testing.T) {
	need.Slow(t)
	p := clitest.NewSetUpUser(t)
	p.Write("dotfiles/profile", "one")
	profile := p.Path("folder/.profile")
	if err := errors.Join(os.Mkdir(p.Path("folder"), 0o700), os.Symlink("../dotfiles/profile", profile)); err != nil {
		t.Fatal(err)
	}
	p.Coffer(cli.ExitOK, "add", profile)
	p.Coffer(cli.ExitOK, "backup", profile)
	p.WantTranscript("~/folder/.profile 1 version, last today …", "find", ".profile")
	if err := os.Remove(profile); err != nil {
		t.Fatal(err)
	}
	p.Coffer(cli.ExitOK, "restore", profile)
	if got, err := os.ReadFile(profile); err != nil || string(got) != "one" {
		t.Errorf("got %q, %v", got, err)
	}
	if err := errors.Join(os.Remove(profile), os.Mkdir(profile, 0o700)); err != nil {
		t.Fatal(err)
	}
	p.Write("folder/.profile/two", "two")
	p.Coffer(cli.ExitOK, "backup", profile)
	p.WantTranscript("~/folder/.profile 2 versions, last today …", "find", ".profile")
	p.WantTranscript("today … added two\ntoday … added .profile", "history", profile)
}

// A restore names a program that still has the replaced file open. It never prints a database without its log.
func TestRestoreInUse(t *testing.T) {
	need.Slow(t)
	p := clitest.NewSetUpUser(t)
	testsqlite.Query(t, p.Path("app.db"), "pragma journal_mode=wal;"+testsqlite.Create)
	p.Coffer(cli.ExitOK, "backup")
	for _, discard := range []string{"--discard=false", "--discard"} {
		app := testsqlite.Open(t, p.Path("app.db"), testsqlite.Update)
		if got := p.Coffer(cli.ExitOK, "restore", p.Path("app.db"), discard); !strings.Contains(got, "! sqlite3 still uses app.db. Close it now") || strings.Contains(got, "files") {
			t.Errorf("got %s", got)
		}
		app.Close()
	}
	testsqlite.Open(t, p.Path("app.db"), testsqlite.Update)
	p.Coffer(cli.ExitOK, "backup")
	if got := p.Coffer(cli.ExitFailed, "restore", p.Path("app.db"), "--to", "-"); !strings.Contains(got, "is incomplete without app.db-wal") {
		t.Errorf("got %.100q", got)
	}
}

// Each target has complete backups: one is lost, and the other restores everything.
func TestTwoTargets(t *testing.T) {
	need.Slow(t)
	p := clitest.NewSetUpUser(t)
	p.Write("letter", "dear")
	p.Write("second/.keep", "")
	if err := os.Remove(p.Path("second/.keep")); err != nil {
		t.Fatal(err)
	}
	p.Coffer(cli.ExitOK, "backup")
	p.WantTranscript("✓ Copied 1 backup.\n✓ Backups now also go to \"second\".", "target", "add", "--history", p.Path("second"))
	p.Coffer(cli.ExitOK, "backup")
	if err := os.RemoveAll(p.Path("target")); err != nil {
		t.Fatal(err)
	}
	if got := p.Coffer(cli.ExitOK, "restore", p.Path("letter"), "--to", "-"); got != "dear" {
		t.Errorf("printed %q", got)
	}
	p.Coffer(cli.ExitUsage, "target", "remove", "third")
	p.Coffer(cli.ExitOK, "target", "remove", "target")
	var list []struct{ Name string }
	if err := json.Unmarshal([]byte(p.Coffer(cli.ExitOK, "target", "--json")), &list); err != nil || len(list) != 1 || list[0].Name != "second" {
		t.Errorf("got %+v, %v", list, err)
	}
}

// The first target missed the last backup, so its version of the file is not the newest one. Then
// an older backup at the second target is damaged, which must not hide the others, and is no gap.
func TestRestoreFromNewestTarget(t *testing.T) {
	need.Slow(t)
	p := clitest.NewSetUpUser(t)
	p.Write("letter", "old")
	p.AddSecondTarget()
	p.Coffer(cli.ExitOK, "backup")
	if err := os.Rename(p.Path("target"), p.Path("unplugged")); err != nil {
		t.Fatal(err)
	}
	first, err := filepath.Glob(p.Path("second/repo/*/snapshots/*"))
	if err != nil || len(first) != 1 {
		t.Fatal(first, err)
	}
	p.Write("letter", "new")
	p.Coffer(cli.ExitTemporary, "backup")
	if err := os.Rename(p.Path("unplugged"), p.Path("target")); err != nil {
		t.Fatal(err)
	}
	if got := p.Coffer(cli.ExitOK, "restore", p.Path("letter"), "--to", "-"); got != "new" {
		t.Errorf("printed %q", got)
	}
	p.RemoveParity("second")
	if err := errors.Join(os.WriteFile(first[0], []byte("damaged"), 0o600), os.RemoveAll(p.Path(".cache"))); err != nil {
		t.Fatal(err)
	}
	if got := p.Coffer(cli.ExitOK, "restore", p.Path("letter"), "--to", p.Path("out")); !strings.Contains(got, "✓") {
		t.Errorf("printed %q", got)
	}
	if got, err := os.ReadFile(p.Path("out/letter")); err != nil || string(got) != "new" {
		t.Errorf("restored %q, %v", got, err)
	}
}
