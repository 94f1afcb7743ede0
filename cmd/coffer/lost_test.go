package main

import (
	"crypto/sha256"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"coffer/backup/maintenance"
	"coffer/backup/tree"
	"coffer/daemon/daemontest"
	"coffer/internal/config"
	"coffer/test/testuser"
)

const lostPhotos = 12

func photoName(i int) string { return fmt.Sprintf("files/album/%d.jpg", i) }

// withPhotos sets a person up who has backed up an album. It is most of her files.
func withPhotos(t *testing.T) *person {
	t.Helper()
	p := withFiles(t)
	for i := range lostPhotos {
		p.write(photoName(i), fmt.Sprint("photo ", i))
	}
	p.run(exitOK, "backup")
	return p
}

// encrypts replaces a file by noise, and adds a suffix to its name.
func (p *person) encrypts(name, suffix string) {
	p.t.Helper()
	p.check(os.Remove(p.path(name)))
	p.write(name+suffix, noiseFrom(filepath.Base(name)))
}

// noiseFrom returns content that looks encrypted. Equal seeds give equal content.
func noiseFrom(seed string) string {
	sum := sha256.Sum256([]byte(seed))
	for !tree.IsNoise(sum[:]) {
		sum = sha256.Sum256(sum[:])
	}
	return string(sum[:])
}

func (p *person) losesAlbum() {
	p.t.Helper()
	p.check(os.RemoveAll(p.path("files/album")))
	p.hasGap("12 files disappeared from ~/files/album today", exitIncomplete, "backup")
}

func (p *person) hasAlbum(in string) {
	p.t.Helper()
	for i := range lostPhotos {
		p.hasFile(filepath.Join(in, photoName(i)), fmt.Sprint("photo ", i))
	}
}

func (p *person) lacksFile(name string) {
	p.t.Helper()
	if _, err := os.Lstat(p.path(name)); !os.IsNotExist(err) {
		p.t.Errorf("%s is there: %v", name, err)
	}
}

// keepsLittle lets [keep] delete every backup but the last.
func (p *person) keepsLittle() {
	p.Append(".config/coffer/coffer.toml", "\n[keep]\nwithin = \"1s\"\ndaily = 1\nweekly = 0\nmonthly = 0\n")
}

func TestRansomwareIsUndone(t *testing.T) {
	for _, suffix := range []string{"", ".locked"} {
		p := withPhotos(t)
		p.keepsLittle()
		for i := range lostPhotos {
			p.encrypts(photoName(i), suffix)
		}
		p.write("files/notes", "two")
		p.hasGap("12 files in ~/files/album have become unreadable", exitIncomplete, "backup")
		p.says("This may be ransomware", exitFailed, "status")
		p.hasGap("coffer restore --lost", exitIncomplete, "restore", p.path("files"))
		p.run(exitOK, "restore", p.path("files/notes"))
		p.run(exitOK, "forget", "--now")

		p.write(photoName(0), "taken again")
		out := p.run(exitOK, "restore", "--lost")
		for _, want := range []string{"✓ 11 files are back.", "The unreadable ones are now in ~/files/Replaced.", "1 other file has changed"} {
			if !strings.Contains(out, want) {
				t.Errorf("want %q in\n%s", want, out)
			}
		}
		p.hasFile(photoName(0), "taken again")
		p.hasFile(photoName(1), "photo 1")
		p.hasFile("files/notes", "two")
		p.lacksFile(photoName(1) + ".locked")

		p.run(exitOK, "restore", "--undo")
		p.lacksFile("files/Replaced")
		if !tree.IsNoise([]byte(p.Read(photoName(1) + suffix))) {
			t.Error("the undo has not brought the garbled file back")
		}

		p.run(exitOK, "restore", "--lost")
		p.run(exitOK, "backup")
		p.says("No large loss of files is known", exitFailed, "restore", "--lost")
	}
}

func TestEmptiedFilesComeBack(t *testing.T) {
	p := withPhotos(t)
	for i := range lostPhotos {
		p.check(os.Truncate(p.path(photoName(i)), 0))
	}
	p.run(exitIncomplete, "backup")

	p.run(exitOK, "restore", "--lost")
	p.hasAlbum("")
}

func TestLossIsAccepted(t *testing.T) {
	p := withPhotos(t)
	p.losesAlbum()
	p.says(`If ~/files often loses files, set "losses = false"`, exitOK, "backup", "--accept")
	p.run(exitOK, "backup")
	p.successor(exitOK)
}

