package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"coffer/internal/exhaustive"
	"coffer/internal/testminio"
	"coffer/internal/testssh"
	"coffer/internal/testuser"
	"coffer/internal/testvault"
	"coffer/keyring"
	"coffer/machine"
	"coffer/seal"
	"coffer/upstream"
	"coffer/upstream/folder"
)

// successor returns a new machine with access to the same targets.
func (p *person) successor() *person {
	p.t.Helper()
	n := newPerson(p.t)
	n.env = p.env
	if err := os.Symlink(p.path(".ssh"), n.path(".ssh")); err != nil {
		p.t.Fatal(err)
	}
	return n
}

// recovers checks that a new machine can restore the file "letter".
func (p *person) recovers(want, target, paperKey string) {
	p.t.Helper()
	n := p.successor()
	n.run(exitOK, "recover", "--yes", "--target", target, "--paper-key", paperKey)
	if got, err := os.ReadFile(n.path("letter")); err != nil || string(got) != want {
		p.t.Errorf("recovered %q, %v, want %q", got, err, want)
	}
}

// repositories lists the folders that contain a repository.
func repositories(t *testing.T, target string) (found []string) {
	t.Helper()
	for _, pattern := range []string{"repo/snapshots/*=", "repo/*/snapshots/*="} {
		files, err := filepath.Glob(filepath.Join(target, pattern))
		if err != nil {
			t.Fatal(err)
		}
		for _, f := range files {
			if dir := filepath.Dir(f); len(found) == 0 || found[len(found)-1] != dir {
				found = append(found, dir)
			}
		}
	}
	return found
}

func TestReplaceKey(t *testing.T) {
	p := ready(t)
	keys := t.TempDir()
	second, third := filepath.Join(keys, "second"), filepath.Join(keys, "third")
	p.write("letter", "dear")
	p.run(exitOK, "backup")
	p.write("letter", "hello")
	p.run(exitOK, "backup")
	p.run(exitUsage, "key", "replace")
	p.sees("paper key  since …", "key") // nothing has begun
	p.sees("! … opens everything. Move it off this machine.\n✓ \"target\" has the new key.\n"+
		"✓ This machine no longer needs the old key. …", "key", "replace", "--paper-key", second)
	if got := repositories(t, p.path("target")); len(got) != 1 {
		t.Errorf("repositories: %v", got)
	}
	p.run(exitOK, "key", "try", "--paper-key", second)
	if got := p.run(exitUsage, "key", "replace", "--paper-key", second); !strings.Contains(got, "nothing is left to do") { // a script runs again
		t.Errorf("got %s", got)
	}
	p.unfinished("")
	p.write("letter", "bye")
	p.run(exitOK, "backup")
	p.sees("today … 3 B\ntoday … 5 B\ntoday … 4 B", "find", p.path("letter"))
	p.recovers("bye", p.path("target"), second)
	if got := newPerson(t).run(exitWrongKey, "recover", "--yes", "--target", p.path("target"), "--paper-key", p.home+".key"); !strings.Contains(got, "got their key today") {
		t.Errorf("recover with the old key: %s", got)
	}

	p.run(exitOK, "key", "replace", "--paper-key", third)
	if got := repositories(t, p.path("target")); len(got) != 1 {
		t.Errorf("repositories after the second replacement: %v", got)
	}
	p.recovers("bye", p.path("target"), third)
	other := ready(t)
	other.sees("✓ Imported 3 backups to \"target\"; 0 were there already.\nTo see the backups of …", "import", p.path("target"), "--paper-key", third)
}

// A disk that is unplugged during the replacement gets the new key when it is back. Until then, the old key opens it.
func TestReplaceKeyWhileDiskIsAway(t *testing.T) {
	p := ready(t)
	next := filepath.Join(t.TempDir(), "next")
	p.write("letter", "dear")
	p.write("second/coffer/.keep", "")
	if err := os.Remove(p.path("second/coffer/.keep")); err != nil {
		t.Fatal(err)
	}
	p.run(exitOK, "target", "add", p.path("second/coffer"))
	p.run(exitOK, "backup")
	if err := os.Rename(p.path("second"), p.path("away")); err != nil {
		t.Fatal(err)
	}
	var got keyReplaced
	if err := json.Unmarshal([]byte(p.run(exitOK, "key", "replace", "--json", "--paper-key", next)), &got); err != nil || len(got.Replaced) != 1 || len(got.Waiting) != 1 {
		t.Fatalf("got %+v, %v", got, err)
	}
	p.unfinished(`The key is not replaced everywhere: the old one still opens the backups at "second".`)
	if got := p.run(exitFailed, "recover"); !strings.Contains(got, "To finish: coffer key replace") {
		t.Errorf("got %s", got)
	}
	if got := p.run(exitFailed, "key", "try", "--paper-key", p.home+".key"); !strings.Contains(got, "Keep this one") {
		t.Errorf("got %s", got)
	}
	if err := os.Rename(p.path("away"), p.path("second")); err != nil {
		t.Fatal(err)
	}
	p.write("letter", "hello")
	p.run(exitOK, "backup") // without the service, this also finishes the replacement
	p.unfinished("")
	p.recovers("hello", p.path("target"), next)
	p.recovers("hello", p.path("second/coffer"), next)
	p.run(exitOK, "check")
}

// A machine is lost before it has replaced the key of an unplugged disk. The new machine says how to get the backups
// there, which the old key opens.
func TestLostWhileReplacingKey(t *testing.T) {
	p, next := ready(t), filepath.Join(t.TempDir(), "next")
	p.addSecond()
	p.write("letter", "dear")
	p.run(exitOK, "backup")
	if err := os.Rename(p.path("second"), p.path("away")); err != nil {
		t.Fatal(err)
	}
	p.write("letter", "hello")
	p.run(exitTemporary, "backup")
	p.run(exitOK, "key", "replace", "--paper-key", next)
	if got := p.run(exitOK, "off", "--yes"); !strings.Contains(got, `the old one still opens the backups at "second"`) {
		t.Errorf("got %s", got)
	}
	heir := newPerson(t)
	heir.run(exitOK, "recover", "--yes", "--target", p.path("target"), "--paper-key", next)
	if err := os.Rename(p.path("away"), p.path("second")); err != nil {
		t.Fatal(err)
	}
	if got := heir.run(exitWrongKey, "backup"); !strings.Contains(got, "coffer target remove second\n") || !strings.Contains(got, "coffer import PLACE --paper-key FILE") {
		t.Errorf("got %s", got)
	}
	heir.run(exitOK, "target", "remove", "second")
	heir.run(exitOK, "import", p.path("second"), "--paper-key", p.home+".key")
	heir.sees("today … 5 B\ntoday … 4 B", "find", heir.path("letter"))
}

