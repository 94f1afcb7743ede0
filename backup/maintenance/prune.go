package maintenance

import (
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
	"coffer/internal/sleep"
	"coffer/upstream"
)

// PruneOptions configures a prune.
type PruneOptions struct {
	Immediate bool // delete unneeded data at once; a running backup may have to store some data twice
	Progress  func(report.Progress)

	// ProtectDeleted makes the prune stop with [ErrDeleted] while [snapshot.LocalState.DeletedByOthers] lists backups.
	ProtectDeleted bool

	// Erase, together with Immediate, also replaces the packs that are mostly in use if they hold any data that only deleted
	// snapshots need.
	Erase bool

	// EraseAlso lists further chunks for Erase, such as those that an interrupted copy has uploaded without their snapshot.
	// The needed ones stay.
	EraseAlso snapshot.ChunkSet

	// MaxCompaction, unless it is zero, limits the total size in bytes of the partly used packs that are replaced. Entirely
	// unused packs cost no traffic, and are always removed.
	MaxCompaction int64

	// Waiting matters if an immediate prune has to wait unusually long for a backup on this machine to save its snapshot. The
	// prune then calls Waiting, keeps waiting, and finally calls done. If Waiting is nil, it stops with [ErrSaving] instead.
	Waiting func() (done func())

	// WaitingForShare, unless it is nil, is called when an immediate prune starts to wait for [ShareDelay], and done afterwards.
	WaitingForShare func() (done func())
}

// NoCompaction is a [PruneOptions.MaxCompaction] that no pack fits into.
const NoCompaction = -1

const (
	maxUnused         = 0.2 // maximum unneeded part of a pack; a prune replaces packs with more
	defaultMinToMerge = 10  // see pruner.minToMerge
	maxPasses         = 20  // on a full disk, each pass of a prune makes space for the copies of the next one
)

const (
	usualSaveTime    = 2 * time.Second // see [PruneOptions.Waiting]
	slowSaveTime     = time.Minute
	savePollInterval = 20 * time.Millisecond
)

// ErrListsLate means that a prune cannot delete data immediately, because the backend's listings may not show new
// snapshots yet.
var ErrListsLate = errors.New("a cloud drive, or a share that several computers use, frees space a day later")

// ErrDeleted means that a prune stopped because it would have made snapshots deleted by another machine
// unrecoverable.
var ErrDeleted = errors.New("no space was freed because another computer has deleted backups")

// ErrSaving means that a prune stopped instead of waiting for a backup; see [PruneOptions.Waiting].
var ErrSaving = errors.New("another backup is still being saved")

// PruneReport is the result of a prune.
type PruneReport struct {
	Removed      int   `json:"removed"`       // packs that were deleted
	RemovedBytes int64 `json:"removed_bytes"` //
	Marked       int   `json:"marked"`        // packs that a later prune will delete
	MarkedBytes  int64 `json:"marked_bytes"`  //
	Rewritten    int   `json:"rewritten"`     // how many of the Marked packs had needed data, which was copied
	Uploaded     int64 `json:"uploaded"`      // bytes sent for these copies
	Kept         int   `json:"kept"`          // packs that stay
	Indexes      int   `json:"indexes"`       // index objects that were merged
	Unerased     int   `json:"-"`             // packs that [PruneOptions.Erase] could not delete

	Problems []ObjectProblem `json:"problems,omitempty"` // packs that are damaged or missing, and lost chunks

	// Lost lists those objects in Problems that are certainly damaged or missing, and that the index relies on. It is
	// filled in even if the prune fails.
	Lost []string `json:"-"`
}