func TestLossOnNewMachine(t *testing.T) {
	p := withPhotos(t)
	p.losesAlbum()
	next, out := p.successor(exitIncomplete)
	next.pastesHint(out)
	next.hasAlbum("")
	next.run(exitOK, "backup")
}

func TestLostFilesElsewhere(t *testing.T) {
	p := withPhotos(t)
	p.losesAlbum()
	p.pastesHint(p.hasGap("12 files disappeared", exitIncomplete, "restore", p.path("files"), "--to", p.path("out")))
	p.hasAlbum("out")

	p.run(exitOK, "restore", "--lost", p.path(photoName(3)), "--to", p.path("one"))
	p.hasFile("one/3.jpg", "photo 3")
	p.run(exitOK, "restore", "--lost", p.path("files/album"), "--to", p.path("two/files"))
	p.hasAlbum("two")

	p.run(exitOK, "restore", "--lost", p.path(photoName(3)))
	p.hasFile(photoName(3), "photo 3")
	p.lacksFile(photoName(4))
}

func TestFilesLater(t *testing.T) {
	for _, backupFirst := range []bool{false, true} {
		p := withPhotos(t)
		p.check(os.Symlink("notes", p.path("files/link")))
		p.run(exitOK, "backup")

		next := newPerson(t)
		next.run(exitOK, "recover", "--yes", "--no-files", "--target", p.path("target"), "--paper-key", p.path("key"))
		next.write("files/new", "new work")
		if backupFirst {
			next.hasGap("13 files of ~/files are in your backups, but not on this machine", exitIncomplete, "backup")
		}
		next.run(exitOK, "restore", "--lost")
		next.hasAlbum("")
		next.hasFile("files/link", "one")
		next.hasFile("files/new", "new work")
		next.run(exitOK, "backup")
	}
}

func TestOlderFileStays(t *testing.T) {
	p := withPhotos(t)
	next := newPerson(t)
	next.run(exitOK, "recover", "--yes", "--no-files", "--target", p.path("target"), "--paper-key", p.path("key"))
	next.write(photoName(0), "from an old stick")
	next.check(os.Chtimes(next.path(photoName(0)), time.Time{}, time.Now().Add(-time.Hour)))

	out := next.hasGap("newer versions of 1 file", exitIncomplete, "restore", "--lost")
	next.hasFile(photoName(0), "from an old stick")
	next.pastesHint(out)
	next.hasAlbum("")
}

func TestDeletionAfterRecoveryIsNoLoss(t *testing.T) {
	next, _ := withPhotos(t).successor(exitOK)
	next.check(os.Remove(next.path(photoName(0))))
	next.run(exitOK, "backup")
}

func TestLossAtOfflineTarget(t *testing.T) {
	p := withPhotos(t)
	p.losesAlbum()
	p.check(os.Mkdir(p.path("second"), 0o700))
	p.run(exitOK, "target", "add", p.path("second"), "--history=false")
	p.run(exitIncomplete, "backup")
	p.says("from before many files were deleted", exitOK, "target", "remove", "target")

	p.hasGap("The backups from before are at a target that is not connected", exitIncomplete, "restore", p.path("files"))
	p.run(exitIncomplete, "restore", "--lost")
}

func TestOldKeyKeepsLostFiles(t *testing.T) {
	p := withPhotos(t)
	p.check(os.RemoveAll(p.path("files/album")))
	p.replacesKey()
	p.run(exitIncomplete, "backup")
	p.says("from before many files were deleted", exitOK, "forget", "--old-key", "--yes", "--now")
	p.run(exitOK, "restore", "--lost")
	p.hasAlbum("")
}

func TestRemovedFolderWithLoss(t *testing.T) {
	p := withPhotos(t)
	p.losesAlbum()
	p.pastesHint(p.run(exitOK, "remove", p.path("files")))
	p.hasAlbum("")
}

