package maintenance

import (
	"slices"
	"testing"

	"coffer/backup/internal/pack"
	"coffer/backup/internal/store"
	"coffer/backup/snapshot"
)

// manifests returns the footers of all packs.
func (m *machine) manifests() (all []*pack.Manifest) {
	for name := range m.s.packs() {
		footer, err := m.readFooter(m.s.t.Context(), name)
		must(m.s.t, err)
		all = append(all, footer)
	}
	return all
}

// forgeIndex replaces the whole index, as a prune does when it merges a forged index object with the genuine ones.
func (m *machine) forgeIndex(manifests []*pack.Manifest) {
	ctx := m.s.t.Context()
	genuine, err := m.Store.ListNames(ctx, store.IndexDir)
	must(m.s.t, err)
	_, _, err = m.Store.PutDoc(ctx, store.IndexDir, (&pack.Index{Manifests: manifests}).Append(nil))
	must(m.s.t, err)
	for _, name := range genuine {
		must(m.s.t, m.conn.Delete(ctx, store.IndexDir+name.String()))
	}
}

func TestForgedIndexDeletesNothing(t *testing.T) {
	for name, forge := range map[string]func(genuine, decoy *pack.Chunk){
		"a chunk is omitted":              func(genuine, _ *pack.Chunk) { genuine.ID[0]++ },
		"a chunk is claimed to be copied": func(genuine, decoy *pack.Chunk) { genuine.ID, decoy.ID = decoy.ID, genuine.ID },
	} {
		t.Run(name, func(t *testing.T) {
			s := newScenario(t)
			attacker := s.machine()
			victim := attacker.orphan(1)
			saved := attacker.save(1, 2)
			decoy := attacker.orphan(3)

			manifests := attacker.manifests()
			fileIn := func(name pack.Name) *pack.Chunk {
				m := manifests[slices.IndexFunc(manifests, func(m *pack.Manifest) bool { return m.Name == name })]
				i := slices.IndexFunc(m.Segments, func(s pack.Segment) bool { return !s.Tree })
				return &m.Segments[i].Chunks[0]
			}
			forge(fileIn(victim), fileIn(decoy))
			attacker.forgeIndex(manifests)

			var last PruneReport
			for range 3 {
				last = s.machine().prunes()
			}
			if !s.packs()[victim] || len(last.Problems) == 0 {
				t.Fatalf("the needed pack exists: %t; the prune reports %+v", s.packs()[victim], last)
			}
			s.repairs(saved)
		})
	}
}

// repairs checks that a repair makes a snapshot readable again.
func (s *scenario) repairs(saved *snapshot.Snapshot) {
	s.t.Helper()
	rep, err := s.machine().Repair(s.t.Context(), RepairOptions{})
	must(s.t, err)
	if len(rep.Indexes) == 0 || rep.LostChunks > 0 || !s.intact(saved) {
		s.t.Errorf("the repair reports %+v", rep)
	}
}

// Otherwise an attacker with the key could make the owner's own prune delete any backup.
func TestOnlyCheckpointsCanBeReplaced(t *testing.T) {
	s := newScenario(t)
	owner, attacker := s.machine(), s.machine()
	saved := owner.save(1)
	forged := attacker.store(2)
	forged.Replaces = []pack.Name{saved.Name}
	must(t, attacker.begin().Publish(t.Context(), forged))

	owner.prunes()
	if !s.intact(saved) {
		t.Error("the prune deleted a complete snapshot")
	}
}