// Prune deletes data that no snapshot references. Deleting a pack takes two prunes: the first lists it in a
// tombstone, and another, normally a day later, deletes it. Backups may run concurrently on any machine. If Prune
// cannot be certain what the snapshots need, it deletes nothing and returns an error.
func (m *Maintainer) Prune(ctx context.Context, o PruneOptions) (PruneReport, error) {
	var result PruneReport
	if err := m.snapshots.DetectLateListings(ctx); err != nil {
		return result, fmt.Errorf("pruning: %w", err)
	}
	if o.Immediate && m.snapshots.ListsLate() {
		return result, ErrListsLate
	}

	started := time.Now()
	stopProgress := report.PollProgress(o.Progress, func() report.Progress {
		return report.Progress{Phase: "prune", Started: started}
	})
	defer stopProgress()

	pruneErr := m.runPasses(ctx, o, &result)

	// Parity can contain whole copies of small objects, so immediate deletion must purge it too.
	if o.Immediate && pruneErr == nil {
		pruneErr = m.chunkStore.PurgeParity(ctx)
	}

	if pruneErr == nil || errors.Is(pruneErr, ErrDeleted) || errors.Is(pruneErr, ErrListsLate) || errors.Is(pruneErr, report.ErrVersion) {
		return result, pruneErr
	}
	return result, fmt.Errorf("pruning: %w", pruneErr)
}

// Reclaimable estimates how many bytes a prune with [PruneOptions.Immediate] and [PruneOptions.ProtectDeleted] would
// free. It changes nothing.
func (m *Maintainer) Reclaimable(ctx context.Context) (bytes int64, err error) {
	if err := m.snapshots.DetectLateListings(ctx); err != nil || m.snapshots.ListsLate() {
		return 0, err
	}

	p := m.newPass(0, new(PruneReport))
	p.protectDeleted = true
	for _, step := range []func(context.Context) error{p.readTombstones, p.readSnapshots, p.readIndex, p.markUsed} {
		err := step(upstream.LongTask(ctx))
		if errors.Is(err, ErrDeleted) || errors.Is(err, ErrListsLate) {
			return 0, nil
		}
		if err != nil {
			return 0, fmt.Errorf("measuring unused data: %w", err)
		}
	}

	chosen := p.choosePacks()
	for number, needed := range p.needed {
		name := p.table.Name(number)
		if _, exists := p.packs[name]; exists && (chosen[name] || p.isDue(name)) {
			bytes += needed.totalBytes - needed.bytes
		}
	}
	return bytes, nil
}

// runPasses runs the passes of a prune, normally just one. With o.Immediate, it skips the grace period before deletion and
// runs at least two passes: one to mark packs for deletion and one to delete them. Running out of space is an error
// only if no pack was marked or deleted.
func (m *Maintainer) runPasses(ctx context.Context, o PruneOptions, result *PruneReport) error {
	gracePeriod := snapshot.GracePeriod
	passes := 1
	if o.Immediate {
		gracePeriod = 0
		passes = 2
		ctx = upstream.WithReserve(ctx) // the next pass frees more than the copies take
	}

	var erasure *erasure
	if o.Erase {
		erasure = newErasure(o.EraseAlso)
	}

	var full error
	for n := 1; n <= passes; n++ {
		before := result.Marked + result.Removed
		p := m.newPass(gracePeriod, result)
		p.protectDeleted = o.ProtectDeleted
		p.maxCompaction = o.MaxCompaction
		p.erasure = erasure
		if o.Immediate {
			p.awaitSaves = func(ctx context.Context) error { return m.awaitSaves(ctx, n, o.Waiting) }
			p.awaitShare = func(ctx context.Context) error { return p.ruleOutOtherMachines(ctx, o.WaitingForShare) }
		}
		if err := p.run(upstream.LongTask(ctx)); err != nil {
			return err
		}

		// On a full disk, one more pass copies more, and another pass deletes the originals.
		full = p.full
		progressed := result.Marked+result.Removed > before
		if o.Immediate && full != nil && progressed {
			passes = min(n+2, maxPasses)
		}
	}

	if result.Marked+result.Removed == 0 {
		return full
	}
	return nil
}

// awaitSaves waits until no backup on this machine is saving a snapshot. Any backup that gets there later will see the
// tombstones that exist now, before it writes its snapshot.
func (m *Maintainer) awaitSaves(ctx context.Context, pass int, waiting func() (done func())) error {
	// Giving up after the first pass would leave its copies beside their originals, and so a full target even fuller.
	patience := usualSaveTime
	if pass > 1 && waiting == nil {
		patience = slowSaveTime
	}

	briefly, cancel := context.WithTimeoutCause(ctx, patience, ErrSaving)
	defer cancel()
	if err := m.pollSaves(briefly); !errors.Is(err, ErrSaving) || waiting == nil {
		return err
	}

	done := waiting()
	defer done()
	return m.pollSaves(ctx)
}

