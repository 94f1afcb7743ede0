package dismiss_test

import (
	"fmt"
	"strings"
	"testing"

	"coffer/app/cli"
	"coffer/internal/problem"
	"coffer/test/clitest"
	"coffer/test/need"
	"coffer/test/testmount"
	"coffer/test/testuser"
)

const cardWarning = "missing files in ~/files/card because their disk was not mounted"

// unmountDisks backs up a disk with one file at each mount point, unmounts the disks, and then backs up to a second
// target that has never seen them. The test must run in its own namespace.
func unmountDisks(p *clitest.User, dirs ...string) {
	p.T.Helper()
	for _, dir := range dirs {
		p.Sh("mkdir " + dir)
		p.Check(testmount.Mount("tmpfs", p.Path(dir), "tmpfs", 0, ""))
		p.Write(dir+"/video", dir)
	}
	p.Coffer(cli.ExitOK, "backup")
	for _, dir := range dirs {
		p.Check(testmount.Unmount(p.Path(dir), 0))
	}

	p.Sh("mkdir second")
	p.Coffer(cli.ExitOK, "target", "add", p.Path("second"))
	p.Coffer(cli.ExitIncomplete, "backup")
}

func TestRecoverReportsMissingDisks(t *testing.T) {
	need.Slow(t)
	if !testuser.Isolate(t) {
		return
	}
	p := clitest.WithFilesFolder(t)
	unmountDisks(p, "files/card", "files/stick")

	next := clitest.NewUser(t)
	s := next.Terminal("recover", "--target", p.Path("second"), "--paper-key", p.Path("key"))
	s.Converse(clitest.TitleWasStolen, "n", "Put your files back now?", "y")
	if got := s.ExpectMatch("(Which backup|" + cardWarning + ")"); got[0] != cardWarning {
		t.Fatalf("recover offers to take the whole folder back in time:\n%s", s.Text())
	}
	s.Expect("missing files in ~/files/stick")
	s.ExpectExit(cli.ExitIncomplete)

	card, stick, _ := strings.Cut(s.Text(), "missing files in ~/files/stick")
	next.RunHint(card)
	next.RunHint(stick)
	next.WantFile("files/card/video", "files/card")
	next.WantFile("files/stick/video", "files/stick")
}

func TestMissingDiskIsReportedUntilDismissed(t *testing.T) {
	need.Slow(t)
	if !testuser.Isolate(t) {
		return
	}
	p := clitest.WithFilesFolder(t)
	p.Write("files/media/list", "text")
	p.Sh("mkdir files/empty")
	unmountDisks(p, "files/media/card")
	p.Coffer(cli.ExitOK, "target", "remove", "target")
	p.Coffer(cli.ExitIncomplete, "backup")
	for _, path := range []string{"~/files", "~/files/media", "~/files/media/card"} {
		p.WantOutput("missing files in ~/files/media/card because", cli.ExitIncomplete, "restore", path, "--to", t.TempDir())
	}
	for _, path := range []string{"~/files/empty", "~/files/media/list"} {
		p.Coffer(cli.ExitOK, "restore", path, "--to", t.TempDir())
	}

	p.WantOutput("Missing --yes", cli.ExitUsage, "dismiss", "--missing-disk", "~/files/media/card")
	p.WantOutput("No disk is missing", cli.ExitUsage, "dismiss", "--missing-disk", "~/files/empty", "--yes")
	p.Coffer(cli.ExitOK, "dismiss", "--missing-disk", "~/files/media/card", "--yes")
	p.Coffer(cli.ExitOK, "backup")
	p.Coffer(cli.ExitOK, "restore", "~/files", "--to", t.TempDir())
}

func TestMissingDiskStaysDismissedWithTwoTargets(t *testing.T) {
	need.Slow(t)
	if !testuser.Isolate(t) {
		return
	}
	p := clitest.WithFilesFolder(t)
	unmountDisks(p, "files/card")
	p.WantOutput("Then stop waiting for it: coffer dismiss --missing-disk", cli.ExitIncomplete, "backup")

	p.Coffer(cli.ExitOK, "dismiss", "--missing-disk", "~/files/card", "--yes")
	p.Coffer(cli.ExitOK, "backup")
	p.Coffer(cli.ExitOK, "backup")
	p.Coffer(cli.ExitOK, "restore", "~/files", "--to", t.TempDir())
}

