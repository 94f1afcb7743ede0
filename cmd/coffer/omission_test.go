package main

import (
	"os/exec"
	"strings"
	"testing"

	"coffer/test/need"
	"coffer/test/testuser"
)

func (p *testUser) backUpWithoutWarning() {
	p.t.Helper()
	if got := p.run(exitOK, "backup", "--quiet"); got != "" {
		p.t.Errorf("the backup prints\n%s", got)
	}
}

func TestLinkedFolder(t *testing.T) {
	need.Slow(t)
	p := withFilesFolder(t)
	p.write("files/Pictures/cat", "before the move")
	p.backUpWithoutWarning()
	p.Sh("mkdir disk; mv files/Pictures disk")
	p.write("disk/Pictures/cat", "cat")
	p.write("disk/Videos/dog", "dog")
	p.Sh("ln -s ../disk/Pictures ../disk/Videos files")
	p.wantOutput("coffer add ~/files/Pictures", exitOK, "backup")
	p.wantOutput("coffer dismiss --not-backed-up ~/files/Videos", exitFailed, "status")

	p.run(exitOK, "add", p.path("files/Pictures"))
	p.run(exitUsage, "dismiss", "--not-backed-up", p.path("files/notes"))
	p.run(exitOK, "dismiss", "--not-backed-up", p.path("files/Videos"))
	p.backUpWithoutWarning()

	p.Sh("rm files/Pictures/cat")
	p.run(exitOK, "restore", p.path("files/Pictures/cat"))
	p.wantFile("disk/Pictures/cat", "cat")

	// Both links come back, and so does the decision.
	next := newTestUser(t)
	next.Sh("mkdir -p disk/Pictures")
	next.run(exitOK, "recover", "--yes", "--target", p.path("target"), "--paper-key", p.path("key"))
	next.wantFile("files/Pictures/cat", "cat")
	next.write("disk/Videos/dog", "new")
	next.wantFile("files/Videos/dog", "new")
	next.backUpWithoutWarning()
}

func TestLinkInHiddenDirectory(t *testing.T) {
	need.Slow(t)
	p := withFilesFolder(t)
	p.write("disk/photos/cat", "cat")
	p.Sh("mkdir files/.data; ln -s ../../disk/photos /usr/share files/.data")
	p.wantOutput("coffer add ~/files/.data/photos", exitOK, "backup")
	p.run(exitOK, "add", p.path("files/.data/photos"))
	p.backUpWithoutWarning()
	p.wantOutput("cat", exitOK, "restore", "~/files/.data/photos/cat", "--to", "-")
}

// withMovedPictures has backed up files/Pictures, replaced it with a link to disk/Pictures, and then added a folder.
func withMovedPictures(t *testing.T, added string) *testUser {
	t.Helper()
	p := withFilesFolder(t)
	p.write("files/Pictures/cat", "before the move")
	p.write("files/Pictures/2020/bird", "bird")
	p.backUpWithoutWarning()

	p.Sh("mkdir disk; mv files/Pictures disk; ln -s ../disk/Pictures files; rm -r disk/Pictures/2020")
	p.write("disk/Pictures/cat", "cat")
	p.write("disk/Pictures/dog", "dog")
	p.run(exitOK, "add", p.path(added))
	p.run(exitOK, "backup")
	return p
}

func TestOldVersionKeepsLink(t *testing.T) {
	need.Slow(t)
	p := withMovedPictures(t, "files/Pictures")
	p.run(exitOK, "restore", p.path("files/Pictures/cat"), "--previous")
	p.wantFile("disk/Pictures/cat", "before the move")
	p.wantFile("files/Pictures/dog", "dog")

	p.run(exitOK, "restore", "--undo")
	p.wantFile("disk/Pictures/cat", "cat")
	p.run(exitOK, "restore", p.path("files/Pictures/2020"))
	p.wantFile("disk/Pictures/2020/bird", "bird")
}

func TestOldPathOfMovedFolder(t *testing.T) {
	need.Slow(t)
	p := withMovedPictures(t, "disk")
	p.wantOutput("coffer restore ~/disk/Pictures/cat", exitFailed, "restore", p.path("files/Pictures/cat"))
	p.wantOutput("coffer restore ~/disk/Pictures/dog", exitFailed, "restore", p.path("files/Pictures/dog"), "--previous")
	p.wantFile("files/Pictures/cat", "cat")

	// This file has backups only under its old path.
	p.run(exitOK, "restore", p.path("files/Pictures/2020/bird"))
	p.wantFile("disk/Pictures/2020/bird", "bird")
}

// unlockDiary mounts the gocryptfs directory cipher at files/Diary, and creates it first if necessary.
func (p *testUser) unlockDiary(cipher string) (lock func()) {
	p.t.Helper()
	need.FUSE(p.t)
	need.Programs(p.t, "gocryptfs", "fusermount3")
	p.t.Cleanup(func() { _ = exec.Command("fusermount3", "-uz", p.path("files/Diary")).Run() }) // may be locked already

	// The daemon must not inherit the pipe that Shell reads.
	testuser.Shell(p.t, p.home, "cipher="+cipher+`; mkdir -p $cipher files/Diary
		[ -e $cipher/gocryptfs.conf ] || echo secret | gocryptfs -q -init -scryptn 10 $cipher
		echo secret | gocryptfs -q $cipher files/Diary >log 2>&1 || { cat log; false; }`)
	return func() { testuser.Shell(p.t, p.home, "fusermount3 -uz files/Diary") }
}

func TestEncryptedFolder(t *testing.T) {
	need.Slow(t)
	p := withFilesFolder(t)
	lock := p.unlockDiary("files/.diary")
	p.write("files/Diary/monday", "private")
	p.backUpWithoutWarning()
	lock()
	p.backUpWithoutWarning()
	if got, _ := p.command("find", "monday").Output(); strings.Contains(string(got), "Diary") {
		t.Errorf("the plaintext is in a backup: %s", got)
	}

	next, _ := p.recoverOnNewMachine(exitOK)
	next.wantNoFile("files/Diary/monday")
	next.unlockDiary("files/.diary")
	next.wantFile("files/Diary/monday", "private")

	// An exact restore must not empty the unlocked folder, although the snapshot has no files there.
	next.run(exitOK, "restore", next.path("files"), "--exact")
	next.wantFile("files/Diary/monday", "private")
}

func TestCiphertextOutsideFolders(t *testing.T) {
	need.Slow(t)
	const warning = "~/files/Diary is not backed up: its encrypted files are in ~/cipher."
	p := withFilesFolder(t)
	lock := p.unlockDiary("cipher")
	p.wantOutput(warning, exitOK, "backup")
	lock()
	p.wantOutput(warning, exitOK, "backup")

	p.run(exitOK, "add", p.path("cipher"))
	if got := p.run(exitFailed, "status"); strings.Contains(got, "Diary") {
		t.Error(got)
	}
}

// Root refuses to follow another user's link, so the advice must name the destination.
func TestLinkedFolderOfOtherUser(t *testing.T) {
	need.Slow(t)
	need.Root(t)
	p := withFilesFolder(t)
	p.Sh("mkdir disk files/ben; ln -s ../../disk files/ben/Pictures; chown -hR 54321 files/ben")
	p.wantOutput("coffer add ~/disk", exitOK, "backup")
	p.run(exitOK, "add", p.path("disk"))
	p.backUpWithoutWarning()
}
