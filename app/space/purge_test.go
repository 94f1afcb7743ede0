package space_test

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"coffer/app/cli"
	"coffer/internal/config"
	"coffer/machine/catalog"
	"coffer/test/clitest"
	"coffer/test/need"
	"coffer/test/testuser"
)

func TestPurgeOnFullDisk(t *testing.T) {
	p, fill := clitest.WithOldVideo(t)
	fill("0")
	p.WantOutput("coffer purge ~/videos/old --target Full", cli.ExitOK, "room")
	p.Coffer(cli.ExitOK, "purge", "videos/old", "--yes")
	p.WantOutput("second", cli.ExitOK, "restore", "~/letter", "--at", p.BackupIDs("Full")[1], "--to", "-")

	p.Write("videos/new", string(clitest.NoiseOf(2, clitest.VideoSize/2)))
	p.Coffer(cli.ExitOK, "backup")
	p.Coffer(cli.ExitOK, "check")
}

func TestPurge(t *testing.T) {
	need.Slow(t)
	p := clitest.NewSetUpUser(t)
	p.AddSecondTarget()
	p.Write("files/raw [1]/clip", "unwanted")
	p.Write("files/raw 1/photo", "wanted")
	p.SaveLetter("first")
	p.SaveLetter("second")
	p.Check(os.Rename(p.Path("second"), p.Path("away")))

	p.Coffer(cli.ExitUsage, "purge", "files/raw [1]")
	p.WantOutput("all backups of ~", cli.ExitUsage, "purge", "/", "--yes")
	x := p.Terminal("purge", "files/raw [1]")
	x.Converse("future backups, too?", "y", `from 2 backups on "target"?`, "n")
	x.ExpectExit(cli.ExitInterrupted)
	p.WantOutput("unwanted", cli.ExitOK, "restore", "files/raw [1]/clip", "--target", "target", "--to", "-")

	p.WantOutput(`"second" is offline, and may still hold`, cli.ExitIncomplete, "purge", "files/raw [1]", "--yes", "--exclude")
	p.Check(os.Rename(p.Path("away"), p.Path("second")))
	p.WantOutput(`from 2 backups on "second"`, cli.ExitOK, "purge", "files/raw [1]", "--yes")
	if got := p.SaveLetter("third"); strings.Contains(got, "deleted") {
		t.Errorf("the purge looks like an attack:\n%s", got)
	}

	p.WantFile("files/raw [1]/clip", "unwanted")
	p.Coffer(cli.ExitOK, "check")
	for i, want := range []string{"third", "second", "first"} {
		into := clitest.NewUser(t)
		id := p.BackupIDs("target")[i]
		p.Coffer(cli.ExitOK, "restore", "files", "letter", "--at", id, "--to", into.Home)
		into.WantFile("letter", want)
		into.WantFile("files/raw 1/photo", "wanted")
		into.WantNoFile("files/raw [1]")
	}

	// The rewritten backups are still this machine's to expire.
	p.KeepOnlyLastBackup()
	p.WantOutput("2 backups deleted, 1 backup kept", cli.ExitOK, "forget")
}

func TestPurgeDuringBackup(t *testing.T) {
	need.Slow(t)
	p := clitest.NewSetUpUser(t)
	p.Write("video", "large")
	p.SaveLetter("first")
	p.AddSecondTarget()

	signals := t.TempDir()
	wait := fmt.Sprintf("cd %q; touch started; while [ -e started ] && [ ! -e go ]; do sleep 0.05; done", signals)
	p.Check(config.Edit(p.Open().File, func(u *config.Settings) { u.Folders[0].Before = wait }))
	backup := testuser.StartProcess(t, p.Cmd("backup"))
	backup.WaitUntil("the backup has started", func() bool {
		_, err := os.Stat(filepath.Join(signals, "started"))
		return err == nil
	})
	purge := testuser.StartProcess(t, p.Cmd("purge", "~/video", "--yes", "--exclude"))
	purge.WaitUntil("the purge waits", func() bool { return strings.Contains(purge.Log(), "Waiting for the backup") })
	testuser.Shell(t, signals, "touch go")

	// The second target did not have the file when the user agreed to the purge, which must find it there by itself.
	if backup.Wait() != cli.ExitOK || purge.Wait() != cli.ExitOK || !strings.Contains(purge.Log(), `1 backup on "second"`) {
		t.Fatalf("backup:\n%s\npurge:\n%s", backup.Log(), purge.Log())
	}
	p.Coffer(cli.ExitFailed, "restore", "~/video", "--to", "-")
	p.WantOutput("first", cli.ExitOK, "restore", "~/letter", "--to", "-")
}

// Backups of a stolen machine that its successor has rewritten are not mistaken for the attacker's.
func TestPurgeAfterTheft(t *testing.T) {
	need.Slow(t)
	stolen := clitest.NewSetUpUser(t)
	stolen.Write("video", "large")
	stolen.SaveLetter("dear")
	target := stolen.Path("target")
	clitest.Backdate(t, target)
	stolen.SaveLetter("forged")

	second := clitest.NewUser(t)
	second.Coffer(cli.ExitOK, "recover", "--yes", "--target", target, "--paper-key", stolen.Home+".key", "--as-of", "yesterday")
	second.WantOutput("from 1 backup", cli.ExitOK, "purge", "video", "--yes", "--exclude")
	second.SaveLetter("new")

	_, last := second.LastBackup("target")
	from := catalog.LongName(last) // the stolen machine looks still in use
	third := second.RecoverWithStatus(cli.ExitOK, "new", target, stolen.Home+".key", "--from", from)
	third.WantTranscript("dear", "restore", "~/letter", "--at", third.BackupIDs("target")[1], "--to", "-")
}
