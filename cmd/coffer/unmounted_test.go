package main

import (
	"fmt"
	"strings"
	"testing"

	"coffer/internal/problem"
	"coffer/test/need"
	"coffer/test/testmount"
	"coffer/test/testuser"
)

const cardWarning = "missing files in ~/files/card because their disk was not mounted"

// unmountDisks backs up a disk with one file at each mount point, unmounts the disks, and then backs up to a second
// target that has never seen them. The test must run in its own namespace.
func (p *testUser) unmountDisks(dirs ...string) {
	p.t.Helper()
	for _, dir := range dirs {
		p.Sh("mkdir " + dir)
		p.check(testmount.Mount("tmpfs", p.path(dir), "tmpfs", 0, ""))
		p.write(dir+"/video", dir)
	}
	p.run(exitOK, "backup")
	for _, dir := range dirs {
		p.check(testmount.Unmount(p.path(dir), 0))
	}

	p.Sh("mkdir second")
	p.run(exitOK, "target", "add", p.path("second"))
	p.run(exitIncomplete, "backup")
}

func TestRecoverReportsMissingDisks(t *testing.T) {
	need.Slow(t)
	if !testuser.Isolate(t) {
		return
	}
	p := withFilesFolder(t)
	p.unmountDisks("files/card", "files/stick")

	next := newTestUser(t)
	s := next.startTerminal("recover", "--target", p.path("second"), "--paper-key", p.path("key"))
	s.Converse(titleWasStolen, "n", "Put your files back now?", "y")
	if got := s.ExpectMatch("(Which backup|" + cardWarning + ")"); got[0] != cardWarning {
		t.Fatalf("recover offers to take the whole folder back in time:\n%s", s.Text())
	}
	s.Expect("missing files in ~/files/stick")
	s.ExpectExit(exitIncomplete)

	card, stick, _ := strings.Cut(s.Text(), "missing files in ~/files/stick")
	next.runHint(card)
	next.runHint(stick)
	next.wantFile("files/card/video", "files/card")
	next.wantFile("files/stick/video", "files/stick")
}

func TestMissingDiskIsReportedUntilDismissed(t *testing.T) {
	need.Slow(t)
	if !testuser.Isolate(t) {
		return
	}
	p := withFilesFolder(t)
	p.write("files/media/list", "text")
	p.Sh("mkdir files/empty")
	p.unmountDisks("files/media/card")
	p.run(exitOK, "target", "remove", "target")
	p.run(exitIncomplete, "backup")
	for _, path := range []string{"~/files", "~/files/media", "~/files/media/card"} {
		p.wantOutput("missing files in ~/files/media/card because", exitIncomplete, "restore", path, "--to", t.TempDir())
	}
	for _, path := range []string{"~/files/empty", "~/files/media/list"} {
		p.run(exitOK, "restore", path, "--to", t.TempDir())
	}

	p.wantOutput("Missing --yes", exitUsage, "dismiss", "--missing-disk", "~/files/media/card")
	p.wantOutput("No disk is missing", exitUsage, "dismiss", "--missing-disk", "~/files/empty", "--yes")
	p.run(exitOK, "dismiss", "--missing-disk", "~/files/media/card", "--yes")
	p.run(exitOK, "backup")
	p.run(exitOK, "restore", "~/files", "--to", t.TempDir())
}

func TestMissingDiskStaysDismissedWithTwoTargets(t *testing.T) {
	need.Slow(t)
	if !testuser.Isolate(t) {
		return
	}
	p := withFilesFolder(t)
	p.unmountDisks("files/card")
	p.wantOutput("Then stop waiting for it: coffer dismiss --missing-disk", exitIncomplete, "backup")

	p.run(exitOK, "dismiss", "--missing-disk", "~/files/card", "--yes")
	p.run(exitOK, "backup")
	p.run(exitOK, "backup")
	p.run(exitOK, "restore", "~/files", "--to", t.TempDir())
}

