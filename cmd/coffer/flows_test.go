package main

import (
	"encoding/binary"
	"encoding/json"
	"errors"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"
	"unicode/utf16"

	"coffer/app"
	"coffer/backup"
	"coffer/backup/report"
	"coffer/internal/config"
	"coffer/machine"
	"coffer/machine/catalog"
	"coffer/test/need"
	"coffer/test/testfiles"
	"coffer/test/testsqlite"
	"coffer/test/testssh"
	"coffer/test/testuser"
)

// TestDiskAndPaperKey sets a machine up with a USB disk. Then a new machine recovers with the same disk and the paper
// key.
func TestDiskAndPaperKey(t *testing.T) {
	disk := testuser.PlugIn(t, "Backup")
	anna := newTestUser(t)
	anna.write("Recipes/cake.md", "butter")

	s := anna.startTerminal("setup")
	s.Converse("1  All my files", "1")
	s.ExpectMatch(`Your home folder will be backed up: \d+ B, without caches and trash\.`)
	s.Expect(titleTarget)
	number := s.ExpectMatch(`(\d)  Backup  \(\d+ MB free\)`)[1]
	s.Expect("Online storage (S3 bucket)\n… A NAS or server (SSH)\n… A cloud drive (rclone)\n… A folder\nb Back\n>")
	s.SendLine(number)
	s.Expect("Make your recovery sheet")
	lines := append([]string{""}, s.WriteSheet()...)
	s.Expect("no systemd")
	s.ExpectExit(exitIncomplete)
	anna.wantTranscript(`✓ ~ is backed up to "Backup": … files, … new or changed.`, "backup")
	if settings, err := os.ReadFile(anna.path(".config/coffer/coffer.toml")); err != nil || !strings.Contains(string(settings), "disk = ") || strings.Contains(string(settings), disk.Path) {
		t.Errorf("the settings name a path, not the disk: %s, %v", settings, err)
	}

	other := newTestUser(t)
	other.write("Recipes/cake.md", "margarine")
	s = other.startTerminal("recover")
	s.ExpectMatch(`Found backups of ".+" on "Backup"\.`)
	s.ExpectMatch(`How can you open the backups(?s:.*)> `)
	s.SendLine(lines[1])
	s.ExpectMatch(`Line 2: `)
	s.SendLine(lines[3])
	s.ExpectMatch(`✗ Line 2 has a typing mistake\.(?s:.*)Line 2: `)
	s.SendLine(lines[2])
	s.ExpectMatch(`Line 3: `)
	s.SendLine(lines[3])
	s.ExpectMatch(`Line 4: `)
	s.SendLine(lines[4])
	s.Converse(titleWasStolen, "n")
	s.ExpectMatch(`The backup has \d+ files \(.+\), last saved today \d\d:\d\d\.(?s:.*)> `)
	s.SendLine("ja")
	s.ExpectMatch(`This is not in the list(?s:.*)> `)
	s.SendLine("y")
	s.ExpectMatch(`✓ Your files are back\.`)
	s.ExpectMatch(`~/Replaced contains 1 file that differed\.`)
	s.ExpectMatch(`Restart your browser and other programs so that they use`)
	s.ExpectExit(exitOK)
	if got, err := os.ReadFile(other.path("Recipes/cake.md")); err != nil || string(got) != "butter" {
		t.Errorf("got %q, %v", got, err)
	}
	other.wantTranscript("~/Recipes/cake.md 1 version, last today …", "find", "CAKE")

	disk.Unplug()
	if got := other.run(exitTemporary, "backup"); got != "✗ ~ is not backed up to \"Backup\": the disk is not plugged in.\n  Plug the disk in and try again.\n  "+report.KeepUnpluggedAdvice+"\n" {
		t.Errorf("backup without the disk: %s", got)
	}
	const offline = "✗ The backups are on \"Backup\", not plugged in.\n  Plug the disk in and try again.\n  " + report.KeepUnpluggedAdvice + "\n"
	other.wantTranscript("These files are on \"Backup\", not plugged in.\n~/Recipes/cake.md 1 version, last today …", "find", "cake")
	for _, args := range [][]string{{"history"}, {"restore", other.path("Recipes/cake.md")}} {
		if got := other.run(exitTemporary, args...); got != offline {
			t.Errorf("%v without the disk: %s", args, got)
		}
	}
	other.wantOutput(`Nothing was deleted from "Backup" because it is not plugged in.`, exitTemporary, "forget", "--old-key", "--yes")
	other.wantOutput(`"Backup" was not checked because it is not plugged in.`, exitTemporary, "check")
}

// The target with the newest backup may have few backups. The others must not seem lost.
func TestHistoryReportsTargetWithMoreBackups(t *testing.T) {
	need.Slow(t)
	p := newSetUpUser(t)
	p.saveLetter("dear")
	p.saveLetter("hello")
	p.addSecondTarget()
	p.run(exitOK, "target", "remove", "target")
	p.saveLetter("goodbye")
	p.run(exitOK, "target", "add", p.path("target"))
	p.wantOutput(`There are more on "target": coffer history --target target`, exitOK, "history")
}

// newSetUpUser sets a person up without questions.
func newSetUpUser(t *testing.T) *testUser {
	t.Helper()
	p := newTestUser(t)
	p.write("target/.keep", "")
	if err := os.Remove(p.path("target/.keep")); err != nil {
		t.Fatal(err)
	}
	p.run(exitOK, "setup", "--yes", "--target", p.path("target"), "--paper-key", p.path("..", filepath.Base(p.home)+".key"))
	t.Cleanup(func() { os.Remove(p.home + ".key") })
	return p
}

// addSecondTarget adds the folder "second" as another target.
func (p *testUser) addSecondTarget() {
	p.t.Helper()
	if err := os.Mkdir(p.path("second"), 0o700); err != nil {
		p.t.Fatal(err)
	}
	p.run(exitOK, "target", "add", p.path("second"))
}

// A command that changes settings names their file, unless it is the usual one.
func TestUnusualSettings(t *testing.T) {
	p := newTestUser(t)
	p.env = []string{"COFFER_CONFIG=" + p.path("other.toml")}
	for _, args := range [][]string{{"setup", "--yes", "--target", t.TempDir(), "--paper-key", filepath.Join(t.TempDir(), "key")}, {"exclude", "*.iso"}, {"backup"}, {"off", "--yes"}} {
		if got := p.run(exitOK, args...); strings.HasSuffix(got, "  Changed ~/other.toml.\n") == (args[0] == "backup") {
			t.Errorf("coffer %s prints\n%s", args[0], got)
		}
	}
}

// Comments and order survive commands, and a recovery from the second target.
func TestCommentsInSettings(t *testing.T) {
	need.Slow(t)
	const file = ".config/coffer/coffer.toml"
	p := newSetUpUser(t)
	p.Append(file, "\n[log] # mine\nlevel = \"warn\"\n\n[keep]\nall = true\n")
	p.addSecondTarget()
	p.run(exitOK, "exclude", "*.iso")
	p.run(exitOK, "backup")

	next := newTestUser(t)
	next.run(exitOK, "recover", "--yes", "--target", p.path("second"), "--paper-key", p.home+".key")
	if got := next.Read(file); got != p.Read(file) || !strings.Contains(got, "[log] # mine") {
		t.Errorf("%s\nbecame\n%s", p.Read(file), got)
	}
}

// A target on the disk of the files is allowed, with a warning. A symlink does not hide it, and another disk gets none.
func TestSameDisk(t *testing.T) {
	need.Slow(t)
	p, other := newTestUser(t), testuser.PlugIn(t, "Backup")
	if err := os.Symlink(t.TempDir(), filepath.Join(other.Path, "link")); err != nil {
		t.Fatal(err)
	}
	for _, tt := range []struct {
		warnings int
		args     []string
	}{
		{1, []string{"setup", "--yes", "--target", t.TempDir(), "--paper-key", filepath.Join(t.TempDir(), "key")}},
		{0, []string{"target", "add", other.Path}},
		{1, []string{"status"}},
		{1, []string{"target", "add", filepath.Join(other.Path, "link")}},
		{2, []string{"status", "--full"}},
	} {
		out, err := p.command(tt.args...).CombinedOutput()
		if strings.Count(string(out), "is on the same disk as ~,") != tt.warnings || err != nil && tt.args[0] != "status" { // no service runs
			t.Errorf("coffer %v: %v, want %d warnings:\n%s", tt.args, err, tt.warnings, out)
		}
	}
}

