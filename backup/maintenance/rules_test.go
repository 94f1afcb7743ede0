package maintenance

import (
	"errors"
	"slices"
	"testing"
	"time"

	"coffer/backup/internal/pack"
	"coffer/backup/internal/store"
	"coffer/backup/snapshot"
	"coffer/test/testbackend"
)

// Each rule of FORMAT.md has a schedule that loses saved data without the rule, and loses nothing with it.
// A schedule returns whether the data is still there.
func TestRules(t *testing.T) {
	for name, schedule := range map[string]func(s *scenario, rule bool) bool{
		"a writer confirms after it has written the snapshot":            confirmAfterWrite,
		"a writer checks whether its own snapshot was removed":           checkOwnTombstone,
		"a writer requests its snapshot by name":                         readBack,
		"a writer lists the index again":                                 listIndexAgain,
		"a prune reads tombstones before snapshots":                      tombstonesFirst,
		"a prune does not delete what it has just marked":                twoPasses,
		"a prune copies what removed packs have":                         copyBeforeDelete,
		"a prune keeps packs that it could not copy":                     keepStuck,
		"a prune keeps tombstones while a chunk is lost":                 keepTombstones,
		"a prune reads tombstones again after those that it carries out": readTwice,
		"a prune ends if a snapshot is damaged":                          damagedSnapshot,
		"a prune ends if a snapshot is missing":                          missingSnapshot,
		"a prune counts only packs of this target":                       otherTarget,
		"a tombstone is never revoked":                                   neverRevoked,
		"a tombstone outlives its packs":                                 tombstoneOutlivesPacks,
		"a tombstone that does not open is not dropped":                  unreadableTombstoneStays,
		"a tombstone waits a day where lists are late":                   lateLists,
		"a new version is confirmed before the old one goes":             confirmNewVersion,
		"retention keeps what this machine did not write":                retentionKeepsForeign,
	} {
		t.Run(name, func(t *testing.T) {
			if !schedule(newScenario(t), true) {
				t.Error("data was lost")
			}
			if schedule(newScenario(t), false) {
				t.Error("nothing was lost without the rule: the schedule does not show why it is needed")
			}
		})
	}
}

// The writer finds its data in a pack that no snapshot needs. A prune deletes this pack before the writer stores its
// snapshot.
func confirmAfterWrite(s *scenario, rule bool) bool {
	w, x := s.machine(), s.machine()
	w.orphan(1)
	prune := func() { x.prunes(); x.prunes() }
	if rule {
		w.before("put snapshots/", prune)
		return s.intact(w.save(1))
	}
	p := w.begin()
	snap := w.store(1)
	if w.lacks(snap) {
		s.t.Fatal("a chunk is missing before the prune")
	}
	prune()
	must(s.t, p.Write(s.t.Context(), snap))
	return s.intact(snap)
}

// Another machine forgets the snapshot before its writer reports it as saved.
func checkOwnTombstone(s *scenario, rule bool) bool {
	w, x := s.machine(), s.machine()
	remove := func() {
		all, err := x.Snapshots(s.t.Context())
		must(s.t, err)
		_, err = x.Forget(s.t.Context(), snapshot.ForgetOptions{IDs: []string{all[0].ID}})
		must(s.t, err)
	}
	if rule {
		w.before("list tombstones/", func() { w.before("list tombstones/", remove) }) // the second is from look
		return s.intact(w.save(1))
	}
	p := w.begin()
	snap := w.store(1)
	must(s.t, p.Write(s.t.Context(), snap))
	remove()
	return !w.lacks(snap) && s.intact(snap)
}

// The backend is rolled back after the snapshot was written.
func readBack(s *scenario, rule bool) bool {
	w := s.machine()
	w.save(1)
	old := s.backend.State()
	if rule {
		w.before("list index/", func() {
			w.before("list index/", func() { s.backend.Restore(old) }) // the second is from look
		})
		return s.intact(w.save(1))
	}
	p := w.begin()
	snap := w.store(1)
	must(s.t, p.Write(s.t.Context(), snap))
	s.backend.Restore(old)
	must(s.t, w.Store.Refresh(s.t.Context()))
	return !w.lacks(snap) && s.intact(snap)
}

