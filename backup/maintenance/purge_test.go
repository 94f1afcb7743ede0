package maintenance

import (
	"testing"

	"coffer/backup/report"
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
