package main

import (
	"os"
	"testing"

	"coffer/test/need"
	"coffer/test/testuser"
)

// withRestoredLetter returns a machine whose last restore has replaced the text "edited" with "saved".
func withRestoredLetter(t *testing.T) *testUser {
	p := withFilesFolder(t)
	p.write("files/letter", "saved")
	p.run(exitOK, "backup")
	p.write("files/letter", "edited")
	p.run(exitOK, "restore", "~/files/letter")
	return p
}

func TestUndoOfEarlierRestoreNeedsForce(t *testing.T) {
	need.Slow(t)
	p := withRestoredLetter(t)
	for path, status := range map[string]int{"~/files/notes": exitOK, "~/files/typo": exitFailed} {
		p.run(status, "restore", path)
		p.wantOutput("coffer restore --undo --force", exitFailed, "restore", "--undo")
		p.wantFile("files/letter", "saved")
		p.run(exitOK, "restore", "--undo", "--force")
		p.wantFile("files/letter", "edited")
		p.run(exitOK, "restore", "~/files/letter")
	}
	p.run(exitOK, "restore", "--undo")
	p.wantFile("files/letter", "edited")
}

func TestUndoSurvivesUnwritableDestination(t *testing.T) {
	need.Slow(t)
	if !testuser.Isolate(t, testuser.DropPrivileges...) {
		return
	}
	p := withRestoredLetter(t)
	p.Sh("mkdir -m 500 locked")
	p.run(exitFailed, "restore", "~/files/letter", "--to", p.path("locked/copy"))

	p.run(exitOK, "restore", "--undo", "--force")
	p.wantFile("files/letter", "edited")
}

func TestUndoAfterDeletingReplaced(t *testing.T) {
	need.Slow(t)
	for _, attack := range []string{"mv files/album files/album.locked", "rm -r files/album; echo archive >files/album"} {
		p := withPhotos(t)
		p.Sh(attack)
		p.run(exitOK, "restore", "~/files", "--exact")
		p.Sh("rm -r files/Replaced")

		p.wantOutput("Nothing was undone", exitFailed, "restore", "--undo")
		p.wantAlbum(".")
		p.run(exitOK, "restore", "--undo", "--force")
		p.wantNoFile("files/album")
	}
}

func TestUndoWithUnreadableReplaced(t *testing.T) {
	need.Slow(t)
	if !testuser.Isolate(t, testuser.DropPrivileges...) {
		return
	}
	p := withPhotos(t)
	p.Sh("mv files/album files/album.locked")
	p.run(exitOK, "restore", "~/files", "--exact")

	p.Sh("chmod 0 files/Replaced")
	p.wantOutput("Nothing was undone", exitFailed, "restore", "--undo")
	p.wantAlbum(".")

	p.Sh("chmod 700 files/Replaced")
	p.run(exitOK, "restore", "--undo")
	p.wantNoFile("files/album")
}

func TestUndoWithReadOnlyState(t *testing.T) {
	need.Slow(t)
	if !testuser.Isolate(t, "unshare", "--map-user=1000") {
		return
	}
	p := withRestoredLetter(t)
	state := p.open().Settings.StateDir
	p.check(os.Chmod(state, 0o500))
	defer func() { p.check(os.Chmod(state, 0o700)) }()

	p.wantOutput("would reverse an earlier restore", exitOK, "restore", "~/files/notes", "--to", p.path("out"))
	p.wantOutput("coffer restore --undo --force", exitFailed, "restore", "--undo")
	p.wantFile("files/letter", "saved")
}
