package main

import (
	"encoding/json"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"coffer/app"
	"coffer/backup"
	"coffer/backup/snapshot"
	"coffer/machine"
	"coffer/test/need"
)

func (p *testUser) check(err error) {
	p.t.Helper()
	if err != nil {
		p.t.Fatal(err)
	}
}

// wantFile checks the content of a file in the home folder.
func (p *testUser) wantFile(name, want string) {
	p.t.Helper()
	got, err := os.ReadFile(p.path(name))
	if err != nil || string(got) != want {
		p.t.Errorf("%s contains %q (%v), want %q", name, got, err, want)
	}
}

// withFilesFolder sets a person up who backs up only the folder "files".
func withFilesFolder(t *testing.T) *testUser {
	t.Helper()
	p := newTestUser(t)
	p.write("files/notes", "one")
	p.check(os.Mkdir(p.path("target"), 0o700))
	p.run(exitOK, "setup", "--yes", "--folder", p.path("files"), "--target", p.path("target"), "--paper-key", p.path("key"))
	return p
}

// recoverOnNewMachine recovers on a new machine from the first target of p, and returns what it prints.
func (p *testUser) recoverOnNewMachine(status int) (*testUser, string) {
	p.t.Helper()
	next := newTestUser(p.t)
	return next, next.run(status, "recover", "--yes", "--target", p.path("target"), "--paper-key", p.path("key"))
}

// wantGap runs a command that must print a gap containing text, and must not report success.
func (p *testUser) wantGap(text string, status int, args ...string) string {
	p.t.Helper()
	got := p.run(status, args...)
	if !strings.Contains(got, text) || strings.Contains(got, "✓") {
		p.t.Errorf("coffer %s prints\n%s\nwant %q, and no check mark", strings.Join(args, " "), got, text)
	}
	return got
}

var restoreHint = regexp.MustCompile(`: coffer (restore .*)`)

// runHint lets a shell run the restore that an output suggests.
func (p *testUser) runHint(output string) {
	p.t.Helper()
	found := restoreHint.FindStringSubmatch(output)
	if found == nil {
		p.t.Fatalf("there is no hint in\n%s", output)
	}

	coffer := p.command()
	shell := exec.CommandContext(p.t.Context(), "sh", "-c", `"$0" `+found[1], coffer.Path)
	shell.Env = coffer.Env
	out, err := shell.CombinedOutput()
	if err != nil {
		p.t.Fatalf("coffer %s: %v\n%s", found[1], err, out)
	}
}

// lastBackup returns the last backup at a target, and its repository.
func (p *testUser) lastBackup(target string) (*backup.Repo, *snapshot.Snapshot) {
	p.t.Helper()
	p.t.Setenv("HOME", p.home)
	m, err := machine.Open(p.path(".config/coffer/coffer.toml"), machine.Options{})
	p.check(err)
	t, err := m.Target(target)
	p.check(err)
	repo, err := t.Repositories().Active(p.t.Context())
	p.check(err)
	all, err := repo.Snapshots(p.t.Context())
	p.check(err)
	return repo, slices.MaxFunc(all, snapshot.OldestFirst)
}

// makeLastCheckpoint turns the last backup at a target into a checkpoint, as a shutdown before its end would.
func (p *testUser) makeLastCheckpoint(target string) {
	p.t.Helper()
	repo, last := p.lastBackup(target)
	publisher, err := repo.NewPublisher(p.t.Context())
	p.check(err)
	checkpoint := *last
	checkpoint.Incomplete = true
	p.check(publisher.Replace(p.t.Context(), last, &checkpoint))
}

// backUpWithOffline backs up while a target is not connected.
func (p *testUser) backUpWithOffline(target string) {
	p.t.Helper()
	p.check(os.Rename(p.path(target), p.path("drawer")))
	out, _ := p.command("backup").CombinedOutput() // its status is that of the missing target
	p.t.Logf("%s", out)
	p.check(os.Rename(p.path("drawer"), p.path(target)))
}