// Another disk is mounted at the path of the target. Its key stays.
func TestReplaceKeyOfWrongDisk(t *testing.T) {
	p, other := ready(t), ready(t)
	if err := errors.Join(os.Rename(p.path("target"), p.path("away")), os.Rename(other.path("target"), p.path("target"))); err != nil {
		t.Fatal(err)
	}
	if got := p.run(exitFailed, "key", "replace", "--paper-key", filepath.Join(t.TempDir(), "next")); !strings.Contains(got, "contains another target") {
		t.Errorf("got %s", got)
	}
}

// A second theft, before the first replacement has reached all disks, needs another new key.
func TestReplaceKeyAgain(t *testing.T) {
	p, keys := ready(t), t.TempDir()
	for _, name := range []string{"second", "third"} {
		if err := os.Mkdir(p.path(name), 0o700); err != nil {
			t.Fatal(err)
		}
		p.run(exitOK, "target", "add", p.path(name))
	}
	p.write("letter", "dear")
	p.run(exitOK, "backup")
	for _, name := range []string{"second", "third"} { // they miss one replacement, and both
		if err := os.Rename(p.path(name), p.path("away "+name)); err != nil {
			t.Fatal(err)
		}
	}
	p.run(exitOK, "key", "replace", "--paper-key", filepath.Join(keys, "stolen"))
	if err := os.Rename(p.path("away second"), p.path("second")); err != nil {
		t.Fatal(err)
	}
	newest := filepath.Join(keys, "newest")
	p.run(exitOK, "key", "replace", "--paper-key", newest)
	newPerson(t).run(exitWrongKey, "recover", "--yes", "--target", p.path("target"), "--paper-key", filepath.Join(keys, "stolen"))
	if err := os.Rename(p.path("target"), p.path("away target")); err != nil {
		t.Fatal(err)
	}
	p.run(exitOK, "target", "remove", "second") // it may have the next key already
	p.run(exitOK, "key", "replace", "--paper-key", filepath.Join(keys, "cancelled"))
	p.run(exitOK, "key", "replace", "--cancel")
	for _, name := range []string{"target", "third"} {
		if err := os.Rename(p.path("away "+name), p.path(name)); err != nil {
			t.Fatal(err)
		}
	}
	p.run(exitOK, "key", "replace", "--paper-key", newest)
	p.unfinished("")
	for _, name := range []string{"target", "second", "third"} {
		p.recovers("dear", p.path(name), newest)
	}
}

// unfinished compares what "status" and "key" say of an unfinished replacement. "" means that they say nothing.
func (p *person) unfinished(want string) {
	p.t.Helper()
	if want != "" {
		want = "\n\n  ! " + want + "\n    To finish: coffer key replace\n"
	}
	for command, status := range map[string]int{"status": exitFailed, "key": exitOK} { // the service does not run
		got := p.run(status, command)
		if want == "" && strings.Contains(got, "coffer key replace") || !strings.HasSuffix(got, want) {
			p.t.Errorf("coffer %s prints\n%s\nwant at the end\n%s", command, got, want)
		}
	}
}

// A backup runs while the key is replaced. The part that it writes with the old key is erased a day later.
func TestReplaceKeyDuringBackup(t *testing.T) {
	p := ready(t)
	p.write("wiki/page", "dear")
	gate := p.path("gate")
	if err := syscall.Mkfifo(gate, 0o600); err != nil {
		t.Fatal(err)
	}
	p.run(exitOK, "add", p.path("wiki"), "--before", "cat "+gate+"; rm -f "+gate)
	running := p.command("backup", p.path("wiki"))
	if err := running.Start(); err != nil {
		t.Fatal(err)
	}
	open, err := os.OpenFile(gate, os.O_WRONLY, 0) // waits until the backup has opened the target
	if err != nil {
		t.Fatal(err)
	}
	p.run(exitOK, "key", "replace", "--paper-key", filepath.Join(t.TempDir(), "next"))
	if err := errors.Join(open.Close(), running.Wait()); err != nil { // the backup starts again with the new key
		t.Fatal(err)
	}
	if got := repositories(t, p.path("target")); len(got) != 2 {
		t.Fatalf("repositories: %v", got)
	}

	t.Setenv("HOME", p.home)
	m, err := machine.Open(p.path(".config/coffer/coffer.toml"), machine.Options{})
	if err != nil {
		t.Fatal(err)
	}
	target := m.Targets()[0]
	for range 2 { // the second run finds nothing
		if target.NeedsKey() {
			t.Error("the old backups are erased again on the same day")
		}
		yesterday := time.Now().Add(-25 * time.Hour)
		if err := os.Chtimes(p.path(".local/state/coffer/targets/target/replacement.json"), yesterday, yesterday); err != nil {
			t.Fatal(err)
		}
		if !target.NeedsKey() {
			t.Error("the old backups are not erased again")
		}
		if err := target.ReplaceKey(t.Context(), nil); err != nil {
			t.Fatal(err)
		}
	}
	if got := repositories(t, p.path("target")); len(got) != 1 || target.NeedsKey() {
		t.Errorf("repositories: %v", got)
	}
}

// If a replacement fails before it changes a target, coffer says that the new key opens nothing. The owner may have
// printed this key already.
func TestReplaceKeyNotBegun(t *testing.T) {
	p := ready(t)
	p.write("taken", "")
	p.run(exitFailed, "key", "replace", "--paper-key", p.path("..", "no", "folder"))
	p.unfinished("The key is not replaced yet: the old one opens the backups, and the new one opens nothing.")
	p.run(exitOK, "key", "replace", "--paper-key", filepath.Join(t.TempDir(), "next"))
	p.unfinished("")
}

