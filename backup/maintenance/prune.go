package maintenance

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"go.uber.org/zap"

	"coffer/backup/internal/chunk"
	"coffer/backup/internal/pack"
	"coffer/backup/internal/store"
	"coffer/backup/internal/table"
	"coffer/backup/report"
	"coffer/backup/snapshot"
	"coffer/upstream"
)

// PruneOptions say how to prune.
type PruneOptions struct {
	Now      bool // delete unneeded data at once; a running backup may have to store some data twice
	Progress func(report.Progress)
}

const (
	maxUnused = 0.2 // maximum unneeded part of a pack; a prune replaces packs with more
	smallMany = 10  // see pruner.many
	maxPasses = 20  // on a full disk, each pass of a prune makes space for the copies of the next one
)

// ErrListsLate means that a prune cannot delete at once, because the backend may list new backups late.
var ErrListsLate = errors.New("a cloud drive frees space a day later")

// PruneReport says what a prune did.
type PruneReport struct {
	Removed      int   `json:"removed"`      // packs that were deleted
	RemovedBytes int64 `json:"removedBytes"` //
	Marked       int   `json:"marked"`       // packs that a later prune will delete
	MarkedBytes  int64 `json:"markedBytes"`  //
	Rewritten    int   `json:"rewritten"`    // how many of the Marked packs had needed data, which was copied
	Uploaded     int64 `json:"uploaded"`     // bytes sent for these copies
	Kept         int   `json:"kept"`         // packs that stay
	Indexes      int   `json:"indexes"`      // index objects that were merged

	Problems []ObjectProblem `json:"problems,omitempty"` // packs that are damaged or missing, and lost chunks
}

// Prune deletes what no snapshot needs. It takes two prunes to delete a pack: the first one chooses
// it, and a later one deletes it, normally after a day. Backups may run at the same time, here and
// on other machines. If it is not certain what snapshots need, Prune deletes nothing and returns an
// error.
func (m *Maintainer) Prune(ctx context.Context, o PruneOptions) (rep PruneReport, err error) {
	wait, passes := snapshot.Waiting, 1
	if o.Now {
		if m.storage.Backend().ListsLate() {
			return rep, ErrListsLate
		}
		wait, passes = 0, 2
	}
	started := time.Now()
	defer report.Every(o.Progress, func() report.Progress { return report.Progress{Phase: "prune", Started: started} })()
	defer func() { // also if the prune fails, because a thief can make it fail
		if err = cmp.Or(err, m.Relock(ctx)); err != nil {
			err = fmt.Errorf("pruning: %w", err)
		}
	}()
	var full error
	for n := 1; n <= passes; n++ {
		p, before := m.newPass(wait, &rep), rep.Marked+rep.Removed
		if err = p.run(upstream.LongTask(ctx)); err != nil {
			return rep, err
		}
		if full = p.full; o.Now && full != nil && rep.Marked+rep.Removed > before {
			passes = min(n+2, maxPasses) // one pass copies more, and another one deletes the originals
		}
	}
	if full != nil && rep.Marked+rep.Removed == 0 {
		return rep, full
	}
	return rep, nil
}

// pruner is one pass of a prune. Data is safe only if the steps keep their order; see FORMAT.md.
type pruner struct {
	*survey
	wait   time.Duration
	clock  func() time.Time
	now    time.Time // when the tombstones had been read
	many   int       // merge small packs, index objects or tombstones only if there are this many
	result *PruneReport

	tombstones map[pack.Name]*snapshot.Tombstone // tombstones that this pass read first
	due        []pack.Name                       // packs and snapshots that this pass may delete, sorted
	snapshots  *snapshot.Listing
	used       slots              // the best place of each needed chunk
	needed     []usage            // by number of the pack
	stuck      bool               // a needed chunk is lost, or could not be copied
	held       map[pack.Name]bool // packs that contain such a chunk
	copied     int64              // bytes
	full       error              // not nil: there was no space to copy or merge something
}

// usage says how much of a pack is needed.
type usage struct {
	chunks     int
	bytes      int64 // as they are stored
	totalBytes int64 // bytes of all chunks in the pack
}

// slots is a set of places in a table.
type slots []uint64

func (s slots) has(l table.Loc) bool { return s[l.Slot/64]>>(l.Slot%64)&1 != 0 }

func (s slots) add(l table.Loc) { s[l.Slot/64] |= 1 << (l.Slot % 64) }

func (m *Maintainer) newPass(wait time.Duration, rep *PruneReport) *pruner {
	return &pruner{survey: m.newSurvey(m.storage.ReadIndex), wait: wait, clock: time.Now, many: smallMany, result: rep, held: make(map[pack.Name]bool)}
}