// No backup closes the loss of a removed folder. The folder around it loses the same files later.
func TestLostFileOfTwoFolders(t *testing.T) {
	p := withPhotos(t)
	p.write("files/album/cover", "stays")
	p.run(exitOK, "add", p.path("files/album"))
	p.run(exitOK, "backup")
	for i := range lostPhotos {
		p.check(os.Remove(p.path(photoName(i))))
	}
	p.run(exitIncomplete, "backup")
	p.run(exitOK, "restore", "--lost")
	p.run(exitOK, "remove", p.path("files/album"))

	p.write(photoName(0), "retouched")
	p.run(exitOK, "backup")
	p.check(os.RemoveAll(p.path("files/album")))
	p.run(exitIncomplete, "backup")

	p.run(exitOK, "restore", "--lost", p.path("files"))
	p.hasFile(photoName(0), "retouched")
	p.hasFile(photoName(1), "photo 1")
}

// The inner folder is added after the attack, so its backups have only the encrypted files.
func TestLostFileOfTwoFoldersAfterRansomware(t *testing.T) {
	p := withPhotos(t)
	p.write("files/album/cover", "stays")
	for i := range lostPhotos {
		p.encrypts(photoName(i), "")
	}
	p.run(exitIncomplete, "backup")
	p.run(exitOK, "add", p.path("files/album"))
	p.run(exitIncomplete, "backup")

	for i := range lostPhotos {
		p.check(os.Remove(p.path(photoName(i))))
	}
	p.run(exitIncomplete, "backup")

	p.run(exitOK, "restore", "--lost")
	p.hasAlbum("")
}

func TestLostFilesOfFoldersWithSameName(t *testing.T) {
	p := withPhotos(t)
	p.write("work/files/notes", "stays")
	for i := range lostPhotos {
		p.write("work/"+photoName(i), fmt.Sprint("scan ", i))
	}
	p.run(exitOK, "add", p.path("work/files"))
	p.run(exitOK, "backup")
	p.check(os.RemoveAll(p.path("work/files/album")))
	p.losesAlbum()

	p.run(exitOK, "restore", "--lost", "--to", p.path("out"))

	// Both folders go to the same place, so either one replaces the files of the other.
	replaced, err := filepath.Glob(p.path("out/files/Replaced/*/album/0.jpg"))
	p.check(err)
	found := make(map[string]bool)
	for _, file := range append(replaced, p.path("out/files/album/0.jpg")) {
		content, err := os.ReadFile(file)
		p.check(err)
		found[string(content)] = true
	}
	if !found["photo 0"] || !found["scan 0"] {
		t.Errorf("the file of one folder is missing: %v", found)
	}
}

func TestLostFilesOfNestedFoldersElsewhere(t *testing.T) {
	p := withPhotos(t)
	p.run(exitOK, "add", p.path("files/album"))
	p.run(exitOK, "backup")
	for i := range lostPhotos {
		p.encrypts(photoName(i), "")
	}
	p.run(exitIncomplete, "backup")

	p.run(exitOK, "restore", "--lost", "--to", p.path("out"))
	p.hasAlbum("out")
	p.hasFile("out/album/0.jpg", "photo 0")
}

func TestNewMachineLosesNothingOfRemovedFolder(t *testing.T) {
	p := withPhotos(t)
	p.run(exitOK, "add", p.path("files/album"))
	p.run(exitOK, "backup")
	p.run(exitOK, "remove", p.path("files/album"))
	p.check(os.Remove(p.path(photoName(0))))
	p.run(exitOK, "backup")

	next := newPerson(t)
	next.run(exitOK, "recover", "--yes", "--no-files", "--target", p.path("target"), "--paper-key", p.path("key"))
	next.run(exitOK, "restore", "--lost", next.path("files"))
	next.lacksFile(photoName(0))
	next.hasFile(photoName(1), "photo 1")
}

func TestForgetByIDWinsOverPin(t *testing.T) {
	p := withPhotos(t)
	good := p.backupIDs("target")[0]
	p.losesAlbum()
	p.says("1 backup deleted", exitOK, "forget", good)
}

func TestServiceReportsLoss(t *testing.T) {
	p := withPhotos(t)
	p.startsService()
	p.losesAlbum()
	p.says("! 12 files disappeared from ~/files/album", exitFailed, "status")
	p.run(exitOK, "restore", "--lost")
	p.run(exitOK, "backup")
	p.run(exitOK, "status")
}

// The folder has a schedule, so the restored files do not start a backup themselves.
func TestRestoreClosesLoss(t *testing.T) {
	p := withPhotos(t)
	p.check(config.Edit(p.open().File, func(u *config.User) { u.Folders[0].Schedule = []string{"03:00"} }))
	p.startsService()
	p.losesAlbum()

	p.run(exitOK, "restore", "--lost")
	testuser.Eventually(t, "the loss is closed", func() bool { return p.command("status").Run() == nil })
}