// A replacement can be cancelled until a target has the new key. After a cancellation, the old key opens everything, as
// before.
func TestCancelReplaceKey(t *testing.T) {
	p, keys := ready(t), t.TempDir()
	p.write("letter", "dear")
	p.run(exitOK, "backup")
	p.run(exitFailed, "key", "replace", "--cancel") // nothing has begun

	p.write("taken", "")
	p.run(exitFailed, "key", "replace", "--paper-key", p.path("..", "no", "folder")) // makes a key, and does not use it
	p.run(exitOK, "key", "replace", "--cancel")
	p.unfinished("")

	if err := os.Rename(p.path("target"), p.path("away")); err != nil {
		t.Fatal(err)
	}
	p.run(exitOK, "key", "replace", "--paper-key", filepath.Join(keys, "next"))
	if err := os.Rename(p.path("away"), p.path("target")); err != nil {
		t.Fatal(err)
	}
	p.sees("✓ The old key still opens your backups. The new one opens nothing: destroy its paper.", "key", "replace", "--cancel")
	p.unfinished("")
	p.run(exitOK, "key", "try", "--paper-key", p.home+".key")
	p.write("letter", "hello")
	p.run(exitOK, "backup")
	p.recovers("hello", p.path("target"), p.home+".key")

	p.addSecond()
	if err := os.Rename(p.path("target"), p.path("away")); err != nil {
		t.Fatal(err)
	}
	last := filepath.Join(keys, "last")
	p.run(exitOK, "key", "replace", "--paper-key", last)
	p.run(exitOK, "target", "remove", "second") // its backups stay, and have the new key
	if got := p.run(exitFailed, "key", "replace", "--cancel"); got != "✗ second: it may have the new key already.\n  Finish it: coffer key replace\n" {
		t.Errorf("got %s", got)
	}
	if err := os.Rename(p.path("away"), p.path("target")); err != nil {
		t.Fatal(err)
	}
	p.run(exitOK, "key", "replace")
	p.recovers("hello", p.path("target"), last)
}

// While the only disk is unplugged, the key is replaced twice, and both replacements are cancelled.
func TestCancelTwoReplacements(t *testing.T) {
	p, keys := ready(t), t.TempDir()
	p.write("letter", "dear")
	p.run(exitOK, "backup")
	if err := os.Rename(p.path("target"), p.path("away")); err != nil {
		t.Fatal(err)
	}
	first := filepath.Join(keys, "first")
	p.run(exitOK, "key", "replace", "--paper-key", first)
	p.run(exitOK, "key", "replace", "--paper-key", filepath.Join(keys, "second"))
	for _, key := range []string{first, p.home + ".key"} {
		p.run(exitOK, "key", "replace", "--cancel")
		p.run(exitOK, "key", "try", "--paper-key", key)
	}
	if err := os.Rename(p.path("away"), p.path("target")); err != nil {
		t.Fatal(err)
	}
	p.unfinished("")
	p.recovers("dear", p.path("target"), p.home+".key")
}

// TestCancelRunningReplaceKey cancels a replacement at random moments, while another process runs it. Afterwards, both
// processes agree which key opens everything.
func TestCancelRunningReplaceKey(t *testing.T) {
	p, keys := ready(t), t.TempDir()
	key := p.home + ".key"
	for round := range exhaustive.Rounds(3, 60) {
		text := strings.Repeat("x", round)
		p.write("letter", text)
		p.run(exitOK, "backup")
		next := filepath.Join(keys, fmt.Sprint(round))
		replacing := p.command("key", "replace", "--paper-key", next)
		if err := replacing.Start(); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Duration(rand.Int64N(int64(time.Second))))
		out, err := p.command("key", "replace", "--cancel").CombinedOutput()
		replaced := replacing.Wait() == nil
		t.Logf("round %d: replaced: %v; cancel: %v, %s", round, replaced, err, out)
		if replaced == (err == nil) {
			t.Fatal("the replacement and its cancellation both succeeded, or both failed")
		}
		if replaced {
			key = next
		} else {
			p.run(exitOK, "key", "try", "--paper-key", key)
		}
		p.recovers(text, p.path("target"), key)
	}
}

// The backups at a removed target keep the old key. The command says so, because the owner must keep this key.
func TestReplaceKeyAfterRemovingTarget(t *testing.T) {
	p, next := ready(t), filepath.Join(t.TempDir(), "next")
	p.addSecond()
	p.write("letter", "dear")
	p.run(exitOK, "backup")
	p.run(exitOK, "target", "remove", "second")
	p.sees("! … opens everything. Move it off this machine.\n✓ \"target\" has the new key.\n"+
		"! The old key still opens the backups at \"second\", which this machine no longer uses. Keep it as long as you need them.", "key", "replace", "--paper-key", next)
	p.unfinished("")
	p.recovers("dear", p.path("target"), next)
	p.recovers("dear", p.path("second"), p.home+".key")
	if got := p.run(exitWrongKey, "target", "add", p.path("second")); !strings.Contains(got, "coffer import PLACE --paper-key FILE") {
		t.Errorf("got %s", got)
	}
}

// A disk dies before its old backups are erased. The new disk has the same name, and keeps its backups.
func TestReplaceKeyOfNewDiskWithOldName(t *testing.T) {
	if !testuser.Alone(t, testuser.NotRoot...) {
		return
	}
	p, next := ready(t), filepath.Join(t.TempDir(), "next")
	if err := errors.Join(os.MkdirAll(p.path("old/disk"), 0o700), os.MkdirAll(p.path("new/disk"), 0o700)); err != nil {
		t.Fatal(err)
	}
	p.run(exitOK, "target", "add", p.path("old/disk"))
	p.write("letter", "dear")
	p.run(exitOK, "backup")
	chmod := func(mode os.FileMode) {
		if err := os.Chmod(p.path("old/disk/repo/snapshots"), mode); err != nil {
			t.Fatal(err)
		}
	}
	chmod(0o500)
	p.run(exitFailed, "key", "replace", "--paper-key", next)
	chmod(0o700)
	p.run(exitOK, "target", "remove", "disk")
	p.run(exitOK, "target", "add", p.path("new/disk"))
	p.run(exitOK, "backup") // ends the replacement
	p.run(exitOK, "key", "replace", "--paper-key", next+"2")
	p.recovers("dear", p.path("new/disk"), next+"2")
}