// repairTorn makes sure that the target has the documents that the prune has read from the cache.
func (p *pruner) repairTorn(ctx context.Context) error {
	_, err := p.repo.storage.RepairTorn(ctx)
	return err
}

func (p *pruner) run(ctx context.Context) error {
	defer p.close()
	for _, step := range []func(context.Context) error{p.readTombstones, p.readSnapshots, p.readIndex, p.repairTorn, p.markUsed, p.rescue, p.delete} {
		if err := step(ctx); err != nil {
			return err
		}
	}
	if err := p.merge(ctx); errors.Is(err, upstream.ErrFull) {
		p.full = err
	} else if err != nil {
		return err
	}
	return p.replace(ctx)
}

func (p *pruner) close() {
	p.result.Problems = p.report(p.result.Problems)
}

// readTombstones reads the tombstones that this pass may carry out.
func (p *pruner) readTombstones(ctx context.Context) error {
	all, err := p.repo.catalog.ReadTombstones(ctx)
	if err != nil {
		return err
	}
	// Read the clock after the tombstones. Otherwise, if the machine slept in between, a new tombstone would seem to come
	// from the future, and count as old. Read the clock before the snapshots, so that a tombstone counts as old only if
	// it was old when the snapshots were listed.
	p.now = p.clock()
	p.tombstones = make(map[pack.Name]*snapshot.Tombstone, len(all))
	for _, x := range all {
		p.tombstones[x.Name] = x
		if p.isOld(x.Written) {
			p.due = append(p.due, x.Names...)
		}
	}
	slices.SortFunc(p.due, pack.Name.Compare)
	return nil
}

// readSnapshots reads all tombstones again, and then the snapshots. The first list may lack a tombstone that was written
// during the listing, although it contains a newer tombstone. The second list contains both.
func (p *pruner) readSnapshots(ctx context.Context) (err error) {
	if p.snapshots, err = p.repo.catalog.Listing(ctx); err != nil {
		return err
	}
	return p.snapshots.Err()
}

// readIndex builds the table of all packs.
func (p *pruner) readIndex(ctx context.Context) error {
	if err := p.build(ctx); err != nil {
		return err
	}
	return p.readFooters(ctx)
}

// isOld reports whether the waiting period of a tombstone is over. A time in the future comes from a wrong clock. It counts
// as old, because the tombstone could otherwise wait for years. Without a waiting period, the clock does not matter.
func (p *pruner) isOld(t time.Time) bool {
	age := p.now.Sub(t)
	return p.wait == 0 || age >= p.wait || age < -time.Hour
}

// isDue reports whether this pass may delete a pack or a snapshot.
func (p *pruner) isDue(n pack.Name) bool {
	_, ok := slices.BinarySearchFunc(p.due, n, pack.Name.Compare)
	return ok
}

// markUsed marks the chunks that snapshots need. A directory that is lost stops the pass, because it is unknown which chunks
// it needs.
func (p *pruner) markUsed(ctx context.Context) error {
	defer p.repo.storage.DropSegments()
	p.used = make(slots, p.table.Len()/64+1)
	walked, lost := slices.Clone(p.used), 0
	note := func(id chunk.ID) (l table.Loc, exists bool) {
		if l, exists = p.table.Lookup(id); exists {
			p.used.add(l)
		}
		return l, exists && p.table.State(l.Pack) != table.Lost
	}
	u := &snapshot.Needs{Read: p.repo.storage.NodeData}
	u.Dir = func(id chunk.ID) (fresh bool, err error) {
		l, exists := note(id)
		if !exists {
			return false, fmt.Errorf("a repair is needed: %w", p.repo.storage.Missing(id))
		}
		defer walked.add(l)
		return !walked.has(l), nil
	}
	u.Data = func(id chunk.ID) {
		if _, exists := note(id); !exists {
			lost++
		}
	}
	err := u.Walk(ctx, p.snapshots.Counted...)
	if p.table.Broken() {
		return table.ErrDamaged
	}
	if err != nil {
		return err
	}
	if p.stuck = lost > 0; p.stuck {
		p.problem(store.PackDir, fmt.Errorf("%d needed chunks of files are lost: %w", lost, report.ErrNotExist))
	}
	if n := len(u.Undecodable); n > 0 {
		p.problem(store.SnapshotDir, fmt.Errorf("%d directories cannot be decoded: %w", n, report.ErrCorrupt))
	}
	p.needed = make([]usage, p.table.Packs())
	return p.table.Visit(func(_ chunk.ID, l table.Loc) {
		x := &p.needed[l.Pack]
		if x.totalBytes += int64(l.Stored); p.used.has(l) {
			x.chunks++
			x.bytes += int64(l.Stored)
		}
	})
}