// The backend is rolled back to a state without a pack that the writer relies on.
func listIndexAgain(s *scenario, rule bool) bool {
	w := s.machine()
	old := s.backend.State()
	w.save(1)
	p := w.begin() // the last time that it lists the index, without the rule
	s.backend.Restore(old)
	w.AcceptLoss()
	if rule {
		return s.intact(w.save(1))
	}
	snap := w.store(1)
	must(s.t, p.Write(s.t.Context(), snap))
	return s.intact(snap)
}

// snapshotInRemovedPack returns a saved snapshot whose data is only in a removed pack. The prune that removed the pack
// had read the list of snapshots before this one was written.
func snapshotInRemovedPack(s *scenario) *snapshot.Snapshot {
	w, x := s.machine(), s.machine()
	w.orphan(1)
	var saved *snapshot.Snapshot
	x.before("put tombstones/", func() { saved = w.save(1) })
	x.prunes()
	return saved
}

func copyBeforeDelete(s *scenario, rule bool) bool {
	saved, y := snapshotInRemovedPack(s), s.machine()
	if rule {
		y.prunes()
		return s.intact(saved)
	}
	y.steps(y.pass(), (*pruner).readTombstones, (*pruner).readSnapshots, (*pruner).readIndex, (*pruner).delete)
	return s.intact(saved)
}

func keepStuck(s *scenario, rule bool) bool {
	saved, y := snapshotInRemovedPack(s), s.machine()
	p := y.pass()
	y.steps(p, (*pruner).readTombstones, (*pruner).readSnapshots, (*pruner).readIndex, (*pruner).markUsed)
	y.conn.broken = make(map[string]bool) // for a while, packs cannot be read
	for n := range s.packs() {
		y.conn.broken[store.PackName(n)] = true
	}
	y.steps(p, (*pruner).rescue)
	if !p.stuck {
		s.t.Fatal("unreadable packs were copied")
	}
	if !rule {
		clear(p.held)
	}
	y.steps(p, (*pruner).delete)
	return s.intact(saved)
}

// A prune deletes a pack just before a backup reads the tombstone that names it. Another prune finds the chunk nowhere.
// If it deleted the tombstone, the backup would never learn of the loss.
func keepTombstones(s *scenario, rule bool) bool {
	w, x, y, z := s.machine(), s.machine(), s.machine(), s.machine()
	s.machine().orphan(1)
	b := w.begin()
	x.prunes() // names the pack
	snap := w.store(1, 2)
	early, late := y.pass(), z.pass()
	y.steps(early, (*pruner).readTombstones, (*pruner).readSnapshots, (*pruner).readIndex, (*pruner).markUsed, (*pruner).rescue)
	w.before("get "+store.TombstoneDir, func() {
		early.minToMerge = 1
		y.steps(early, (*pruner).delete, (*pruner).mergeTombstones)
		z.steps(late, (*pruner).readTombstones, (*pruner).readSnapshots, (*pruner).readIndex, (*pruner).markUsed, (*pruner).rescue)
		late.stuck = late.stuck && rule
		z.steps(late, (*pruner).delete)
	})
	return errors.Is(b.Publish(s.t.Context(), snap), snapshot.ErrConcurrentPrune) || s.intact(snap)
}

