package room_test

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"coffer/backup/snapshot"
	"coffer/internal/config"
	"coffer/machine"
	"coffer/machine/room"
	"coffer/test/clitest"
)

// backUp backs up the folder "files" to a target.
func backUp(p *clitest.User, target *machine.Target) *snapshot.Snapshot {
	p.T.Helper()
	m := target.Machine
	s, _, err := target.Backup(p.T.Context(), m.Settings.Folders[0], m.BackupOptions(m.Settings.Folders[0]))
	p.Check(err)
	return s
}

// describe summarizes a loss with the names of its files.
func describe(l room.Loss) string {
	var parts []string
	for kind, files := range map[string]room.Files{"gone": l.Gone, "version": l.Versions, "unchanged": l.Unchanged} {
		for _, path := range files.Examples {
			parts = append(parts, kind+" "+filepath.Base(path))
		}
	}
	if l.Unknown {
		parts = append(parts, "unknown")
	}
	slices.Sort(parts)
	return strings.Join(parts, ", ")
}

// wantLoss checks what a deletion at the first target would lose.
func wantLoss(p *clitest.User, d room.Deletion, want string) {
	p.T.Helper()
	loss, err := room.AssessLoss(p.T.Context(), p.Open().Targets()[0], d)
	if got := describe(loss); err != nil || got != want || loss.Any() != (want != "") {
		p.T.Errorf("got %q (any: %t), %v; want %q", got, loss.Any(), err, want)
	}
}

func deleting(snapshots ...*snapshot.Snapshot) room.Deletion {
	return room.Deletion{Snapshots: snapshots}
}

// Content is lost unless a snapshot that stays has it under some name.
func TestAssessLoss(t *testing.T) {
	p := clitest.WithFilesFolder(t)
	target := p.Open().Targets()[0]
	for _, name := range []string{"deleted", "emptied", "renamed"} {
		p.Write("files/"+name, name)
	}
	first := backUp(p, target)
	p.Sh("cd files; rm deleted; : >emptied; mv renamed moved; echo second >notes")
	second := backUp(p, target)

	wantLoss(p, deleting(), "")
	wantLoss(p, deleting(first), "gone deleted, gone emptied, version notes")
	wantLoss(p, deleting(second), "unchanged notes")
	wantLoss(p, deleting(&snapshot.Snapshot{ID: "unreadable"}), "unknown")
	wantLoss(p, room.Deletion{Path: p.Path("files/deleted")}, "gone deleted")
	wantLoss(p, room.Deletion{Path: p.Path("files/renamed")}, "")

	// A purge must tell the user where the content stays.
	names, err := room.OtherNames(t.Context(), target, p.Path("files/renamed"))
	if err != nil || !slices.Equal(names, []string{p.Path("files/moved")}) {
		t.Errorf("the other names are %q, %v", names, err)
	}

	repos, err := target.Repositories().Writable(t.Context())
	p.Check(err)
	for path, want := range map[string]int{"files/deleted": 1, "files/notes": 2, ".": 2, "elsewhere": 0} {
		if found, err := room.Find(t.Context(), repos[0], p.Path(path)); err != nil || len(found) != want {
			t.Errorf("a purge finds %s in %d snapshots, want %d: %v", path, len(found), want, err)
		}
	}

	// An edit is noticed even if it keeps the size.
	p.Sh("echo edited >files/notes; touch -t 202001010000 files/notes")
	wantLoss(p, deleting(second), "version notes")

	p.Sh("rm -r target/repo/*/packs/* target/repo/*/parity .cache")
	wantLoss(p, deleting(first), "unknown")
	wantLoss(p, room.Deletion{Path: p.Path("files/deleted")}, "unknown")
}