// Two machines share a target, and one replaces its key. The other continues with the new key, and keeps its history.
// It also gives the new key to its own disk.
func TestReplaceKeyOfTwoMachines(t *testing.T) {
	p, next := ready(t), filepath.Join(t.TempDir(), "next")
	p.write("letter", "dear")
	p.run(exitOK, "backup")
	other := newPerson(t)
	other.run(exitOK, "recover", "--yes", "--target", p.path("target"), "--paper-key", p.home+".key")
	if err := os.Mkdir(other.path("own"), 0o700); err != nil {
		t.Fatal(err)
	}
	other.run(exitOK, "target", "add", other.path("own"))
	other.write("letter", "hello")
	other.run(exitOK, "backup")
	p.run(exitOK, "key", "replace", "--paper-key", next)
	other.write("letter", "bye")
	if got := other.run(exitWrongKey, "backup"); !strings.Contains(got, "coffer recover") {
		t.Errorf("got %s", got)
	}
	other.run(exitWrongKey, "recover", "--paper-key", p.home+".key")
	other.sees("\"target\" has a new key, since today ….\n✓ \"target\" has the new key.\n✓ \"own\" has the new key.\n"+
		"✓ This machine no longer needs the old key. …\n✓ Backups continue with the new key.", "recover", "--paper-key", next)
	other.run(exitOK, "backup")
	other.sees("today … 3 B\ntoday … 5 B\ntoday … 4 B", "find", other.path("letter"), "--target", "target")
	for _, place := range []string{p.path("target"), other.path("own")} {
		p.recovers("bye", place, next)
	}
	p.sees("today … 4 B", "find", p.path("letter"))
}

// A machine gives a target another name, and removes and adds another target, while a second machine replaces the key.
// With the new key, the first machine continues its history at both.
func TestReplaceKeyOfRenamedTarget(t *testing.T) {
	p, next := ready(t), filepath.Join(t.TempDir(), "next")
	p.addSecond()
	p.write("letter", "dear")
	p.run(exitOK, "backup")
	other := newPerson(t)
	other.run(exitOK, "recover", "--yes", "--target", p.path("target"), "--paper-key", p.home+".key")
	other.run(exitOK, "key", "replace", "--paper-key", next)

	file := p.path(".config/coffer/coffer.toml")
	settings, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(file, []byte(strings.Replace(string(settings), "name = 'target'", "name = 'renamed'", 1)), 0o600); err != nil {
		t.Fatal(err)
	}
	p.run(exitOK, "target", "remove", "second")
	if got := p.run(exitWrongKey, "backup"); !strings.Contains(got, "coffer recover") {
		t.Errorf("got %s", got)
	}
	p.run(exitOK, "recover", "--paper-key", next)
	p.run(exitOK, "target", "add", p.path("second"))
	p.write("letter", "hello")
	p.run(exitOK, "backup")
	for _, target := range []string{"renamed", "second"} {
		p.sees("today … 5 B\ntoday … 4 B", "find", p.path("letter"), "--target", target)
	}
}

// A lost machine turns up after its key was replaced, and goes on. It has the name of the machine that replaced it. The
// next recovery asks which of them to replace, and does not mix their backups.
func TestRecoverOneOfTwoNamesakes(t *testing.T) {
	old, next := ready(t), filepath.Join(t.TempDir(), "next")
	old.write("letter", "dear")
	old.run(exitOK, "backup")
	heir := newPerson(t)
	heir.run(exitOK, "recover", "--yes", "--target", old.path("target"), "--paper-key", old.home+".key")
	heir.run(exitOK, "key", "replace", "--paper-key", next)
	heir.write("letter", "dear Anna")
	heir.run(exitOK, "backup")
	old.run(exitOK, "recover", "--paper-key", next)
	old.write("letter", "dea")
	old.run(exitOK, "backup")

	third := newPerson(t)
	x := third.types("recover", "--target", old.path("target"), "--paper-key", next)
	x.Sees("press Enter:")
	x.Types("")
	x.Sees("Which machine does this one replace?\n  1  …, last saved today …: … in ~\n  2  …, last saved today …: … in ~\n>")
	x.Types("2")
	x.Sees("[Y/n]")
	x.Types("y")
	x.Ends(exitOK)
	third.sees("today … 9 B\ntoday … 4 B", "find", third.path("letter"))

	third.write("letter", "dear Anna,")
	third.run(exitOK, "backup")
	fourth := newPerson(t) // the second machine is not listed any more, because the third one has taken over its backups
	x = fourth.types("recover", "--no-files", "--target", old.path("target"), "--paper-key", next)
	x.Sees("press Enter:")
	x.Types("")
	x.Sees("Which machine does this one replace?\n  1  …\n  2  …\n>")
	x.Types("1")
	x.Ends(exitOK)
	fourth.sees("today … 10 B\ntoday … 9 B\ntoday … 4 B", "find", fourth.path("letter"))
}

// Four machines have the same name and the same two targets. At both targets, each machine sees its own history. With
// --from, it can choose another machine.
func TestNamesakes(t *testing.T) {
	host, err := os.Hostname()
	if err != nil {
		t.Fatal(err)
	}
	first := ready(t)
	if err := os.Mkdir(first.path("second"), 0o700); err != nil {
		t.Fatal(err)
	}
	first.run(exitOK, "target", "add", first.path("second"))
	first.write("letter", "1")
	first.run(exitOK, "backup")
	recovered := func() *person {
		p := newPerson(t)
		p.run(exitOK, "recover", "--yes", "--target", first.path("target"), "--paper-key", first.home+".key")
		return p
	}
	heir, other := recovered(), recovered()
	heir.write("letter", "22")
	heir.run(exitOK, "backup")
	other.write("letter", "333")
	other.run(exitOK, "backup")
	first.write("letter", "4444")
	first.run(exitOK, "backup")
	last := recovered() // replaces the first
	if got := last.run(exitNoBackups, "history", "--from", "nobody"); !strings.Contains(got, "There are backups of "+host) {
		t.Errorf("history of an unknown machine: %s", got)
	}
	for _, target := range []string{"target", "second"} {
		last.sees("today … 4 B\ntoday … 1 B", "find", last.path("letter"), "--target", target)
		got := last.run(exitUsage, "find", last.path("letter"), "--target", target, "--from", host)
		names := regexp.MustCompile(`--from '(.+)', last saved today`).FindAllStringSubmatch(got, -1)
		if len(names) != 2 {
			t.Fatalf("got %s", got)
		}
		last.sees("today … 3 B\ntoday … 1 B", "find", last.path("letter"), "--from", names[0][1])
		last.sees("today … 2 B\ntoday … 1 B", "find", last.path("letter"), "--from", names[1][1])
	}
}