// The encrypted versions are newer than the restored ones, but nobody misses them.
func TestFilesLaterAfterRansomware(t *testing.T) {
	p := withPhotos(t)
	for i := range lostPhotos {
		p.encrypts(photoName(i), "")
		p.check(os.Chtimes(p.path(photoName(i)), time.Time{}, time.Now().Add(time.Minute)))
	}
	p.run(exitIncomplete, "backup")

	next := newPerson(t)
	next.run(exitOK, "recover", "--yes", "--no-files", "--target", p.path("target"), "--paper-key", p.path("key"))
	next.run(exitOK, "restore", "--lost")
	next.hasAlbum("")
	next.run(exitOK, "backup")
}

func TestGarbledHiddenFileIsGap(t *testing.T) {
	p := withPhotos(t)
	p.write("files/.ssh/id", "secret")
	p.run(exitOK, "backup")
	for i := range lostPhotos {
		p.encrypts(photoName(i), "")
	}
	p.encrypts("files/.ssh/id", "")
	p.run(exitIncomplete, "backup")

	p.pastesHint(p.hasGap("1 file in ~/files/.ssh", exitIncomplete, "restore", p.path("files/.ssh"), "--to", p.path("out")))
	p.hasFile("out/.ssh/id", "secret")
}

// The disk from the drawer has seen nothing of the loss, so it cannot tell which files are missing.
func TestLostFilesWithOlderDisk(t *testing.T) {
	p := withFiles(t)
	p.addSecond()
	p.run(exitOK, "backup")
	for i := range lostPhotos {
		p.write(photoName(i), fmt.Sprint("photo ", i))
	}
	p.backsUpWithout("second")
	p.check(os.RemoveAll(p.path("files/album")))
	p.backsUpWithout("second")

	p.check(os.Rename(p.path("target"), p.path("drawer")))
	p.hasGap(`on "target", which does not answer`, exitIncomplete, "restore", "--lost")
}

// After the loss has begun, a photo gets a new version that only the disk in the drawer has.
func TestLostFileIsNewerOnOfflineDisk(t *testing.T) {
	for _, edited := range []string{photoName(0), "files/notes"} {
		p := withPhotos(t)
		p.addSecond()
		p.run(exitOK, "backup")
		p.losesAlbum()

		p.write(edited, "a new version")
		p.backsUpWithout("second")
		p.check(os.RemoveAll(p.path("files/album")))
		p.write("files/notes", "the last version")
		p.backsUpWithout("target")

		p.check(os.Rename(p.path("target"), p.path("drawer")))
		if edited == "files/notes" {
			p.run(exitOK, "restore", "--lost")
		} else {
			p.hasGap(`"target" does not answer, and may have newer versions of them`, exitIncomplete, "restore", "--lost")
		}
	}
}

// A lost photo comes back on a file system with coarser times. That is no newer version.
func TestLostFileHasRoundedTimeOnOfflineDisk(t *testing.T) {
	p := withPhotos(t)
	p.addSecond()
	taken := time.Now().Add(-time.Hour).Truncate(time.Second)
	saves := func(fraction time.Duration) {
		p.write(photoName(0), "the same photo")
		p.check(os.Chtimes(p.path(photoName(0)), time.Time{}, taken.Add(fraction)))
	}
	saves(123_456_789)
	p.run(exitOK, "backup")
	p.losesAlbum()

	saves(123_456_700)
	p.backsUpWithout("second")
	p.check(os.RemoveAll(p.path("files/album")))
	p.write("files/notes", "the last version")
	p.backsUpWithout("target")

	p.check(os.Rename(p.path("target"), p.path("drawer")))
	p.run(exitOK, "restore", "--lost")
	p.hasFile(photoName(0), "the same photo")
}