// Snapshots that are about to disappear, or that someone else may delete, protect nothing.
func TestWhichSnapshotsProtectContent(t *testing.T) {
	p := clitest.WithFilesFolder(t)
	backUpAt := func(minute int) *snapshot.Snapshot {
		p.Write("files/clock", strings.Repeat("x", minute+1))
		p.BackUpAt(time.Date(2026, 3, 15, 12, minute, 0, 0, time.UTC))
		_, s := p.LastBackup("target")
		return s
	}
	backUpAt(0)
	last := backUpAt(1)
	wantLoss(p, deleting(last), "unchanged clock")

	p.KeepOnlyLastBackup()
	p.Check(config.Edit(p.Open().File, func(s *config.Settings) { s.Keep.Hourly = new(0) }))
	wantLoss(p, deleting(last), "unchanged clock, unchanged notes")

	backUpAt(2)
	p.MakeLastCheckpoint("target")
	wantLoss(p, deleting(last), "unchanged notes, version clock")

	p.Check(snapshot.ForgetMachine(p.Open().Settings.StateDir))
	ofNewMachine := backUp(p, p.Open().Targets()[0])
	wantLoss(p, deleting(ofNewMachine), "unchanged clock, unchanged notes")
	if n, err := room.CountOthers(t.Context(), p.Open().Targets()[0]); err != nil || n != 2 {
		t.Errorf("other machines have %d snapshots: %v", n, err)
	}
}

// Removing a target loses what no other target is known to have.
func TestAssessRemoval(t *testing.T) {
	p := clitest.WithFilesFolder(t)
	p.AddSecondTarget()
	check := func(want string, wantUnread ...string) {
		t.Helper()
		loss, unread, err := room.AssessRemoval(t.Context(), p.Open().Targets()[0])
		if got := describe(loss); err != nil || got != want || !slices.Equal(unread, wantUnread) {
			t.Errorf("got %q without %q, %v; want %q without %q", got, unread, err, want, wantUnread)
		}
	}
	for _, target := range p.Open().Targets() {
		backUp(p, target)
	}
	check("")

	show := clitest.MakeOffline(t, p.Path("second"))
	check("unchanged notes", "second")
	show()

	p.Sh("printf two >files/notes; touch -t 202001010000 files/notes")
	backUp(p, p.Open().Targets()[0])
	check("unchanged notes")

	p.Sh("rm -r target/repo/*/packs/* target/repo/*/parity .cache")
	check("unknown")

	clitest.MakeOffline(t, p.Path("target"))
	if _, _, err := room.AssessRemoval(t.Context(), p.Open().Targets()[0]); err == nil {
		t.Error("an offline target seems to hold nothing")
	}
}

// No suggestion deletes a whole folder or its last backup, even if that is a predecessor's, and each states its loss.
func TestSuggestionsKeepLastBackup(t *testing.T) {
	p := clitest.WithFilesFolder(t)
	target := p.Open().Targets()[0]
	p.Write("files/video", string(clitest.NoiseOf(1, 100<<10)))
	backUp(p, target)
	p.Check(os.Remove(p.Path("files/video")))
	p.Write("files/photo", string(clitest.NoiseOf(2, 100<<10)))
	last := backUp(p, target)
	state := target.Machine.Settings.StateDir
	p.Check(errors.Join(snapshot.ForgetMachine(state), snapshot.BecomeSuccessor(state, last, time.Time{})))

	analysis, err := room.Analyze(t.Context(), p.Open().Targets()[0])
	p.Check(err)
	if len(analysis.Choices) < 2 || !analysis.Choices[0].Recommended() {
		t.Fatalf("the choices are %+v", analysis.Choices)
	}
	for _, c := range analysis.Choices {
		deletesLast := slices.ContainsFunc(c.Snapshots, func(s *snapshot.Snapshot) bool { return s.ID == last.ID })
		if deletesLast || c.Path == p.Path("files") || c.Recommended() == c.Loss.Any() {
			t.Errorf("the choice %q %s deletes the last backup: %t, and loses %q", c.Kind, c.Path, deletesLast, describe(c.Loss))
		}
	}
}