// The outer folder excludes files of the inner one, and has the later backup.
func TestInnerFolderIsRestoredFromItsBackup(t *testing.T) {
	need.Slow(t)
	p := withFilesFolder(t)
	p.write("files/my photos/wedding.raw", "raw")
	p.run(exitOK, "exclude", "--folder", p.path("files"), "*.raw")
	p.run(exitOK, "add", p.path("files/my photos"))
	p.run(exitOK, "backup")
	p.write("files/notes", "two")
	p.run(exitOK, "backup")

	p.run(exitOK, "restore", p.path("files"), "--to", p.path("out"))
	p.wantFile("out/files/my photos/wedding.raw", "raw")
	p.wantFile("out/files/notes", "two")

	p.run(exitOK, "restore", "--undo")
	if _, err := os.Lstat(p.path("out/files/notes")); err == nil {
		t.Error("undo has reversed only the last part")
	}

	next, _ := p.recoverOnNewMachine(exitOK)
	next.wantFile("files/my photos/wedding.raw", "raw")
}

// The outer backup has a symlink on the way to the inner folder. A restore into another folder must not follow it.
func TestInnerFolderBehindSymlink(t *testing.T) {
	p := withFilesFolder(t)
	p.write("disk/photos/cat", "saved")
	p.check(os.Symlink(p.path("disk"), p.path("files/link")))
	p.run(exitOK, "add", p.path("files/link/photos"))
	p.run(exitOK, "backup")
	p.wantOutput("missing the contents of ~/files/link", exitIncomplete, "restore", p.path("files"), "--to", t.TempDir())
	p.run(exitOK, "dismiss", "--not-backed-up", p.path("files/link"))
	p.run(exitOK, "backup")
	p.write("disk/photos/cat", "edited")

	p.run(exitOK, "restore", p.path("files"), "--to", p.path("out"))
	p.wantFile("out/files/link/photos/cat", "saved")
	p.wantFile("disk/photos/cat", "edited")
}

func TestRemovedInnerFolderBringsNoOldFiles(t *testing.T) {
	p := withFilesFolder(t)
	p.write("files/work/thesis", "january")
	p.run(exitOK, "add", p.path("files/work"))
	p.run(exitOK, "backup")
	p.run(exitOK, "remove", p.path("files/work"))
	p.write("files/work/thesis", "june")
	p.run(exitOK, "backup")

	p.run(exitOK, "restore", p.path("files"), "--to", p.path("out"))
	p.wantFile("out/files/work/thesis", "june")
}

func TestBackupOfPathSavesInnerFolders(t *testing.T) {
	p := withFilesFolder(t)
	p.write("files/work/thesis", "january")
	p.run(exitOK, "add", p.path("files/work"))
	p.run(exitOK, "backup")
	p.write("files/work/thesis", "june")
	p.run(exitOK, "backup", p.path("files"))

	p.wantTranscript("june", "restore", p.path("files/work/thesis"), "--to", "-")
}

// Only the outer folder still gets backups, because a command of the inner one fails.
func TestOuterBackupIsNewer(t *testing.T) {
	need.Slow(t)
	p := withFilesFolder(t)
	p.write("files/my work/thesis", "january")
	p.run(exitOK, "add", p.path("files/my work"), "--before", "test ! -e "+p.path("broken"))
	p.run(exitOK, "backup")
	p.write("broken", "")
	p.write("files/my work/thesis", "june")
	p.run(exitFailed, "backup")

	const gap = "! A later backup has newer versions of 1 file."
	p.wantGap("january"+gap, exitIncomplete, "restore", p.path("files/my work/thesis"), "--to", "-")
	out := p.wantGap(gap, exitIncomplete, "restore", p.path("files"), "--to", p.path("new place"))
	p.runHint(out)
	p.wantFile("new place/files/my work/thesis", "june")

	p.wantGap(gap, exitIncomplete, "restore", p.path("files/my work/th*"), "--to", p.path("out"))

	answer, _ := p.command("restore", p.path("files"), "--to", p.path("json"), "--json").Output()
	var result app.RestoreResult
	p.check(json.Unmarshal(answer, &result))
	if result.OK || len(result.Gaps) != 1 || result.Gaps[0].Kind != "newer" || len(result.Restored) != 1 {
		t.Errorf("got %s", answer)
	}
}