func TestMissingDiskHidesNoOtherWarning(t *testing.T) {
	need.Slow(t)
	if !testuser.Isolate(t) {
		return
	}
	p := clitest.WithPhotos(t)
	for i := range 180 {
		p.Write(fmt.Sprintf("files/letters%d/%d.txt", i%3, i), fmt.Sprint("letter ", i))
	}
	unmountDisks(p, "files/card")
	p.Sh("cp -a files/album originals")
	p.EncryptAlbum()
	p.WantOutput("look encrypted", cli.ExitIncomplete, "backup")

	// With the photos back, only the open alert tells of the attack.
	p.Sh("cp -a originals/. files/album; rm -r files/letters0")
	p.Coffer(cli.ExitIncomplete, "backup")
	got := p.Coffer(cli.ExitIncomplete, "restore", "~/files", "--to", t.TempDir())
	for _, want := range []string{cardWarning, "may contain files encrypted by ransomware", "60 files that ~/files/letters0 had"} {
		if !strings.Contains(got, want) {
			t.Errorf("%q is missing from\n%s", want, got)
		}
	}
}

func TestNewMachineHasFewerDisks(t *testing.T) {
	need.Slow(t)
	if !testuser.Isolate(t) {
		return
	}
	p := clitest.WithFilesFolder(t)
	p.Sh("mkdir files/photos")
	p.Check(testmount.Mount("tmpfs", p.Path("files/photos"), "tmpfs", 0, ""))
	p.Write("files/photos/one", "one")
	p.Write("files/photos/two", "two")
	p.Coffer(cli.ExitOK, "backup")

	// With the same home folder, the old machine's snapshot is the parent of the next one.
	p.Check(testmount.Unmount(p.Path("files/photos"), 0))
	p.Sh("rm -r files .config .local .cache")
	p.Coffer(cli.ExitOK, "recover", "--yes", "--target", p.Path("target"), "--paper-key", p.Path("key"))
	p.Sh("rm files/photos/two")
	p.Coffer(cli.ExitOK, "backup")
	p.Coffer(cli.ExitOK, "restore", "~/files", "--to", p.Path("out"))
	p.WantFile("out/files/photos/one", "one")
	p.WantNoFile("out/files/photos/two")
}

func TestOldKeyKeepsLastCopy(t *testing.T) {
	need.Slow(t)
	if !testuser.Isolate(t) {
		return
	}
	p := clitest.WithFilesFolder(t)
	p.Sh("mkdir files/card")
	p.Check(testmount.Mount("tmpfs", p.Path("files/card"), "tmpfs", 0, ""))
	p.Write("files/card/video", "holiday")
	p.Coffer(cli.ExitOK, "backup")
	p.Check(testmount.Unmount(p.Path("files/card"), 0))
	p.Coffer(cli.ExitIncomplete, "backup")
	p.WantOutput("so this backup has its copy from", cli.ExitOK, "restore", "~/files", "--to", t.TempDir())
	if found := p.Problems(); !clitest.HasKind(found, problem.MissingDisk) {
		t.Errorf("the status has only %+v", found)
	}

	p.Coffer(cli.ExitOK, "key", "replace", "--paper-key", p.Path("new key"))
	p.Coffer(cli.ExitIncomplete, "backup")
	p.WantOutput("which has the last copy of ~/files/card", cli.ExitOK, "forget", "--old-key", "--yes", "--now")
	p.RunHint(p.WantGap(cardWarning, cli.ExitIncomplete, "restore", "~/files", "--to", p.Path("out")))
	p.WantFile("out/files/card/video", "holiday")

	// The disk may only be unplugged, so the first advice must not fill its mount point.
	out := p.WantGap(cardWarning, cli.ExitIncomplete, "restore", "~/files")
	if before, _, _ := strings.Cut(out, "coffer restore"); !strings.HasSuffix(before, "repeat this.\n  If it is gone, get the missing files: ") {
		t.Errorf("the advice does not ask for the disk first:\n%s", out)
	}

	// The disk is gone. Its files come back in their place, although only the old key's backup has them.
	p.RunHint(p.WantGap(cardWarning, cli.ExitIncomplete, "restore", "~/files/card"))
	p.WantFile("files/card/video", "holiday")
}

