package sources_test

import (
	"os/exec"
	"strings"
	"testing"

	"coffer/app/cli"
	"coffer/test/clitest"
	"coffer/test/need"
	"coffer/test/testuser"
)

func TestLinkedFolder(t *testing.T) {
	need.Slow(t)
	p := clitest.WithFilesFolder(t)
	p.Write("files/Pictures/cat", "before the move")
	p.BackUpWithoutWarning()
	p.Sh("mkdir disk; mv files/Pictures disk")
	p.Write("disk/Pictures/cat", "cat")
	p.Write("disk/Videos/dog", "dog")
	p.Sh("ln -s ../disk/Pictures ../disk/Videos files")
	p.WantOutput("coffer add ~/files/Pictures", cli.ExitOK, "backup")
	p.WantOutput("coffer dismiss --not-backed-up ~/files/Videos", cli.ExitFailed, "status")

	p.Coffer(cli.ExitOK, "add", p.Path("files/Pictures"))
	p.Coffer(cli.ExitUsage, "dismiss", "--not-backed-up", p.Path("files/notes"))
	p.Coffer(cli.ExitOK, "dismiss", "--not-backed-up", p.Path("files/Videos"))
	p.BackUpWithoutWarning()

	p.Sh("rm files/Pictures/cat")
	p.Coffer(cli.ExitOK, "restore", p.Path("files/Pictures/cat"))
	p.WantFile("disk/Pictures/cat", "cat")

	// Both links come back, and so does the decision.
	next := clitest.NewUser(t)
	next.Sh("mkdir -p disk/Pictures")
	next.Coffer(cli.ExitOK, "recover", "--yes", "--target", p.Path("target"), "--paper-key", p.Path("key"))
	next.WantFile("files/Pictures/cat", "cat")
	next.Write("disk/Videos/dog", "new")
	next.WantFile("files/Videos/dog", "new")
	next.BackUpWithoutWarning()
}

func TestLinkInHiddenDirectory(t *testing.T) {
	need.Slow(t)
	p := clitest.WithFilesFolder(t)
	p.Write("disk/photos/cat", "cat")
	p.Sh("mkdir files/.data; ln -s ../../disk/photos /usr/share files/.data")
	p.WantOutput("coffer add ~/files/.data/photos", cli.ExitOK, "backup")
	p.Coffer(cli.ExitOK, "add", p.Path("files/.data/photos"))
	p.BackUpWithoutWarning()
	p.WantOutput("cat", cli.ExitOK, "restore", "~/files/.data/photos/cat", "--to", "-")
}

func TestOldVersionKeepsLink(t *testing.T) {
	need.Slow(t)
	p := clitest.WithMovedPictures(t, "files/Pictures")
	p.Coffer(cli.ExitOK, "restore", p.Path("files/Pictures/cat"), "--previous")
	p.WantFile("disk/Pictures/cat", "before the move")
	p.WantFile("files/Pictures/dog", "dog")

	p.Coffer(cli.ExitOK, "restore", "--undo")
	p.WantFile("disk/Pictures/cat", "cat")
	p.Coffer(cli.ExitOK, "restore", p.Path("files/Pictures/2020"))
	p.WantFile("disk/Pictures/2020/bird", "bird")
}

func TestOldPathOfMovedFolder(t *testing.T) {
	need.Slow(t)
	p := clitest.WithMovedPictures(t, "disk")
	p.WantOutput("coffer restore ~/disk/Pictures/cat", cli.ExitFailed, "restore", p.Path("files/Pictures/cat"))
	p.WantOutput("coffer restore ~/disk/Pictures/dog", cli.ExitFailed, "restore", p.Path("files/Pictures/dog"), "--previous")
	p.WantFile("files/Pictures/cat", "cat")

	// This file has backups only under its old path.
	p.Coffer(cli.ExitOK, "restore", p.Path("files/Pictures/2020/bird"))
	p.WantFile("disk/Pictures/2020/bird", "bird")
}

// unlockDiary mounts the gocryptfs directory cipher at files/Diary, and creates it first if necessary.
func unlockDiary(p *clitest.User, cipher string) (lock func()) {
	p.T.Helper()
	need.FUSE(p.T)
	need.Programs(p.T, "gocryptfs", "fusermount3")
	p.T.Cleanup(func() { _ = exec.Command("fusermount3", "-uz", p.Path("files/Diary")).Run() }) // may be locked already

	// The daemon must not inherit the pipe that Shell reads.
	testuser.Shell(p.T, p.Home, "cipher="+cipher+`; mkdir -p $cipher files/Diary
		[ -e $cipher/gocryptfs.conf ] || echo secret | gocryptfs -q -init -scryptn 10 $cipher
		echo secret | gocryptfs -q $cipher files/Diary >log 2>&1 || { cat log; false; }`)
	return func() { testuser.Shell(p.T, p.Home, "fusermount3 -uz files/Diary") }
}

func TestEncryptedFolder(t *testing.T) {
	need.Slow(t)
	p := clitest.WithFilesFolder(t)
	lock := unlockDiary(p, "files/.diary")
	p.Write("files/Diary/monday", "private")
	p.BackUpWithoutWarning()
	lock()
	p.BackUpWithoutWarning()
	if got, _ := p.Cmd("find", "monday").Output(); strings.Contains(string(got), "Diary") {
		t.Errorf("the plaintext is in a backup: %s", got)
	}

	next, _ := p.RecoverOnNewMachine(cli.ExitOK)
	next.WantNoFile("files/Diary/monday")
	unlockDiary(next, "files/.diary")
	next.WantFile("files/Diary/monday", "private")

	// An exact restore must not empty the unlocked folder, although the snapshot has no files there.
	next.Coffer(cli.ExitOK, "restore", next.Path("files"), "--exact")
	next.WantFile("files/Diary/monday", "private")
}

func TestCiphertextOutsideFolders(t *testing.T) {
	need.Slow(t)
	const warning = "~/files/Diary is not backed up: its encrypted files are in ~/cipher."
	p := clitest.WithFilesFolder(t)
	lock := unlockDiary(p, "cipher")
	p.WantOutput(warning, cli.ExitOK, "backup")
	lock()
	p.WantOutput(warning, cli.ExitOK, "backup")

	p.Coffer(cli.ExitOK, "add", p.Path("cipher"))
	if got := p.Coffer(cli.ExitFailed, "status"); strings.Contains(got, "Diary") {
		t.Error(got)
	}
}

// Root refuses to follow another user's link, so the advice must name the destination.
func TestLinkedFolderOfOtherUser(t *testing.T) {
	need.Slow(t)
	need.Root(t)
	p := clitest.WithFilesFolder(t)
	p.Sh("mkdir disk files/ben; ln -s ../../disk files/ben/Pictures; chown -hR 54321 files/ben")
	p.WantOutput("coffer add ~/disk", cli.ExitOK, "backup")
	p.Coffer(cli.ExitOK, "add", p.Path("disk"))
	p.BackUpWithoutWarning()
}
