package maintenance

import (
	"errors"
	"testing"

	"coffer/backup/report"
	"coffer/backup/snapshot"
)

// The purged file takes so little of its pack that an ordinary prune would keep the pack.
func TestPurgeErasesOnlyTheNamedFile(t *testing.T) {
	s := newScenario(t)
	m := s.machine()
	saved := m.save(1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12)

	_, err := m.Purge(t.Context(), []Occurrence{{Snapshot: saved, Name: "/000002"}})
	must(t, err)
	_, err = m.Prune(t.Context(), PruneOptions{Immediate: true, Erase: true})
	must(t, err)

	other := s.machine()
	for seed := 1; seed <= 12; seed++ {
		_, err := other.Store.Chunk(t.Context(), other.Store.Sum([]byte(text(seed))), false)
		if report.IsLost(err) != (seed == 2) {
			t.Errorf("reading file %d: %v", seed, err)
		}
	}
}

func TestPurgeOfUnknownPathChangesNothing(t *testing.T) {
	s := newScenario(t)
	m := s.machine()
	saved := m.save(1, 2)
	for _, name := range []string{"/000003", "/000001/inner"} {
		done, err := m.Purge(t.Context(), []Occurrence{{Snapshot: saved, Name: name}})
		if done != 0 || !errors.Is(err, snapshot.ErrNoPath) || !s.intact(saved) {
			t.Errorf("%s: %d were purged, %v", name, done, err)
		}
	}
}

func TestPurgeFilesRemovesOnlyTheNamedFiles(t *testing.T) {
	s := newScenario(t)
	m := s.machine()
	must(t, m.PurgeFiles(t.Context(), m.save(1, 2), map[string]bool{"/000001": true, "/other/000002": true}))

	all, err := s.machine().Snapshots(t.Context())
	if err != nil || len(all) != 1 {
		t.Fatalf("%d snapshots, %v", len(all), err)
	}
	if files, err := m.Store.Dir(t.Context(), all[0].Root.Subtree); err != nil || len(files) != 1 || files[0].Name != "000002" {
		t.Errorf("the snapshot has %+v: %v", files, err)
	}
}