// A backup relies on an old pack. Two prunes have listed the snapshots before the backup writes its own snapshot. One
// prune names the pack in a tombstone, and the other prune reads this tombstone.
func tombstonesFirst(s *scenario, rule bool) bool {
	w, x, y := s.machine(), s.machine(), s.machine()
	w.orphan(1)
	var saved *snapshot.Snapshot
	others := func() {
		x.before("put tombstones/", func() { saved = w.save(1) })
		x.prunes()
	}
	if rule {
		y.before("list index/", others)
		y.prunes()
		return s.intact(saved)
	}
	p := y.pass()
	y.steps(p, (*pruner).readSnapshots)
	others()
	y.steps(p, (*pruner).readTombstones, (*pruner).readIndex, (*pruner).markUsed, (*pruner).rescue, (*pruner).delete)
	return s.intact(saved)
}

func twoPasses(s *scenario, rule bool) bool {
	w, x := s.machine(), s.machine()
	w.orphan(1)
	var saved *snapshot.Snapshot
	x.before("put tombstones/", func() { saved = w.save(1) })
	p := x.pass()
	x.steps(p, (*pruner).readTombstones, (*pruner).readSnapshots, (*pruner).readIndex, (*pruner).markUsed, (*pruner).repack)
	if !rule {
		for n := range p.packs {
			if x.Store.Removed(n) {
				p.due = append(p.due, n)
			}
		}
		slices.SortFunc(p.due, pack.Name.Compare)
	}
	x.steps(p, (*pruner).delete)
	return s.intact(saved)
}

// Two packs contain the same chunk. While a prune lists the tombstones, an old tombstone names the first pack, and a
// new tombstone names the second. The list contains only the new tombstone. A concurrent prune sees only the old
// tombstone.
func readTwice(s *scenario, rule bool) bool {
	w, x, y := s.machine(), s.machine(), s.machine()
	a := w.orphan(1)
	b := s.machine().copyOf(1, a)
	saved := w.save(1)
	s.writeTombstone(0x80, pack.Name{1}) // in the middle of the list
	var early *pruner
	interrupt := func() {
		s.writeTombstone(0x00, a)
		early = x.pass()
		x.steps(early, (*pruner).readTombstones, (*pruner).readSnapshots, (*pruner).readIndex, (*pruner).markUsed, (*pruner).rescue)
		s.writeTombstone(0xff, b)
	}
	late := y.pass()
	y.before("listed tombstones/", interrupt)
	if rule {
		y.steps(late, (*pruner).readTombstones, (*pruner).readSnapshots)
	} else {
		y.conn.do = nil
		y.steps(late, (*pruner).readSnapshots)
		y.before("listed tombstones/", interrupt)
		y.steps(late, (*pruner).readTombstones)
	}
	y.steps(late, (*pruner).readIndex, (*pruner).markUsed, (*pruner).rescue, (*pruner).delete)
	x.steps(early, (*pruner).delete)
	return s.intact(saved)
}

// copyOf stores the chunk of a seed in a second pack, like a machine that does not know the first pack. It returns the
// second pack.
func (m *machine) copyOf(seed int, first pack.Name) pack.Name {
	m.s.t.Helper()
	for n := range m.s.packs() {
		if n != first {
			m.s.t.Fatal("another pack")
		}
	}
	return m.orphan(seed)
}

// writeTombstone writes a tombstone of the given packs. The own name of the tombstone begins with a byte close to near. So a
// test can choose its place in a list, which is ordered by name.
func (s *scenario) writeTombstone(near byte, names ...pack.Name) {
	s.t.Helper()
	r := s.machine()
	x := snapshot.Tombstone{Names: names}
	for {
		n, sealed := r.Store.SealDoc(store.TombstoneDir, x.Encode())
		if d := int(n[0]) - int(near); d < 40 && d > -40 {
			must(s.t, r.Store.PutSealed(s.t.Context(), store.TombstoneDir+n.String(), sealed))
			return
		}
	}
}

func damagedSnapshot(s *scenario, rule bool) bool {
	w, x := s.machine(), s.machine()
	saved := w.save(1)
	x.conn.broken = map[string]bool{store.SnapshotDir + saved.ID: true}
	for range 2 {
		p := x.pass()
		x.steps(p, (*pruner).readTombstones)
		err := p.readSnapshots(s.t.Context())
		if !errors.Is(err, snapshot.ErrBadSnapshot) {
			s.t.Fatal(err)
		}
		if !rule {
			x.steps(p, (*pruner).readIndex, (*pruner).markUsed, (*pruner).rescue, (*pruner).delete, (*pruner).repack)
		}
	}
	return s.intact(saved)
}

