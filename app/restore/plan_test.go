package restore_test

import (
	"encoding/json"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"coffer/app/cli"
	"coffer/app/restore"
	"coffer/test/clitest"
	"coffer/test/need"
)

// The outer folder excludes files of the inner one, and has the later backup.
func TestInnerFolderIsRestoredFromItsBackup(t *testing.T) {
	need.Slow(t)
	p := clitest.WithFilesFolder(t)
	p.Write("files/my photos/wedding.raw", "raw")
	p.Coffer(cli.ExitOK, "exclude", "--folder", p.Path("files"), "*.raw")
	p.Coffer(cli.ExitOK, "add", p.Path("files/my photos"))
	p.Coffer(cli.ExitOK, "backup")
	p.Write("files/notes", "two")
	p.Coffer(cli.ExitOK, "backup")

	p.Coffer(cli.ExitOK, "restore", p.Path("files"), "--to", p.Path("out"))
	p.WantFile("out/files/my photos/wedding.raw", "raw")
	p.WantFile("out/files/notes", "two")

	p.Coffer(cli.ExitOK, "restore", "--undo")
	if _, err := os.Lstat(p.Path("out/files/notes")); err == nil {
		t.Error("undo has reversed only the last part")
	}

	next, _ := p.RecoverOnNewMachine(cli.ExitOK)
	next.WantFile("files/my photos/wedding.raw", "raw")
}

// The outer backup has a symlink on the way to the inner folder. A restore into another folder must not follow it.
func TestInnerFolderBehindSymlink(t *testing.T) {
	p := clitest.WithFilesFolder(t)
	p.Write("disk/photos/cat", "saved")
	p.Check(os.Symlink(p.Path("disk"), p.Path("files/link")))
	p.Coffer(cli.ExitOK, "add", p.Path("files/link/photos"))
	p.Coffer(cli.ExitOK, "backup")
	p.WantOutput("missing the contents of ~/files/link", cli.ExitIncomplete, "restore", p.Path("files"), "--to", t.TempDir())
	p.Coffer(cli.ExitOK, "dismiss", "--not-backed-up", p.Path("files/link"))
	p.Coffer(cli.ExitOK, "backup")
	p.Write("disk/photos/cat", "edited")

	p.Coffer(cli.ExitOK, "restore", p.Path("files"), "--to", p.Path("out"))
	p.WantFile("out/files/link/photos/cat", "saved")
	p.WantFile("disk/photos/cat", "edited")
}

func TestRemovedInnerFolderBringsNoOldFiles(t *testing.T) {
	p := clitest.WithFilesFolder(t)
	p.Write("files/work/thesis", "january")
	p.Coffer(cli.ExitOK, "add", p.Path("files/work"))
	p.Coffer(cli.ExitOK, "backup")
	p.Coffer(cli.ExitOK, "remove", p.Path("files/work"))
	p.Write("files/work/thesis", "june")
	p.Coffer(cli.ExitOK, "backup")

	p.Coffer(cli.ExitOK, "restore", p.Path("files"), "--to", p.Path("out"))
	p.WantFile("out/files/work/thesis", "june")
}

func TestBackupOfPathSavesInnerFolders(t *testing.T) {
	p := clitest.WithFilesFolder(t)
	p.Write("files/work/thesis", "january")
	p.Coffer(cli.ExitOK, "add", p.Path("files/work"))
	p.Coffer(cli.ExitOK, "backup")
	p.Write("files/work/thesis", "june")
	p.Coffer(cli.ExitOK, "backup", p.Path("files"))

	p.WantTranscript("june", "restore", p.Path("files/work/thesis"), "--to", "-")
}

// Only the outer folder still gets backups, because a command of the inner one fails.
func TestOuterBackupIsNewer(t *testing.T) {
	need.Slow(t)
	p := clitest.WithFilesFolder(t)
	p.Write("files/my work/thesis", "january")
	p.Coffer(cli.ExitOK, "add", p.Path("files/my work"), "--before", "test ! -e "+p.Path("broken"))
	p.Coffer(cli.ExitOK, "backup")
	p.Write("broken", "")
	p.Write("files/my work/thesis", "june")
	p.Coffer(cli.ExitFailed, "backup")

	const gap = "! A later backup has newer versions of 1 file."
	p.WantGap("january"+gap, cli.ExitIncomplete, "restore", p.Path("files/my work/thesis"), "--to", "-")
	out := p.WantGap(gap, cli.ExitIncomplete, "restore", p.Path("files"), "--to", p.Path("new place"))
	p.RunHint(out)
	p.WantFile("new place/files/my work/thesis", "june")

	p.WantGap(gap, cli.ExitIncomplete, "restore", p.Path("files/my work/th*"), "--to", p.Path("out"))

	answer, _ := p.Cmd("restore", p.Path("files"), "--to", p.Path("json"), "--json").Output()
	var result restore.RestoreResult
	p.Check(json.Unmarshal(answer, &result))
	if result.OK || len(result.Gaps) != 1 || result.Gaps[0].Kind != "newer" || len(result.Restored) != 1 {
		t.Errorf("got %s", answer)
	}
}

