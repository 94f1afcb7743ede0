package main

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"coffer/machine"
	"coffer/test/need"
)

const album = "files/my album"

// withAlbum sets a person up who has an album with eight photos, and many other files.
func withAlbum(t *testing.T) *testUser {
	t.Helper()
	p := withFilesFolder(t)
	for i := range 8 {
		p.write(fmt.Sprintf("%s/%d.jpg", album, i), fmt.Sprint("photo ", i))
	}
	for i := range 20 {
		p.write(fmt.Sprint("files/letter ", i), fmt.Sprint("letter ", i))
	}
	return p
}

// deletePhotos deletes the first n photos of the album.
func (p *testUser) deletePhotos(n int) {
	p.t.Helper()
	for i := range n {
		p.check(os.Remove(p.path(album, fmt.Sprint(i, ".jpg"))))
	}
}

// backUpAgo makes a backup with an earlier time. Call it with the oldest time first.
func (p *testUser) backUpAgo(ago time.Duration) {
	p.t.Helper()
	p.t.Setenv("HOME", p.home)
	m, err := machine.Open(p.path(".config/coffer/coffer.toml"), machine.Options{})
	p.check(err)
	folder := m.Settings.Folders[0]
	o := m.BackupOptions(folder)
	o.Time = time.Now().Add(-ago)
	_, _, err = m.Targets()[0].Backup(p.t.Context(), folder, o)
	p.check(err)
}

func TestRestoreOfEmptiedFolder(t *testing.T) {
	need.Slow(t)
	p := withAlbum(t)
	p.run(exitOK, "backup")
	p.deletePhotos(8)
	p.run(exitOK, "backup")

	p.recoverOnNewMachine(exitOK)
	p.run(exitOK, "restore", p.path(album), "--at", "today")

	out := p.wantGap("! 8 files that ~/files/my album had today", exitIncomplete, "restore", p.path(album))
	p.runHint(out)
	p.wantFile(album+"/0.jpg", "photo 0")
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
		{name: "half", photos: 4, ago: 29 * day, status: exitIncomplete},
		{name: "less than half", photos: 3, status: exitOK},
		{name: "nothing written", photos: 1, inPlace: true, status: exitIncomplete},
		{name: "long ago, but in the newest backup", photos: 4, ago: 31 * day, status: exitIncomplete},
	}
	for _, test := range tests {
		t.Run(test.name, func(t *testing.T) {
			p := withAlbum(t)
			p.backUpAgo(40 * day)
			p.deletePhotos(test.photos)
			p.backUpAgo(test.ago)

			args := []string{"restore", p.path(album)}
			if !test.inPlace {
				args = append(args, "--to", p.path("out"))
			}
			p.run(test.status, args...)
		})
	}
}

func TestRestoreIgnoresOldDeletion(t *testing.T) {
	const day = 24 * time.Hour
	p := withAlbum(t)
	p.backUpAgo(40 * day)
	p.deletePhotos(4)
	p.backUpAgo(31 * day)
	p.write("files/notes", "two")
	p.run(exitOK, "backup")
	p.run(exitOK, "restore", p.path(album))
}

// Neither of the two deletions takes half of the album.
func TestRestoreComparesWithLargestBackup(t *testing.T) {
	p := withAlbum(t)
	p.run(exitOK, "backup")
	p.deletePhotos(3)
	p.run(exitOK, "backup")
	p.check(os.Remove(p.path(album, "3.jpg")))
	p.run(exitOK, "backup")

	p.wantGap("! 4 files that ~/files/my album had today", exitIncomplete, "restore", p.path(album), "--to", p.path("out"))
}

func TestMovedAndManagedFilesAreNotDeleted(t *testing.T) {
	p := withAlbum(t)
	p.write(album+"/.thumbnails/0.png", "small")
	p.run(exitOK, "backup")
	p.check(os.RemoveAll(p.path(album, ".thumbnails")))
	p.check(os.Rename(p.path(album), p.path("files/archive")))
	p.check(os.Mkdir(p.path(album), 0o700))
	p.run(exitOK, "backup")

	p.run(exitOK, "restore", p.path(album))
}

