//go:build unix

package backup

import (
	"cmp"
	"slices"
	"testing"

	"coffer/backup/maintenance"
	"coffer/backup/snapshot"
)

// If the backend fails at any request while a snapshot is replaced by another version, it is still listed exactly once.
func TestReplaceSnapshot(t *testing.T) {
	f := newFixture(t)
	f.fill()
	f.settle()
	first, _ := f.backup()
	mem := f.backend
	for n := int64(1); ; n++ {
		d := &crashingBackend{Backend: mem, late: n%2 == 0}
		f.conf.Backend = d
		d.left.Store(1)
		f.reopen()
		d.left.Store(n)
		p, err := f.repo.NewPublisher(t.Context())
		if err == nil {
			old := slices.MaxFunc(p.Snapshots, func(a, b *snapshot.Snapshot) int { return cmp.Compare(a.Generation, b.Generation) })
			next := *old
			next.Partial = true
			err = p.Replace(t.Context(), old, &next)
		}
		f.conf.Backend = mem
		f.reopen()
		all, lerr := f.repo.Snapshots(t.Context())
		if lerr != nil || len(all) != 1 || all[0].Root.Subtree != first.Root.Subtree || !all[0].Time.Equal(first.Time) {
			t.Fatalf("after %d calls: %d snapshots, %v", n, len(all), lerr)
		}
		if err == nil && all[0].Partial && all[0].ID != first.ID {
			break
		}
		if n > 100 {
			t.Fatal(err)
		}
	}
	if rep, err := f.repo.Check(t.Context(), maintenance.CheckOptions{}); err != nil || len(rep.Problems)+len(rep.Rollbacks) > 0 {
		t.Errorf("check: %+v, %v", rep, err)
	}
}
