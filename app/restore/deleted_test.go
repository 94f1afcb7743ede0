package restore_test

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"coffer/app/cli"
	"coffer/machine"
	"coffer/test/clitest"
	"coffer/test/need"
)

// backUpAgo makes a backup with an earlier time. Call it with the oldest time first.
func backUpAgo(p *clitest.User, ago time.Duration) {
	p.T.Helper()
	p.T.Setenv("HOME", p.Home)
	m, err := machine.Open(p.Path(".config/coffer/coffer.toml"), machine.Options{})
	p.Check(err)
	folder := m.Settings.Folders[0]
	o := m.BackupOptions(folder)
	o.Time = time.Now().Add(-ago)
	_, _, err = m.Targets()[0].Backup(p.T.Context(), folder, o)
	p.Check(err)
}

func TestRestoreOfEmptiedFolder(t *testing.T) {
	need.Slow(t)
	p := clitest.WithAlbum(t)
	p.Coffer(cli.ExitOK, "backup")
	p.DeletePhotos(8)
	p.Coffer(cli.ExitOK, "backup")

	p.RecoverOnNewMachine(cli.ExitOK)
	p.Coffer(cli.ExitOK, "restore", p.Path(clitest.Album), "--at", "today")

	out := p.WantGap("! 8 files that ~/files/my album had today", cli.ExitIncomplete, "restore", p.Path(clitest.Album))
	p.RunHint(out)
	p.WantFile(clitest.Album+"/0.jpg", "photo 0")
}

func TestRestoreReportsDeletedFiles(t *testing.T) {
	need.Slow(t)
	const day = 24 * time.Hour
	tests := []struct {
		name    string
		photos  int           // how many of the eight are deleted
		ago     time.Duration // when a backup saw this
		inPlace bool          // the restore has nothing to write
		status  int
	}{
		{name: "half", photos: 4, ago: 29 * day, status: cli.ExitIncomplete},
		{name: "less than half", photos: 3, status: cli.ExitOK},
		{name: "nothing written", photos: 1, inPlace: true, status: cli.ExitOK},
		{name: "long ago, but in the newest backup", photos: 4, ago: 31 * day, status: cli.ExitIncomplete},
	}
	for _, test := range tests {
		t.Run(test.name, func(t *testing.T) {
			p := clitest.WithAlbum(t)
			backUpAgo(p, 40*day)
			p.DeletePhotos(test.photos)
			backUpAgo(p, test.ago)

			args := []string{"restore", p.Path(clitest.Album)}
			if !test.inPlace {
				args = append(args, "--to", p.Path("out"))
			}
			p.Coffer(test.status, args...)
		})
	}
}

func TestRestoreIgnoresOldDeletion(t *testing.T) {
	const day = 24 * time.Hour
	p := clitest.WithAlbum(t)
	backUpAgo(p, 40*day)
	p.DeletePhotos(4)
	backUpAgo(p, 31*day)
	p.Write("files/notes", "two")
	p.Coffer(cli.ExitOK, "backup")
	p.Coffer(cli.ExitOK, "restore", p.Path(clitest.Album), "--to", p.Path("out"))
}

// The user repeats an interrupted restore of a deleted folder after a backup has saved the part that was written.
func TestRestoringNothingIsNoSuccess(t *testing.T) {
	p := clitest.WithAlbum(t)
	p.Coffer(cli.ExitOK, "backup")
	_, s := p.LastBackup("target")

	for _, test := range []struct {
		flags    []string
		overlays bool
	}{
		{nil, true},
		{[]string{"--exact"}, true},
		{[]string{"--at", s.ID}, false},
		{[]string{"--dry-run"}, false},
		{[]string{"--to", p.Path("out")}, false},
	} {
		said := p.Coffer(cli.ExitOK, append([]string{"restore", p.Path(clitest.Album)}, test.flags...)...)
		advises := strings.Contains(said, "deleted before that backup: coffer find")
		if advises != test.overlays || (advises && strings.Contains(said, "✓")) {
			t.Errorf("with %q:\n%s", test.flags, said)
		}
	}
	p.Coffer(cli.ExitOK, "restore", p.Path(clitest.Album, "0.jpg"))
}

// Neither of the two deletions takes half of the album.
func TestRestoreComparesWithLargestBackup(t *testing.T) {
	p := clitest.WithAlbum(t)
	p.Coffer(cli.ExitOK, "backup")
	p.DeletePhotos(3)
	p.Coffer(cli.ExitOK, "backup")
	p.Check(os.Remove(p.Path(clitest.Album, "3.jpg")))
	p.Coffer(cli.ExitOK, "backup")

	p.WantGap("! 4 files that ~/files/my album had today", cli.ExitIncomplete, "restore", p.Path(clitest.Album), "--to", p.Path("out"))
}

func TestMovedAndManagedFilesAreNotDeleted(t *testing.T) {
	p := clitest.WithAlbum(t)
	p.Write(clitest.Album+"/.thumbnails/0.png", "small")
	p.Coffer(cli.ExitOK, "backup")
	p.Check(os.RemoveAll(p.Path(clitest.Album, ".thumbnails")))
	p.Check(os.Rename(p.Path(clitest.Album), p.Path("files/archive")))
	p.Check(os.Mkdir(p.Path(clitest.Album), 0o700))
	p.Coffer(cli.ExitOK, "backup")

	p.Coffer(cli.ExitOK, "restore", p.Path(clitest.Album), "--to", p.Path("out"))
}