const reminderDismissed = "The reminder for ~/files is dismissed"

// withUnpluggedCard returns a person who has unplugged a disk inside their folder after ransomware encrypted both, and the
// snapshot that coffer suggests.
func withUnpluggedCard(t *testing.T) (p *clitest.User, good string) {
	p = clitest.WithPhotos(t)
	p.Sh("mkdir disk files/card")
	p.Check(testmount.Mount("tmpfs", p.Path("disk"), "tmpfs", 0, ""))
	p.Sh("mount --bind disk files/card")
	p.Write("files/card/video", "the original")
	p.Coffer(cli.ExitOK, "backup")
	p.EncryptAlbum()
	p.Write("files/card/video", string(clitest.NoiseOf(99, 300)))
	good = clitest.SuggestedRewind(p.Coffer(cli.ExitOK, "backup"))
	p.Check(testmount.Unmount(p.Path("files/card"), 0))
	return p, good
}

func TestRewindEndsAlthoughDiskIsGone(t *testing.T) {
	need.Slow(t)
	if !testuser.Isolate(t) {
		return
	}
	p, good := withUnpluggedCard(t)
	p.Check(testmount.Unmount(p.Path("disk"), 0))

	rewind := []string{"restore", "~/files", "--at", good, "--exact"}
	out := p.WantGap("coffer dismiss --missing-disk ~/files/card", cli.ExitIncomplete, rewind...)
	p.RunHint(out)
	p.Coffer(cli.ExitOK, "dismiss", "--missing-disk", "~/files/card", "--yes")
	p.Coffer(cli.ExitOK, rewind...)
	p.WantAlbum(".")
	p.WantFile("files/card/video", "the original")
	p.WantOutput(reminderDismissed, cli.ExitOK, "dismiss")
}

func TestRewindReportsReplacedFolderOfEachDisk(t *testing.T) {
	need.Slow(t)
	if !testuser.Isolate(t) {
		return
	}
	p, good := withUnpluggedCard(t)
	p.Sh("mount --bind disk files/card")
	defer p.Sh("umount files/card disk")

	out := p.Coffer(cli.ExitOK, "restore", "~/files", "--at", good, "--exact")
	for _, want := range []string{"that were here are now in ~/files/Replaced/", "1 file that was here is now in ~/files/card/Replaced/"} {
		if !strings.Contains(out, want) {
			t.Errorf("the output lacks %q:\n%s", want, out)
		}
	}
}

func TestRewindSkipsUnpluggedDisk(t *testing.T) {
	need.Slow(t)
	if !testuser.Isolate(t) {
		return
	}
	p, good := withUnpluggedCard(t)
	p.WantGap("~/files/card was not restored", cli.ExitIncomplete, "restore", "~/files", "--at", good, "--exact")
	p.WantOutput("is not mounted", cli.ExitFailed, "restore", "~/files/card", "--at", good, "--exact")
	p.WantAlbum(".")
	p.WantNoFile("files/card/video")

	p.Sh("mount --bind disk files/card")
	p.RunHint(p.Coffer(cli.ExitFailed, "status"))
	p.WantFile("files/card/video", "the original")
	p.WantOutput(reminderDismissed, cli.ExitOK, "dismiss")

	// The user may ask for the files of a disk that is gone.
	p.Check(testmount.Unmount(p.Path("files/card"), 0))
	p.Check(testmount.Unmount(p.Path("disk"), 0))
	p.Coffer(cli.ExitOK, "restore", "~/files/card", "--at", good)
	p.WantFile("files/card/video", "the original")
}