// restoresAllBut loses the album, and restores it while the only disk with its newest file is in the drawer. Then she
// connects this disk, and a backup runs before she can follow the advice.
func (p *person) restoresAllBut(newest string) {
	p.t.Helper()
	p.addSecond()
	p.run(exitOK, "backup")
	p.write(newest, "the newest file")
	p.backsUpWithout("second")
	p.check(os.RemoveAll(p.path("files/album")))
	p.backsUpWithout("target")

	p.check(os.Rename(p.path("target"), p.path("drawer")))
	p.hasGap("Connect it, then: coffer restore --lost", exitIncomplete, "restore", "--lost")
	p.hasAlbum("")
	p.check(os.Rename(p.path("drawer"), p.path("target")))
	p.hasGap("1 file disappeared", exitIncomplete, "backup")
}

func TestLossWaitsForItsLastFile(t *testing.T) {
	for _, tt := range []struct{ name, old, newest string }{
		{"photo", "files/album/old.jpg", "files/album/new.jpg"},
		{"file in a working tree", "files/album/.git/old", "files/album/new.jpg"},
		{"commit", "files/album/.git/old", "files/album/.git/new"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			p := withPhotos(t)
			p.write(tt.old, "an old file")
			p.restoresAllBut(tt.newest)

			p.run(exitOK, "restore", "--lost")
			p.hasFile(tt.newest, "the newest file")

			// After a complete restore, she may delete a few files.
			p.check(os.Remove(p.path(photoName(0))))
			p.run(exitOK, "backup")
		})
	}
}

// restoresOnlyGit loses the album, which is a working tree of Git, and restores only its .git.
func (p *person) restoresOnlyGit() {
	p.t.Helper()
	p.write("files/album/.git/refs/heads/main", "the old commit")
	p.write("files/album/.git/objects/1", "history")
	p.run(exitOK, "backup")
	p.losesAlbum()
	p.run(exitOK, "restore", "--lost", p.path("files/album/.git"))
}

// A second accident widens the loss while only a part of a project is back.
func TestPartlyRestoredProjectStaysLost(t *testing.T) {
	p := withPhotos(t)
	p.restoresOnlyGit()
	for i := range lostPhotos {
		p.write(fmt.Sprint("files/letter", i), fmt.Sprint("letter ", i))
	}
	p.hasGap("12 files disappeared", exitIncomplete, "backup")

	for i := range lostPhotos {
		p.encrypts(fmt.Sprint("files/letter", i), "")
	}
	p.hasGap("24 files", exitIncomplete, "backup")
	p.run(exitOK, "restore", "--lost")
	p.hasAlbum("")
}

// The user commits between two restores, and Git packs its refs. The old file of the branch would hide her commit.
func TestSecondRestoreSparesUsedRepository(t *testing.T) {
	p := withPhotos(t)
	p.restoresOnlyGit()
	p.check(os.Remove(p.path("files/album/.git/refs/heads/main")))
	p.write("files/album/.git/packed-refs", "the new commit")
	p.check(os.Remove(p.path("files/album/.git/objects/1")))

	p.hasGap("13 files disappeared", exitIncomplete, "backup")
	p.run(exitOK, "restore", "--lost")
	p.hasAlbum("")
	p.hasFile("files/album/.git/objects/1", "history")
	p.lacksFile("files/album/.git/refs/heads/main")
}

// No backup has seen the new commit, so only the disk can tell that Git has packed a ref.
func TestSecondRestoreSparesPackedRef(t *testing.T) {
	const refs = "files/album/.git/refs/heads/"
	tests := []struct {
		name    string
		age     time.Duration // of packed-refs
		hasMain bool
	}{
		{name: "packed after the loss", age: -time.Minute},
		{name: "packed before the loss", age: time.Hour, hasMain: true},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			p := withPhotos(t)
			p.write(refs+"idea", "another commit")
			p.restoresOnlyGit()
			p.check(os.RemoveAll(p.path(refs)))
			p.write("files/album/.git/packed-refs", "1234 refs/heads/main\n")
			p.check(os.Chtimes(p.path("files/album/.git/packed-refs"), time.Time{}, time.Now().Add(-tt.age)))

			if tt.hasMain {
				p.run(exitOK, "restore", "--lost")
				p.hasFile(refs+"main", "the old commit")
			} else {
				p.hasGap("might hide newer commits", exitIncomplete, "restore", "--lost")
				p.lacksFile(refs + "main")
			}
			p.hasAlbum("")
			p.hasFile(refs+"idea", "another commit")

			p.run(exitOK, "backup")
			p.run(exitOK, "restore", p.path(refs+"main"), "--to", p.path("copy"))
			p.hasFile("copy/main", "the old commit")
		})
	}
}