// A backup runs while a folder is being deleted, and sees most of it. The next backup sees nothing of it.
func TestFolderDeletedInSteps(t *testing.T) {
	need.Slow(t)
	p := withAlbum(t)
	p.run(exitOK, "backup")
	p.deletePhotos(2)
	p.run(exitOK, "backup")
	p.check(os.RemoveAll(p.path(album)))
	p.run(exitOK, "backup")

	out := p.wantGap("! 2 files that ~/files/my album had today", exitIncomplete, "restore", p.path(album))
	p.runHint(out)
	p.wantFile(album+"/0.jpg", "photo 0")
}

// Files that were deleted hours before the last backup of a deleted folder are not part of its deletion.
func TestFolderDeletedAfterCleanup(t *testing.T) {
	p := withAlbum(t)
	p.backUpAgo(5 * time.Hour)
	p.deletePhotos(2)
	p.backUpAgo(4 * time.Hour)
	p.write("files/notes", "two")
	p.backUpAgo(2 * time.Hour)
	p.check(os.RemoveAll(p.path(album)))
	p.run(exitOK, "backup")

	p.run(exitOK, "restore", p.path(album))
}

func TestExcludedFilesWereNotDeleted(t *testing.T) {
	p := withAlbum(t)
	p.run(exitOK, "backup")
	p.run(exitOK, "exclude", "--folder", p.path("files"), "*.jpg")
	p.run(exitOK, "backup")
	p.run(exitOK, "restore", p.path(album))
}

// Two deletions within an hour count as one, so the suggested snapshot lacks the work between them.
func TestWorkBetweenDeletionsIsRestored(t *testing.T) {
	need.Slow(t)
	p := withAlbum(t)
	p.write("files/diary", "Monday")
	p.run(exitOK, "backup")
	p.Sh("rm 'files/letter 0'")
	p.run(exitOK, "backup")
	p.write("files/letter 1", "edited")
	p.write("files/diary", "Tuesday")
	p.run(exitOK, "backup")

	p.write("files/diary", "Wednesday")
	p.Sh("rm files/letter*")
	p.runHint(p.run(exitOK, "backup"))
	p.wantFile("files/letter 0", "letter 0")
	p.wantLaterWork("letter 1", "edited")
	if got := p.Sh("ls files/Later*"); got != "letter 1\n" {
		t.Errorf("the later work is %q", got)
	}
}

// Old files must not be added to a Git repository, but the user has to learn that they are still empty.
func TestEmptiedFilesOfGitAreReported(t *testing.T) {
	p := withFilesFolder(t)
	id := p.snapshotOf(map[string]string{"code/.git/HEAD": "ref: refs/heads/main", "code/.git/objects/ab/cd": "a commit"})
	p.write("files/code/.git/objects/ab/cd", "")
	p.wantGap("Get a complete copy", exitIncomplete, "restore", "~/files", "--at", id, "--missing")
}

// A sync client cuts files to zero bytes, and the backups go on.
func TestEmptiedFilesAreRestored(t *testing.T) {
	need.Slow(t)
	p := withAlbum(t)
	p.run(exitOK, "backup")
	for i := range 20 {
		p.write(fmt.Sprint("files/letter ", i), "")
	}
	warning := p.run(exitOK, "backup")
	p.write("files/new", "written later")
	p.run(exitOK, "backup")

	next, recovered := p.recoverOnNewMachine(exitIncomplete)
	for who, advice := range map[*testUser]string{p: warning, next: recovered} {
		who.runHint(advice)
		who.wantFile("files/letter 7", "letter 7")
		who.wantFile("files/new", "written later")
		if aside, _ := filepath.Glob(who.path("files/Replaced/*/letter *")); len(aside) != 20 {
			t.Errorf("the empty files that were set aside are %q", aside)
		}
	}
}
