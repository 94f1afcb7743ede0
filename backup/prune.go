package backup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"go.uber.org/zap"

	"coffer/backup/chunk"
	"coffer/backup/pack"
	"coffer/backup/report"
	"coffer/backup/store"
	"coffer/backup/table"
	"coffer/seal"
	"coffer/upstream"
	"coffer/upstream/retry"
)

// PruneOptions say how to prune.
type PruneOptions struct {
	Now      bool // delete unneeded data at once; a running backup may have to store some data twice
	Progress func(Progress)
}

const (
	waiting     = 24 * time.Hour // how long a removed pack stays before it is deleted; younger packs are not removed
	maxUnused   = 0.2            // maximum unneeded part of a pack; a prune replaces packs with more
	smallMany   = 10             // see pruner.many
	indexTarget = 2 << 20        // bytes of a merged index object
	maxPasses   = 10             // on a full disk, each pass of a prune makes space for the copies of the next one
)

// ErrListsLate means that a prune cannot delete at once, because the storage may list new backups late.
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

	Problems []Problem `json:"problems,omitempty"` // packs that are damaged or missing, and lost chunks
}

// Prune deletes what no snapshot needs. It takes two prunes to delete a pack: the first one chooses
// it, and a later one deletes it, normally after a day. Backups may run at the same time, here and
// on other machines. If it is not certain what snapshots need, Prune deletes nothing and returns an
// error.
func (r *Repo) Prune(ctx context.Context, o PruneOptions) (rep PruneReport, err error) {
	wait, least, most := waiting, 1, 1
	if o.Now {
		if r.bucket.ListsLate() {
			return rep, ErrListsLate
		}
		wait, least, most = 0, 2, maxPasses
	}
	started := time.Now()
	defer report.Every(o.Progress, func() Progress { return Progress{Phase: "prune", Started: started} })()
	var full error
	for n, before := 0, 0; n < least || n < most && full != nil && rep.Removed > before; n++ {
		before = rep.Removed
		p := r.newPass(wait, &rep)
		if err = p.run(retry.Long(ctx)); err != nil {
			return rep, fmt.Errorf("pruning: %w", err)
		}
		full = cmp.Or(full, p.full)
	}
	if full != nil && rep.Removed == 0 {
		return rep, fmt.Errorf("pruning: %w", full)
	}
	if err = r.relock(ctx); err != nil {
		return rep, fmt.Errorf("pruning: %w", err)
	}
	return rep, nil
}

// pruner is one pass of a prune. Data is safe only if the steps keep their order; see FORMAT.md.
type pruner struct {
	r     *Repo
	wait  time.Duration
	clock func() time.Time
	now   time.Time // when the removals had been read
	many  int       // merge small packs, index objects or removals only if there are this many
	rep   *PruneReport

	removals map[pack.Name]*removal // removals that this pass read first
	due      []pack.Name            // what this pass may delete, sorted
	snaps    *listing
	packs    map[pack.Name]upstream.Info
	indexes  map[pack.Name]*indexObject
	records  []*pack.Record    // of packs that no index object describes
	table    *table.Table      // of the packs that exist
	used     []uint64          // a bit for each slot of the table, which is 1 if a snapshot needs the chunk
	needed   []int64           // stored bytes that are needed, by number of the pack
	chunks   []int             // chunks that are needed, by number of the pack
	stuck    map[chunk.ID]bool // needed chunks that could not be copied
	full     error             // not nil: there was no space to copy or merge something
}

// indexObject is an index object that the storage lists.
type indexObject struct {
	upstream.Info
	broken   bool // it does not open
	replaces []pack.Name
}

func (r *Repo) newPass(wait time.Duration, rep *PruneReport) *pruner {
	return &pruner{r: r, wait: wait, clock: time.Now, many: smallMany, rep: rep, stuck: make(map[chunk.ID]bool)}
}

func (p *pruner) run(ctx context.Context) error {
	defer p.close()
	for _, step := range []func(context.Context) error{p.readRemovals, p.readSnapshots, p.readIndex, p.use, p.rescue, p.delete} {
		if err := step(ctx); err != nil {
			return err
		}
	}
	if len(p.stuck) == 0 { // see step 6 of pruning in FORMAT.md
		if err := p.merge(ctx); errors.Is(err, upstream.ErrFull) {
			p.full = err
		} else if err != nil {
			return err
		}
	}
	return p.replace(ctx)
}

func (p *pruner) close() {
	if p.table != nil {
		p.table.Close()
	}
}