func missingSnapshot(s *scenario, rule bool) bool {
	x := s.machine()
	saved := x.save(1)
	name := store.SnapshotDir + saved.ID
	object := s.backend.Objects[name]
	delete(s.backend.Objects, name) // hidden
	if !rule {
		x.AcceptLoss()
	}
	for range 2 {
		err := x.newPass(0, &PruneReport{}).run(s.t.Context())
		if rule != errors.Is(err, snapshot.ErrRollback) {
			s.t.Fatal(err)
		}
	}
	s.backend.Objects[name] = object
	return s.intact(saved)
}

// Another target has a pack with the same chunk. A prune must not count this pack as a copy.
func otherTarget(s *scenario, rule bool) bool {
	saved, y := snapshotInRemovedPack(s), s.machine()
	p := y.pass()
	y.steps(p, (*pruner).readTombstones, (*pruner).readSnapshots, (*pruner).readIndex)
	if !rule {
		other := &scenario{t: s.t, backend: testbackend.New(), keys: s.keys}
		m := other.machine()
		n := m.orphan(1)
		i, err := other.backend.Head(s.t.Context(), store.PackName(n))
		must(s.t, err)
		rec, err := m.Store.Footer(s.t.Context(), n, i)
		must(s.t, err)
		p.add(rec)
	}
	y.steps(p, (*pruner).markUsed, (*pruner).rescue, (*pruner).delete)
	return s.intact(saved)
}

// A prune reads a tombstone and pauses. Then the tombstone is deleted, and a backup relies on the pack that it named.
func neverRevoked(s *scenario, rule bool) bool {
	w, x, z := s.machine(), s.machine(), s.machine()
	w.orphan(1)
	x.prunes() // names the pack
	p := z.pass()
	z.steps(p, (*pruner).readTombstones, (*pruner).readSnapshots, (*pruner).readIndex, (*pruner).markUsed, (*pruner).rescue)
	if !rule {
		s.deleteTombstones()
	}
	saved := s.machine().save(1)
	z.steps(p, (*pruner).delete)
	return s.intact(saved)
}

func (s *scenario) deleteTombstones() {
	m := s.machine()
	found, err := m.Store.ListNames(s.t.Context(), store.TombstoneDir)
	must(s.t, err)
	for _, n := range found {
		must(s.t, s.backend.Delete(s.t.Context(), store.TombstoneDir+n.String()))
	}
}

// The index still describes a pack that was deleted. A service has compared the packs with the index before that.
func tombstoneOutlivesPacks(s *scenario, rule bool) bool {
	w, x, service := s.machine(), s.machine(), s.machine()
	w.orphan(1)
	service.begin()
	x.prunes()
	x.prunes()
	if len(s.packs()) > 0 {
		s.t.Fatal("the pack was not deleted")
	}
	if !rule {
		s.deleteTombstones()
	}
	return s.intact(service.save(1))
}

func unreadableTombstoneStays(s *scenario, rule bool) bool {
	w, x, z := s.machine(), s.machine(), s.machine()
	w.orphan(1)
	x.prunes()
	p := z.pass()
	z.steps(p, (*pruner).readTombstones, (*pruner).readSnapshots, (*pruner).readIndex, (*pruner).markUsed, (*pruner).rescue)
	found, err := x.Store.ListNames(s.t.Context(), store.TombstoneDir)
	must(s.t, err)
	for _, n := range found { // damage each tombstone; no machine has it in its cache
		s.backend.Objects[store.TombstoneDir+n.String()][100] ^= 1
	}
	rep, err := s.machine().Repair(s.t.Context(), RepairOptions{GiveUp: !rule})
	if err != nil || rule != (len(rep.Lost) > 0) {
		s.t.Fatalf("%+v, %v", rep, err)
	}
	y := s.machine()
	b := y.begin()
	snap := y.store(1)
	err = b.Publish(s.t.Context(), snap)
	z.steps(p, (*pruner).delete)
	if rule {
		return errors.Is(err, snapshot.ErrUnconfirmed) // the backup was not reported as saved
	}
	must(s.t, err)
	return s.intact(snap)
}