// A newer file that only the outer folder saves is no gap of the inner one.
func TestInnerFolderExcludesNewerFile(t *testing.T) {
	need.Slow(t)
	p := withFilesFolder(t)
	p.write("files/work/thesis", "january")
	p.run(exitOK, "add", p.path("files/work"))
	p.run(exitOK, "exclude", "--folder", p.path("files/work"), "*.aux")
	p.run(exitOK, "backup")
	p.write("files/work/thesis.aux", "scratch")
	p.run(exitOK, "backup")

	p.run(exitOK, "restore", p.path("files/work"), "--to", p.path("out"))
}

// One disk has an old backup. The other has a new one, and then an interrupted one.
func TestInterruptedBackupDoesNotLetOldDiskWin(t *testing.T) {
	need.Slow(t)
	p := withFilesFolder(t)
	p.addSecondTarget()
	p.run(exitOK, "backup")
	p.write("files/notes", "june")
	p.backUpWithOffline("second")
	p.write("files/film", "long")
	p.backUpWithOffline("second")
	p.makeLastCheckpoint("target")

	p.wantOutput("june! This backup of ~/files was interrupted", exitOK, "restore", p.path("files/notes"), "--to", "-")
	next, _ := p.recoverOnNewMachine(exitIncomplete)
	next.wantFile("files/notes", "june")
}

func TestUnfinishedFirstBackupIsGap(t *testing.T) {
	p := withFilesFolder(t)
	p.run(exitOK, "backup")
	p.makeLastCheckpoint("target")

	_, got := p.recoverOnNewMachine(exitIncomplete)
	if !strings.Contains(got, "! The first backup of ~/files did not finish") {
		t.Error(got)
	}
}

func TestDamagedNewestSnapshotIsGap(t *testing.T) {
	need.Slow(t)
	p := withFilesFolder(t)
	p.run(exitOK, "backup")
	_, first := p.lastBackup("target")
	p.write("files/notes", "june")
	p.run(exitOK, "backup")
	_, last := p.lastBackup("target")
	files, err := filepath.Glob(p.path("target/repo/*/snapshots", last.ID+"*"))
	if err != nil || len(files) != 1 {
		t.Fatal(files, err)
	}
	p.removeParity("target")
	p.check(os.WriteFile(files[0], []byte("damaged"), 0o600))
	p.check(os.RemoveAll(p.path(".cache")))

	const gap = "! There may have been a newer backup"
	p.wantGap(gap, exitDamaged, "restore", p.path("files"), "--to", p.path("out"))
	p.wantGap("! Files and versions may be missing", exitDamaged, "find", "notes")
	p.run(exitOK, "restore", p.path("files"), "--to", p.path("out"), "--at", first.ID)

	next, got := p.recoverOnNewMachine(exitDamaged)
	next.wantFile("files/notes", "one")
	if !strings.Contains(got, gap) {
		t.Error(got)
	}

	p.check(os.Remove(files[0]))
	p.wantGap(gap, exitDamaged, "restore", p.path("files"), "--to", p.path("out"))
}

func TestOfflineTargetWithNewerFiles(t *testing.T) {
	need.Slow(t)
	p := withFilesFolder(t)
	p.write("files/thesis", "january")
	p.addSecondTarget()
	p.run(exitOK, "backup")
	p.write("files/thesis", "june")
	p.backUpWithOffline("target")
	p.check(os.Rename(p.path("second"), p.path("drawer")))

	p.run(exitOK, "restore", p.path("files/notes"), "--to", p.path("out"))
	out := p.wantGap(`! A later backup on "second" has newer versions of 1 file.`, exitIncomplete, "restore", p.path("files"))
	p.wantFile("files/thesis", "january")

	p.check(os.RemoveAll(p.path(".cache")))
	p.wantGap(`! "second" is offline and may have newer files.`, exitIncomplete, "restore", p.path("files/notes"))

	p.check(os.Rename(p.path("drawer"), p.path("second")))
	p.runHint(out)
	p.wantFile("files/thesis", "june")
}

