package maintenance

import (
	"bytes"
	"crypto/rand"
	"errors"
	"io"
	"slices"
	"strings"
	"testing"

	"coffer/backup/internal/chunk"
	"coffer/backup/internal/pack"
	"coffer/backup/internal/scan"
	"coffer/backup/internal/store"
	"coffer/backup/report"
	"coffer/backup/restore"
	"coffer/backup/snapshot"
	"coffer/backup/tree"
	"coffer/test/need"
	"coffer/upstream"
)

// A directory that is authentic but does not decode is newer. It stops a prune, a check and a repair.
func TestUndecodableDirectory(t *testing.T) {
	s := newScenario(t)
	m := s.machine()
	p := m.begin()
	snap := m.store(1)
	node := []byte{1, 0, 99}
	good, bad := snap.Root, tree.Entry{Name: "bad", Type: tree.Dir, Subtree: m.Store.Sum(node)}
	in := scan.NewIntake(t.Context(), m.Store)
	in.Fail(in.AddNode(bad.Subtree, node))
	in.Fail(in.Dir(&snap.Root, []tree.Entry{bad, good}))
	must(t, in.Finish())
	must(t, p.Publish(t.Context(), snap))
	m.orphan(2)
	pruned, err := m.Prune(t.Context(), PruneOptions{Immediate: true})
	if !errors.Is(err, report.ErrVersion) || pruned.Removed > 0 {
		t.Errorf("prune: %+v, %v", pruned, err)
	}
	rep, err := m.Check(t.Context(), CheckOptions{ReadData: true})
	if !errors.Is(err, report.ErrVersion) || len(rep.Problems) > 0 {
		t.Errorf("check: %+v, %v", rep, err)
	}
	fixed, err := m.Repair(t.Context(), RepairOptions{GiveUp: true})
	if !errors.Is(err, report.ErrVersion) || len(fixed.Salvaged) > 0 {
		t.Fatalf("repair: %+v, %v", fixed, err)
	}
	e, err := snapshot.NewBrowser(m.Store).Stat(t.Context(), snap, "root/000001")
	if err != nil || e.Missing || e.Size != 900 {
		t.Error("the file next to the directory is wrong")
	}
}

// If a prune moves data during a check, the check reports no damage.
func TestCheckDuringPrune(t *testing.T) {
	for _, request := range []string{"list index/", "get packs/"} {
		s := newScenario(t)
		old := s.machine().save(1, 2, 3, 4, 5)
		s.machine().save(1)
		m := s.machine()
		m.before(request, func() {
			other := s.machine()
			must(t, other.WriteTombstone(t.Context(), []pack.Name{old.Name}, nil))
			other.prunes()
			other.prunes()
		})
		rep, err := m.Check(t.Context(), CheckOptions{ReadData: true})
		if err != nil || len(rep.Problems) > 0 || rep.Snapshots != 1 || m.conn.do != nil {
			t.Errorf("a prune before %q: %+v, %v", request, rep, err)
		}
	}
}

// A check continues if a prune deletes index objects after the check has read them once.
func TestCheckDuringMerge(t *testing.T) {
	s := newScenario(t)
	for i := range defaultMinToMerge {
		s.machine().save(i)
	}
	other := s.machine()
	other.prunes()
	names, err := other.Store.ListNames(t.Context(), store.IndexDir)
	must(t, err)
	r, gets := s.machine(), 0
	var count func()
	count = func() {
		if gets++; gets <= len(names) {
			r.before("get "+store.IndexDir, count)
		} else {
			other.prunes()
		}
	}
	defer func(usual int) { store.Fetchers = usual }(store.Fetchers)
	store.Fetchers = 1 // so that count sees each request
	r.before("get "+store.IndexDir, count)
	if rep, err := r.Check(t.Context(), CheckOptions{ReadData: true}); err != nil || len(rep.Problems) > 0 || gets <= len(names) {
		t.Errorf("%+v, %v", rep, err)
	}
}

// An outdated list may contain an index object that a prune has deleted. A backup without a cache ignores this object.
// A list that starts again from the beginning is an error.
func TestStaleListings(t *testing.T) {
	s := newScenario(t)
	s.machine().save(1)
	m := s.machine()
	var all []upstream.Info
	must(t, s.backend.List(t.Context(), "", "", func(i upstream.Info) error { all = append(all, i); return nil }))
	ghost := upstream.Info{Name: store.IndexDir + strings.Repeat("0", 32), Size: 1000}
	m.conn.stale = append([]upstream.Info{ghost}, all...)
	saved := m.save(2)
	m.conn.stale = nil
	if !s.intact(saved) {
		t.Error("the backup is not complete")
	}
	all = nil
	must(t, s.backend.List(t.Context(), "", "", func(i upstream.Info) error { all = append(all, i); return nil }))
	m.conn.stale = slices.Concat(all, all)
	if _, err := m.NewPublisher(t.Context()); !errors.Is(err, report.ErrCorrupt) {
		t.Errorf("a list that repeats its names: got %v, want store.ErrCorrupt", err)
	}
}