// Two machines replace the key of their target at the same moment. Then one machine takes the key of the other.
func TestReplaceKeyTwiceAtOnce(t *testing.T) {
	p, keys := ready(t), t.TempDir()
	p.write("letter", "dear")
	p.run(exitOK, "backup")
	other := newPerson(t)
	other.run(exitOK, "recover", "--yes", "--target", p.path("target"), "--paper-key", p.home+".key")
	both := []*person{p, other}
	var running []*exec.Cmd
	for i, x := range both {
		cmd := x.command("key", "replace", "--paper-key", filepath.Join(keys, fmt.Sprint(i)))
		if err := cmd.Start(); err != nil {
			t.Fatal(err)
		}
		running = append(running, cmd)
	}
	winner := -1
	for i, cmd := range running {
		if cmd.Wait() == nil {
			winner = i
		}
	}
	if winner < 0 {
		t.Fatal("neither machine replaced the key")
	}
	key := filepath.Join(keys, fmt.Sprint(winner))
	both[1-winner].run(exitOK, "recover", "--paper-key", key)
	for i, x := range both {
		x.write("letter", fmt.Sprint("from ", i))
		x.run(exitOK, "backup")
		p.recovers(fmt.Sprint("from ", i), p.path("target"), key)
	}
	if got := repositories(t, p.path("target")); len(got) != 1 {
		t.Errorf("repositories: %v", got)
	}
}

// Two machines share two targets, and replace the key at the same time. Each machine reaches a different target first.
// The owner enters one of the two new keys on the other machine. All targets get this key.
func TestReplaceKeyOfTwoMachinesAtOnce(t *testing.T) {
	p, keys := ready(t), t.TempDir()
	p.addSecond()
	p.write("letter", "dear")
	p.run(exitOK, "backup")
	other := newPerson(t)
	other.run(exitOK, "recover", "--yes", "--target", p.path("target"), "--paper-key", p.home+".key")
	other.run(exitOK, "backup")
	first, second := filepath.Join(keys, "first"), filepath.Join(keys, "second")
	for _, x := range []struct {
		p            *person
		without, key string
	}{{p, "second", first}, {other, "target", second}} { // an unplugged disk decides who is first
		if err := os.Rename(p.path(x.without), p.path("away")); err != nil {
			t.Fatal(err)
		}
		x.p.run(exitOK, "key", "replace", "--paper-key", x.key)
		if err := os.Rename(p.path("away"), p.path(x.without)); err != nil {
			t.Fatal(err)
		}
	}
	if got := other.run(exitWrongKey, "key", "replace"); !strings.Contains(got, "coffer recover") {
		t.Errorf("got %s", got)
	}
	other.write("letter", "hello")
	other.run(exitOK, "recover", "--paper-key", first)
	other.run(exitOK, "backup")
	p.run(exitOK, "key", "replace")
	for _, x := range []*person{p, other} {
		x.unfinished("")
		x.run(exitOK, "check")
	}
	for _, target := range []string{"target", "second"} {
		p.recovers("hello", p.path(target), first)
		if got := repositories(t, p.path(target)); len(got) != 1 {
			t.Errorf("repositories: %v", got)
		}
	}
}

// thief has the key of a person, and can write to the target.
type thief struct {
	t      *testing.T
	stolen seal.Key
	target upstream.Bucket
}

func newThief(p *person) thief {
	p.t.Helper()
	paper, err := os.ReadFile(p.home + ".key")
	if err != nil {
		p.t.Fatal(err)
	}
	stolen, err := keyring.ParsePaper(string(paper))
	if err != nil {
		p.t.Fatal(err)
	}
	b, err := folder.Open(p.path("target"))
	if err != nil {
		p.t.Fatal(err)
	}
	p.t.Cleanup(func() { b.Close() })
	return thief{p.t, stolen, b}
}

func (x thief) profile() keyring.Profile {
	x.t.Helper()
	p, err := keyring.LoadProfile(x.t.Context(), x.target)
	if err != nil {
		x.t.Fatal(err)
	}
	return p
}

func (x thief) replaceProfile(p keyring.Profile) {
	x.t.Helper()
	if err := keyring.RestoreProfile(x.t.Context(), x.target, p); err != nil {
		x.t.Fatal(err)
	}
}

// forge describes an empty repository that the stolen key opens.
func (x thief) forge() keyring.Profile {
	x.t.Helper()
	forged := x.profile().Successor(x.stolen, time.Now().Add(time.Hour))
	x.replaceProfile(forged)
	return forged
}

// A thief has the old key and can write to the target. The machine still has the old key, because one disk is
// unplugged. The thief changes coffer.json at the target so that it describes a repository with the old key. The
// machine must not write backups to this repository.
func TestThiefBringsOldKeyBack(t *testing.T) {
	p, next := ready(t), filepath.Join(t.TempDir(), "next")
	p.write("letter", "dear")
	p.addSecond()
	p.run(exitOK, "backup")
	if err := os.Rename(p.path("second"), p.path("away")); err != nil {
		t.Fatal(err)
	}
	x := newThief(p)
	old := x.profile()
	p.run(exitOK, "key", "replace", "--paper-key", next)
	forged := x.forge()
	p.write("letter", "secret")
	if got := p.run(exitWrongKey, "backup"); !strings.Contains(got, "have a new key") {
		t.Errorf("got %s", got)
	}
	if _, err := os.Stat(p.path("target/repo", forged.Folder())); err == nil {
		t.Error("the backup went to the thief's repository")
	}
	p.run(exitWrongKey, "check", "--target", "target")
	p.run(exitOK, "check", "--target", "target", "--repair")
	if err := os.Rename(p.path("away"), p.path("second")); err != nil {
		t.Fatal(err)
	}
	p.run(exitOK, "backup")
	p.recovers("secret", p.path("target"), next)

	x.replaceProfile(old)
	p.write("letter", "secret again")
	p.run(exitOK, "backup")
	p.recovers("secret again", p.path("target"), next)
}

// Before the owner replaces the key, a thief changes coffer.json at the target so that it describes an empty
// repository. No backup may be lost.
func TestThiefChangesTargetFirst(t *testing.T) {
	p, next := ready(t), filepath.Join(t.TempDir(), "next")
	p.write("letter", "dear")
	p.run(exitOK, "backup")
	newThief(p).forge()
	p.run(exitWrongKey, "key", "replace", "--paper-key", next)
	p.run(exitOK, "check", "--repair")
	p.run(exitOK, "key", "replace")
	p.recovers("dear", p.path("target"), next)
}