// A killed restore leaves a whole file under its temporary name, and directories without their modes.
func TestRestoreOfLostFilesContinuesAfterKill(t *testing.T) {
	p := withPhotos(t)
	p.write("files/album/trip/beach.jpg", "a beach")
	p.run(exitOK, "backup")
	p.check(os.RemoveAll(p.path("files/album")))
	p.run(exitIncomplete, "backup")

	trip := p.path("files/album/trip")
	p.run(exitOK, "restore", "--lost", trip)
	p.check(os.Chmod(trip, os.ModeSticky|0o700))
	p.write("files/album/"+tree.TemporaryPrefix+"0", "photo 0")
	p.hasGap("12 files disappeared", exitIncomplete, "backup")

	p.run(exitOK, "restore", "--lost")
	p.hasAlbum("")
	info, err := os.Stat(trip)
	p.check(err)
	if info.Mode()&os.ModeSticky != 0 {
		t.Errorf("the directory still has the mode %v", info.Mode())
	}
}

// The path of a restore contains the whole loss, so the user may delete a photo afterwards.
func TestRestoreOfPathCanCompleteLoss(t *testing.T) {
	p := withPhotos(t)
	p.losesAlbum()
	p.run(exitOK, "restore", "--lost", p.path("files/album"))
	p.check(os.Remove(p.path(photoName(0))))
	p.run(exitOK, "backup")
}

// The loss widens to a project after a first restore, and the second restore is incomplete, too.
func TestLossWaitsForEachIncompleteRestore(t *testing.T) {
	p := withPhotos(t)
	p.write("files/project/.git/HEAD", "main")
	p.write("files/project/source", "text")
	p.run(exitOK, "backup")
	p.losesAlbum()
	p.run(exitOK, "restore", "--lost", p.path(photoName(0)))

	p.check(os.RemoveAll(p.path("files/project")))
	p.run(exitIncomplete, "backup")
	p.run(exitOK, "restore", "--lost", p.path("files/project/.git"))
	p.run(exitIncomplete, "backup")

	p.run(exitOK, "restore", "--lost")
	p.hasFile("files/project/source", "text")
}

// The user has moved the files of an interrupted restore to another disk, and has left a link to them.
func TestSecondRestoreSparesLink(t *testing.T) {
	p := withPhotos(t)
	p.write("files/album/trip/beach.jpg", "a beach")
	p.run(exitOK, "backup")
	p.check(os.Rename(p.path("files/album"), p.path("elsewhere")))
	p.run(exitIncomplete, "backup")

	p.check(os.Chmod(p.path("elsewhere/trip"), os.ModeSticky|0o700))
	p.check(os.Symlink(p.path("elsewhere"), p.path("files/album")))
	p.run(exitOK, "restore", "--lost")
	p.hasAlbum("")

	p.check(os.Remove(p.path("elsewhere/trip/beach.jpg")))
	p.hasGap("a link has replaced a folder above it", exitIncomplete, "restore", "--lost")
	p.hasAlbum("")
	p.run(exitOK, "restore", "--lost", "--to", p.path("copy"))
	p.hasFile("copy/files/album/trip/beach.jpg", "a beach")
}

// The encrypted files behind a link stay, too.
func TestRestoreAfterRansomwareSparesLink(t *testing.T) {
	p := withPhotos(t)
	for i := range lostPhotos {
		p.encrypts(photoName(i), ".locked")
	}
	p.write("files/album/later", "work")
	p.run(exitIncomplete, "backup")
	p.check(os.Rename(p.path("files/album"), p.path("elsewhere")))
	p.check(os.Symlink(p.path("elsewhere"), p.path("files/album")))

	p.hasGap("a link has replaced a folder above it", exitIncomplete, "restore", "--lost")
	p.hasFile("files/album/later", "work")
}

// A new machine undoes ransomware from one disk. The other disk then turns up with a later edit.
func TestLastGoodBackupTurnsUp(t *testing.T) {
	p := withPhotos(t)
	p.addSecond()
	p.check(os.Chtimes(p.path(photoName(0)), time.Time{}, time.Now().Add(-time.Hour)))
	p.run(exitOK, "backup")
	p.write(photoName(0), "edited")
	p.backsUpWithout("target")
	for i := range lostPhotos {
		p.encrypts(photoName(i), ".locked")
	}
	p.backsUpWithout("second")

	connect := hide(t, p.path("second"))
	next, _ := p.successor(exitIncomplete)
	next.run(exitIncomplete, "restore", "--lost")
	next.check(os.RemoveAll(next.path("files/Replaced")))
	next.run(exitTemporary, "backup")

	connect()
	next.says("in your backups, but not on this machine", exitIncomplete, "backup")
	next.pastesHint(next.run(exitIncomplete, "restore", "--lost"))
	next.hasFile(photoName(0), "edited")
	next.run(exitOK, "backup")
}

