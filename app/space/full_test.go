package space_test

import (
	"encoding/json"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"coffer/app/cli"
	"coffer/internal/problem"
	"coffer/machine"
	"coffer/test/clitest"
)

func TestFullDiskIsForecast(t *testing.T) {
	p, _ := clitest.WithOldVideo(t)

	// Ten days ago, the disk had a third more room.
	p.Check(p.Open().Targets()[0].Update(func(s *machine.State) {
		then := machine.Sample{Time: time.Now().AddDate(0, 0, -10).Unix(), Free: s.Trend.Last.Free * 4 / 3}
		s.Trend = machine.Trend{Start: then, Next: then, Last: then}
	}))
	p.WantOutput("will be full in about 4 weeks", cli.ExitOK, "backup")
	p.StartService()
	p.Coffer(cli.ExitOK, "backup")
	p.WantOutput("will be full in about 4 weeks", cli.ExitOK, "status")
}

func TestFullDiskAppliesRetention(t *testing.T) {
	p, fill := clitest.WithOldVideo(t)
	fill("0")
	p.Write("videos/new", string(clitest.NoiseOf(2, clitest.VideoSize/2)))
	p.WantOutput("is full", cli.ExitFailed, "backup")
	if ids := p.BackupIDs("Full"); len(ids) != 3 {
		t.Fatalf("of three backups that the policy keeps, %d are left", len(ids))
	}

	p.KeepOnlyLastBackup()
	p.Coffer(cli.ExitOK, "backup")
	p.Coffer(cli.ExitOK, "check")
}

func TestFullDiskDeletesNothingDuringAlert(t *testing.T) {
	p, fill := clitest.WithOldVideo(t)
	for i := range clitest.LostPhotos {
		p.Write(clitest.PhotoName(i), strings.Repeat("a photo ", 40+i))
	}
	p.Coffer(cli.ExitOK, "backup")
	p.EncryptAlbum()
	p.WantOutput("ransomware", cli.ExitOK, "backup")
	before := p.BackupIDs("Full")

	fill("0")
	p.KeepOnlyLastBackup()
	p.Write("letter", "fourth")
	p.WantOutput("is full", cli.ExitFailed, "backup")
	p.WantOutput("alert is open", cli.ExitFailed, "room")
	p.WantOutput("alert is open", cli.ExitFailed, "purge", "videos", "--yes")
	if after := p.BackupIDs("Full"); !slices.Equal(after, before) {
		t.Errorf("the backups were %v, and are %v", before, after)
	}
}

func TestFullDiskSavesWhatFits(t *testing.T) {
	p, fill := clitest.WithOldVideo(t)
	complete := p.BackupIDs("Full")[0]
	fill("6M")
	p.Write("videos/new", string(clitest.NoiseOf(2, 3*clitest.VideoSize)))
	p.Write("draft", "only in an incomplete backup")
	p.WantOutput("~/videos/new: the target has no room", cli.ExitIncomplete, "backup")

	// Later backups and their prunes must not discard the incomplete one like a checkpoint.
	p.Check(os.Remove(p.Path("draft")))
	for _, text := range []string{"fourth", "fifth", "sixth"} {
		p.Write("letter", text)
		p.Coffer(cli.ExitIncomplete, "backup")
	}
	p.WantOutput("only in an incomplete backup", cli.ExitOK, "restore", "~/draft", "--to", "-")
	p.WantOutput("videos/new", cli.ExitIncomplete, "restore", "~", "--to", t.TempDir())

	p.KeepOnlyLastBackup()
	choices := p.Coffer(cli.ExitOK, "room")
	if move := strings.Index(choices, "bigger disk"); move < 0 || move > strings.Index(choices, "expired backup") {
		t.Errorf("a full target should offer a bigger disk, and then its expired backups:\n%s", choices)
	}
	p.WantOutput("2 backups kept", cli.ExitOK, "forget", "--now")
	p.WantOutput("sixth", cli.ExitOK, "restore", "~/letter", "--to", "-")
	p.WantOutput("third", cli.ExitOK, "restore", "~/letter", "--at", complete, "--to", "-")
	p.Coffer(cli.ExitOK, "check")
}

