//go:build unix

package maintenance_test

import (
	"slices"
	"testing"

	"coffer/backup/backuptest"
	"coffer/backup/internal/pack"
	"coffer/backup/internal/store"
	"coffer/backup/maintenance"
	"coffer/backup/snapshot"
	"coffer/test/need"
	"coffer/test/testfiles"
)

func TestNewerStopsMaintenance(t *testing.T) {
	formatChanges := backuptest.FormatChanges
	if need.Short(t) {
		// In both cases, this release can open every snapshot, but cannot know which chunks they need.
		formatChanges = []backuptest.FormatChange{backuptest.WriteVersion, backuptest.IndexFormat}
	}
	for _, formatChange := range formatChanges {
		t.Run(string(formatChange), func(t *testing.T) {
			r := backuptest.NewMixedRepo(t)
			r.AddNewer(formatChange)
			result, err := r.Check(t.Context(), maintenance.CheckOptions{ReadData: true})
			r.WantNewer("check", err)
			if len(result.Problems) > 0 {
				t.Errorf("the check reports damage: %v", result.Problems)
			}
			r.WantUnchanged()
			if formatChange == backuptest.WriteVersion {
				_, err = r.Purge(t.Context(), []maintenance.Occurrence{{Snapshot: r.Last, Name: "/"}})
				r.WantNewer("purge", err)
			}

			// Real damage is not given up either.
			damaged := store.TombstoneDir + pack.Name{1}.String()
			r.Put(damaged, []byte("damaged"))
			_, err = r.Repair(t.Context(), maintenance.RepairOptions{GiveUp: true})
			r.WantNewer("repair with damage", err)
			if len(r.Objects(damaged)) == 0 {
				t.Error("the repair has deleted a tombstone")
			}
		})
	}
}

// A newer coffer has stored a pack, but no index object yet.
func TestNewerPackStopsMaintenance(t *testing.T) {
	r := backuptest.NewMixedRepo(t)
	name := store.PackName(pack.Name{1})
	r.Put(name, r.Config.Keys.Seal(name, []byte("\x00\x00\x00\x00cpk2")))
	_, err := r.Check(t.Context(), maintenance.CheckOptions{})
	r.WantNewer("check", err)
	r.WantUnchanged()

	// Real damage is not given up either.
	r.Put(store.TombstoneDir+pack.Name{1}.String(), []byte("damaged"))
	before := r.Objects("")
	_, err = r.Repair(t.Context(), maintenance.RepairOptions{GiveUp: true})
	r.WantNewer("repair with damage", err)
	if after := r.Objects(""); !slices.Equal(before, after) {
		t.Errorf("the objects were %q, and are %q", before, after)
	}
}

// A killed backup may leave a torn pack that nothing needs.
func TestUnindexedTornPackIsNoProblem(t *testing.T) {
	r := backuptest.NewMixedRepo(t)
	r.Put(store.PackName(pack.Name{1}), []byte("torn"))
	result, err := r.Check(t.Context(), maintenance.CheckOptions{})
	if err != nil || len(result.Problems) > 0 || result.Unindexed != 1 {
		t.Errorf("check: %+v, %v", result, err)
	}
}

func TestForgottenNewerIsNotPruned(t *testing.T) {
	for _, formatChange := range []backuptest.FormatChange{backuptest.WriteVersion, backuptest.ReadVersion} {
		r := backuptest.NewMixedRepo(t)
		object := store.SnapshotDir + r.AddForgottenNewer(formatChange)
		before := r.Objects("")
		_, err := r.Prune(t.Context(), maintenance.PruneOptions{Immediate: true, ProtectDeleted: true})
		r.WantNewer("prune", err)
		if after := r.Objects(""); !slices.Equal(before, after) {
			t.Errorf("%s: the objects were %q, and are %q", formatChange, before, after)
		}

		// The user may delete a planted snapshot by hand.
		testfiles.Must(t, r.Config.Backend.Delete(t.Context(), object))
		_, err = r.Prune(t.Context(), maintenance.PruneOptions{Immediate: true, ProtectDeleted: true})
		testfiles.Must(t, err)
	}
}

// To get rid of a planted directory, the user forgets its backup. A damaged snapshot goes the same way.
func TestForgettingLetsPruneContinue(t *testing.T) {
	r := backuptest.NewMixedRepo(t)
	planted := r.AddNewer(backuptest.EntryFlag)
	damaged := pack.Name{1}.String()
	r.Put(store.SnapshotDir+damaged, []byte("damaged"))
	_, err := r.Forget(t.Context(), snapshot.ForgetOptions{IDs: []string{planted.ID, damaged}})
	testfiles.Must(t, err)

	_, err = r.Prune(t.Context(), maintenance.PruneOptions{Immediate: true})
	if left := r.Objects(store.SnapshotDir); err != nil || len(left) != 1 {
		t.Errorf("the prune has left %q: %v", left, err)
	}
}
