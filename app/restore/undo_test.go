package restore_test

import (
	"os"
	"strings"
	"testing"

	"coffer/app/cli"
	"coffer/test/clitest"
	"coffer/test/need"
	"coffer/test/testuser"
)

// withRestoredLetter returns a machine whose last restore has replaced the text "edited" with "saved".
func withRestoredLetter(t *testing.T) *clitest.User {
	p := clitest.WithFilesFolder(t)
	p.Write("files/letter", "saved")
	p.Coffer(cli.ExitOK, "backup")
	p.Write("files/letter", "edited")
	p.Coffer(cli.ExitOK, "restore", "~/files/letter")
	return p
}

func TestUndoOfEarlierRestoreNeedsForce(t *testing.T) {
	need.Slow(t)
	p := withRestoredLetter(t)
	for path, status := range map[string]int{"~/files/notes": cli.ExitOK, "~/files/typo": cli.ExitFailed} {
		p.Coffer(status, "restore", path)
		p.WantOutput("coffer restore --undo --force", cli.ExitFailed, "restore", "--undo")
		p.WantFile("files/letter", "saved")
		p.Coffer(cli.ExitOK, "restore", "--undo", "--force")
		p.WantFile("files/letter", "edited")
		p.Coffer(cli.ExitOK, "restore", "~/files/letter")
	}
	p.Coffer(cli.ExitOK, "restore", "--undo")
	p.WantFile("files/letter", "edited")
}

func TestUndoSurvivesUnwritableDestination(t *testing.T) {
	need.Slow(t)
	if !testuser.Isolate(t, testuser.DropPrivileges...) {
		return
	}
	p := withRestoredLetter(t)
	p.Sh("mkdir -m 500 locked")
	p.Coffer(cli.ExitFailed, "restore", "~/files/letter", "--to", p.Path("locked/copy"))

	p.Coffer(cli.ExitOK, "restore", "--undo", "--force")
	p.WantFile("files/letter", "edited")
}

func TestUndoAfterDeletingMovedFiles(t *testing.T) {
	need.Slow(t)
	for _, attack := range []string{"mv files/album files/album.locked", "rm -r files/album; echo archive >files/album"} {
		p := clitest.WithPhotos(t)
		p.Sh(attack)
		p.Coffer(cli.ExitOK, "restore", "~/files", "--exact")
		p.Sh("rm -r files/Later*")

		p.WantOutput("Nothing was undone", cli.ExitFailed, "restore", "--undo")
		p.WantAlbum(".")
		p.Coffer(cli.ExitOK, "restore", "--undo", "--force")
		p.WantNoFile("files/album")
	}
}

func TestUndoWithUnreadableMovedFiles(t *testing.T) {
	need.Slow(t)
	if !testuser.Isolate(t, testuser.DropPrivileges...) {
		return
	}
	p := clitest.WithPhotos(t)
	p.Sh("mv files/album files/album.locked")
	p.Coffer(cli.ExitOK, "restore", "~/files", "--exact")

	p.Sh("chmod 0 files/Later*")
	p.WantOutput("Nothing was undone", cli.ExitFailed, "restore", "--undo")
	p.WantAlbum(".")

	p.Sh("chmod 700 files/Later*")
	p.Coffer(cli.ExitOK, "restore", "--undo")
	p.WantNoFile("files/album")
}

func TestUndoWithReadOnlyState(t *testing.T) {
	need.Slow(t)
	if !testuser.Isolate(t, "unshare", "--map-user=1000") {
		return
	}
	p := withRestoredLetter(t)
	state := p.Open().Settings.StateDir
	p.Check(os.Chmod(state, 0o500))
	defer func() { p.Check(os.Chmod(state, 0o700)) }()

	p.WantOutput("would reverse an earlier restore", cli.ExitOK, "restore", "~/files/notes", "--to", p.Path("out"))
	p.WantOutput("coffer restore --undo --force", cli.ExitFailed, "restore", "--undo")
	p.WantFile("files/letter", "saved")
}

// If the record for --undo cannot be written, the restore is complete nevertheless, and says that it cannot be undone.
func TestRestoreWithoutRecord(t *testing.T) {
	p := clitest.NewSetUpUser(t)
	p.Write("letter", "Dear Anna,")
	p.Coffer(cli.ExitOK, "backup")
	p.Write(".local/state/coffer/last-restore/in the way", "")

	got := p.Coffer(cli.ExitOK, "restore", p.Path("letter"), "--to", p.Path("out"))
	if !strings.Contains(got, "✓") || !strings.Contains(got, "cannot be undone") {
		t.Errorf("got %s", got)
	}
}