// pollSaves polls the save lock, because a blocking system call could not be interrupted.
func (m *Maintainer) pollSaves(ctx context.Context) error {
	for m.snapshots.Saving() {
		if !sleep.For(ctx, savePollInterval) {
			return context.Cause(ctx)
		}
	}
	return nil
}

// pruner is one pass of a prune. Safety depends on the order of its steps; see FORMAT.md.
//
// A pack or snapshot is "removed" once a tombstone lists it, and "deleted" once it is gone from the backend. A pass
// is "stuck" if a needed chunk is lost or could not be copied, in which case it deletes nothing that might contain
// that chunk.
type pruner struct {
	*survey
	gracePeriod time.Duration
	clock       func() time.Time
	now         time.Time // when the tombstones had been read
	minToMerge  int       // merge small packs, index objects or tombstones only if there are this many
	result      *PruneReport

	protectDeleted bool     // see PruneOptions
	maxCompaction  int64    // see PruneOptions
	erasure        *erasure // nil without [PruneOptions.Erase]

	// These steps do nothing unless the prune is immediate.
	awaitSaves func(context.Context) error
	awaitShare func(context.Context) error

	tombstones map[pack.Name]*snapshot.Tombstone // tombstones that this pass read first
	due        []pack.Name                       // packs and snapshots that this pass may delete, sorted
	snapshots  *snapshot.Listing
	forgotten  []*snapshot.Snapshot
	tainted    map[pack.Name]bool // packs with data to erase
	used       slotSet            // the best location of each needed chunk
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

// slotSet is a bitset of chunk locations, indexed by [table.Loc.Slot].
type slotSet []uint64

func (s slotSet) has(l table.Loc) bool { return (s[l.Slot/64]>>(l.Slot%64))&1 != 0 }

func (s slotSet) add(l table.Loc) { s[l.Slot/64] |= 1 << (l.Slot % 64) }

// newPass prepares one pass of a prune. gracePeriod is the time between marking an object for deletion and deleting
// it. The pass adds its statistics to result.
func (m *Maintainer) newPass(gracePeriod time.Duration, result *PruneReport) *pruner {
	return &pruner{
		survey:      m.newSurvey(m.chunkStore.ReadIndex),
		gracePeriod: gracePeriod,
		clock:       time.Now,
		minToMerge:  defaultMinToMerge,
		result:      result,
		awaitSaves:  func(context.Context) error { return nil },
		awaitShare:  func(context.Context) error { return nil },
		held:        make(map[pack.Name]bool),
	}
}

// repairTorn rewrites documents that are truncated at the target, so that the prune does not rely on any that are
// intact only in the local cache.
func (p *pruner) repairTorn(ctx context.Context) error {
	_, err := p.repo.chunkStore.RepairTorn(ctx)
	return err
}

// run performs one prune pass. It first makes sure that all needed chunks are safe, and then deletes what earlier
// passes have scheduled for deletion. Finally it compacts the repository and schedules the next deletions. The safety
// proof in FORMAT.md depends on the order of the steps.
func (p *pruner) run(ctx context.Context) error {
	defer p.close()

	steps := []func(context.Context) error{
		p.readTombstones,
		p.awaitSaves,
		p.readSnapshots,
		p.readIndex,
		p.repairTorn,
		p.markUsed,
		p.findTainted,
		p.trimCache,
		p.rescue,
		p.holdNeeded,
		p.awaitShare,
		p.delete,
	}
	for _, step := range steps {
		if err := step(ctx); err != nil {
			return err
		}
	}

	// On a full disk, repack must still run, because it frees space.
	err := p.merge(ctx)
	if errors.Is(err, upstream.ErrFull) {
		p.full = err
	} else if err != nil {
		return err
	}
	return p.repack(ctx)
}

// close adds the problems of this pass to the result.
func (p *pruner) close() {
	// A pack that no index describes may be the remains of a killed backup, which nothing needs.
	for name := range p.damaged {
		if _, indexed := p.table.Number(name); indexed {
			p.result.Lost = append(p.result.Lost, store.PackName(name))
		}
	}
	if len(p.result.Lost) == 0 && p.problems[store.PackDir] != nil {
		p.result.Lost = []string{store.PackDir}
	}
	slices.Sort(p.result.Lost)
	p.result.Lost = slices.Compact(p.result.Lost)

	p.result.Problems = p.report(p.result.Problems)
}

// readTombstones reads the tombstones and determines which objects are due for deletion.
func (p *pruner) readTombstones(ctx context.Context) error {
	all, err := p.repo.snapshots.ReadTombstones(ctx)
	if err != nil {
		return err
	}

	// Read the clock after the tombstones. Otherwise, if the machine slept in between, a new tombstone would seem to
	// come from the future, and count as old. Read the clock before the snapshots, so that a tombstone counts as old
	// only if it was old when the snapshots were listed.
	p.now = p.clock()

	p.tombstones = make(map[pack.Name]*snapshot.Tombstone, len(all))
	for _, tombstone := range all {
		p.tombstones[tombstone.Name] = tombstone
		if p.isOld(tombstone.Written) {
			p.due = append(p.due, tombstone.Names...)
		}
	}
	slices.SortFunc(p.due, pack.Name.Compare)
	return nil
}

// readSnapshots loads the snapshots. It fails if one is unreadable, missing or written by a newer coffer.
//
// It first lists the deletion records (tombstones) a second time. Listings are not atomic, so the first may have
// included a new record but missed one written just before it.
func (p *pruner) readSnapshots(ctx context.Context) error {
	listing, err := p.repo.snapshots.Listing(ctx)
	if err != nil {
		return err
	}
	p.snapshots = listing
	if err := listing.CheckWritable(); err != nil {
		return err
	}
	if err := listing.Err(); err != nil {
		return err
	}

	// An attacker may have forgotten snapshots written by a newer coffer, which this release cannot bring back.
	removed, err := p.repo.snapshots.ReadRemoved(ctx, listing)
	if err != nil {
		return err
	}
	if err := removed.CheckWritable(); err != nil {
		return err
	}

	p.forgotten = removed.Live

	// Another machine may have started to use a share since the prune began.
	if p.gracePeriod == 0 && p.repo.snapshots.ListsLate() {
		return ErrListsLate
	}

	// By now, the listing has detected every deletion that this pass could make permanent.
	if deleted, _ := p.repo.snapshots.DeletedByOthers(); p.protectDeleted && len(deleted) > 0 {
		return ErrDeleted
	}
	return nil
}

// readIndex builds the table of all packs.
func (p *pruner) readIndex(ctx context.Context) error {
	if err := p.build(ctx); err != nil {
		return err
	}
	return p.readFooters(ctx)
}

// isOld reports whether the grace period has passed for an object written at time t. It is always true if the grace
// period is zero. A time more than an hour in the future must come from a wrong clock and also counts as old, since
// it could otherwise delay a deletion for years.
func (p *pruner) isOld(t time.Time) bool {
	age := p.now.Sub(t)
	return p.gracePeriod == 0 || age >= p.gracePeriod || age < -time.Hour
}

// isDue reports whether the pack or snapshot named n is due for deletion in this prune pass.
func (p *pruner) isDue(n pack.Name) bool {
	_, ok := slices.BinarySearchFunc(p.due, n, pack.Name.Compare)
	return ok
}

// markUsed marks the chunks that snapshots need, and adds up their size for each pack. If a directory is lost, or only
// a newer coffer can read it, the pass stops, because it is unknown which chunks the directory needs.
func (p *pruner) markUsed(ctx context.Context) error {
	chunkStore := p.repo.chunkStore
	defer chunkStore.DropSegments()

	p.used = make(slotSet, p.table.Len()/64+1)
	walked := make(slotSet, len(p.used))
	lost := 0

	// A lost directory ends the walk. A lost chunk of a file is only counted, and makes the pass stuck.
	walker := &snapshot.RefWalker{Read: chunkStore.NodeData}
	walker.Dir = func(id chunk.ID) (fresh bool, err error) {
		loc, exists := p.markChunk(id)
		if !exists {
			return false, fmt.Errorf("a repair is needed: %w", chunkStore.MissingChunkError(id))
		}
		fresh = !walked.has(loc)
		walked.add(loc)
		return fresh, nil
	}
	walker.Data = func(id chunk.ID) {
		if _, exists := p.markChunk(id); !exists {
			lost++
		}
	}

	err := walker.Walk(ctx, p.snapshots.Live...)
	if p.table.Broken() {
		return table.ErrDamaged
	}
	if report.IsLost(err) {
		p.problem(store.PackDir, err)
	}
	if err != nil {
		return err
	}

	p.stuck = lost > 0
	if p.stuck {
		p.problem(store.PackDir, fmt.Errorf("%d referenced data chunks are lost: %w", lost, report.ErrNotExist))
	}
	return p.measurePacks()
}

// markChunk marks the preferred copy of a chunk as in use and returns its location. exists is false if the chunk is
// unknown or all packs that contain it are lost.
func (p *pruner) markChunk(id chunk.ID) (loc table.Loc, exists bool) {
	loc, known := p.table.Lookup(id)
	if !known {
		return loc, false
	}
	p.used.add(loc)
	return loc, p.table.State(loc.Pack) != table.Lost
}

// measurePacks adds up how much of each pack is needed.
func (p *pruner) measurePacks() error {
	p.needed = make([]usage, p.table.Packs())
	return p.table.Visit(func(_ chunk.ID, loc table.Loc) {
		needed := &p.needed[loc.Pack]
		needed.totalBytes += int64(loc.Stored)
		if p.used.has(loc) {
			needed.chunks++
			needed.bytes += int64(loc.Stored)
		}
	})
}

// trimCache lets the local cache drop the directories of expired snapshots. It is not encrypted, so purged names must go at once.
func (p *pruner) trimCache(context.Context) error {
	// A repair may find a lost chunk in the cache.
	if !p.stuck {
		p.repo.chunkStore.TrimNodes(p.needs, p.erasure != nil)
	}
	return nil
}

// rescue copies a needed chunk to a new pack if every pack that holds the chunk is marked for deletion. It runs in
// every prune pass, because a backup may have referenced such chunks since the last pass.
func (p *pruner) rescue(ctx context.Context) error {
	removed := make(map[pack.Name]bool)
	for n := range p.table.Packs() {
		if p.table.State(n) != table.Valid && p.needed[n].chunks > 0 {
			removed[p.table.Name(n)] = true
		}
	}
	return p.copy(ctx, removed)
}

// delete removes the packs and snapshots whose grace period is over. It also removes superseded index objects and
// deletion records (tombstones).
//
// It is more cautious if a needed chunk has no valid copy. It then keeps the whole index and every pack that might
// contain the chunk. It also keeps all tombstones, so that a running backup notices the loss.
func (p *pruner) delete(ctx context.Context) error {
	var objects []string
	for name, listed := range p.packs {
		if p.mayDeletePack(name) {
			objects = append(objects, store.PackName(name))
			delete(p.packs, name)
			p.result.Removed++
			p.result.RemovedBytes += listed.Size
		}
	}

	for _, name := range p.snapshots.Removed {
		if p.isDue(name) && !p.stillErasing() {
			objects = append(objects, store.SnapshotDir+name.String())
		}
	}

	if !p.stuck {
		objects = append(objects, p.takeMerged()...)
	}
	return upstream.DeleteAll(ctx, p.repo.chunkStore.Backend(), objects)
}

// mayDeletePack reports whether it is safe to delete a pack. Its grace period must be over, and there must be no risk
// that it holds the last copy of a needed chunk.
func (p *pruner) mayDeletePack(name pack.Name) bool {
	if !p.isDue(name) || p.held[name] {
		return false
	}

	// A pack with unknown content may contain a chunk that is lost.
	_, contentKnown := p.table.Number(name)
	return contentKnown || !p.stuck
}

// takeMerged returns the superseded index objects and deletion records (tombstones) for the caller to delete, and stops
// tracking them. An object qualifies once its replacement is older than the grace period.
func (p *pruner) takeMerged() (names []string) {
	for _, x := range p.tombstones {
		for _, n := range x.Replaces {
			if p.tombstones[n] != nil && p.isOld(x.Written) {
				names = append(names, store.TombstoneDir+n.String())
				delete(p.tombstones, n)
			}
		}
	}

	// The loop uses a copy of the map, because an index object that it drops may replace others, too.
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

// repack compacts the packs that are small or waste too much space by copying their needed chunks to new packs. It
// marks the old packs for deletion by a later pass, along with superseded snapshots of unfinished backups.
func (p *pruner) repack(ctx context.Context) error {
	chosen := p.choosePacks()
	if p.maxCompaction != 0 {
		p.limitCompaction(chosen)
	}
	if err := p.copy(ctx, chosen); err != nil {
		return err
	}

	var names []pack.Name

	// The other numbers add up over the passes, but Kept describes only the last one.
	p.result.Kept = 0
	for name, listed := range p.packs {
		number, known := p.table.Number(name)
		switch {
		case chosen[name] && !p.held[name]:
			names = append(names, name)
			p.result.Marked++
			p.result.MarkedBytes += listed.Size
			if p.needed[number].chunks > 0 {
				p.result.Rewritten++
			}
		case known && p.table.State(number) == table.Valid:
			p.result.Kept++
		}
	}

	p.result.Unerased = p.unerased()
	names = append(names, p.replacedCheckpoints()...)
	if len(names) == 0 {
		return nil
	}
	p.repo.snapshots.Log.Info("packs and snapshots were removed", zap.Int("names", len(names)))
	return p.repo.snapshots.WriteTombstone(ctx, names, nil)
}

// replacedCheckpoints returns the snapshots of unfinished backups that another snapshot has superseded. It never
// returns a complete snapshot, even if another claims to replace it.
func (p *pruner) replacedCheckpoints() (names []pack.Name) {
	isCheckpoint := make(map[pack.Name]bool)
	for _, s := range p.snapshots.Live {
		isCheckpoint[s.Name] = s.IsCheckpoint()
	}

	for _, s := range p.snapshots.Live {
		for _, name := range s.Replaces {
			if isCheckpoint[name] {
				names = append(names, name)
			}
		}
	}
	return names
}

// choosePacks returns the packs to repack: those with too much unused data, and the small ones if there are many. It skips
// packs younger than the grace period, so that a running backup rarely has to store data twice.
func (p *pruner) choosePacks() map[pack.Name]bool {
	chosen := make(map[pack.Name]bool)
	small := make(map[pack.Name]bool)
	for number, needed := range p.needed {
		name := p.table.Name(number)
		listed := p.packs[name]
		if p.table.State(number) != table.Valid || !p.isOld(time.UnixMicro(listed.ModTime)) {
			continue
		}

		unused := needed.totalBytes - needed.bytes
		wasteful := float64(unused) > maxUnused*float64(needed.totalBytes)
		switch {
		case needed.chunks == 0, wasteful, p.tainted[name]:
			chosen[name] = true
		case p.repo.chunkStore.IsSmallPack(listed.Size, needed.chunks):
			small[name] = true
		}
	}

	if len(small) >= p.minToMerge {
		maps.Copy(chosen, small)
	}
	return chosen
}

// limitCompaction removes the packs that exceed [PruneOptions.MaxCompaction] from chosen.
func (p *pruner) limitCompaction(chosen map[pack.Name]bool) {
	room := p.maxCompaction
	for number, needed := range p.needed {
		name := p.table.Name(number)
		if !chosen[name] || needed.chunks == 0 {
			continue
		}
		room -= p.packs[name].Size
		if room < 0 {
			delete(chosen, name)
		}
	}
}

// dropTombstone deletes an unreadable tombstone (a list of objects marked for deletion), so that backups may use the
// listed packs again. This can lose data if another prune, running or suspended on a sleeping machine, has already
// read the tombstone and goes on to delete those packs.
func (m *Maintainer) dropTombstone(ctx context.Context, n pack.Name) error {
	if err := m.chunkStore.Backend().Delete(ctx, store.TombstoneDir+n.String()); err != nil {
		return fmt.Errorf("dropping a tombstone: %w", err)
	}
	return nil
}

// dropIndexes deletes the given forged index objects and makes the next refresh rebuild the chunk table. No data is
// lost, because the index can be rebuilt from the footers of the packs.
func (m *Maintainer) dropIndexes(ctx context.Context, objects []string) error {
	if err := upstream.DeleteAll(ctx, m.chunkStore.Backend(), objects); err != nil {
		return fmt.Errorf("deleting forged index objects: %w", err)
	}
	m.chunkStore.InvalidateIndex()
	return nil
}