// A disk that the new machine has never seen is a gap only until this machine has made a backup.
func TestOfflineDiskIsGapOnlyUntilFirstBackup(t *testing.T) {
	p := withFilesFolder(t)
	p.addSecondTarget()
	p.run(exitOK, "backup")
	p.check(os.Rename(p.path("second"), p.path("drawer")))

	next, got := p.recoverOnNewMachine(exitIncomplete)
	if !strings.Contains(got, `! "second" is offline and may have newer files.`) {
		t.Error(got)
	}

	next.write("files/chapter", "june")
	next.run(exitTemporary, "backup")
	next.wantTranscript("june", "restore", next.path("files/chapter"), "--to", "-")
}

// A file is deleted, and then a second target is added.
func TestFindSearchesAllTargets(t *testing.T) {
	p := withFilesFolder(t)
	p.write("files/testament.txt", "will")
	p.run(exitOK, "backup")
	p.check(os.Remove(p.path("files/testament.txt")))
	p.addSecondTarget()
	p.backUpWithOffline("target")

	p.wantTranscript("~/files/testament.txt deleted today …", "find", "testament")
	p.wantTranscript("~/files/notes 1 version, last today …", "find", "notes")
	p.wantOutput("added testament.txt", exitOK, "history", p.path("files/testament.txt"))
	p.run(exitOK, "restore", p.path("files/test*"))
	p.wantFile("files/testament.txt", "will")
}

// Neither a restore nor the list of backups may suggest that a folder is lost if only another target has it.
func TestFolderAtOneTarget(t *testing.T) {
	need.Slow(t)
	p := withFilesFolder(t)
	p.addSecondTarget()
	p.write("files/letter", "dear")
	p.write("photos/cat", "cat")
	p.run(exitOK, "add", p.path("photos"))
	p.backUpWithOffline("target")
	p.run(exitOK, "remove", p.path("photos"))
	for _, text := range []string{"hello", "goodbye"} {
		p.write("files/letter", text)
		p.backUpWithOffline("second")
	}
	p.wantOutput(`There are more on "second"`, exitOK, "history")
	p.wantOutput("Specify the parts that are backed up: ~/files ~/photos", exitFailed, "restore", p.home)

	makeOffline(t, p.path("second"))
	p.wantOutput(`"second" is offline and may have more`, exitOK, "history")
	p.wantOutput(`"second" is offline and may have it`, exitFailed, "restore", p.path("photos"))
}

// A script may loop over the gaps, and the schema promises a list.
func TestNoGapsAreAnEmptyList(t *testing.T) {
	p := withFilesFolder(t)
	p.wantOutput(`"gaps": []`, exitOK, "backup", "--json")
	p.wantOutput(`"gaps": []`, exitOK, "restore", p.path("files"), "--json")
}

// A pattern must not hide the files that only an unplugged disk has.
func TestPatternMatchesOffline(t *testing.T) {
	need.Slow(t)
	p := withFilesFolder(t)
	p.addSecondTarget()
	p.write("files/cat.jpg", "cat")
	p.run(exitOK, "backup")
	p.write("files/dog.jpg", "dog")
	p.backUpWithOffline("target")
	makeOffline(t, p.path("second"))

	p.wantOutput(`"second" is offline and may have it`, exitFailed, "restore", p.path("files/*.jpg"), "--to", p.path("out"))
	p.wantFile("out/cat.jpg", "cat")
	p.run(exitOK, "restore", p.path("files/c*.jpg"), "--to", p.path("out"))

	// Deleted files are the reason for patterns.
	p.check(os.Remove(p.path("files/dog.jpg")))
	p.run(exitTemporary, "backup")
	p.wantOutput(`"second" is offline and may have it`, exitFailed, "restore", p.path("files/*.jpg"), "--to", p.path("out"))
}