func TestFindCallsRenamedFolderMoved(t *testing.T) {
	p := clitest.WithAlbum(t)
	p.Coffer(cli.ExitOK, "backup")
	p.Check(os.Rename(p.Path(clitest.Album), p.Path("files/archive")))
	p.Coffer(cli.ExitOK, "backup")

	for _, query := range []string{"0.jpg", "my album"} {
		if said := p.Coffer(cli.ExitOK, "find", query); !strings.Contains(said, "moved") || strings.Contains(said, "deleted") {
			t.Errorf("searching for %q:\n%s", query, said)
		}
	}
}

// A backup runs while a folder is being deleted, and sees most of it. The next backup sees nothing of it.
func TestFolderDeletedInSteps(t *testing.T) {
	need.Slow(t)
	p := clitest.WithAlbum(t)
	p.Coffer(cli.ExitOK, "backup")
	p.DeletePhotos(2)
	p.Coffer(cli.ExitOK, "backup")
	p.Check(os.RemoveAll(p.Path(clitest.Album)))
	p.Coffer(cli.ExitOK, "backup")

	out := p.WantGap("! 2 files that ~/files/my album had today", cli.ExitIncomplete, "restore", p.Path(clitest.Album))
	p.RunHint(out)
	p.WantFile(clitest.Album+"/0.jpg", "photo 0")
}

// Files that were deleted hours before the last backup of a deleted folder are not part of its deletion.
func TestFolderDeletedAfterCleanup(t *testing.T) {
	p := clitest.WithAlbum(t)
	backUpAgo(p, 5*time.Hour)
	p.DeletePhotos(2)
	backUpAgo(p, 4*time.Hour)
	p.Write("files/notes", "two")
	backUpAgo(p, 2*time.Hour)
	p.Check(os.RemoveAll(p.Path(clitest.Album)))
	p.Coffer(cli.ExitOK, "backup")

	p.Coffer(cli.ExitOK, "restore", p.Path(clitest.Album))
}

func TestExcludedFilesWereNotDeleted(t *testing.T) {
	p := clitest.WithAlbum(t)
	p.Coffer(cli.ExitOK, "backup")
	p.Coffer(cli.ExitOK, "exclude", "--folder", p.Path("files"), "*.jpg")
	p.Coffer(cli.ExitOK, "backup")
	p.Coffer(cli.ExitOK, "restore", p.Path(clitest.Album), "--to", p.Path("out"))
}

// Two deletions within an hour count as one, so the suggested snapshot lacks the work between them.
func TestWorkBetweenDeletionsIsRestored(t *testing.T) {
	need.Slow(t)
	p := clitest.WithAlbum(t)
	p.Write("files/diary", "Monday")
	p.Coffer(cli.ExitOK, "backup")
	p.Sh("rm 'files/letter 0'")
	p.Coffer(cli.ExitOK, "backup")
	p.Write("files/letter 1", "edited")
	p.Write("files/diary", "Tuesday")
	p.Coffer(cli.ExitOK, "backup")

	p.Write("files/diary", "Wednesday")
	p.Sh("rm files/letter*")
	p.RunHint(p.Coffer(cli.ExitOK, "backup"))
	p.WantFile("files/letter 0", "letter 0")
	p.WantLaterWork("letter 1", "edited")
	if got := p.Sh("ls files/Later*"); got != "letter 1\n" {
		t.Errorf("the later work is %q", got)
	}
}

// Old files must not be added to a Git repository, but the user has to learn that they are still empty.
func TestEmptiedFilesOfGitAreReported(t *testing.T) {
	p := clitest.WithFilesFolder(t)
	id := snapshotOf(p, map[string]string{"code/.git/HEAD": "ref: refs/heads/main", "code/.git/objects/ab/cd": "a commit"})
	p.Write("files/code/.git/objects/ab/cd", "")
	p.WantGap("Get a complete copy", cli.ExitIncomplete, "restore", "~/files", "--at", id, "--missing")
}

// A sync client cuts files to zero bytes, and the backups go on.
func TestEmptiedFilesAreRestored(t *testing.T) {
	need.Slow(t)
	p := clitest.WithAlbum(t)
	p.Coffer(cli.ExitOK, "backup")
	for i := range 20 {
		p.Write(fmt.Sprint("files/letter ", i), "")
	}
	warning := p.Coffer(cli.ExitOK, "backup")
	p.Write("files/new", "written later")
	p.Coffer(cli.ExitOK, "backup")

	said := warning + p.Coffer(cli.ExitIncomplete, "restore", "~/files", "--missing")
	if strings.Count(said, "were emptied") != 2 || strings.Contains(said, "is missing") {
		t.Errorf("coffer says:\n%s", said)
	}

	next, recovered := p.RecoverOnNewMachine(cli.ExitIncomplete)
	for who, advice := range map[*clitest.User]string{p: warning, next: recovered} {
		who.RunHint(advice)
		who.WantFile("files/letter 7", "letter 7")
		who.WantFile("files/new", "written later")
		if aside, _ := filepath.Glob(who.Path("files/Replaced/*/letter *")); len(aside) != 20 {
			t.Errorf("the empty files that were set aside are %q", aside)
		}
	}
}