// A machine loses its key file before another machine replaces the key. "coffer recover" gives it the new key.
func TestReplaceKeyWhileLocked(t *testing.T) {
	p, next := ready(t), filepath.Join(t.TempDir(), "next")
	p.write("letter", "dear")
	p.run(exitOK, "backup")
	other := newPerson(t)
	other.run(exitOK, "recover", "--yes", "--target", p.path("target"), "--paper-key", p.home+".key")
	if err := os.Remove(other.path(".local/state/coffer/backup.key")); err != nil {
		t.Fatal(err)
	}
	p.run(exitOK, "key", "replace", "--paper-key", next)
	other.run(exitOK, "recover", "--paper-key", next)
	other.write("letter", "hello")
	other.run(exitOK, "backup")
	p.recovers("hello", p.path("target"), next)
}

// A cloud drive lists a backup of another machine late. The backup is there after the key was replaced, and the old key
// opens nothing any more.
func TestReplaceKeyOfDrive(t *testing.T) {
	p, next := newPerson(t), filepath.Join(t.TempDir(), "next")
	old := filepath.Join(t.TempDir(), "old")
	p.env = []string{"RCLONE_CONFIG_DISK_TYPE=local"}
	place, drive := p.path("drive"), "rclone:disk:"+p.path("drive")
	p.write("letter", "dear")
	p.run(exitOK, "setup", "--yes", "--target", drive, "--paper-key", old)
	p.run(exitOK, "backup")
	other := p.successor()
	other.run(exitOK, "recover", "--yes", "--target", drive, "--paper-key", old)
	before := filesIn(t, place)
	other.write("letter", "late")
	other.run(exitOK, "backup")
	hidden := make(map[string]string)
	for file := range filesIn(t, place) {
		if !before[file] {
			hidden[file] = filepath.Join(t.TempDir(), "hidden")
			if err := os.Rename(file, hidden[file]); err != nil {
				t.Fatal(err)
			}
		}
	}
	p.sees("! A thief may still reach \"drive\", and delete your backups. End the access of the stolen machine there first.\n"+
		"! … opens everything. Move it off this machine.\n✓ \"drive\" has the new key. The old backups there are erased tomorrow, because the drive may list new backups late.",
		"key", "replace", "--paper-key", next)
	if made, err := filepath.Glob(filepath.Join(place, "repo/*/packs/*/folder")); err != nil || len(made) != 256 {
		t.Errorf("%d folders were created before the first write, want 256; %v", len(made), err)
	}
	p.recovers("dear", drive, next)
	for file, at := range hidden {
		if err := os.Rename(at, file); err != nil {
			t.Fatal(err)
		}
	}
	p.run(exitOK, "key", "replace")
	if got := repositories(t, place); len(got) != 2 {
		t.Errorf("the old repository was erased too early: %v", got)
	}
	yesterday := time.Now().Add(-25 * time.Hour)
	if err := os.Chtimes(p.path(".local/state/coffer/targets/drive/replacement.json"), yesterday, yesterday); err != nil {
		t.Fatal(err)
	}
	p.run(exitOK, "key", "replace") // copies the late backup
	p.sees("This finishes …\n✓ \"drive\" has the new key.\n✓ This machine no longer needs the old key. …", "key", "replace")
	if got := repositories(t, place); len(got) != 1 {
		t.Errorf("not erased: %v", got)
	}
	p.recovers("late", drive, next)
}

// The key of a cloud drive is replaced twice on one day. A backup that was listed late is there afterwards, and the old
// keys open nothing any more.
func TestReplaceKeyOfDriveTwice(t *testing.T) {
	p, keys := newPerson(t), t.TempDir()
	p.env = []string{"RCLONE_CONFIG_DISK_TYPE=local"}
	place, drive := p.path("drive"), "rclone:disk:"+p.path("drive")
	p.write("letter", "dear")
	p.run(exitOK, "setup", "--yes", "--target", drive, "--paper-key", filepath.Join(keys, "0"))
	p.run(exitOK, "backup")
	other := p.successor()
	other.run(exitOK, "recover", "--yes", "--target", drive, "--paper-key", filepath.Join(keys, "0"))
	before := filesIn(t, place)
	other.write("letter", "late")
	other.run(exitOK, "backup")
	hidden := make(map[string]string)
	for file := range filesIn(t, place) {
		if !before[file] {
			hidden[file] = filepath.Join(t.TempDir(), "hidden")
			if err := os.Rename(file, hidden[file]); err != nil {
				t.Fatal(err)
			}
		}
	}
	p.run(exitOK, "key", "replace", "--paper-key", filepath.Join(keys, "1"))
	for file, at := range hidden {
		if err := os.Rename(at, file); err != nil {
			t.Fatal(err)
		}
	}
	p.run(exitOK, "key", "replace", "--paper-key", filepath.Join(keys, "2"))
	yesterday := time.Now().Add(-25 * time.Hour)
	if err := os.Chtimes(p.path(".local/state/coffer/targets/drive/replacement.json"), yesterday, yesterday); err != nil {
		t.Fatal(err)
	}
	for range 2 { // the first run copies the late backup
		if _, done := keyring.PendingKey(p.path(".local/state/coffer")); done == nil {
			p.run(exitOK, "key", "replace")
		}
	}
	if got := repositories(t, place); len(got) != 1 {
		t.Errorf("not erased: %v", got)
	}
	p.recovers("late", drive, filepath.Join(keys, "2"))
}

// A replacement fails in the middle, and the owner begins again with another key. The first copy does not stay on the
// disk.
func TestReplaceKeyAfterFailure(t *testing.T) {
	p, keys := ready(t), t.TempDir()
	p.write("letter", "dear")
	p.run(exitOK, "backup")
	before := filesIn(t, p.path("target/repo/packs"))
	p.write("letter", "hello")
	p.run(exitOK, "backup")
	away := make(map[string]string)
	for file := range filesIn(t, p.path("target/repo/packs")) {
		if !before[file] {
			away[file] = filepath.Join(t.TempDir(), "pack")
			if err := os.Rename(file, away[file]); err != nil {
				t.Fatal(err)
			}
		}
	}
	p.run(exitDamaged, "key", "replace", "--paper-key", filepath.Join(keys, "1"))
	for file, at := range away {
		if err := os.Rename(at, file); err != nil {
			t.Fatal(err)
		}
	}
	p.run(exitOK, "key", "replace", "--paper-key", filepath.Join(keys, "2"))
	if got := repositories(t, p.path("target")); len(got) != 1 {
		t.Errorf("repositories: %v", got)
	}
	p.recovers("hello", p.path("target"), filepath.Join(keys, "2"))
}