// A newer file that only the outer folder saves is no gap of the inner one.
func TestInnerFolderExcludesNewerFile(t *testing.T) {
	need.Slow(t)
	p := clitest.WithFilesFolder(t)
	p.Write("files/work/thesis", "january")
	p.Coffer(cli.ExitOK, "add", p.Path("files/work"))
	p.Coffer(cli.ExitOK, "exclude", "--folder", p.Path("files/work"), "*.aux")
	p.Coffer(cli.ExitOK, "backup")
	p.Write("files/work/thesis.aux", "scratch")
	p.Coffer(cli.ExitOK, "backup")

	p.Coffer(cli.ExitOK, "restore", p.Path("files/work"), "--to", p.Path("out"))
}

// One disk has an old backup. The other has a new one, and then an interrupted one.
func TestInterruptedBackupDoesNotLetOldDiskWin(t *testing.T) {
	need.Slow(t)
	p := clitest.WithFilesFolder(t)
	p.AddSecondTarget()
	p.Coffer(cli.ExitOK, "backup")
	p.Write("files/notes", "june")
	p.BackUpWithOffline("second")
	p.Write("files/film", "long")
	p.BackUpWithOffline("second")
	p.MakeLastCheckpoint("target")

	p.WantOutput("june! This backup of ~/files was interrupted", cli.ExitOK, "restore", p.Path("files/notes"), "--to", "-")
	next, _ := p.RecoverOnNewMachine(cli.ExitIncomplete)
	next.WantFile("files/notes", "june")
}

func TestUnfinishedFirstBackupIsGap(t *testing.T) {
	p := clitest.WithFilesFolder(t)
	p.Coffer(cli.ExitOK, "backup")
	p.MakeLastCheckpoint("target")

	_, got := p.RecoverOnNewMachine(cli.ExitIncomplete)
	if !strings.Contains(got, "! The first backup of ~/files did not finish") {
		t.Error(got)
	}
}

func TestDamagedNewestSnapshotIsGap(t *testing.T) {
	need.Slow(t)
	p := clitest.WithFilesFolder(t)
	p.Coffer(cli.ExitOK, "backup")
	_, first := p.LastBackup("target")
	p.Write("files/notes", "june")
	p.Coffer(cli.ExitOK, "backup")
	_, last := p.LastBackup("target")
	files, err := filepath.Glob(p.Path("target/repo/*/snapshots", last.ID+"*"))
	if err != nil || len(files) != 1 {
		t.Fatal(files, err)
	}
	p.RemoveParity("target")
	p.Check(os.WriteFile(files[0], []byte("damaged"), 0o600))
	p.Check(os.RemoveAll(p.Path(".cache")))

	const gap = "! There may have been a newer backup"
	p.WantGap(gap, cli.ExitDamaged, "restore", p.Path("files"), "--to", p.Path("out"))
	p.WantGap("! Files and versions may be missing", cli.ExitDamaged, "find", "notes")
	p.Coffer(cli.ExitOK, "restore", p.Path("files"), "--to", p.Path("out"), "--at", first.ID)

	next, got := p.RecoverOnNewMachine(cli.ExitDamaged)
	next.WantFile("files/notes", "one")
	if !strings.Contains(got, gap) {
		t.Error(got)
	}

	p.Check(os.Remove(files[0]))
	p.WantGap(gap, cli.ExitDamaged, "restore", p.Path("files"), "--to", p.Path("out"))
}

func TestOfflineTargetWithNewerFiles(t *testing.T) {
	need.Slow(t)
	p := clitest.WithFilesFolder(t)
	p.Write("files/thesis", "january")
	p.AddSecondTarget()
	p.Coffer(cli.ExitOK, "backup")
	p.Write("files/thesis", "june")
	p.BackUpWithOffline("target")
	p.Check(os.Rename(p.Path("second"), p.Path("drawer")))

	p.Coffer(cli.ExitOK, "restore", p.Path("files/notes"), "--to", p.Path("out"))
	out := p.WantGap(`! A later backup on "second" has newer versions of 1 file.`, cli.ExitIncomplete, "restore", p.Path("files"))
	p.WantFile("files/thesis", "january")

	p.Check(os.RemoveAll(p.Path(".cache")))
	p.WantGap(`! "second" is offline and may have newer files.`, cli.ExitIncomplete, "restore", p.Path("files/notes"))

	p.Check(os.Rename(p.Path("drawer"), p.Path("second")))
	p.RunHint(out)
	p.WantFile("files/thesis", "june")
}