// The snapshot from before the attack is on a target that has never seen the disk, so rewinding it is not enough.
func TestRewindPointsToDiskOnAnotherTarget(t *testing.T) {
	need.Slow(t)
	if !testuser.Isolate(t) {
		return
	}
	p := clitest.WithPhotos(t)
	unmountDisks(p, "files/card")
	p.Write("files/letter", "only on the second target")
	p.BackUpWithOffline("target")

	p.Check(testmount.Mount("tmpfs", p.Path("files/card"), "tmpfs", 0, ""))
	defer p.Sh("umount files/card")
	p.Write("files/card/video", string(clitest.NoiseOf(99, 300)))
	p.EncryptAlbum()
	p.BackUpWithOffline("target")

	good := clitest.SuggestedRewind(p.Coffer(cli.ExitFailed, "status"))
	out := p.WantGap("Rewind that part too", cli.ExitIncomplete, "restore", "~/files", "--at", good, "--exact")
	p.RunHint(out)
	p.WantAlbum(".")
	p.WantFile("files/card/video", "files/card")
	p.WantOutput(reminderDismissed, cli.ExitOK, "dismiss")
}

// The predecessor's last backup lacks a disk, which only its backup on another target has.
func TestUnrestoredDiskFollowsItsFolder(t *testing.T) {
	need.Slow(t)
	if !testuser.Isolate(t) {
		return
	}
	old := clitest.WithFilesFolder(t)
	unmountDisks(old, "files/card")
	old.Write("files/letter", "only on the second target")
	old.BackUpWithOffline("target")

	next := clitest.NewUser(t)
	next.Coffer(cli.ExitOK, "recover", "--yes", "--no-files", "--target", old.Path("second"), "--paper-key", old.Path("key"))
	next.RunHint(next.Coffer(cli.ExitIncomplete, strings.Fields(clitest.RestoreHint.FindStringSubmatch(wantUnrestored(next)[0])[1])...))
	next.WantFile("files/card/video", "files/card")
	dismissPredecessor(next, "~/files")
}

// The recovered backup is the newest, but has an older copy of a disk than the one on the offline target.
func TestNewerCopyOfDiskComesOnline(t *testing.T) {
	need.Slow(t)
	if !testuser.Isolate(t) {
		return
	}
	old := clitest.WithFilesFolder(t)
	old.AddSecondTarget()
	old.Sh("mkdir files/card")
	old.Check(testmount.Mount("tmpfs", old.Path("files/card"), "tmpfs", 0, ""))
	old.Write("files/card/video", "holiday")
	old.Coffer(cli.ExitOK, "backup")
	old.Write("files/card/photo", "only on the second target")
	old.BackUpWithOffline("target")
	old.Check(testmount.Unmount(old.Path("files/card"), 0))
	old.BackUpWithOffline("second")

	old.Sh("mv second away")
	next, _ := old.RecoverOnNewMachine(cli.ExitIncomplete)
	wantAllRestored(next)
	old.Sh("mv away second")
	next.Coffer(cli.ExitOK, "backup")
	next.RunHint(wantUnrestored(next)[0])
	next.WantFile("files/card/photo", "only on the second target")
}

func TestOldKeyKeepsPredecessorsLastCopy(t *testing.T) {
	need.Slow(t)
	if !testuser.Isolate(t) {
		return
	}
	old := clitest.WithFilesFolder(t)
	old.Sh("mkdir files/card")
	old.Check(testmount.Mount("tmpfs", old.Path("files/card"), "tmpfs", 0, ""))
	old.Write("files/card/video", "holiday")
	old.Coffer(cli.ExitOK, "backup")
	old.Check(testmount.Unmount(old.Path("files/card"), 0))
	old.Coffer(cli.ExitOK, "key", "replace", "--paper-key", old.Path("new key"))
	old.Coffer(cli.ExitIncomplete, "backup")

	next := clitest.NewUser(t)
	next.Coffer(cli.ExitOK, "recover", "--yes", "--no-files", "--target", old.Path("target"), "--paper-key", old.Path("new key"))
	next.Write("files/fresh", "new")
	next.Coffer(cli.ExitOK, "backup")
	next.WantOutput("which has the last copy of ~/files/card", cli.ExitOK, "forget", "--old-key", "--yes", "--now")
}