// The user has encrypted a file herself, and gets an old version back. coffer does not report this, as RESTORE.md says.
// But the newest version is still there.
func TestNewestEncryptedVersionStays(t *testing.T) {
	const diary = "files/album/diary"
	p := withPhotos(t)
	p.addSecond()
	p.write(diary, noiseFrom("old"))
	p.check(os.Chtimes(p.path(diary), time.Time{}, time.Now().Add(-time.Hour)))
	p.run(exitOK, "backup")
	p.write(diary, noiseFrom("new"))
	p.backsUpWithout("target")
	_, lastGood := p.lastBackup("second")
	p.check(os.RemoveAll(p.path("files/album")))
	p.backsUpWithout("second")

	connect := hide(t, p.path("second"))
	p.run(exitIncomplete, "restore", "--lost")
	p.hasFile(diary, noiseFrom("old"))

	connect()
	p.run(exitOK, "backup")
	p.says("changed diary", exitOK, "history", p.path(diary), "--target", "second")
	p.run(exitOK, "restore", p.path(diary), "--at", lastGood.ID)
	p.hasFile(diary, noiseFrom("new"))
}

// Ransomware overwrites a file that the user had encrypted herself. A new machine must not wait for this noise.
func TestNoiseOverEncryptedFileIsNotMissed(t *testing.T) {
	const diary = "files/album/diary"
	written := time.Now().Add(-time.Hour)
	writeDiary := func(p *person) {
		p.write(diary, noiseFrom("by the user"))
		p.check(os.Chtimes(p.path(diary), time.Time{}, written))
	}
	p := withPhotos(t)
	writeDiary(p)
	p.run(exitOK, "backup")
	p.encrypts(diary, "")
	for i := range lostPhotos {
		p.encrypts(photoName(i), "")
	}
	p.run(exitIncomplete, "backup")

	next, _ := p.successor(exitIncomplete)
	next.run(exitOK, "restore", "--lost")
	writeDiary(next) // from her own copy, because --lost does not replace it
	next.run(exitOK, "backup")
}

// The user gives up the rest of one loss. The next loss closes as usual, although she does without a photo.
func TestIncompleteRestoreHoldsOnlyItsLoss(t *testing.T) {
	p := withPhotos(t)
	p.restoresAllBut("files/album/new.jpg")
	p.run(exitOK, "backup", "--accept")

	p.check(os.Rename(p.path("files/album"), p.path("trash")))
	p.run(exitIncomplete, "backup")
	p.check(os.Rename(p.path("trash"), p.path("files/album")))
	p.check(os.Remove(p.path(photoName(0))))
	p.run(exitOK, "backup")
}

// The deletion of a single photo may be the beginning of a loss.
func TestKeepSparesRecentlyGoneFiles(t *testing.T) {
	p := withPhotos(t)
	p.check(config.Edit(p.open().File, func(u *config.User) { u.Keep = config.Keep{Daily: 1} }))
	p.check(os.Remove(p.path(photoName(0))))
	p.run(exitOK, "backup")

	p.run(exitOK, "forget", "--now")
	_, err := daemontest.RunTask(t.Context(), p.open(), "clean", "target", maintenance.Part{})
	p.check(err)
	p.run(exitOK, "restore", p.path(photoName(0)))
}

func TestSettingForFolderThatOftenLosesFiles(t *testing.T) {
	p := withFiles(t)
	p.check(config.Edit(p.open().File, func(u *config.User) { u.Folders[0].Losses = new(false) }))
	for version := range 2 {
		for i := range 100 {
			p.write(fmt.Sprint("files/", i), fmt.Sprint(i, " in version ", version))
		}
		p.run(exitOK, "backup")
	}
	if _, last := p.lastBackup("target"); !last.Pin.IsZero() {
		t.Error("the backup has set a pin")
	}
}