// readRemovals reads the removals that this pass may carry out.
func (p *pruner) readRemovals(ctx context.Context) error {
	all, err := p.r.readRemovals(ctx)
	if err != nil {
		return err
	}
	// Read the clock after the removals. Otherwise, if the machine slept in between, a new removal would seem to come
	// from the future, and count as old. Read the clock before the snapshots, so that a removal counts as old only if
	// it was old when the snapshots were listed.
	p.now = p.clock()
	p.removals = make(map[pack.Name]*removal, len(all))
	for _, x := range all {
		p.removals[x.name] = x
		if p.old(x.written) {
			p.due = append(p.due, x.names...)
		}
	}
	slices.SortFunc(p.due, pack.Name.Compare)
	return nil
}

// readSnapshots reads all removals again, and then the snapshots. The first list may lack a removal that was written
// during the listing, although it contains a newer removal. The second list contains both.
func (p *pruner) readSnapshots(ctx context.Context) (err error) {
	if p.snaps, err = p.r.list(ctx); err != nil {
		return err
	}
	return p.snaps.problem()
}

// readIndex builds the table of the packs that exist. It lists index objects before packs, because a backup writes
// packs first. So each pack in a listed index object is also in the list of packs, unless it was lost or deleted.
func (p *pruner) readIndex(ctx context.Context) error { return p.readIndexWith(ctx, p.r.st.ReadIndex) }

// readIndexWith is like readIndex, but calls read for each index object.
func (p *pruner) readIndexWith(ctx context.Context, read func(context.Context, pack.Name) ([]byte, error)) error {
	if err := p.r.st.Refresh(ctx); err != nil { // the Store needs its own table to read directories
		return err
	}
	var unlisted map[pack.Name]*pack.Record
	err := p.r.st.ListIndex(ctx, func(map[pack.Name]bool, []pack.Name) error {
		if p.table != nil {
			p.table.Close()
		}
		p.table, p.indexes, p.packs = p.r.st.NewTable(), make(map[pack.Name]*indexObject), make(map[pack.Name]upstream.Info)
		unlisted = make(map[pack.Name]*pack.Record)
		err := p.r.st.List(ctx, store.IndexDir, func(n pack.Name, i upstream.Info) { p.indexes[n] = &indexObject{Info: i} })
		if err == nil {
			err = p.r.st.List(ctx, store.PackDir, func(n pack.Name, i upstream.Info) { p.packs[n] = i })
		}
		if err != nil {
			return err
		}
		bad := func(n pack.Name, err error) error {
			p.indexes[n].broken = true
			p.problem(store.IndexDir+n.String(), err)
			return nil
		}
		return p.r.st.EachIndex(ctx, slices.Collect(maps.Keys(p.indexes)), read, bad, func(n pack.Name, x *pack.Index) error {
			p.indexes[n].replaces = x.Replaces
			for _, rec := range x.Records {
				if !p.add(rec) && !p.r.st.Removed(rec.Name) {
					unlisted[rec.Name] = rec
				}
			}
			return nil
		})
	})
	if err == nil {
		err = p.findUnlisted(ctx, unlisted)
	}
	if err == nil {
		err = p.readFooters(ctx)
	}
	return err
}

// findUnlisted looks for packs that index objects describe, but that the storage does not list, or lists with a wrong
// length. It requests each pack by name. If the answer is the same, the pack counts as missing or damaged.
func (p *pruner) findUnlisted(ctx context.Context, unlisted map[pack.Name]*pack.Record) error {
	for n, rec := range unlisted {
		name := store.PackName(n)
		i, err := p.r.bucket.Head(ctx, name)
		damaged := errors.Is(err, upstream.ErrDamaged)
		if err != nil && !damaged && !errors.Is(err, upstream.ErrNotExist) {
			return fmt.Errorf("looking for %s: %w", name, err)
		}
		if err == nil {
			p.packs[n] = i
		}
		switch {
		case damaged:
			p.problem(name, err)
		case err != nil:
			p.problem(name, ErrNotExist)
		case p.add(rec):
			delete(unlisted, n)
		default:
			p.problem(name, fmt.Errorf("%d bytes, want %d: %w", i.Size, seal.SealedSize(int64(rec.Size)), ErrCorrupt))
		}
	}
	p.r.st.Absent(slices.Collect(maps.Keys(unlisted))) // so that their chunks are copied from other packs
	return nil
}