// rescue copies the needed chunks that only removed packs contain. Every pass does this, because a backup since the
// last pass may rely on these chunks.
func (p *pruner) rescue(ctx context.Context) error {
	removed := make(map[pack.Name]bool)
	for n := range p.table.Packs() {
		if p.table.State(n) != table.Valid && p.needed[n].chunks > 0 {
			removed[p.table.Name(n)] = true
		}
	}
	return p.copy(ctx, removed)
}

// delete deletes the packs and snapshots whose tombstones are old enough. Then it deletes tombstones and index objects that
// were merged into newer ones. While a needed chunk is not in a valid pack, it deletes nothing that may contain the
// chunk, and no tombstone, because a running backup must learn of the loss.
func (p *pruner) delete(ctx context.Context) error {
	var names []string
	for n, i := range p.packs {
		if _, known := p.table.Number(n); p.isDue(n) && !p.held[n] && (known || !p.stuck) {
			names = append(names, store.PackName(n))
			delete(p.packs, n)
			p.result.Removed++
			p.result.RemovedBytes += i.Size
		}
	}
	for _, n := range p.snapshots.Removed {
		if p.isDue(n) {
			names = append(names, store.SnapshotDir+n.String())
		}
	}
	if !p.stuck {
		names = append(names, p.merged()...)
	}
	return upstream.DeleteAll(ctx, p.repo.storage.Backend(), names)
}

// merged returns the tombstones and index objects that were merged into newer ones, if the newer ones are old enough.
func (p *pruner) merged() (names []string) {
	for _, x := range p.tombstones {
		for _, n := range x.Replaces {
			if p.tombstones[n] != nil && p.isOld(x.Written) {
				names = append(names, store.TombstoneDir+n.String())
				delete(p.tombstones, n)
			}
		}
	}

	// An index object that is deleted here may replace others, too.
	for _, x := range maps.Clone(p.indexes) {
		for _, n := range x.replaces {
			if old := p.indexes[n]; old != nil && p.isOld(x.ModTime) {
				names = append(names, old.Name)
				delete(p.indexes, n)
			}
		}
	}
	return names
}

// replace copies the needed chunks of packs that waste space, and then writes a tombstone that names these packs. It also
// removes old checkpoints. A later pass deletes these packs and checkpoints.
func (p *pruner) replace(ctx context.Context) error {
	chosen := p.choose()
	if err := p.copy(ctx, chosen); err != nil {
		return err
	}
	var names []pack.Name
	p.result.Kept = 0
	for n, i := range p.packs {
		number, known := p.table.Number(n)
		switch {
		case chosen[n] && !p.held[n]:
			names = append(names, n)
			p.result.Marked++
			p.result.MarkedBytes += i.Size
			p.result.Rewritten += min(p.needed[number].chunks, 1)
		case known && p.table.State(number) == table.Valid:
			p.result.Kept++
		}
	}
	counted := make(map[pack.Name]*snapshot.Snapshot)
	for _, s := range p.snapshots.Counted {
		counted[s.Name] = s
	}
	for _, s := range p.snapshots.Counted {
		for _, n := range s.Replaces {
			if c := counted[n]; c != nil && c.Incomplete { // remove only checkpoints, even if a snapshot lists others
				names = append(names, n)
			}
		}
	}
	if len(names) == 0 {
		return nil
	}
	p.repo.catalog.Log.Info("packs and snapshots were removed", zap.Int("names", len(names)))
	return p.repo.catalog.WriteTombstone(ctx, names, nil)
}

// choose returns the packs of which too little is needed, and the small packs if there are many.
func (p *pruner) choose() map[pack.Name]bool {
	chosen, small := make(map[pack.Name]bool), make(map[pack.Name]bool)
	for n, x := range p.needed {
		name := p.table.Name(n)
		switch i := p.packs[name]; {
		case p.table.State(n) != table.Valid || !p.isOld(i.ModTime):
		case x.chunks == 0 || float64(x.totalBytes-x.bytes) > maxUnused*float64(x.totalBytes):
			chosen[name] = true
		case p.repo.storage.Small(i.Size, x.chunks):
			small[name] = true
		}
	}
	if len(small) >= p.many {
		maps.Copy(chosen, small)
	}
	return chosen
}

// dropTombstone deletes a tombstone that no machine can read. The packs that it names then count as valid again. So data
// may be lost if another prune is running, or is paused on a sleeping machine.
func (m *Maintainer) dropTombstone(ctx context.Context, n pack.Name) error {
	if err := m.storage.Backend().Delete(ctx, store.TombstoneDir+n.String()); err != nil {
		return fmt.Errorf("dropping a tombstone: %w", err)
	}
	return nil
}