// A disk that the new machine has never seen is a gap only until this machine has made a backup.
func TestOfflineDiskIsGapOnlyUntilFirstBackup(t *testing.T) {
	p := clitest.WithFilesFolder(t)
	p.AddSecondTarget()
	p.Coffer(cli.ExitOK, "backup")
	p.Check(os.Rename(p.Path("second"), p.Path("drawer")))

	next, got := p.RecoverOnNewMachine(cli.ExitIncomplete)
	if !strings.Contains(got, `! "second" is offline and may have newer files.`) {
		t.Error(got)
	}

	next.Write("files/chapter", "june")
	next.Coffer(cli.ExitTemporary, "backup")
	next.WantTranscript("june", "restore", next.Path("files/chapter"), "--to", "-")
}

// A file is deleted, and then a second target is added.
func TestFindSearchesAllTargets(t *testing.T) {
	p := clitest.WithFilesFolder(t)
	p.Write("files/testament.txt", "will")
	p.Coffer(cli.ExitOK, "backup")
	p.Check(os.Remove(p.Path("files/testament.txt")))
	p.AddSecondTarget()
	p.BackUpWithOffline("target")

	p.WantTranscript("~/files/testament.txt deleted today …", "find", "testament")
	p.WantTranscript("~/files/notes 1 version, last today …", "find", "notes")
	p.WantOutput("added testament.txt", cli.ExitOK, "history", p.Path("files/testament.txt"))
	p.Coffer(cli.ExitOK, "restore", p.Path("files/test*"))
	p.WantFile("files/testament.txt", "will")
}

// Neither a restore nor the list of backups may suggest that a folder is lost if only another target has it.
func TestFolderAtOneTarget(t *testing.T) {
	need.Slow(t)
	p := clitest.WithFilesFolder(t)
	p.AddSecondTarget()
	p.Write("files/letter", "dear")
	p.Write("photos/cat", "cat")
	p.Coffer(cli.ExitOK, "add", p.Path("photos"))
	p.BackUpWithOffline("target")
	p.Coffer(cli.ExitOK, "remove", p.Path("photos"))
	for _, text := range []string{"hello", "goodbye"} {
		p.Write("files/letter", text)
		p.BackUpWithOffline("second")
	}
	p.WantOutput(`There are more on "second"`, cli.ExitOK, "history")
	p.WantOutput("Specify the parts that are backed up: ~/files ~/photos", cli.ExitFailed, "restore", p.Home)

	clitest.MakeOffline(t, p.Path("second"))
	p.WantOutput(`"second" is offline and may have more`, cli.ExitOK, "history")
	p.WantOutput(`"second" is offline and may have it`, cli.ExitFailed, "restore", p.Path("photos"))
}

// A script may loop over the gaps, and the schema promises a list.
func TestNoGapsAreAnEmptyList(t *testing.T) {
	p := clitest.WithFilesFolder(t)
	p.WantOutput(`"gaps": []`, cli.ExitOK, "backup", "--json")
	p.WantOutput(`"gaps": []`, cli.ExitOK, "restore", p.Path("files"), "--to", p.Path("out"), "--json")
}

// A pattern must not hide the files that only an unplugged disk has.
func TestPatternMatchesOffline(t *testing.T) {
	need.Slow(t)
	p := clitest.WithFilesFolder(t)
	p.AddSecondTarget()
	p.Write("files/cat.jpg", "cat")
	p.Coffer(cli.ExitOK, "backup")
	p.Write("files/dog.jpg", "dog")
	p.BackUpWithOffline("target")
	clitest.MakeOffline(t, p.Path("second"))

	p.WantOutput(`"second" is offline and may have it`, cli.ExitFailed, "restore", p.Path("files/*.jpg"), "--to", p.Path("out"))
	p.WantFile("out/cat.jpg", "cat")
	p.Coffer(cli.ExitOK, "restore", p.Path("files/c*.jpg"), "--to", p.Path("out"))

	// Deleted files are the reason for patterns.
	p.Check(os.Remove(p.Path("files/dog.jpg")))
	p.Coffer(cli.ExitTemporary, "backup")
	p.WantOutput(`"second" is offline and may have it`, cli.ExitFailed, "restore", p.Path("files/*.jpg"), "--to", p.Path("out"))
}