// A new target that is smaller than the files gets a warning, and the list of disks marks it.
func TestSmallTarget(t *testing.T) {
	p, disk := newTestUser(t), testuser.PlugIn(t, "Small")

	// The folder is hidden, because coffer would otherwise find it and refuse to add the same disk again.
	testuser.Shell(t, p.home, "truncate -s 200000000 film; mkdir "+disk.Path+"/.first")
	const warning = ` has \d+ MB free, but your files take 200 MB, so they may not fit`
	s := p.startTerminal("setup", "--target", disk.Path+"/.first", "--paper-key", filepath.Join(t.TempDir(), "key"))
	s.ExpectMatch(`"Small"` + warning)
	s.ExpectExit(exitOK)
	s = p.startTerminal("target", "add")
	s.SendLine(s.ExpectMatch(`(\d)  Small  \(\d+ MB free, too small\)`)[1])
	s.ExpectMatch(`"Small 2"` + warning)
	s.ExpectExit(exitOK)
	p.run(exitOK, "exclude", "film")
	testuser.Shell(t, disk.Path, "mkdir third")
	if got := p.run(exitOK, "target", "add", disk.Path+"/third"); strings.Contains(got, "may not fit") {
		t.Error(got)
	}
}

// A machine whose key file is damaged says how to get the key back.
func TestDamagedKeyFile(t *testing.T) {
	p := newSetUpUser(t)
	p.write(".local/state/coffer/backup.key", "")
	if got := p.run(exitFailed, "backup"); !strings.Contains(got, "Rename this file, then recover the key: coffer recover") {
		t.Errorf("got %s", got)
	}
	if err := os.Rename(p.path(".local/state/coffer/backup.key"), p.path("damaged")); err != nil {
		t.Fatal(err)
	}
	p.wantOutput("coffer recover --no-files", exitFailed, "recover") // TestLostState continues from here
}

// A setup fails after it has written the paper key, because the target is too new. With another target, the same
// command works.
func TestSetupAgainAtOtherTarget(t *testing.T) {
	other, p, paper := newSetUpUser(t), newTestUser(t), filepath.Join(t.TempDir(), "paper")
	other.write("target/.coffer/layout", "coffer folder 2\n")
	other.check(os.RemoveAll(other.path("target/repo")))
	p.run(exitFailed, "setup", "--yes", "--target", other.path("target"), "--paper-key", paper)
	_, err := os.Stat(paper)
	p.check(err)
	p.run(exitOK, "setup", "--yes", "--target", t.TempDir(), "--paper-key", paper)
	p.run(exitOK, "key", "try", "--paper-key", paper)
}

// PowerShell writes "coffer key print --show > FILE" as UTF-16.
func TestSecretInUTF16(t *testing.T) {
	p := newSetUpUser(t)
	text := utf16.Encode([]rune("\ufeff" + p.run(exitOK, "key", "print", "--show")))
	var file []byte
	for _, c := range text {
		file = binary.LittleEndian.AppendUint16(file, c)
	}
	p.write("key", string(file))
	p.run(exitOK, "key", "try", "--paper-key", p.path("key"))
}

// If a machine is recovered twice, the third machine still has the backups of the first one. Recovering leaves no
// temporary files.
func TestRecoverTwice(t *testing.T) {
	need.Slow(t)
	temp := t.TempDir()
	t.Setenv("TMPDIR", temp)
	first := newSetUpUser(t)
	first.write("cake.md", "one")
	first.run(exitOK, "backup")
	last := first
	for range 2 {
		last = newTestUser(t)
		last.run(exitOK, "recover", "--yes", "--target", first.path("target"), "--paper-key", first.home+".key")
		last.write("cake.md", "changed in "+last.home)
		last.run(exitOK, "backup")
	}
	last.wantTranscript("~/cake.md 3 versions, last today …", "find", "cake")
	if left, err := filepath.Glob(filepath.Join(temp, "coffer-*")); err != nil || len(left) > 0 {
		t.Errorf("files are left in the temporary folder: %q, %v", left, err)
	}
}

// A recovery that was interrupted starts again, also if the power failed before the settings were written.
func TestInterruptRecover(t *testing.T) {
	need.Slow(t)
	old := newSetUpUser(t)
	old.write("cake.md", "one")
	old.run(exitOK, "backup")
	p := newTestUser(t)
	args := []string{"recover", "--target", old.path("target"), "--paper-key", old.home + ".key"}
	x := p.startTerminal(args...)
	x.Converse(titleWasStolen, "n")
	x.ExpectMatch(`2  No`)
	x.Interrupt()
	x.ExpectMatch("To continue: coffer recover")
	x.ExpectExit(exitInterrupted)
	for range 2 {
		p.run(exitOK, append(args, "--yes")...)
		p.wantTranscript("~/cake.md 1 version, last today …", "find", "cake")
		if err := os.Remove(p.path(".config/coffer/coffer.toml")); err != nil {
			t.Fatal(err)
		}
	}
}

// Files and folders that cannot be put back do not stop the backups of the new machine.
func TestRecoverMostFiles(t *testing.T) {
	old, place := newSetUpUser(t), filepath.Join(t.TempDir(), "place")
	old.write("cake.md", "one")
	if err := os.MkdirAll(filepath.Join(place, "folder"), 0o700); err != nil {
		t.Fatal(err)
	}
	old.run(exitOK, "add", filepath.Join(place, "folder"))
	old.run(exitOK, "backup")
	if err := errors.Join(os.RemoveAll(place), os.WriteFile(place, nil, 0o600)); err != nil {
		t.Fatal(err)
	}
	p := newTestUser(t)
	p.write("cake.md", "two")
	p.write("Replaced", "in the way")
	got := p.run(exitIncomplete, "recover", "--json", "--yes", "--target", old.path("target"), "--paper-key", old.home+".key")
	if !strings.Contains(got, `"service"`) {
		t.Errorf("recover did not start the service: %s", got)
	}
}

// A folder in the settings may be a single file. It is found and restored by its path, also in another home folder.
func TestSingleFile(t *testing.T) {
	old := newTestUser(t)
	old.write("Notes/notes.txt", "milk")
	old.write("Notes/other", "not backed up")
	if err := os.Mkdir(old.path("target"), 0o700); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.Remove(old.home + ".key") })
	old.run(exitOK, "setup", "--yes", "--folder", old.path("Notes/notes.txt"), "--target", old.path("target"), "--paper-key", old.home+".key")
	old.run(exitOK, "backup")
	old.wantTranscript("~/Notes/notes.txt 1 version, last today …", "find", "notes")
	check := func(p *testUser) {
		t.Helper()
		if got, err := os.ReadFile(p.path("Notes/notes.txt")); err != nil || string(got) != "milk" {
			t.Errorf("got %q, %v", got, err)
		}
	}
	old.write("Notes/notes.txt", "spoiled")
	old.run(exitOK, "restore", old.path("Notes/notes.txt"))
	check(old)
	p := newTestUser(t)
	p.run(exitOK, "recover", "--yes", "--target", old.path("target"), "--paper-key", old.home+".key")
	check(p)
	if settings, err := os.ReadFile(p.path(".config/coffer/coffer.toml")); err != nil || !strings.Contains(string(settings), `~/Notes/notes.txt`) {
		t.Errorf("settings: %s, %v", settings, err)
	}
}

// The backup of a single file is not a backup of the folder around it, which may be backed up, too.
func TestSingleFileInFolder(t *testing.T) {
	need.Slow(t)
	old := newSetUpUser(t)
	old.write("Notes/notes.txt", "milk")
	old.write("Notes/other", "eggs")
	old.run(exitOK, "add", old.path("Notes"))
	old.run(exitOK, "add", old.path("Notes/notes.txt"))
	old.run(exitOK, "backup")
	old.write("Notes/notes.txt", "more milk")
	old.run(exitOK, "backup", old.path("Notes/notes.txt"))
	old.wantTranscript("~/Notes/notes.txt 4 B\n~/Notes/other 4 B\n\nChanges:\n…\n…", "find", old.path("Notes"))
	p := newTestUser(t)
	p.write("Notes/other", "flour")
	got := p.run(exitOK, "recover", "--yes", "--target", old.path("target"), "--paper-key", old.home+".key")
	if !strings.Contains(got, "\n  ~/Notes/Replaced contains ") {
		t.Errorf("the message does not name the folder of the replaced files: %s", got)
	}
	for name, want := range map[string]string{"notes.txt": "more milk", "other": "eggs"} {
		if got, err := os.ReadFile(p.path("Notes", name)); err != nil || string(got) != want {
			t.Errorf("%s: got %q, %v", name, got, err)
		}
	}
}

