package machine_test

import (
	"errors"
	"os"
	"slices"
	"testing"
	"time"

	"coffer/backup/change"
	"coffer/backup/snapshot"
	"coffer/internal/config"
	"coffer/machine"
	"coffer/test/clitest"
	"coffer/upstream"
)

// A backup that runs out of space fails, and applies the retention policy unless something holds the snapshots.
func TestWhenFullTargetExpiresSnapshots(t *testing.T) {
	p := clitest.WithFilesFolder(t)
	for i, text := range []string{"first", "second"} {
		p.Write("files/notes", text)
		p.BackUpAt(time.Date(2026, 3, 15, 12, i, 0, 0, time.UTC))
	}
	p.Write("files/notes", "does not fit")
	m := p.Open()
	folder, target := m.Settings.Folders[0], m.Targets()[0]
	machine.Fill(target)
	wantSnapshots := func(when string, want int) {
		t.Helper()
		_, _, err := target.Backup(t.Context(), folder, m.BackupOptions(folder))
		if !errors.Is(err, upstream.ErrFull) || !target.Space().Full() {
			t.Errorf("%s: got %v, and the target counts as full: %t", when, err, target.Space().Full())
		}
		if got := len(target.Repositories().ListedIDs()); got != want {
			t.Fatalf("%s: %d snapshots are left, want %d", when, got, want)
		}
	}

	m.Settings.Keep = config.Keep{All: true, Monthly: 1}
	wantSnapshots("with keep.all", 2)

	m.Settings.Keep = config.Keep{Monthly: 1, Hourly: new(0)}
	wantSnapshots("with an unconfirmed policy", 2)

	p.Check(m.ConfirmKeep(m.Settings.Keep))
	lock := clitest.LockMaintenance(t, m)
	wantSnapshots("during a prune or check", 2)
	lock.Release()

	m.Settings.Folders = append(m.Settings.Folders, config.Folder{Name: "other"})
	p.Check(m.Journal().Inherit(&snapshot.Snapshot{Source: "other"}, &change.Alert{Source: "other"}))
	wantSnapshots("during an alert for another folder", 2)
	if !slices.Contains(m.Pins(), snapshot.PinAll(folder.Name)) {
		t.Error("the alert does not keep a scheduled prune from expiring this folder's snapshots")
	}

	p.Check(errors.Join(os.RemoveAll(m.Journal().Dir), os.WriteFile(m.Journal().Dir, nil, 0o600)))
	wantSnapshots("with unreadable records, which may hold an alert", 2)

	p.Check(os.RemoveAll(m.Journal().Dir))
	wantSnapshots("otherwise", 1)
}