// A snapshot lists a few unreadable files one by one, and many of them as a part of their directory.
func TestRewindPointsToUnreadableFilesOnAnotherTarget(t *testing.T) {
	need.Slow(t)
	if !testuser.Isolate(t, testuser.DropPrivileges...) {
		return
	}
	for _, count := range []int{1, 150} {
		p := clitest.WithPhotos(t)
		var files []string
		for i := range count {
			files = append(files, fmt.Sprintf("files/bills/%d.txt", i), fmt.Sprintf("files/letters/%d.txt", i))
		}
		for _, name := range append(files, "files/letters/deleted") {
			p.Write(name, name)
		}
		p.Coffer(cli.ExitOK, "backup")
		p.Sh("mkdir second; rm files/letters/deleted; chmod 0 files/*/*.txt; echo new | tee files/bills/new files/letters/new")
		p.Coffer(cli.ExitOK, "target", "add", p.Path("second"))
		p.BackUpWithOffline("target")

		p.Sh("chmod 600 files/*/*.txt")
		for _, name := range files {
			p.Write(name, "scrambled, but too short to look encrypted")
		}
		p.EncryptAlbum()
		p.BackUpWithOffline("target")

		rewind := []string{"restore", "~/files", "--at", clitest.SuggestedRewind(p.Coffer(cli.ExitFailed, "status")), "--exact"}
		out := p.WantGap("Rewind that part too", cli.ExitIncomplete, rewind...)
		for _, hint := range clitest.RestoreHint.FindAllStringSubmatch(out, -1) {
			p.Coffer(cli.ExitOK, strings.Fields(hint[1])...)
		}

		// Those parts are now from the earlier backup. Rewinding again, as the reminder suggests, keeps what only it has saved.
		p.Coffer(cli.ExitIncomplete, rewind...)
		p.WantOutput(reminderDismissed, cli.ExitOK, "dismiss")
		p.WantAlbum(".")
		p.WantFile("files/bills/new", "new\n")
		p.WantFile("files/letters/new", "new\n")
		p.WantNoFile("files/letters/deleted")
		for _, name := range files {
			p.WantFile(name, name)
		}
	}
}

func TestRepeatedRewindOffersNoEncryptedFilesOfADisk(t *testing.T) {
	need.Slow(t)
	if !testuser.Isolate(t) {
		return
	}
	p, good := withUnpluggedCard(t)
	p.Sh("mount --bind disk files/card")
	defer p.Sh("umount files/card disk")

	for range 2 {
		if out := p.Coffer(cli.ExitOK, "restore", "~/files", "--at", good, "--exact"); strings.Contains(out, "Later work") {
			t.Errorf("the rewind offers later work:\n%s", out)
		}
	}
}

func TestReminderOffersRewindOnceTargetIsOnline(t *testing.T) {
	need.Slow(t)
	p := clitest.WithPhotos(t)
	p.Coffer(cli.ExitOK, "backup")
	p.EncryptAlbum()
	good := clitest.SuggestedRewind(p.Coffer(cli.ExitOK, "backup"))
	p.Sh("mkdir second")
	p.Coffer(cli.ExitOK, "target", "add", p.Path("second"))
	p.Write("files/draft", "later work")
	p.BackUpWithOffline("target")

	p.Sh("rm -r .cache files/draft; mv second drawer")
	p.WantGap("may have more of your later work", cli.ExitIncomplete, "restore", "~/files", "--at", good, "--exact")
	p.Sh("mv drawer second")
	p.RunHint(p.Coffer(cli.ExitFailed, "status"))
	p.WantLaterWork("draft", "later work")
}

func TestRewindOfNestedSourceOffersNoEncryptedFiles(t *testing.T) {
	need.Slow(t)
	p := clitest.WithPhotos(t)
	p.Coffer(cli.ExitOK, "add", "~/files/album")
	p.Coffer(cli.ExitOK, "backup")
	p.EncryptAlbum()

	// Each source has an alert. The outer rewind moves the encrypted files of both to its own Replaced.
	hints := clitest.RestoreHint.FindAllStringSubmatch(p.Coffer(cli.ExitOK, "backup"), -1)
	if len(hints) != 2 {
		t.Fatalf("the suggestions are %q", hints)
	}
	for _, hint := range hints {
		if out := p.Coffer(cli.ExitOK, strings.Fields(hint[1])...); strings.Contains(out, "Later work") {
			t.Errorf("the rewind offers later work:\n%s", out)
		}
	}
	p.WantAlbum(".")
}