// A path in the settings may be a symlink to a file, and later a folder. Commands find its backups by this path.
func TestSingleFileChangesKind(t *testing.T) {
	need.Slow(t)
	p := newSetUpUser(t)
	p.write("dotfiles/profile", "one")
	profile := p.path("folder/.profile")
	if err := errors.Join(os.Mkdir(p.path("folder"), 0o700), os.Symlink("../dotfiles/profile", profile)); err != nil {
		t.Fatal(err)
	}
	p.run(exitOK, "add", profile)
	p.run(exitOK, "backup", profile)
	p.wantTranscript("~/folder/.profile 1 version, last today …", "find", ".profile")
	if err := os.Remove(profile); err != nil {
		t.Fatal(err)
	}
	p.run(exitOK, "restore", profile)
	if got, err := os.ReadFile(profile); err != nil || string(got) != "one" {
		t.Errorf("got %q, %v", got, err)
	}
	if err := errors.Join(os.Remove(profile), os.Mkdir(profile, 0o700)); err != nil {
		t.Fatal(err)
	}
	p.write("folder/.profile/two", "two")
	p.run(exitOK, "backup", profile)
	p.wantTranscript("~/folder/.profile 2 versions, last today …", "find", ".profile")
	p.wantTranscript("today … added two\ntoday … added .profile", "history", profile)
}

// A target that was unplugged for some time has old settings. A recovery from there must not miss the folders that were
// added meanwhile.
func TestRecoverFromOldTarget(t *testing.T) {
	need.Slow(t)
	old := newSetUpUser(t)
	second, added := old.path("second"), filepath.Join(t.TempDir(), "added")
	if err := errors.Join(os.Mkdir(second, 0o700), os.Mkdir(added, 0o700)); err != nil {
		t.Fatal(err)
	}
	old.run(exitOK, "target", "add", second)
	old.run(exitOK, "backup")
	move := func(from, to string) {
		t.Helper()
		if err := os.Rename(from, to); err != nil {
			t.Fatal(err)
		}
	}
	file := filepath.Join(added, "cake.md")
	if err := os.WriteFile(file, []byte("butter"), 0o600); err != nil {
		t.Fatal(err)
	}
	move(old.path("target"), old.path("away"))
	old.run(exitOK, "add", added)
	old.run(exitTemporary, "backup")
	move(old.path("away"), old.path("target"))
	args := []string{"recover", "--yes", "--target", old.path("target"), "--paper-key", old.home + ".key"}
	if err := os.Remove(file); err != nil {
		t.Fatal(err)
	}
	newTestUser(t).run(exitOK, args...)
	if got, err := os.ReadFile(file); err != nil || string(got) != "butter" {
		t.Errorf("got %q, %v", got, err)
	}
	move(second, old.path("away"))
	if got := newTestUser(t).run(exitIncomplete, args...); !strings.Contains(got, `! "second" is offline and may have newer files.`) {
		t.Errorf("no warning that a newer backup may exist: %s", got)
	}
}