// filesIn returns the files of a folder and of those below it.
func filesIn(t *testing.T, dir string) map[string]bool {
	t.Helper()
	all := make(map[string]bool)
	err := filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
		if err == nil && d.Type().IsRegular() {
			all[path] = true
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return all
}

// The status says which disk to plug in.
func TestReplaceKeyOfUnpluggedDisk(t *testing.T) {
	p, disk, next := ready(t), testuser.PlugIn(t, "Backup"), filepath.Join(t.TempDir(), "next")
	p.run(exitOK, "target", "add", disk.Path)
	p.write("letter", "dear")
	p.run(exitOK, "backup")
	disk.Unplug()
	p.run(exitOK, "key", "replace", "--paper-key", next)
	const todo = "the old one still opens the backups at \"Backup\".\n    Plug in \"Backup\", and type: coffer key replace\n"
	if got := p.run(exitFailed, "status"); !strings.Contains(got, todo) {
		t.Errorf("got %s", got)
	}
	disk.PlugIn()
	p.run(exitOK, "key", "replace")
	p.unfinished("")
	p.recovers("dear", disk.Path, next)
}

// A target with buckets of the S3 endpoint keeps its key. If there is no other target, coffer makes no new key.
func TestReplaceKeyOfBuckets(t *testing.T) {
	p, next := ready(t), filepath.Join(t.TempDir(), "next")
	p.write("target/s3/object=", "sealed")
	if got := p.run(exitFailed, "key", "replace", "--paper-key", next); !strings.Contains(got, "Copy the buckets to another place") {
		t.Errorf("got %s", got)
	}
	if _, err := os.Stat(next); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("a new paper key was written: %v", err)
	}
	p.unfinished("")
}

// A disk that has no room for two repositories keeps its backups, and backups go on.
func TestReplaceKeyOnFullDisk(t *testing.T) {
	disk, p, next := testuser.PlugIn(t, "Small").Path, newPerson(t), filepath.Join(t.TempDir(), "next")
	old := p.home + ".key"
	t.Cleanup(func() { os.Remove(old) })
	large := make([]byte, 20<<20)
	_, _ = rand.NewChaCha8([32]byte{}).Read(large) // never fails
	p.write("large", string(large))
	p.write("letter", "dear")
	p.run(exitOK, "setup", "--yes", "--target", disk, "--paper-key", old)
	p.run(exitOK, "backup")
	if got := p.run(exitFailed, "key", "replace", "--paper-key", next); !strings.Contains(got, "no room for a copy") {
		t.Errorf("got %s", got)
	}
	p.write("letter", "hello")
	p.run(exitOK, "backup")
	p.recovers("hello", disk, old)
	var all []machine.Changed
	if err := errors.Join(os.Remove(p.path("large")), json.Unmarshal([]byte(p.run(exitOK, "history", "--json")), &all)); err != nil {
		t.Fatal(err)
	}
	p.run(exitOK, "backup")
	p.run(exitOK, "forget", "--now", all[0].ID, all[1].ID)
	p.run(exitOK, "key", "replace")
	p.recovers("hello", disk, next)
}

// TestKillReplaceKey kills a replacement at random moments, while backups go on. After each kill, one of the keys
// recovers the newest backup.
func TestKillReplaceKey(t *testing.T) {
	for name, place := range map[string]func(*testing.T, *person) string{
		"folder": func(_ *testing.T, p *person) string { return p.path("target") },
		"bucket": func(t *testing.T, p *person) string {
			m := testminio.Start(t)
			p.env = []string{"AWS_ACCESS_KEY_ID=" + m.Access, "AWS_SECRET_ACCESS_KEY=" + m.Secret}
			return m.Endpoint + "/replace"
		},
		"server": func(t *testing.T, p *person) string {
			s := testssh.Start(t)
			if err := errors.Join(os.Mkdir(p.path(".ssh"), 0o700), os.Symlink(s.Config, p.path(".ssh", "config"))); err != nil {
				t.Fatal(err)
			}
			return "sftp://" + s.Address + p.path("target")
		},
	} {
		t.Run(name, func(t *testing.T) {
			p := newPerson(t)
			if err := os.Mkdir(p.path("target"), 0o755); err != nil {
				t.Fatal(err)
			}
			target, keys := place(t, p), t.TempDir()
			old, next := filepath.Join(keys, "old"), filepath.Join(keys, "next")
			p.run(exitOK, "setup", "--yes", "--target", target, "--paper-key", old)
			for i := range 5 {
				p.write("letter", strings.Repeat("x", i))
				p.run(exitOK, "backup")
			}
			before := "xxxx"
			for round := range exhaustive.Rounds(2, 60) {
				cmd := p.command("key", "replace", "--paper-key", next)
				if err := cmd.Start(); err != nil {
					t.Fatal(err)
				}
				text := strings.Repeat("y", round)
				p.write("letter", text)
				saved := p.command("backup")
				if err := saved.Start(); err != nil {
					t.Fatal(err)
				}
				time.Sleep(time.Duration(rand.Int64N(int64(time.Second))))
				_ = cmd.Process.Kill()
				_ = cmd.Wait()
				if err := saved.Wait(); err != nil {
					t.Fatalf("round %d: the backup failed: %v", round, err)
				}
				found := p.successor()
				opened := ""
				for _, key := range []string{old, next} {
					if out, err := found.command("recover", "--yes", "--target", target, "--paper-key", key).CombinedOutput(); err == nil {
						opened = filepath.Base(key)
						break
					} else {
						t.Logf("round %d: %s: %s", round, filepath.Base(key), out)
					}
				}
				// If the backup ended just before the switch to the new key, only the next run copies it. Until then,
				// the letter has its old text.
				if got, err := os.ReadFile(found.path("letter")); err != nil || string(got) != text && string(got) != before {
					t.Fatalf("round %d: the key %q recovers %q, %v", round, opened, got, err)
				}
				_, notWritten := os.Stat(next)
				_, notReplacing := keyring.PendingKey(p.path(".local/state/coffer"))
				if notWritten != nil || notReplacing == nil { // the kill interrupted the replacement
					p.run(exitOK, "key", "replace", "--paper-key", next)
				}
				p.recovers(text, target, next)
				p.run(exitOK, "check")
				before, old, next = text, next, filepath.Join(keys, fmt.Sprint("key", round))
			}
		})
	}
}