// A restore finds all files, although prunes have deleted a pack that it needs, and every description of this pack. It
// does not request the new pack again for each file.
func TestRestoreDuringPrunes(t *testing.T) {
	need.Slow(t)
	s := newScenario(t)
	const files = 10
	var seeds []int
	for i := range files {
		seeds = append(seeds, i)
	}
	saved := s.machine().save(seeds...)
	m := s.machine()
	must(t, m.Store.Refresh(t.Context()))
	_, err := m.Store.Dir(t.Context(), saved.Root.Subtree) // so that the restore only requests files
	must(t, err)
	m.before("get packs/", func() {
		for i := range 3 * defaultMinToMerge { // so that prunes merge packs and index objects
			s.machine().save(100 + i)
			if (i+1)%defaultMinToMerge == 0 {
				s.machine().prunes()
			}
		}
	})
	rep, err := restore.Run(t.Context(), m.Store, restore.Snapshot{Root: &saved.Root}, restore.Options{To: t.TempDir()})
	if err != nil || len(rep.Failed) > 0 || rep.Files != files || m.conn.do != nil || m.conn.reads.Load() > files {
		t.Errorf("%d files with %d requests, %v, %v", rep.Files, m.conn.reads.Load(), rep.Failed, err)
	}
}

// Of two packs with the same chunks, a prune removes one only if readers can use the other.
func TestPruneKeepsReadableCopy(t *testing.T) {
	for _, fault := range []string{"damaged", "damaged and not preferred", "in no index"} {
		s := newScenario(t)
		m, twin := s.machine(), s.machine()
		first, second := m.orphan(1), twin.orphan(1)
		saved, preferred := m.save(1), slices.MinFunc([]pack.Name{first, second}, pack.Name.Compare)
		switch fault {
		case "damaged":
			s.backend.Objects[store.PackName(preferred)][100] ^= 1
		case "damaged and not preferred":
			s.backend.Objects[store.PackName(slices.MaxFunc([]pack.Name{first, second}, pack.Name.Compare))][100] ^= 1
			x := s.machine()
			p := x.pass()
			x.steps(p, (*pruner).readTombstones, (*pruner).readSnapshots, (*pruner).readIndex, (*pruner).markUsed)
			must(t, p.copy(t.Context(), map[pack.Name]bool{preferred: true}))
			if p.result.Uploaded == 0 {
				t.Error("the prune relies on the damaged copy instead of writing a new one")
			}
			must(t, x.WriteTombstone(t.Context(), []pack.Name{preferred}, nil))
		default: // as after a killed backup
			for name := range s.backend.State() {
				if index, _, _ := m.Store.GetDoc(t.Context(), name); strings.HasPrefix(name, store.IndexDir) && bytes.Contains(index, preferred[:]) {
					delete(s.backend.Objects, name)
				}
			}
			lost := m.orphan(2) // so that each pass is stuck
			m.save(2, 3)
			delete(s.backend.Objects, store.PackName(lost))
		}
		s.machine().prunes()
		s.machine().prunes()
		if !s.intact(saved) {
			t.Errorf("one copy is %s, and the prune deleted the other", fault)
		}
	}
}

// Packs that are full of tiny chunks are not merged again in every prune.
func TestPruneKeepsTinyChunks(t *testing.T) {
	need.Slow(t)
	s := newScenario(t)
	m, format := s.machine(), store.DefaultFormat
	format.Chunk = chunk.Params{Min: 64, Normal: 64, Max: 80, Candidate: 1}
	st, err := store.Open(store.Config{Backend: s.backend, Keys: s.keys, Format: format})
	must(t, err)
	m.Store, m.chunkStore = st, st
	snap, in := m.store(), scan.NewIntake(t.Context(), st)
	file := tree.Entry{Name: "file", Type: tree.File, Size: 6 << 20}
	in.Fail(in.File(&file, io.LimitReader(rand.Reader, file.Size)))
	in.Fail(in.Dir(&snap.Root, []tree.Entry{file}))
	must(t, errors.Join(in.Finish(), m.begin().Publish(t.Context(), snap)))
	var p *pruner
	for range 2 {
		p = m.pass()
		p.minToMerge = 2
		must(t, p.run(t.Context()))
	}
	if p.result.Marked > 0 || p.result.Kept < 2 {
		t.Errorf("the second prune removes %d packs and keeps %d", p.result.Marked, p.result.Kept)
	}
}

// A tombstone is never revoked, so the one that replaces several must list all their names.
func TestMergedTombstoneKeepsAllNames(t *testing.T) {
	s := newScenario(t)
	m := s.machine()
	for i := range byte(defaultMinToMerge) {
		must(t, m.WriteTombstone(t.Context(), []pack.Name{{i, 1}, {i, 2}}, nil))
	}
	m.prunes()
	m.prunes()

	all, err := s.machine().ReadTombstones(t.Context())
	if err != nil || len(all) != 1 || len(all[0].Names) != 2*defaultMinToMerge {
		t.Errorf("%d tombstones are left: %v, %v", len(all), all, err)
	}
}

// A backup may depend on a pack that a prune has marked for deletion. Although a check does not read such packs as a
// whole, it must find damage to the chunks that are needed.
func TestCheckReadsNeededChunkOfMarkedPack(t *testing.T) {
	s := newScenario(t)
	m := s.machine()
	marked := m.orphan(1)
	m.save(1, 2)
	must(t, m.WriteTombstone(t.Context(), []pack.Name{marked}, nil))
	s.backend.Objects[store.PackName(marked)][100] ^= 1

	rep, err := s.machine().Check(t.Context(), CheckOptions{ReadData: true})
	if err != nil || len(rep.Problems) != 1 || len(rep.Problems[0].Affected) != 1 {
		t.Fatalf("%+v, %v", rep, err)
	}
	if p := rep.Problems[0]; p.Object != store.PackName(marked) || p.Affected[0].Path != "/s/000001" {
		t.Errorf("the check blames %+v", p)
	}
}