func lateLists(s *scenario, rule bool) bool {
	w, x, y := s.machine(), s.machine(), s.machine()
	w.orphan(1)
	old := s.backend.Infos()
	saved := overtakenBy(s, w, x)
	wait := time.Duration(0)
	if rule {
		wait = snapshot.GracePeriod
	}
	p := y.newPass(wait, &PruneReport{})
	y.steps(p, (*pruner).readTombstones)
	y.conn.stale = old // a late list, which does not contain the snapshot yet
	y.steps(p, (*pruner).readSnapshots)
	y.conn.stale = nil
	y.steps(p, (*pruner).readIndex, (*pruner).markUsed, (*pruner).rescue, (*pruner).delete)
	return s.intact(saved)
}

func overtakenBy(s *scenario, w, x *machine) (saved *snapshot.Snapshot) {
	x.before("put tombstones/", func() { saved = w.save(1) })
	x.prunes()
	return saved
}

// The data of a forgotten snapshot is deleted while another version of the snapshot is written.
func confirmNewVersion(s *scenario, rule bool) bool {
	w, x := s.machine(), s.machine()
	saved := w.save(1)
	prune := func() { x.prunes(); x.prunes() }
	if rule {
		w.before("put snapshots/", prune)
		p := w.begin()
		next := *saved
		must(s.t, p.Replace(s.t.Context(), saved, &next))
		return s.intact(saved)
	}
	p := w.begin()
	must(s.t, w.WriteTombstone(s.t.Context(), []pack.Name{saved.Name}, nil))
	prune()
	next := *saved
	if err := p.Rewrite(s.t.Context(), &next); !errors.Is(err, snapshot.ErrConcurrentPrune) {
		s.t.Fatal(err)
	}
	return s.intact(saved)
}

// A machine and its clone back up to one target. The machine then keeps only its last snapshot. Without the rule,
// it also deletes the snapshot of the clone.
func retentionKeepsForeign(s *scenario, rule bool) bool {
	w, clone := s.machine(), s.machine()
	first, p := w.save(1), w.begin() // w looks for clones before the clone has saved a snapshot
	saved := *first
	saved.Name, saved.Root = pack.Name{}, clone.store(2).Root
	if !rule { // w believes that it wrote the snapshot
		clone = w
	}
	must(s.t, clone.begin().Publish(s.t.Context(), &saved))
	mine := w.store(3)
	mine.Time = time.Now().Add(time.Second)
	must(s.t, p.Publish(s.t.Context(), mine))
	_, err := w.Forget(s.t.Context(), snapshot.ForgetOptions{Keep: snapshot.Retention{Last: 1}})
	must(s.t, err)
	return s.intact(&saved)
}

// With its index gone, a removed pack may hold the only copy of a lost chunk, which a repair can still find there.
func TestPackOfUnknownContentStaysWhileChunksAreLost(t *testing.T) {
	s := newScenario(t)
	m := s.machine()
	m.save(1)
	unknown := pack.Name{1}
	s.writeTombstone(0x80, unknown)

	p := m.pass()
	m.steps(p, (*pruner).readTombstones, (*pruner).readSnapshots, (*pruner).readIndex, (*pruner).markUsed)
	for _, stuck := range []bool{false, true} {
		p.stuck = stuck
		if got := p.mayDeletePack(unknown); got == stuck {
			t.Errorf("with stuck = %t, mayDeletePack returns %t", stuck, got)
		}
	}
}