// readFooters adds the packs that no index object describes. A running or killed backup wrote them, or
// an index object was lost.
func (p *pruner) readFooters(ctx context.Context) error {
	for n, i := range p.packs {
		if _, known := p.table.Number(n); known {
			continue
		}
		rec, err := p.r.st.Footer(ctx, n, i)
		switch {
		case err == nil:
			p.records = append(p.records, rec)
			p.add(rec)
			p.r.st.Find(rec)
		case errors.Is(err, ErrNotExist):
			delete(p.packs, n)
		case errors.Is(err, ErrCorrupt):
			p.problem(i.Name, err)
		default:
			return err
		}
	}
	return nil
}

// add adds a pack to the table, if it exists and has the right length.
func (p *pruner) add(rec *pack.Record) bool {
	i, exists := p.packs[rec.Name]
	whole := exists && i.Size == seal.SealedSize(int64(rec.Size))
	if whole {
		p.table.Add(rec, p.r.st.Removed(rec.Name))
	}
	return whole
}

func (p *pruner) problem(object string, err error) {
	if !slices.ContainsFunc(p.rep.Problems, func(x Problem) bool { return x.Object == object }) {
		p.rep.Problems = append(p.rep.Problems, Problem{Object: object, Err: err.Error()})
	}
}

// old reports whether the waiting period of a removal is over. A time in the future comes from a wrong clock. It counts
// as old, because the removal could otherwise wait for years. Without a waiting period, the clock does not matter.
func (p *pruner) old(t time.Time) bool {
	age := p.now.Sub(t)
	return p.wait == 0 || age >= p.wait || age < -time.Hour
}

// isDue reports whether this pass may delete a pack or a snapshot.
func (p *pruner) isDue(n pack.Name) bool {
	_, ok := slices.BinarySearchFunc(p.due, n, pack.Name.Compare)
	return ok
}

// use marks the chunks that snapshots need. A directory that cannot be read stops the pass, because it is unknown which
// chunks it needs. A lost chunk of a file is only reported.
func (p *pruner) use(ctx context.Context) error {
	p.used = make([]uint64, (p.table.Slots()+63)/64)
	lost := 0
	note := func(id chunk.ID) (fresh, found bool) {
		l, ok := p.table.Lookup(id)
		if !ok {
			return false, false
		}
		fresh = !p.uses(l)
		p.used[l.Slot/64] |= 1 << (l.Slot % 64)
		return fresh, true
	}
	dir := func(id chunk.ID) (bool, error) {
		fresh, found := note(id)
		if !found {
			return false, fmt.Errorf("a repair is needed: %w", p.r.st.Missing(id))
		}
		return fresh, nil
	}
	data := func(id chunk.ID) error {
		if _, found := note(id); !found {
			lost++
		}
		return nil
	}
	u := &needs{r: p.r, dir: dir, data: data}
	for _, s := range p.snaps.counted {
		if err := u.snapshot(ctx, s); err != nil {
			return err
		}
	}
	if lost > 0 {
		p.problem(store.PackDir, fmt.Errorf("%d needed chunks of files are lost: %w", lost, ErrNotExist))
	}
	p.needed, p.chunks = make([]int64, p.table.Packs()), make([]int, p.table.Packs())
	return p.table.Visit(func(_ chunk.ID, l table.Loc) {
		if p.uses(l) {
			p.needed[l.Pack] += max(1, int64(l.Stored))
			p.chunks[l.Pack]++
		}
	})
}

// uses reports whether a snapshot needs the chunk at a place of the table.
func (p *pruner) uses(l table.Loc) bool { return p.used[l.Slot/64]>>(l.Slot%64)&1 != 0 }

// rescue copies the needed chunks that only removed packs contain. Every pass does this, because a backup since the
// last pass may rely on these chunks.
func (p *pruner) rescue(ctx context.Context) error {
	from := make([]bool, p.table.Packs())
	for n := range from {
		from[n] = p.needed[n] > 0 && p.r.st.Removed(p.table.Name(n))
	}
	return p.copy(ctx, from)
}

// delete deletes the packs and snapshots whose removals are old enough. Then it deletes removals and index objects that
// were merged into newer ones.
func (p *pruner) delete(ctx context.Context) error {
	keep, err := p.holdStuck(ctx)
	if err != nil {
		return err
	}
	var names []string
	for n, i := range p.packs {
		if p.isDue(n) && !keep[n] {
			names = append(names, i.Name)
			delete(p.packs, n)
			p.rep.Removed++
			p.rep.RemovedBytes += i.Size
		}
	}
	for _, n := range p.snaps.removed {
		if p.isDue(n) {
			names = append(names, store.SnapshotDir+n.String())
		}
	}
	if len(p.stuck) == 0 {
		names = append(names, p.merged()...)
	}
	return upstream.DeleteAll(ctx, p.r.bucket, names)
}