func TestMissingDiskHidesNoOtherWarning(t *testing.T) {
	need.Slow(t)
	if !testuser.Isolate(t) {
		return
	}
	p := withPhotos(t)
	for i := range 180 {
		p.write(fmt.Sprintf("files/letters%d/%d.txt", i%3, i), fmt.Sprint("letter ", i))
	}
	p.unmountDisks("files/card")
	p.Sh("cp -a files/album originals")
	p.encryptAlbum()
	p.wantOutput("look encrypted", exitIncomplete, "backup")

	// With the photos back, only the open alert tells of the attack.
	p.Sh("cp -a originals/. files/album; rm -r files/letters0")
	p.run(exitIncomplete, "backup")
	got := p.run(exitIncomplete, "restore", "~/files", "--to", t.TempDir())
	for _, want := range []string{cardWarning, "may contain files encrypted by ransomware", "60 files that ~/files had"} {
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
	p := withFilesFolder(t)
	p.Sh("mkdir files/photos")
	p.check(testmount.Mount("tmpfs", p.path("files/photos"), "tmpfs", 0, ""))
	p.write("files/photos/one", "one")
	p.write("files/photos/two", "two")
	p.run(exitOK, "backup")

	// With the same home folder, the old machine's snapshot is the parent of the next one.
	p.check(testmount.Unmount(p.path("files/photos"), 0))
	p.Sh("rm -r files .config .local .cache")
	p.run(exitOK, "recover", "--yes", "--target", p.path("target"), "--paper-key", p.path("key"))
	p.Sh("rm files/photos/two")
	p.run(exitOK, "backup")
	p.run(exitOK, "restore", "~/files", "--to", p.path("out"))
	p.wantFile("out/files/photos/one", "one")
	p.wantNoFile("out/files/photos/two")
}

func TestOldKeyKeepsLastCopy(t *testing.T) {
	need.Slow(t)
	if !testuser.Isolate(t) {
		return
	}
	p := withFilesFolder(t)
	p.Sh("mkdir files/card")
	p.check(testmount.Mount("tmpfs", p.path("files/card"), "tmpfs", 0, ""))
	p.write("files/card/video", "holiday")
	p.run(exitOK, "backup")
	p.check(testmount.Unmount(p.path("files/card"), 0))
	p.run(exitIncomplete, "backup")
	p.wantOutput("so this backup has its copy from", exitOK, "restore", "~/files", "--to", t.TempDir())
	if found := p.problems(); !hasKind(found, problem.MissingDisk) {
		t.Errorf("the status has only %+v", found)
	}

	p.run(exitOK, "key", "replace", "--paper-key", p.path("new key"))
	p.run(exitIncomplete, "backup")
	p.wantOutput("which has the last copy of ~/files/card", exitOK, "forget", "--old-key", "--yes", "--now")
	p.runHint(p.wantGap(cardWarning, exitIncomplete, "restore", "~/files", "--to", p.path("out")))
	p.wantFile("out/files/card/video", "holiday")
}

// withUnpluggedCard returns a person who has unplugged a disk inside their folder after ransomware encrypted both, and the
// snapshot that coffer suggests.
func withUnpluggedCard(t *testing.T) (p *testUser, good string) {
	p = withPhotos(t)
	p.Sh("mkdir disk files/card")
	p.check(testmount.Mount("tmpfs", p.path("disk"), "tmpfs", 0, ""))
	p.Sh("mount --bind disk files/card")
	p.write("files/card/video", "the original")
	p.run(exitOK, "backup")
	p.encryptAlbum()
	p.write("files/card/video", string(noiseOf(99, 300)))
	good = suggestedRewind(p.run(exitOK, "backup"))
	p.check(testmount.Unmount(p.path("files/card"), 0))
	return p, good
}

func TestRewindEndsAlthoughDiskIsGone(t *testing.T) {
	need.Slow(t)
	if !testuser.Isolate(t) {
		return
	}
	p, good := withUnpluggedCard(t)
	p.check(testmount.Unmount(p.path("disk"), 0))

	rewind := []string{"restore", "~/files", "--at", good, "--exact"}
	out := p.wantGap("coffer dismiss --missing-disk ~/files/card", exitIncomplete, rewind...)
	p.runHint(out)
	p.run(exitOK, "dismiss", "--missing-disk", "~/files/card", "--yes")
	p.run(exitOK, rewind...)
	p.wantAlbum(".")
	p.wantFile("files/card/video", "the original")
	p.wantOutput("No alert is open", exitOK, "dismiss")
}

func TestRewindReportsReplacedFolderOfEachDisk(t *testing.T) {
	need.Slow(t)
	if !testuser.Isolate(t) {
		return
	}
	p, good := withUnpluggedCard(t)
	p.Sh("mount --bind disk files/card")
	defer p.Sh("umount files/card disk")

	out := p.run(exitOK, "restore", "~/files", "--at", good, "--exact")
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
	p.wantGap("~/files/card was not restored", exitIncomplete, "restore", "~/files", "--at", good, "--exact")
	p.wantOutput("is not mounted", exitFailed, "restore", "~/files/card", "--at", good, "--exact")
	p.wantAlbum(".")
	p.wantNoFile("files/card/video")

	p.Sh("mount --bind disk files/card")
	p.runHint(p.run(exitFailed, "status"))
	p.wantFile("files/card/video", "the original")
	p.wantOutput("No alert is open", exitOK, "dismiss")

	// The user may ask for the files of a disk that is gone.
	p.check(testmount.Unmount(p.path("files/card"), 0))
	p.check(testmount.Unmount(p.path("disk"), 0))
	p.run(exitOK, "restore", "~/files/card", "--at", good)
	p.wantFile("files/card/video", "the original")
}