// A failed "after" command may leave a server stopped, so the report of omitted files must not hide it.
func TestFullDiskReportsFailedAfterHook(t *testing.T) {
	p, fill := clitest.WithOldVideo(t)
	fill("6M")
	p.Write("videos/new", string(clitest.NoiseOf(2, 3*clitest.VideoSize)))

	m := p.Open()
	f := m.Settings.Folders[0]
	f.After = "false"
	full, err := m.Target("Full")
	p.Check(err)
	_, _, err = full.Backup(t.Context(), f, m.BackupOptions(f))
	for _, want := range []string{"the latest backup is missing ~/videos/new", "the command after the backup failed"} {
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}

func TestServiceOnFullDiskShowsEarlierBackups(t *testing.T) {
	p, fill := clitest.WithOldVideo(t)
	complete := p.BackupIDs("Full")[0]
	fill("6M")
	p.Write("videos/new", string(clitest.NoiseOf(2, clitest.VideoSize)))
	p.StartService()
	p.Coffer(cli.ExitIncomplete, "backup")
	p.WantOutput("is full", cli.ExitFailed, "status")

	out, _ := p.Cmd("status", "--json").Output()
	var got clitest.Status
	p.Check(json.Unmarshal(out, &got))
	folder, target := got.Service.Folders[0], got.Service.Targets[0]
	if folder.Saved.IsZero() || target.Saved.IsZero() || !strings.HasPrefix(target.Backups[0].Snapshot, complete) {
		t.Errorf("the status lacks the backup %s:\n%s", complete, out)
	}
}

func TestOutdatedFileOfFullDiskIsGap(t *testing.T) {
	p, fill := clitest.WithOldVideo(t)
	fill("6M")
	p.Write("letter", string(clitest.NoiseOf(2, clitest.VideoSize)))
	p.Coffer(cli.ExitIncomplete, "backup")
	p.WantOutput("~/letter did not fit on the full target, so this backup has its copy from", cli.ExitIncomplete, "restore", "~", "--to", t.TempDir())
}

func TestMoveKeepsIncompleteBackups(t *testing.T) {
	p, fill := clitest.WithOldVideo(t)
	fill("6M")
	p.Write("videos/new", string(clitest.NoiseOf(2, clitest.VideoSize)))
	p.Write("draft", "only in an incomplete backup")
	p.Coffer(cli.ExitIncomplete, "backup")
	p.Check(os.Remove(p.Path("draft")))

	bigger := filepath.Join(t.TempDir(), "Bigger")
	p.Check(os.Mkdir(bigger, 0o700))
	p.WantOutput("label it as outdated", cli.ExitOK, "target", "move", "Full", bigger)
	p.Coffer(cli.ExitOK, "backup")
	p.WantOutput("only in an incomplete backup", cli.ExitOK, "restore", "~/draft", "--target", "Bigger", "--to", "-")
	p.Coffer(cli.ExitOK, "check")
}

// A recovered machine uses the newest key, even on a disk that has no room for a complete backup with it.
func TestIncompleteBackupWithNewKeyIsVisible(t *testing.T) {
	old, fill := clitest.WithOldVideo(t)
	old.Write("videos/new", string(clitest.NoiseOf(2, clitest.VideoSize)))
	old.SaveLetter("fourth")
	fill("6M")
	key := filepath.Join(t.TempDir(), "key")
	old.WantOutput("keeps the old key", cli.ExitOK, "key", "replace", "--paper-key", key)

	p := clitest.NewUser(t)
	p.Coffer(cli.ExitIncomplete, "recover", "--yes", "--target", old.Open().Targets()[0].Path, "--paper-key", key)
	p.Write("letter", "fifth")
	p.Coffer(cli.ExitIncomplete, "backup")
	p.WantOutput("A later backup has newer versions", cli.ExitIncomplete, "restore", "~", "--to", t.TempDir())
	p.WantOutput("fifth", cli.ExitOK, "restore", "~/letter", "--at", p.BackupIDs("Full")[0], "--to", "-")
}

func TestFreedSpaceGetsMissingParity(t *testing.T) {
	p, fill := clitest.WithOldVideo(t)
	fill("1M") // enough for a letter, but below the margin that parity leaves free
	p.SaveLetter("fourth")
	if found := p.Problems(); !clitest.HasKind(found, problem.Unprotected) {
		t.Fatalf("want a warning about missing parity, got %v", found)
	}

	p.Coffer(cli.ExitOK, "purge", "videos/old", "--yes")
	if found := p.Problems(); clitest.HasKind(found, problem.Unprotected) || clitest.HasKind(found, problem.Degraded) {
		t.Errorf("after making room: %v", found)
	}
}
