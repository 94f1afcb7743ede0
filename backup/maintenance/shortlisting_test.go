//go:build unix

package maintenance_test

import (
	"strings"
	"testing"

	"coffer/backup/backuptest"
	"coffer/backup/internal/store"
	"coffer/backup/maintenance"
)

// hide makes the objects in a folder vanish until show is called. They cannot be requested by name either, because a
// cloud drive resolves names through its listing.
func hide(t *testing.T, f *backuptest.Fixture, folder string) (show func()) {
	hidden := make(map[string][]byte)
	for name, content := range f.Objects() {
		if strings.HasPrefix(name, folder) {
			hidden[name] = content
			must(t, f.Backend.Delete(t.Context(), name))
		}
	}
	f.Reopen()

	return func() {
		for name, content := range hidden {
			f.Put(name, content)
		}
		f.Reopen()
	}
}

func TestShortListingLosesNothing(t *testing.T) {
	for _, folder := range []string{store.PackDir, store.IndexDir, store.SnapshotDir} {
		f := backuptest.NewFixture(t)
		f.Write("photo", backuptest.Random(1, 50_000))
		f.Backup()

		// These may fail. A prune without a grace period deletes more than any prune on a cloud drive.
		show := hide(t, f, folder)
		f.Repo.Prune(t.Context(), maintenance.PruneOptions{Immediate: true})
		f.Repo.Repair(t.Context(), maintenance.RepairOptions{ReadData: true})
		f.Repo.Prune(t.Context(), maintenance.PruneOptions{Immediate: true})

		show()
		f.Prune(backuptest.PruneNow)
		f.VerifyRestore(f.Src)
	}
}

func TestRepairGivesUpOnlyTheExpectedLoss(t *testing.T) {
	f := backuptest.NewFixture(t)
	f.Write("photo", backuptest.Random(1, 50_000))
	f.Backup()
	rep, err := f.Repo.Repair(t.Context(), maintenance.RepairOptions{})
	must(t, err)

	hide(t, f, store.PackDir)
	for _, want := range []int{0, 1} {
		rep, err = f.Repo.Repair(t.Context(), maintenance.RepairOptions{GiveUp: true, OnlyLoss: rep.Loss})
		if err != nil || len(rep.Salvaged) != want {
			t.Fatalf("%d snapshots were rewritten, want %d: %v", len(rep.Salvaged), want, err)
		}
	}
}