// TestReplaceKeyInVault replaces a key behind a password: the old card stops working.
func TestReplaceKeyInVault(t *testing.T) {
	v, disk, c := testvault.New(t, 3), t.TempDir(), newComputer(t)
	card := c.setUp(v, disk)
	password := c.write("new", "another-horse-and-a-stapler")
	c.coffer(exitFailed, "key", "replace", "--password-file", password) // needs an invitation
	var answer keyReplaced
	if err := json.Unmarshal([]byte(c.coffer(exitOK, "key", "replace", "--json", "--password-file", password, "--vault", c.write("invitation", v.Invite()))), &answer); err != nil || answer.Card == "" {
		t.Fatalf("%+v, %v", answer, err)
	}
	c.coffer(exitOK, "password", "--try", "--password-file", password)
	thief := newComputer(t)
	thief.coffer(exitWrongKey, "recover", "--yes", "--card", thief.write("card", card), "--password-file", thief.write("password", vaultPassword))
	found := newComputer(t)
	found.coffer(exitOK, "recover", "--yes", "--target", disk, "--password-file", found.write("password", "another-horse-and-a-stapler"))
	found.hasCake()
}

// TestReplaceKeyWithoutVault replaces a key while the vault does not answer. A paper key protects the new one. The old
// password stops working when the vault is back.
func TestReplaceKeyWithoutVault(t *testing.T) {
	v, disk, c := testvault.New(t, 3), t.TempDir(), newComputer(t)
	card := c.setUp(v, disk)
	for _, s := range v.Servers {
		s.Down.Store(true)
	}
	c.coffer(exitNoVault, "key", "replace", "--password-file", c.write("new", "another-horse-and-a-stapler"))
	paper := filepath.Join(t.TempDir(), "paper")
	if got := c.coffer(exitOK, "key", "replace", "--paper-key", paper); !strings.Contains(got, "The vault does not answer") {
		t.Errorf("got %s", got)
	}
	for _, s := range v.Servers {
		s.Down.Store(false)
	}
	found := newComputer(t)
	found.coffer(exitOK, "recover", "--yes", "--target", disk, "--paper-key", paper)
	found.hasCake()
	if got := c.coffer(exitOK, "key", "replace"); !strings.Contains(got, "no longer needs the old key") {
		t.Errorf("got %s", got)
	}
	thief := newComputer(t)
	thief.coffer(exitWrongKey, "recover", "--yes", "--card", thief.write("card", card), "--password-file", thief.write("password", vaultPassword))
}

// TestCancelReplaceKeyInVault: after a cancelled replacement, the old card and password still work.
func TestCancelReplaceKeyInVault(t *testing.T) {
	v, place, c := testvault.New(t, 3), t.TempDir(), newComputer(t)
	disk, away := filepath.Join(place, "disk"), filepath.Join(place, "away")
	if err := os.Mkdir(disk, 0o700); err != nil {
		t.Fatal(err)
	}
	card := c.setUp(v, disk)
	if err := os.Rename(disk, away); err != nil {
		t.Fatal(err)
	}
	var answer keyReplaced
	out := c.coffer(exitOK, "key", "replace", "--json", "--password-file", c.write("new", "another-horse-and-a-stapler"), "--vault", c.write("invitation", v.Invite()))
	if err := json.Unmarshal([]byte(out), &answer); err != nil || answer.Card == "" {
		t.Fatalf("%s, %v", out, err)
	}
	if err := os.Rename(away, disk); err != nil {
		t.Fatal(err)
	}
	c.coffer(exitOK, "key", "replace", "--cancel")
	found := newComputer(t)
	found.coffer(exitWrongKey, "recover", "--yes", "--card", found.write("card", answer.Card), "--password-file", filepath.Join(c.home, "new"))
	found.coffer(exitOK, "recover", "--yes", "--target", disk, "--card", found.write("card", card), "--password-file", found.write("password", vaultPassword))
	found.hasCake()
	c.coffer(exitOK, "password", "--card")
}

// TestInterruptKeyReplace interrupts a replacement before the new key is in use. The command must not show a new card
// yet. When it runs again, it continues.
func TestInterruptKeyReplace(t *testing.T) {
	v, c := testvault.New(t, 3), newComputer(t)
	c.coffer(exitOK, "setup", "--target", t.TempDir(), "--folder", c.home, "--vault", c.write("invitation", v.Invite()),
		"--password-file", c.write("password", vaultPassword), "--paper-key", filepath.Join(t.TempDir(), "key"))
	p := &person{t: t, home: c.home}
	begin := func(args ...string) *testuser.Terminal {
		s := p.types(append([]string{"key", "replace"}, args...)...)
		s.Reads(`It may be the old password\.`)
		for _, question := range []string{"New password: ", "Again: "} {
			s.Reads(question)
			s.Types(vaultPassword)
		}
		s.Reads("w to show it for writing down: ")
		return s
	}
	s := begin("--vault", c.write("invitation", v.Invite()))
	s.Interrupts()
	s.Reads("! The key is not replaced yet: the old one opens the backups, and the new one opens nothing")
	s.Reads("To finish: coffer key replace")
	s.Reads("To keep the old key: coffer key replace --cancel")
	s.Ends(exitInterrupted)
	if strings.Contains(s.Text(), "Your card") {
		t.Errorf("the output shows a card that opens nothing: %s", s.Text())
	}
	s = begin()
	s.Types("w")
	var lines [5]string
	for i := 1; i <= 4; i++ {
		lines[i] = s.Reads(paperLine.String())[2]
	}
	n, err := strconv.Atoi(s.Reads(`Type line (\d) from the paper: `)[1])
	if err != nil {
		t.Fatal(err)
	}
	s.Types(lines[n])
	s.Reads("✓ Your card: ")
	s.Ends(exitOK)
}