// holdStuck returns the packs that contain needed chunks which could not be copied.
func (p *pruner) holdStuck(ctx context.Context) (map[pack.Name]bool, error) {
	packs := make(map[pack.Name]bool)
	if len(p.stuck) == 0 {
		return packs, nil
	}
	return packs, p.eachRecord(ctx, func(_ int, rec *pack.Record) error {
		rec.Each(func(_ int, _ uint32, c pack.Chunk) {
			if p.stuck[c.ID] {
				packs[rec.Name] = true
			}
		})
		return nil
	})
}

// merged returns the removals and index objects that were merged into newer ones, if the newer ones are old enough.
func (p *pruner) merged() (names []string) {
	for _, x := range p.removals {
		for _, n := range x.replaces {
			if p.removals[n] != nil && p.old(x.written) {
				names = append(names, store.RemovalDir+n.String())
				delete(p.removals, n)
			}
		}
	}
	for _, x := range p.indexes {
		for _, n := range x.replaces {
			if old := p.indexes[n]; old != nil && p.old(x.ModTime) {
				names = append(names, old.Name)
				delete(p.indexes, n)
			}
		}
	}
	return names
}

// replace copies the needed chunks of packs that waste space, and then writes a removal that names these packs. It also
// removes old checkpoints. A later pass deletes these packs and checkpoints.
func (p *pruner) replace(ctx context.Context) error {
	names, from, err := p.choose()
	if err != nil {
		return err
	}
	if len(names) > 0 {
		retiring := make(map[pack.Name]bool, len(names))
		for _, n := range names {
			retiring[n] = true
		}
		p.r.st.Retire(retiring)
		defer p.r.st.Retire(nil)
		before := len(p.stuck)
		if err := p.copy(ctx, from); err != nil {
			return err
		}
		if len(p.stuck) > before {
			keep, err := p.holdStuck(ctx)
			if err != nil {
				return err
			}
			names = slices.DeleteFunc(names, func(n pack.Name) bool { return keep[n] })
		}
	}
	counted := make(map[pack.Name]*Snapshot)
	for _, s := range p.snaps.counted {
		counted[s.name] = s
	}
	for _, s := range p.snaps.counted {
		for _, n := range s.replaces {
			if c := counted[n]; c != nil && c.Incomplete { // remove only checkpoints, even if a snapshot lists others
				names = append(names, n)
			}
		}
	}
	if len(names) == 0 {
		return nil
	}
	p.r.log.Info("packs and snapshots were removed", zap.Int("names", len(names)))
	return p.r.remove(ctx, names, nil)
}

// choose returns the names of the packs to remove. from[i] is true if pack i of the table is one of them and contains
// needed chunks.
func (p *pruner) choose() (names []pack.Name, from []bool, err error) {
	from = make([]bool, p.table.Packs())
	var small []pack.Name
	mark := func(n pack.Name) {
		names = append(names, n)
		p.rep.Marked++
		p.rep.MarkedBytes += p.packs[n].Size
		if i, _ := p.table.Number(n); p.needed[i] > 0 {
			from[i] = true
			p.rep.Rewritten++
		}
	}
	p.rep.Kept = 0
	for n, i := range p.packs {
		number, known := p.table.Number(n)
		if !known || p.r.st.Removed(n) {
			continue
		}
		if !p.old(i.ModTime) {
			p.rep.Kept++
			continue
		}
		wasteful, err := p.wasteful(number)
		switch {
		case err != nil:
			return nil, nil, err
		case wasteful:
			mark(n)
		case p.r.st.Small(i.Size, p.chunks[number]):
			small = append(small, n)
		default:
			p.rep.Kept++
		}
	}
	if len(small) < p.many {
		p.rep.Kept += len(small)
		return names, from, nil
	}
	for _, n := range small {
		mark(n)
	}
	return names, from, nil
}

// wasteful reports whether too little of a pack is needed.
func (p *pruner) wasteful(i int) (bool, error) {
	if p.needed[i] == 0 {
		return true, nil
	}
	info, err := p.table.Pack(i)
	var stored int64
	for _, s := range info.Segments {
		stored += int64(s.Stored)
	}
	return float64(stored-p.needed[i]) > maxUnused*float64(stored), err
}

// dropRemoval deletes a removal that no machine can read. The packs that it names then count as valid again. So data
// may be lost if another prune is running, or is paused on a sleeping machine.
func (r *Repo) dropRemoval(ctx context.Context, n pack.Name) error {
	if err := r.bucket.Delete(ctx, store.RemovalDir+n.String()); err != nil {
		return fmt.Errorf("dropping a removal: %w", err)
	}
	return nil
}