// If the clock of the new machine is wrong, all backups may seem to come from the future. The recovery must still find
// them.
func TestRecoverWithWrongClock(t *testing.T) {
	old := newSetUpUser(t)
	old.write("cake.md", "one")
	t.Setenv("HOME", old.home)
	m, err := machine.Open(old.path(".config/coffer/coffer.toml"), machine.Options{})
	if err != nil {
		t.Fatal(err)
	}
	repo, err := m.Targets()[0].Repositories().Active(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	_, _, err = repo.Backup(t.Context(), backup.BackupOptions{Source: "~", Path: old.home, Host: m.Settings.Host, Time: time.Now().AddDate(1, 0, 0)})
	if err != nil {
		t.Fatal(err)
	}
	p := newTestUser(t)
	p.run(exitOK, "recover", "--yes", "--target", old.path("target"), "--paper-key", old.home+".key")
	if got, err := os.ReadFile(p.path("cake.md")); err != nil || string(got) != "one" {
		t.Errorf("got %q, %v", got, err)
	}
}

// A folder with backups has a note for people who open it. The note is not listed as an object, and coffer does not
// overwrite the owner's changes.
func TestTargetReadme(t *testing.T) {
	need.Slow(t)
	p := newSetUpUser(t)
	note := p.path("target", "READ ME.txt")
	if b, err := os.ReadFile(note); err != nil || !strings.Contains(string(b), `"coffer recover"`) {
		t.Fatalf("the note is %q, %v", b, err)
	}
	if strings.Contains(p.Read("target/READ ME.txt"), "example.org") {
		t.Error("the note names an address that does not exist")
	}
	p.write("target/READ ME.txt", "Anna's")
	p.write("cake.md", "one")
	p.run(exitOK, "backup")
	p.run(exitOK, "check")
	other := newTestUser(t)
	other.run(exitOK, "recover", "--yes", "--target", p.path("target"), "--paper-key", p.home+".key")
	other.run(exitOK, "backup")
	if b, err := os.ReadFile(note); err != nil || string(b) != "Anna's" {
		t.Errorf("the note is now %q, %v", b, err)
	}
	if err := os.Remove(note); err != nil { // older targets have no note
		t.Fatal(err)
	}
	p.run(exitOK, "backup")
	if b, err := os.ReadFile(note); err != nil || !strings.Contains(string(b), `"coffer recover"`) {
		t.Errorf("after the next backup, the note is %q, %v", b, err)
	}
}

// A machine is lost after a folder was added. The target with the newest backups does not answer during the recovery.
// Afterwards, coffer says how to get the folder back, and that it is not backed up.
func TestRecoverWithoutNewestTarget(t *testing.T) {
	need.Slow(t)
	old := newSetUpUser(t)
	if err := os.Mkdir(old.path("second"), 0o700); err != nil {
		t.Fatal(err)
	}
	old.write("cake.md", "one")
	old.run(exitOK, "target", "add", old.path("second"))
	old.run(exitOK, "backup")
	if err := os.Rename(old.path("target"), old.path("away")); err != nil {
		t.Fatal(err)
	}
	photos := filepath.Join(t.TempDir(), "photos")
	if err := errors.Join(os.Mkdir(photos, 0o700), os.WriteFile(filepath.Join(photos, "cat"), nil, 0o600)); err != nil {
		t.Fatal(err)
	}
	old.run(exitOK, "add", photos)
	old.run(exitTemporary, "backup")
	if err := errors.Join(os.Rename(old.path("away"), old.path("target")), os.Rename(old.path("second"), old.path("away")), os.RemoveAll(photos)); err != nil {
		t.Fatal(err)
	}
	p := newTestUser(t)
	if got := p.run(exitIncomplete, "recover", "--yes", "--target", old.path("target"), "--paper-key", old.home+".key"); !strings.Contains(got, "missing here: coffer history\n") {
		t.Errorf("got %s", got)
	}
	if err := os.Rename(old.path("away"), old.path("second")); err != nil {
		t.Fatal(err)
	}
	if got := p.run(exitOK, "history"); !strings.Contains(got, photos) {
		t.Errorf("got %s", got)
	}
	add := "To change this: coffer add " + photos + "\n"
	if got := p.run(exitOK, "restore", photos); !strings.Contains(got, add) {
		t.Errorf("got %s", got)
	}
	p.run(exitOK, "add", photos)
	if got := p.run(exitOK, "restore", filepath.Join(photos, "cat")); strings.Contains(got, "coffer add") {
		t.Errorf("got %s", got)
	}
}

// A machine loses its machine ID. "coffer history" still mentions the backups from before.
func TestLostMachineID(t *testing.T) {
	need.Slow(t)
	p := newSetUpUser(t)
	p.write("cake.md", "one")
	p.run(exitOK, "backup")
	if err := os.RemoveAll(p.path(".local/state/coffer/history")); err != nil {
		t.Fatal(err)
	}
	from := regexp.MustCompile(`add --from (.+)\n`).FindStringSubmatch(p.run(exitNoBackups, "history"))
	if from == nil {
		t.Fatal("the error does not name the machine")
	}
	p.wantTranscript("today … 3 B", "find", p.path("cake.md"), "--from", from[1])
	p.write("cake.md", "changed")
	p.run(exitOK, "backup")
	more := regexp.MustCompile(`There are more backups of .+: coffer history --from '(.+)'`).FindStringSubmatch(p.run(exitOK, "history"))
	if more == nil {
		t.Fatal("the history does not mention the older backup")
	}
	p.wantTranscript("today … 3 B", "find", p.path("cake.md"), "--from", more[1])
}

// A copy of a target on another disk may lack the hidden files. It contains all backups, and replaces the original.
func TestCopyWithoutHiddenFiles(t *testing.T) {
	p := newSetUpUser(t)
	p.write("cake.md", "one")
	p.run(exitOK, "backup")
	remove := func() {
		t.Helper()
		if err := os.RemoveAll(p.path("target/.coffer")); err != nil {
			t.Fatal(err)
		}
	}
	remove()
	p.write("cake.md", "changed")
	p.run(exitOK, "backup")
	remove()
	other := newTestUser(t)
	other.run(exitOK, "recover", "--yes", "--target", p.path("target"), "--paper-key", p.home+".key")
	other.wantTranscript("~/cake.md 2 versions, last today …", "find", "cake")
}

// A paper key needs no public file. If they are deleted or damaged, the next backup or check restores them.
func TestLostProfile(t *testing.T) {
	need.Slow(t)
	p := newSetUpUser(t)
	p.write("cake.md", "one")
	p.run(exitOK, "backup")
	for _, lose := range []func(string) error{os.Remove, func(file string) error { return os.Truncate(file, 0) }} {
		for _, command := range []string{"backup", "check"} {
			public, err := filepath.Glob(p.path("target/repo/*/key*"))
			if err != nil || len(public) != 2 {
				t.Fatal(public, err)
			}
			for _, file := range append(public, p.path("target/coffer.json=")) {
				if err := lose(file); err != nil {
					t.Fatal(err)
				}
			}
			other := newTestUser(t)
			other.run(exitOK, "recover", "--yes", "--target", p.path("target"), "--paper-key", p.home+".key")
			other.wantTranscript("~/cake.md 1 version, last today …", "find", "cake")
			p.run(exitOK, command)
			other.run(exitOK, "check") // both machines agree on the id of the target
		}
	}
	if err := errors.Join(os.Remove(p.path("target/coffer.json=")), os.RemoveAll(p.path("target/repo"))); err != nil {
		t.Fatal(err)
	}
	p.run(exitOK, "backup") // of everything
	newTestUser(t).run(exitOK, "recover", "--yes", "--target", p.path("target"), "--paper-key", p.home+".key")
}

// If a target folder is missing, the message also says what to do if it was deleted.
func TestDeletedTarget(t *testing.T) {
	p := newSetUpUser(t)
	if err := os.RemoveAll(p.path("target")); err != nil {
		t.Fatal(err)
	}
	want := "✗ target: " + p.path("target") + " is not there.\n  Connect the disk or share of " + p.path("target") + ". If the folder was deleted: coffer target remove target\n  " + report.KeepUnpluggedAdvice + "\n"
	if got := p.run(exitTemporary, "backup"); got != want {
		t.Errorf("got\n%swant\n%s", got, want)
	}
}

func TestFindAndRestore(t *testing.T) {
	p := newSetUpUser(t)
	p.write("Recipes/cake.md", "one")
	p.write("Recipes/old/cheese cake.md", "cheese")
	p.run(exitOK, "backup")
	p.write("Recipes/cake.md", "second")
	p.write("Recipes/bread.md", "flour")
	if err := os.RemoveAll(p.path("Recipes/old")); err != nil {
		t.Fatal(err)
	}
	p.run(exitOK, "backup")

	p.wantTranscript("~/Recipes/cake.md 2 versions, last today …\n~/Recipes/old/cheese\\ cake.md deleted today …", "find", "cake")
	p.wantTranscript("~ 2 versions, last today …", "find", filepath.Base(p.home))
	p.wantTranscript("today … 6 B\ntoday … 3 B", "find", p.path("Recipes/cake.md"))
	p.wantTranscript("today … changed cake.md, added bread.md, deleted old/cheese cake.md\ntoday … added cake.md, old/cheese cake.md", "history", p.path("Recipes"))
	p.wantTranscript("today … ~ changed Recipes/cake.md, added Recipes/bread.md, deleted Recipes/old/cheese cake.md\ntoday … ~ 3 files, … B", "history")
	p.wantTranscript("✓ cheese cake.md is back, as of today …", "restore", p.path("Recipes/old/cheese cake.md"))
	p.write("Recipes/cake.md", "by mistake")
	p.wantTranscript("✓ cake.md is back, as of today …\n  The file that was here is now ~/Replaced/…/Recipes/cake.md", "restore", p.path("Recipes/cake.md"))
	p.wantTranscript("✓ The last restore was undone: 1 file is back.", "restore", "--undo")
	if got, err := os.ReadFile(p.path("Recipes/cake.md")); err != nil || string(got) != "by mistake" {
		t.Errorf("after the undo: %q, %v", got, err)
	}
	p.wantTranscript("✓ bread.md is already as it was today …\n  List older versions: coffer find ~/Recipes/bread.md", "restore", p.path("Recipes/bread.md"))
	p.wantTranscript("✓ 2 files, 11 B, are in ~/Desktop/Recipes.", "restore", p.path("Recipes"), "--to", p.path("Desktop"))
	p.write("Desktop/Recipes/cake.md", "edited")
	p.write("Desktop/Recipes/bread.md", "edited")
	if got := p.run(exitIncomplete, "restore", "--undo"); strings.Count(got, "has changed since the restore and was kept") != 2 {
		t.Errorf("undo does not name both files that stay: %s", got)
	}
	if got := p.run(exitOK, "restore", p.path("Recipes/cake.md"), p.path("Recipes/cake.*"), "--to", "-"); got != "secondsecond" {
		t.Errorf("printed %q", got)
	}
	p.run(exitFailed, "history", p.path("Recipe"))
	if got := p.run(exitUsage, "restore"); !strings.Contains(got, "For everything: coffer restore ~\n") {
		t.Errorf("got %s", got)
	}
	if got := p.run(exitFailed, "find", "zzz"); got != "✗ No file named \"zzz\" in any backup.\n  See what is excluded: coffer exclude\n" {
		t.Errorf("got %s", got)
	}
	p.run(exitFailed, "restore", p.path("Recipes/cake.md"), "--at", "yesterday")
	p.wantTranscript(`✓ "target" is intact: 2 backups, … read.`, "check")
}

// In a search, * matches any text. Files with a * in their names can still be found.
func TestWildcards(t *testing.T) {
	need.Slow(t)
	p := newSetUpUser(t)
	for _, name := range []string{"Recipes/cake.md", "Recipes/Bread.MD", "Recipes/old/pie.md", "Recipes/a[1].txt", "Recipes/we*ird.txt"} {
		p.write(name, name)
	}
	p.run(exitOK, "backup")
	for word, want := range map[string]string{"*.md": "~/Recipes/Bread.MD …\n~/Recipes/cake.md …\n~/Recipes/old/pie.md …", "c*.md": "~/Recipes/cake.md …", "a[1]": `~/Recipes/a\[1\].txt …`, "e*ir": `~/Recipes/we\*ird.txt …`} {
		p.wantTranscript(want, "find", word)
	}
	if err := os.RemoveAll(p.path("Recipes")); err != nil {
		t.Fatal(err)
	}
	p.wantTranscript("✓ Bread.MD is back, as of today …\n✓ cake.md is back, as of today …", "restore", p.path("Recipes/*.md"))
	p.wantTranscript("✓ we*ird.txt is back, as of today …", "restore", p.path("Recipes/we*ird.txt"))
	p.run(exitFailed, "restore", p.path("Recipes/*.pdf"))
}

// TestTimes uses --at with a time before the first backup, and with a time that the shell has split into two arguments.
func TestTimes(t *testing.T) {
	p := newSetUpUser(t)
	p.write("cake.md", "butter")
	p.run(exitOK, "backup")
	for want, args := range map[string][]string{
		"✗ ~/cake.md: the first backup is from today …\n  List its versions: coffer find ~/cake.md":          {"restore", "cake.md", "--at", "yesterday"},
		"✗ No file named \"cake\" in the backups up to yesterday 23:59.\n  The first backup is from today …": {"find", "cake", "--at", "yesterday"},
	} {
		if got := p.run(exitFailed, args...); !testuser.Transcript(want).MatchString(got) {
			t.Errorf("%q prints\n%s", args, got)
		}
	}
	p.run(exitFailed, "restore", "2024", "--at", "3 December") // a folder, not the year
	for _, command := range []string{"find", "restore"} {
		if got := p.run(exitUsage, command, "cake.md", "--at", "today", "05:06:24"); !strings.Contains(got, `Put the time in quotes: --at "today 05:06:24"`) {
			t.Errorf("%s prints\n%s", command, got)
		}
	}
}

// A backup of a path inside a saved folder backs up the whole folder. A pattern is added to each folder where it has an
// effect.
func TestFolders(t *testing.T) {
	need.Slow(t)
	p := newSetUpUser(t)
	p.write("Documents/letter.txt", "dear")
	p.write("Pictures/raw/1", "")
	p.wantTranscript("✓ ~ is backed up to …", "backup", "Documents/letter.txt")
	p.run(exitUsage, "backup", "Documents/missing")
	p.wantTranscript("! ~/Documents is in ~, which is also backed up.\nIf one backup is enough: coffer remove ~/Documents\n✓ ~/Documents will be backed up from now on.", "add", "Documents")
	patterns := func() (all [][]string) {
		var folders []app.ExcludeResult
		if err := json.Unmarshal([]byte(p.run(exitOK, "exclude", "--json")), &folders); err != nil {
			t.Fatal(err)
		}
		for _, f := range folders {
			all = append(all, f.Patterns)
		}
		return all
	}
	before := patterns()
	p.run(exitOK, "exclude", "*.iso", p.path("Pictures/raw"))
	got := patterns()
	if len(got) != 2 || !slices.Equal(got[0], append(before[0], "*.iso", p.path("Pictures/raw"))) || !slices.Equal(got[1], append(before[1], "*.iso")) {
		t.Errorf("got %q, before %q", got, before)
	}
	p.run(exitOK, "exclude", "--undo", "*.iso", p.path("Pictures/raw"))
	if got := patterns(); !reflect.DeepEqual(got, before) {
		t.Errorf("got %q after the undo, want %q", got, before)
	}
}

// "coffer exclude" lists the btrfs snapshots that backups exclude.
func TestExcludeListsSnapshots(t *testing.T) {
	need.Disks(t)
	need.Programs(t, "mkfs.btrfs")
	testuser.LockDisks(t)
	p := newSetUpUser(t)
	testuser.Shell(t, p.home, "mkdir disk; truncate -s 128M image; mkfs.btrfs -q image; mount -o loop image disk")
	defer testuser.Shell(t, p.home, "umount --lazy disk")
	testuser.Shell(t, p.path("disk"), "btrfs subvolume create home; btrfs subvolume snapshot -r home frozen")
	if got := p.run(exitOK, "exclude"); !strings.HasSuffix(got, "  snapshot  ~/disk/frozen\n") {
		t.Error(got)
	}
}

// A target is recognised even if it has another path on the new machine.
func TestRecoverMovedTarget(t *testing.T) {
	p := newSetUpUser(t)
	p.write("cake.md", "butter")
	p.run(exitOK, "backup")
	if err := os.Rename(p.path("target"), p.path("moved")); err != nil {
		t.Fatal(err)
	}
	other := newTestUser(t)
	other.wantOutput("last saved", exitOK, "recover", "--yes", "--target", p.path("moved"), "--paper-key", p.home+".key")
	other.wantTranscript("target  folder  "+p.path("moved"), "target")
}

// If the record for --undo cannot be written, the restore is complete nevertheless, and says that it cannot be undone.
func TestRestoreWithoutRecord(t *testing.T) {
	p := newSetUpUser(t)
	p.write("letter", "Dear Anna,")
	p.run(exitOK, "backup")
	p.write(".local/state/coffer/last-restore/in the way", "")

	got := p.run(exitOK, "restore", p.path("letter"), "--to", p.path("out"))
	if !strings.Contains(got, "✓") || !strings.Contains(got, "cannot be undone") {
		t.Errorf("got %s", got)
	}
}

// A restore names a program that still has the replaced file open. It never prints a database without its log.
func TestRestoreInUse(t *testing.T) {
	need.Slow(t)
	p := newSetUpUser(t)
	testsqlite.Query(t, p.path("app.db"), "pragma journal_mode=wal;"+testsqlite.Create)
	p.run(exitOK, "backup")
	for _, discard := range []string{"--discard=false", "--discard"} {
		app := testsqlite.Open(t, p.path("app.db"), testsqlite.Update)
		if got := p.run(exitOK, "restore", p.path("app.db"), discard); !strings.Contains(got, "! sqlite3 still uses app.db. Close it now") || strings.Contains(got, "files") {
			t.Errorf("got %s", got)
		}
		app.Close()
	}
	testsqlite.Open(t, p.path("app.db"), testsqlite.Update)
	p.run(exitOK, "backup")
	if got := p.run(exitFailed, "restore", p.path("app.db"), "--to", "-"); !strings.Contains(got, "is incomplete without app.db-wal") {
		t.Errorf("got %.100q", got)
	}
}

// A bad dump never replaces a good one.
func TestBadDump(t *testing.T) {
	need.Slow(t)
	p := newSetUpUser(t)
	good := "--\n-- PostgreSQL database cluster dump\n" + strings.Repeat("row\n", 500) + "-- PostgreSQL database dump complete\n-- PostgreSQL database cluster dump complete\n"
	p.write("dump", good)
	p.run(exitOK, "add", "--as", "/dumps/shop.sql", "--", "cat", p.path("dump"))
	p.run(exitOK, "backup")
	for dump, want := range map[string]string{
		"":                  "cat failed: it printed nothing.",
		good[:len(good)-45]: "cat failed: its dump is truncated.",
		"/*M!999999\\- enable the sandbox mode */ \n-- MariaDB dump 10.19\n" + good[50:]: "its dump is truncated.",
		"tiny": "was kept.\n  If this is right: coffer backup /dumps/shop.sql\n",
	} {
		p.write("dump", dump)
		if got := p.run(exitFailed, "backup"); !strings.Contains(got, want) || p.run(exitOK, "restore", "/dumps/shop.sql", "--to", "-") != good {
			t.Errorf("got %q, want %q and the good dump", got, want)
		}
	}
	p.write("dump", "tiny")
	p.run(exitOK, "backup", "/dumps/shop.sql")
	p.run(exitOK, "backup")
}

func TestCommandOutput(t *testing.T) {
	need.Slow(t)
	p := newSetUpUser(t)
	p.wantTranscript("✓ Test run: 5 B in 0s.\n✓ Next: … 02:30.\nTo try it now: coffer backup /dumps/shop.sql", "add", "--as", "/dumps/shop.sql", "--schedule", "02:30", "--", "echo", "dump")
	p.run(exitOK, "backup", "/dumps/shop.sql")
	if got := p.run(exitOK, "restore", "/dumps/shop.sql", "--to", "-"); got != "dump\n" {
		t.Errorf("printed %q", got)
	}
	if got := p.run(exitFailed, "add", "--as", "/dumps/b.sql", "--", "sh", "-c", "echo half; echo no database >&2; exit 1"); !strings.Contains(got, "no database") {
		t.Errorf("got %s", got)
	}
	p.write("wiki/page", "x")
	if got := p.run(exitOK, "add", p.path("wiki"), "--before", "touch "+p.path("before"), "--after", "touch "+p.path("after")); !strings.Contains(got, " 03:00.\n") {
		t.Errorf("the default schedule is missing: %s", got)
	}
	p.run(exitOK, "backup", p.path("wiki"))
	for _, name := range []string{"before", "after"} {
		if _, err := os.Stat(p.path(name)); err != nil {
			t.Error(err)
		}
	}
}

func TestMistypedPath(t *testing.T) {
	p := newTestUser(t)
	p.write("Backup/x", "")
	got := p.run(exitUsage, "setup", "--target", p.path("Bakcup"), "--folder", p.path("Backup"))
	if want := "✗ There is no " + p.path("Bakcup") + ".\n  Did you mean " + p.path("Backup") + "?\n"; !strings.HasSuffix(got, want) {
		t.Errorf("got\n%swant\n%s", got, want)
	}
	if _, err := os.Stat(p.path("Bakcup")); err == nil {
		t.Error("the mistyped folder was created")
	}
	if got := p.run(exitUsage, "setup", "--target", "s3.example.org/anna-backups", "--folder", p.path("Backup")); !strings.Contains(got, "An address starts with https:// or sftp://.") {
		t.Errorf("got %s", got)
	}

}

// Each target has complete backups: one is lost, and the other restores everything.
func TestTwoTargets(t *testing.T) {
	need.Slow(t)
	p := newSetUpUser(t)
	p.write("letter", "dear")
	p.write("second/.keep", "")
	if err := os.Remove(p.path("second/.keep")); err != nil {
		t.Fatal(err)
	}
	p.run(exitOK, "backup")
	p.wantTranscript("✓ Copied 1 backup.\n✓ Backups now also go to \"second\".", "target", "add", "--history", p.path("second"))
	p.run(exitOK, "backup")
	if err := os.RemoveAll(p.path("target")); err != nil {
		t.Fatal(err)
	}
	if got := p.run(exitOK, "restore", p.path("letter"), "--to", "-"); got != "dear" {
		t.Errorf("printed %q", got)
	}
	p.run(exitUsage, "target", "remove", "third")
	p.run(exitOK, "target", "remove", "target")
	var list []target
	if err := json.Unmarshal([]byte(p.run(exitOK, "target", "--json")), &list); err != nil || len(list) != 1 || list[0].Name != "second" {
		t.Errorf("got %+v, %v", list, err)
	}
}

// The first target missed the last backup, so its version of the file is not the newest one. Then
// an older backup at the second target is damaged, which must not hide the others, and is no gap.
func TestRestoreFromNewestTarget(t *testing.T) {
	need.Slow(t)
	p := newSetUpUser(t)
	p.write("letter", "old")
	p.addSecondTarget()
	p.run(exitOK, "backup")
	if err := os.Rename(p.path("target"), p.path("unplugged")); err != nil {
		t.Fatal(err)
	}
	first, err := filepath.Glob(p.path("second/repo/*/snapshots/*"))
	if err != nil || len(first) != 1 {
		t.Fatal(first, err)
	}
	p.write("letter", "new")
	p.run(exitTemporary, "backup")
	if err := os.Rename(p.path("unplugged"), p.path("target")); err != nil {
		t.Fatal(err)
	}
	if got := p.run(exitOK, "restore", p.path("letter"), "--to", "-"); got != "new" {
		t.Errorf("printed %q", got)
	}
	p.removeParity("second")
	if err := errors.Join(os.WriteFile(first[0], []byte("damaged"), 0o600), os.RemoveAll(p.path(".cache"))); err != nil {
		t.Fatal(err)
	}
	if got := p.run(exitOK, "restore", p.path("letter"), "--to", p.path("out")); !strings.Contains(got, "✓") {
		t.Errorf("printed %q", got)
	}
	if got, err := os.ReadFile(p.path("out/letter")); err != nil || string(got) != "new" {
		t.Errorf("restored %q, %v", got, err)
	}
}

// Two disks take turns at one path. Each has its own keys, so a backup must not go to the wrong one.
func TestSwappedDisks(t *testing.T) {
	p := newSetUpUser(t)
	p.write("letter", "dear")
	p.run(exitOK, "backup")
	if err := errors.Join(os.CopyFS(p.path("copy"), os.DirFS(p.path("target"))), os.Mkdir(p.path("second"), 0o700)); err != nil {
		t.Fatal(err)
	}
	if got := p.run(exitFailed, "target", "add", p.path("copy")); !strings.Contains(got, "copy of the target \"target\"") {
		t.Errorf("got %s", got)
	}
	p.run(exitOK, "target", "add", p.path("second"))
	if err := errors.Join(os.RemoveAll(p.path("target")), os.Rename(p.path("second"), p.path("target"))); err != nil {
		t.Fatal(err)
	}
	if got := p.run(exitFailed, "backup"); !strings.Contains(got, "contains another target") {
		t.Errorf("got %s", got)
	}
	if made, err := filepath.Glob(p.path("target/repo/*/snapshots/*")); err != nil || len(made) > 0 {
		t.Errorf("the backup went to the wrong disk: %q, %v", made, err)
	}
}

// The user gives a target another name in the settings. This machine still knows its backups there.
func TestRenamedTarget(t *testing.T) {
	p := newSetUpUser(t)
	p.write("letter", "dear")
	p.run(exitOK, "backup")
	settings, err := os.ReadFile(p.path(".config/coffer/coffer.toml"))
	if err != nil {
		t.Fatal(err)
	}
	p.write(".config/coffer/coffer.toml", strings.Replace(string(settings), "name = 'target'", "name = 'disk'", 1))
	p.wantTranscript("today … 4 B", "find", p.path("letter"))
}

// If only the settings are left, "coffer recover" says how to start again. The new state continues the old backups.
func TestLostState(t *testing.T) {
	need.Slow(t)
	p := newSetUpUser(t)
	p.write("letter", "dear")
	p.run(exitOK, "backup")
	if err := os.RemoveAll(p.path(".local/state")); err != nil {
		t.Fatal(err)
	}
	const do = "mv ~/.config/coffer/coffer.toml ~/.config/coffer/coffer.toml.old"
	if got := p.run(exitFailed, "recover", "--paper-key", p.home+".key"); !strings.Contains(got, do+" && coffer recover --no-files\n") {
		t.Fatalf("got %s", got)
	}
	if err := os.Rename(p.path(".config/coffer/coffer.toml"), p.path(".config/coffer/coffer.toml.old")); err != nil {
		t.Fatal(err)
	}
	p.write("letter", "hello")
	p.run(exitOK, "recover", "--no-files", "--target", p.path("target"), "--paper-key", p.home+".key")
	p.run(exitOK, "backup")
	p.wantTranscript("today … 5 B\ntoday … 4 B", "find", p.path("letter"))
}

// The ID of a backup belongs to one target.
func TestForgetAtOneTarget(t *testing.T) {
	need.Slow(t)
	p := newSetUpUser(t)
	p.addSecondTarget()
	for _, text := range []string{"one", "two"} {
		p.write("letter", text)
		p.run(exitOK, "backup")
	}
	for _, name := range []string{"target", "second"} {
		backups := func() (all []catalog.ChangeSet) {
			if err := json.Unmarshal([]byte(p.run(exitOK, "history", "--json", "--target", name)), &all); err != nil {
				t.Fatal(err)
			}
			return all
		}
		id := backups()[1].ID
		p.run(exitOK, "forget", "--yes", id)
		p.run(exitUsage, "forget", "--undo", "--dry-run", id)
		if n := len(backups()); n != 1 {
			t.Errorf("%s has %d backups, want 1", name, n)
		}
		p.run(exitUsage, "forget", "--undo") // says that it needs an ID
		p.run(exitOK, "forget", "--undo", id)
		if n := len(backups()); n != 2 {
			t.Errorf("%s has %d backups again, want 2", name, n)
		}
	}
	p.run(exitUsage, "forget", "abcdef")
}

// After a mistake in the settings file, each command says how to correct it, and what the service does meanwhile.
func TestInvalidSettings(t *testing.T) {
	p := newSetUpUser(t)
	p.write(".config/coffer/coffer.toml", "hots = 'laptop'\n")
	for _, command := range []string{"status", "backup", "config"} {
		if got := p.run(exitConfig, command); !strings.Contains(got, "coffer config edit") || !strings.Contains(got, "keeps the previous settings") {
			t.Errorf("coffer %s prints %s", command, got)
		}
	}
}

func TestStatusWithoutService(t *testing.T) {
	p := newSetUpUser(t)
	if got := p.run(exitFailed, "status"); !strings.HasPrefix(got, "! The service is not running, so new changes are not backed up.\n") {
		t.Errorf("got %s", got)
	}
	began := time.Now()
	p.run(exitFailed, "status", "--json")
	if took := time.Since(began); took > 10*time.Second {
		t.Errorf("status took %v", took)
	}

	// Nothing retries a backup that has failed, so the status says so at once.
	p.write("letter", "dear")
	p.run(exitOK, "backup")
	testfiles.Must(t, os.Rename(p.path("target"), p.path("elsewhere")))
	p.run(exitTemporary, "backup")
	if got := p.run(exitFailed, "status"); !strings.Contains(got, `Nothing has reached "target"`) {
		t.Errorf("after a failed backup: %s", got)
	}
}

func TestCompletion(t *testing.T) {
	p := newTestUser(t)
	if got := p.run(exitOK, "__complete", "reco"); !strings.HasPrefix(got, "recover\t") {
		t.Errorf("got %s", got)
	}
	if got := p.run(exitOK, "__complete", "restore", "--di"); !strings.HasPrefix(got, "--discard\t") {
		t.Errorf("got %s", got)
	}
	p.write("completion", p.run(exitOK, "completion", "bash"))
	if out, err := exec.Command("bash", "-n", p.path("completion")).CombinedOutput(); err != nil {
		t.Errorf("%v: %s", err, out)
	}
}

// After a key was stolen, the history moves to backups with a new key.
func TestImportWithAnotherKey(t *testing.T) {
	old, p := newSetUpUser(t), newSetUpUser(t)
	old.write("letter", "dear")
	old.run(exitOK, "backup")
	p.wantTranscript("✓ Imported 1 backup to \"target\"; 0 were already there.\nTo see the backups of …: coffer history --from …", "import", old.path("target"), "--paper-key", old.home+".key")
	p.run(exitWrongKey, "import", old.path("target"), "--paper-key", p.home+".key")
}

// The result of a check stays on the screen after the progress bar.
func TestCheckOnTerminal(t *testing.T) {
	p := newSetUpUser(t)
	p.write("cake.md", "butter")
	p.run(exitOK, "backup")
	snapshots, err := filepath.Glob(p.path("target/repo/*/snapshots/*"))
	if err != nil || len(snapshots) != 1 {
		t.Fatalf("snapshots %q: %v", snapshots, err)
	}
	p.removeParity("target")
	if err := os.WriteFile(snapshots[0], []byte("damage"), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, step := range []struct {
		status int
		want   string
		args   []string
	}{
		{exitDamaged, "! target: some backups are damaged.", []string{"check"}},
		{exitOK, "✓ Repaired 1 damaged file.\n✓ \"target\" is intact: 1 backup, ", []string{"check", "--repair"}},
		{exitOK, "✓ \"target\" is intact: 1 backup, ", []string{"check"}},
	} {
		s := p.startTerminal(step.args...)
		s.ExpectExit(step.status)
		if got := s.Text(); !strings.Contains(got, step.want) || strings.Contains(got, "0 B of 0 B") {
			t.Errorf("coffer %s shows %q, want %q", strings.Join(step.args, " "), got, step.want)
		}
	}
}

// Setup accepts a typed folder instead of a number. Enter lists the places again, and b leads back to the list.
func TestChooseTarget(t *testing.T) {
	p := newTestUser(t)
	if err := os.Mkdir(p.path("usb"), 0o755); err != nil {
		t.Fatal(err)
	}
	s := p.startTerminal("setup", "--paper-key", filepath.Join(t.TempDir(), "key"))
	s.Converse("A folder\n>", "")
	s.SendLine(s.ExpectMatch(`(\d)  Online storage[^>]+> `)[1])
	s.Converse("Address (such as …): ", "b")
	s.Converse("A folder\n>", "https://s3.example.org/anna")
	s.Converse("Access key: ", "b")
	s.Converse("A folder\n>", "rclone::sftp,ssh=program:backups")
	s.Converse("without options: rclone:NAME:PATH.", "~/usc")
	s.ExpectMatch(`Did you mean .*/usb\?\r\n[^>]+> `)
	s.SendLine("~/usb")
	s.ExpectExit(exitOK)
	if made, err := filepath.Glob(p.path("usb/coffer.json*")); err != nil || len(made) == 0 {
		t.Errorf("no backups in the typed folder: %v", err)
	}
}

// Setup tries an SSH server at once. If it cannot log in, the user can type the address again.
func TestChooseServer(t *testing.T) {
	need.Slow(t)
	p, server := newTestUser(t), testssh.Start(t)
	p.env = []string{"PATH=" + server.Path}
	s := p.startTerminal("setup", "--paper-key", filepath.Join(t.TempDir(), "key"))
	s.SendLine(s.ExpectMatch(`(\d)  A NAS or server[^>]+> `)[1])
	for _, user := range []string{"nobody-here@", ""} {
		s.Expect("Address (such as sftp://…): ")
		s.SendLine("sftp://" + user + server.Address + server.Dir + "/backups")
	}
	s.ExpectExit(exitOK)
	p.run(exitOK, "backup")
}

// After a repair that found no copy, a check still reports the loss, until a backup stores the files again.
func TestRepairFromFiles(t *testing.T) {
	p := newSetUpUser(t)
	p.write("letter", strings.Repeat("dear ", 10000))
	p.run(exitOK, "backup")
	packs, err := filepath.Glob(p.path("target/repo/*/packs/*/*"))
	if err != nil || len(packs) != 1 {
		t.Fatalf("%q, %v", packs, err)
	}
	p.removeParity("target")
	if err := os.Truncate(packs[0], 100); err != nil {
		t.Fatal(err)
	}
	if got := p.run(exitDamaged, "check", "--repair"); !strings.Contains(got, "To replace the damaged data from your current files: coffer backup\n") {
		t.Error(got)
	}
	p.run(exitOK, "backup")
	p.run(exitOK, "check")
}

// Mistakes in arguments are found before a command changes or runs anything.
func TestWrongArguments(t *testing.T) {
	p := newSetUpUser(t)
	before, err := os.ReadFile(p.path(".config/coffer/coffer.toml"))
	if err != nil {
		t.Fatal(err)
	}
	taken, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer taken.Close()
	for want, args := range map[string][]string{
		"✗ Another program is using " + taken.Addr().String() + ".\n  Choose another port: coffer s3 on --listen 127.0.0.1:PORT\n": {"s3", "on", "--listen", taken.Addr().String()},
		"✗ \"nonsense\" is not host:port.\n":                                                                                          {"s3", "on", "--listen", "nonsense"},
		"✗ \"ab\": want 3 to 128 letters, digits, \"-\", \"_\" and \".\".\n":                                                          {"s3", "key", "add", "ab"},
		"✗ \"s3://a\": want the name of a bucket, such as \"photos\", or a prefix, such as \"photos*\".\n":                            {"s3", "key", "add", "--bucket", "s3://a"},
		"✗ \"25:00\" is not a time such as \"02:30\", \"Sat 12:00\", \"Mon..Fri 20:15\".\n":                                           {"add", "--as", "/dump", "--schedule", "25:00", "--", "touch", p.path("ran")},
		"✗ \"#a#\" would have no effect: # starts a comment.\n  coffer exclude '\\#a#'\n":                                             {"exclude", "#a#"},
		"✗ A restic repository must be in a folder or a bucket.\n  Mount it as a folder first, with \"sshfs\" or \"rclone mount\".\n": {"import", "rclone:drive:restic"},
	} {
		if got := p.run(exitUsage, args...); got != want {
			t.Errorf("coffer %s prints %q, want %q", strings.Join(args, " "), got, want)
		}
	}
	if after, err := os.ReadFile(p.path(".config/coffer/coffer.toml")); err != nil || string(after) != string(before) {
		t.Errorf("the settings have changed: %s, %v", after, err)
	}
	if _, err := os.Stat(p.path("ran")); err == nil {
		t.Error("a command with a wrong schedule ran")
	}
}

// Each target has its own IDs. If a backup was deleted at one target only, coffer says so.
func TestForgetReportsOtherTargets(t *testing.T) {
	p := newSetUpUser(t)
	p.write("two/x", "")
	if err := os.Remove(p.path("two/x")); err != nil {
		t.Fatal(err)
	}
	p.run(exitOK, "target", "add", p.path("two"))
	p.run(exitOK, "backup")
	var all []catalog.ChangeSet
	if err := json.Unmarshal([]byte(p.run(exitOK, "history", "--target", "two", "--json")), &all); err != nil || len(all) != 1 {
		t.Fatalf("%+v, %v", all, err)
	}
	p.wantTranscript("\"two\" can then no longer restore:\n• …\ntwo: 1 backup deleted, 0 backups kept, 0 B freed.\n! Nothing changed at \"target\": each target has its own IDs.\nList them: coffer history --target target", "forget", "--yes", all[0].ID)
	if got := p.run(exitOK, "forget", "--undo", all[0].ID); got != "✓ 1 backup is at \"two\" again.\n" {
		t.Error(got)
	}
}

// Mount creates its folder, and shows each backup there.
func TestMount(t *testing.T) {
	need.Slow(t)
	need.FUSE(t)
	need.Programs(t, "fusermount3")
	p, dir := newSetUpUser(t), filepath.Join(t.TempDir(), "new")
	for _, script := range []string{"echo one >a; ln a hard; ln -s a soft; truncate -s 9M sparse", "echo two >a"} {
		testuser.Shell(t, p.home, "mkdir -p files; cd files; "+script)
		p.run(exitOK, "backup")
	}
	s := p.startTerminal("mount", dir)
	s.ExpectMatch("Ctrl-C unmounts them")
	defer s.ExpectExit(exitOK)
	defer s.Interrupt()
	testuser.Shell(t, dir, `diff -r --no-dereference latest/files `+p.path("files")+`
		test latest/files/a -ef latest/files/hard
		test "$(cat ./~/*/files/soft | sort | xargs)" = "one two two"`)
}

func TestMountWarnsAboutStaleFile(t *testing.T) {
	need.Slow(t)
	need.FUSE(t)
	need.Programs(t, "fusermount3")
	if !testuser.Isolate(t, testuser.DropPrivileges...) {
		return
	}
	p, dir := newSetUpUser(t), t.TempDir()
	p.write("letter", "first")
	p.run(exitOK, "backup")
	p.Sh("echo second >letter; chmod 0 letter")
	p.run(exitIncomplete, "backup")

	s := p.startTerminal("mount", dir)
	s.ExpectMatch("Ctrl-C unmounts them")
	defer s.ExpectExit(exitOK)
	defer s.Interrupt()
	testuser.Shell(t, dir, `test "$(cat latest/letter)" = first`)
	s.ExpectMatch("letter was changing or unreadable")
}

// If an import could not read a file, the next import says so again, and how to repeat it.
func TestImportIncomplete(t *testing.T) {
	need.Slow(t)
	old, p := newSetUpUser(t), newSetUpUser(t)
	old.write("letter", strings.Repeat("dear ", 10000))
	old.run(exitOK, "backup")
	packs, err := filepath.Glob(old.path("target/repo/*/packs/*/*"))
	if err != nil || len(packs) != 1 {
		t.Fatalf("%q, %v", packs, err)
	}
	whole, err := os.ReadFile(packs[0])
	if err != nil {
		t.Fatal(err)
	}
	old.removeParity("target")
	damaged := slices.Clone(whole)
	damaged[100] ^= 1
	if err := os.WriteFile(packs[0], damaged, 0o600); err != nil {
		t.Fatal(err)
	}
	args := []string{"import", old.path("target"), "--paper-key", old.home + ".key"}
	p.run(exitIncomplete, args...)
	if err := os.WriteFile(packs[0], whole, 0o600); err != nil {
		t.Fatal(err)
	}
	_, id, ok := strings.Cut(p.run(exitIncomplete, args...), "coffer forget ")
	if !ok {
		t.Fatal("the second import does not say that a file is missing")
	}
	p.run(exitOK, "forget", "--yes", strings.Fields(id)[0])
	p.run(exitOK, args...)
}

func TestConfigShowsCommands(t *testing.T) {
	p := newSetUpUser(t)
	p.write("wiki/page", "")
	p.run(exitOK, "add", p.path("wiki"), "--before", "date > now && sync")
	if got := p.run(exitOK, "config"); !strings.Contains(got, `before = 'date > now && sync'`) {
		t.Error(got)
	}
}

// A message never changes the name of a command.
func TestCommandFails(t *testing.T) {
	p := newSetUpUser(t)
	if got := p.run(exitFailed, "add", "--as", "/dump", "--", "false"); got != "✗ Nothing was saved, because false failed: exit status 1.\n" {
		t.Error(got)
	}
}

// Forget frees the space of a target even if another target is missing.
func TestForgetWithoutOneTarget(t *testing.T) {
	p := newSetUpUser(t)
	p.addSecondTarget()
	p.run(exitOK, "backup")
	if err := os.Rename(p.path("target"), p.path("away")); err != nil {
		t.Fatal(err)
	}
	if got := p.run(exitTemporary, "forget", "--now"); !strings.Contains(got, "second: 0 backups deleted, 1 backup kept") {
		t.Error(got)
	}
}

// Four machines have the same name and the same two targets. At both targets, each machine sees its own history. With
// --from, it can choose another machine.
func TestMachinesWithSameName(t *testing.T) {
	need.Slow(t)
	host, err := os.Hostname()
	if err != nil {
		t.Fatal(err)
	}
	first := newSetUpUser(t)
	if err := os.Mkdir(first.path("second"), 0o700); err != nil {
		t.Fatal(err)
	}
	first.run(exitOK, "target", "add", first.path("second"))
	first.write("letter", "1")
	first.run(exitOK, "backup")
	recovered := func(status int) *testUser {
		p := newTestUser(t)
		p.run(status, "recover", "--yes", "--target", first.path("target"), "--paper-key", first.home+".key")
		return p
	}
	heir, other := recovered(exitOK), recovered(exitOK)
	heir.write("letter", "22")
	heir.run(exitOK, "backup")
	other.write("letter", "333")
	other.run(exitOK, "backup")
	first.write("letter", "4444")
	first.run(exitOK, "backup")
	last := recovered(exitIncomplete) // replaces the first, but the others may have newer files
	if got := last.run(exitNoBackups, "history", "--from", "nobody"); !strings.Contains(got, "There are backups of "+host) {
		t.Errorf("history of an unknown machine: %s", got)
	}
	for _, target := range []string{"target", "second"} {
		last.wantTranscript("today … 4 B\ntoday … 1 B", "find", last.path("letter"), "--target", target)
		got := last.run(exitUsage, "find", last.path("letter"), "--target", target, "--from", host)
		names := regexp.MustCompile(`--from '(.+)', last saved today`).FindAllStringSubmatch(got, -1)
		if len(names) != 2 {
			t.Fatalf("got %s", got)
		}
		last.wantTranscript("today … 3 B\ntoday … 1 B", "find", last.path("letter"), "--from", names[0][1])
		last.wantTranscript("today … 2 B\ntoday … 1 B", "find", last.path("letter"), "--from", names[1][1])
	}
}

// The target of another person is at the same path, and has lost its coffer.json.
func TestOtherTargetWithoutPublicFile(t *testing.T) {
	p := newSetUpUser(t)
	p.saveLetter("mine")
	other := newSetUpUser(t)
	other.saveLetter("hers")
	testuser.Shell(t, p.home, "rm -r target && cp -a "+other.path("target")+" target && rm target/coffer.json*")

	p.wantOutput("contains another target", exitFailed, "backup")
	testuser.Shell(t, p.home, "diff -r target/repo "+other.path("target/repo"))
}

func TestSecretFilesOfEndpoint(t *testing.T) {
	p := newSetUpUser(t)
	const settings = ".config/coffer/coffer.toml"
	const secret = "a secret of my own; $(date)"
	p.run(exitOK, "s3", "key", "add", "made")
	p.check(os.WriteFile(p.path("secret"), []byte(secret), 0o600))
	own := config.S3Key{AccessKey: "own", SecretFile: p.path("secret")}
	p.check(config.Add(p.path(settings), &config.Settings{S3: config.S3{Keys: []config.S3Key{own}}}))
	p.wantOutput("AWS_SECRET_ACCESS_KEY='"+secret+"'", exitOK, "s3", "env", "--key", "own")

	p.run(exitOK, "--config", settings, "s3", "key", "remove", "made")
	p.wantNoFile(".config/coffer/secrets/s3-key-made")

	p.run(exitOK, "off", "--yes")
	p.wantFile("secret", secret)
}
