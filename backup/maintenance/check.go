package maintenance

import (
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"coffer/backup/internal/chunk"
	"coffer/backup/internal/pack"
	"coffer/backup/internal/store"
	"coffer/backup/internal/table"
	"coffer/backup/report"
	"coffer/backup/snapshot"
	"coffer/backup/tree"
	"coffer/upstream"
)

// CheckOptions controls how thorough a check is. By default, Check opens all snapshots, directories and index objects
// and looks for missing packs, but does not read file data. On a cloud drive, it may then miss packs that no index
// object describes.
type CheckOptions struct {
	ReadData bool   // read and verify every pack
	Subset   Subset // with ReadData: the packs to read
	Progress func(report.Progress)
}

// Subset selects a subset of packs by the last four bytes of their random names. It covers Width values starting at
// From, wrapping around, and therefore about Width / [FullWidth] of the data. A zero Width selects all packs.
type Subset struct {
	From  uint32 `json:"from"`
	Width uint32 `json:"width"`
}

// FullWidth is the size of the range that a [Subset] selects from.
const FullWidth = 1 << 32

// End returns the exclusive end of the range s, which is where the next range starts.
func (s Subset) End() uint32 { return s.From + s.Width }

// Covers reports whether the range of packs s contains all of the other range.
func (s Subset) Covers(other Subset) bool {
	if s.Width == 0 {
		return true
	}

	// The subtraction wraps around like the subsets, so it is the distance from the start of p to the start of other.
	return other.Width != 0 && uint64(other.From-s.From)+uint64(other.Width) <= uint64(s.Width)
}

// Selects reports whether a pack falls in the range s. The argument is the last four bytes of the pack's name.
func (s Subset) Selects(value uint32) bool { return s.Covers(Subset{From: value, Width: 1}) }

func (s Subset) selects(n pack.Name) bool { return s.Selects(binary.BigEndian.Uint32(n[len(n)-4:])) }

// CheckReport is the result of a check.
type CheckReport struct {
	Snapshots int             `json:"snapshots"`
	Packs     int             `json:"packs"`
	Chunks    int             `json:"chunks"`
	Bytes     int64           `json:"bytes"`     // bytes read from the target
	Unindexed int             `json:"unused"`    // packs that no index object describes, for example of killed runs
	Problems  []ObjectProblem `json:"problems"`  //
	Rollbacks []string        `json:"rollbacks"` // snapshots that this machine has seen and that are missing
}

// checker holds the state of one attempt at a check, which first collects the damaged objects and then walks the
// snapshots to find the files that cannot be restored.
type checker struct {
	*survey
	*checkProgress

	badSegments sync.Map           // has a segmentKey for each unreadable segment of the table
	cleanDirs   map[chunk.ID]bool  // directories in which everything is readable
	cleanLeaves map[chunk.ID]bool  // the leaves of the large ones among them
	damagedDirs map[walkedDir]bool // all other directories
	cleanLists  map[chunk.ID]bool  // true for the lists of ids whose chunks are all readable
	blamed      map[blamedPath]bool
}

// segmentKey identifies a segment by its pack's number in the table and its index in that pack.
type segmentKey struct{ pack, segment int }

// blamedPath identifies an element of [ObjectProblem.Affected].
type blamedPath struct{ object, path string }

type walkedDir struct {
	id   chunk.ID
	path string
}

// checkProgress is the progress of a check, over all its attempts.
type checkProgress struct {
	options      CheckOptions
	knownDamaged map[pack.Name]bool // packs in which damage was found earlier; they are read whatever the options say
	started      time.Time
	intact       sync.Map // has the name of each pack that was read and is undamaged

	bytes        atomic.Int64
	packsDone    atomic.Int64
	packsTotal   atomic.Int64
	packsDamaged atomic.Int64
}

func (p *checkProgress) progress() report.Progress {
	return report.Progress{
		Phase:    "check",
		Started:  p.started,
		Files:    p.packsDone.Load(),
		AllFiles: p.packsTotal.Load(),
		Counted:  true,
		Uploaded: p.bytes.Load(),
		Failed:   p.packsDamaged.Load(),
	}
}

func (m *Maintainer) newChecker(x *checkProgress) *checker {
	// The index does not come from the cache, which would hide damage.
	s := m.newSurvey(m.chunkStore.FetchIndex)

	// A cloud drive needs a request for each of the 256 folders of packs, most of which are empty in a small repository.
	s.indexedOnly = !x.options.ReadData && m.chunkStore.Backend().EventuallyConsistent()

	return &checker{
		survey:        s,
		checkProgress: x,
		cleanDirs:     make(map[chunk.ID]bool),
		cleanLeaves:   make(map[chunk.ID]bool),
		damagedDirs:   make(map[walkedDir]bool),
		cleanLists:    make(map[chunk.ID]bool),
		blamed:        make(map[blamedPath]bool),
	}
}

// Check verifies the repository, bypassing the cache, and heals what parity can repair. Other damage is listed in the
// report. An error means that the check could not be completed, and is [report.ErrVersion] if an object was written
// by a newer coffer.
//
// A completed check records the damage that it finds (see [snapshot.LocalState.RecordDamage]). It examines all damage that
// was recorded earlier, so its result replaces that record.
//
// Objects deleted by a concurrent prune look like damage, so Check starts over if it finds problems and a prune has
// been active.
func (m *Maintainer) Check(ctx context.Context, o CheckOptions) (rep CheckReport, err error) {
	const attempts = 5

	known := m.snapshots.Damage()
	progress := &checkProgress{options: o, knownDamaged: known.Packs(), started: time.Now()}
	stopProgress := report.PollProgress(o.Progress, progress.progress)
	defer stopProgress()
	defer m.chunkStore.DropSegments()
	ctx = upstream.LongTask(ctx)

	// New tombstones will reveal a prune. An error can be ignored here, because checker.run reads them again.
	before, _ := m.snapshots.ReadTombstones(ctx)
	for range attempts {
		c := m.newChecker(progress)
		rep, err = c.run(ctx)
		if inconclusive := cmp.Or(c.inconclusive, err); isInconclusive(inconclusive) {
			return CheckReport{Bytes: rep.Bytes}, fmt.Errorf("checking: %w", inconclusive)
		}

		// Damage in the cache says nothing about the target. The next attempt gets a new table.
		if c.table.Broken() {
			rep = CheckReport{Bytes: rep.Bytes}
			err = errors.Join(table.ErrDamaged, err)
			continue
		}
		if err == nil && len(rep.Problems) == 0 {
			break
		}

		// If even the tombstones are unreadable, the disk may just be unplugged, so report no damage.
		after, readErr := m.snapshots.ReadTombstones(ctx)
		if readErr != nil && !errors.Is(readErr, snapshot.ErrBadTombstone) {
			return CheckReport{Bytes: rep.Bytes}, fmt.Errorf("checking: %w", readErr)
		}

		// Try again if a prune has written a tombstone or deleted an index object meanwhile.
		isNew := func(t *snapshot.Tombstone) bool {
			return !slices.ContainsFunc(before, func(old *snapshot.Tombstone) bool { return old.Name == t.Name })
		}
		pruned := slices.ContainsFunc(after, isNew) || errors.Is(err, report.ErrNotExist)
		if !pruned {
			break
		}
		before = after
	}

	m.problems.Add(float64(len(rep.Problems)))
	if err != nil {
		return rep, fmt.Errorf("checking: %w", err)
	}

	var damaged []string
	for _, p := range rep.Problems {
		damaged = append(damaged, p.Object)
	}
	m.snapshots.RecordDamage(damaged, known.Objects)
	return rep, nil
}

// run checks the repository once. It looks for missing snapshots and damaged documents, compares the index with the
// packs, reads the selected packs, and walks the snapshots to list the affected files. The report is filled in even
// on error.
func (c *checker) run(ctx context.Context) (rep CheckReport, err error) {
	defer func() {
		rep.Bytes = c.bytes.Load()
		rep.Problems = c.report(nil)
	}()

	listing, err := c.repo.snapshots.Listing(ctx)
	if err != nil {
		return rep, err
	}
	if err := listing.CheckWritable(); err != nil {
		return rep, err
	}
	for _, o := range listing.Missing {
		when := time.Unix(o.Time, 0).Format(time.DateTime)
		rep.Rollbacks = append(rep.Rollbacks, fmt.Sprintf("snapshot %s of %s is missing", o.Name, when))
	}

	for _, step := range []func(context.Context) error{c.healDocuments, c.readDocuments, c.build, c.readPacks} {
		if err := step(ctx); err != nil {
			return rep, err
		}
	}
	for _, damaged := range listing.Damaged {
		c.problem(store.SnapshotDir+damaged.Name.String(), damaged.Err)
	}

	rep.Snapshots = len(listing.Live)
	rep.Packs = len(c.packs)
	rep.Chunks = c.table.Len()
	for name := range c.packs {
		if _, known := c.table.Number(name); !known {
			rep.Unindexed++
		}
	}

	c.walk(ctx, listing.Live)
	if err := c.repo.chunkStore.HealSuspects(ctx, c.unhealed); err != nil {
		return rep, err
	}

	// A lost index object leaves many footers to read. Do not delay the damage report for them.
	if len(c.problems) > 0 || ctx.Err() != nil {
		return rep, ctx.Err()
	}
	return rep, c.findNewerPacks(ctx)
}

// healDocuments replaces the damaged documents that parity can repair.
func (c *checker) healDocuments(ctx context.Context) error {
	return c.repo.chunkStore.HealDocuments(ctx, c.unhealed)
}

// unhealed records that the repaired copy of a damaged object could not be written, so the object remains readable
// only through parity.
func (c *checker) unhealed(object string, err error) { c.problem(object, err) }

// readDocuments records a problem for each tombstone and snapshot that cannot be opened.
func (c *checker) readDocuments(ctx context.Context) error {
	return c.repo.badDocuments(ctx, func(dir string, name pack.Name, err error) error {
		c.problem(dir+name.String(), err)
		return nil
	})
}

// walk traverses the given snapshots and records the paths that cannot be restored. It sorts the slice in place,
// newest first, and visits the snapshots in that order.
func (c *checker) walk(ctx context.Context, all []*snapshot.Snapshot) {
	slices.SortFunc(all, func(a, b *snapshot.Snapshot) int { return snapshot.OldestFirst(b, a) })
	for batch := range slices.Chunk(all, store.Fetchers) {
		c.prefetch(ctx, snapshot.Roots(batch))
		for _, s := range batch {
			c.dir(ctx, s, s.TopDir(), &s.Root)

			// A checkpoint also needs the chunks of the files that it has only partly read.
			c.file(ctx, s, s.TopDir(), s.HalfRead())
		}
	}
}

// badDocuments reads all tombstones and snapshots, bypassing the cache, and calls fn for each that cannot be opened.
func (m *Maintainer) badDocuments(ctx context.Context, fn func(dir string, n pack.Name, err error) error) error {
	for _, dir := range []string{store.TombstoneDir, store.SnapshotDir} {
		names, err := m.chunkStore.ListNames(ctx, dir)
		if err != nil {
			return err
		}
		names = slices.DeleteFunc(names, m.chunkStore.Removed)

		errs := make([]error, len(names))
		var g errgroup.Group
		g.SetLimit(store.Fetchers)
		for i, n := range names {
			g.Go(func() error {
				_, _, errs[i] = m.chunkStore.GetDoc(ctx, dir+n.String())
				return ctx.Err()
			})
		}
		if err := g.Wait(); err != nil {
			return err
		}

		for i, n := range names {
			// If a document does not exist, a prune has deleted it meanwhile.
			err := errs[i]
			if err == nil || errors.Is(err, report.ErrNotExist) {
				continue
			}
			if err := errors.Join(ctx.Err(), fn(dir, n, err)); err != nil {
				return err
			}
		}
	}
	return nil
}

// shouldRead reports whether the check should read the data of pack number n. The pack must be valid, not yet
// verified, and either in the requested subset of packs or known to be damaged.
func (c *checker) shouldRead(n int) bool {
	name := c.table.Name(n)
	_, intact := c.intact.Load(name)
	requested := c.options.ReadData && c.options.Subset.selects(name)
	return c.table.State(n) == table.Valid && !intact && (requested || c.knownDamaged[name])
}

// readPacks fetches the chosen packs and verifies every chunk.
func (c *checker) readPacks(ctx context.Context) error {
	if !c.options.ReadData && len(c.knownDamaged) == 0 {
		return nil
	}

	// The progress continues from earlier attempts.
	c.packsTotal.Store(c.packsDone.Load())
	for n := range c.table.Packs() {
		if c.shouldRead(n) {
			c.packsTotal.Add(1)
		}
	}

	var g errgroup.Group
	g.SetLimit(max(2, c.repo.chunkStore.Workers()))
	err := c.eachManifest(ctx, func(n int, manifest *pack.Manifest) error {
		if c.shouldRead(n) {
			g.Go(func() error { return c.readPack(ctx, n, manifest) })
		}
		return ctx.Err()
	})
	return errors.Join(err, g.Wait())
}

// readPack verifies pack n of the table. If it is damaged beyond repair, readPack looks for the damaged segments.
func (c *checker) readPack(ctx context.Context, n int, manifest *pack.Manifest) error {
	defer c.packsDone.Add(1)

	object := store.PackName(manifest.Name)
	err := upstream.Scrub(ctx, c.repo.chunkStore.Backend(), object, func(ctx context.Context) error {
		return c.verify(ctx, manifest, manifest.Segments, 0, int64(manifest.Size))
	})
	if errors.Is(err, upstream.ErrNotRepaired) {
		c.unhealed(object, err)
		return ctx.Err()
	}
	if err == nil {
		c.intact.Store(manifest.Name, true)
		return ctx.Err()
	}
	if ctx.Err() != nil {
		return ctx.Err()
	}

	err = store.ReadError(object, err)
	if isInconclusive(err) {
		return err
	}

	c.packsDamaged.Add(1)
	c.packProblem(manifest.Name, err)
	ctx = upstream.WithRepair(ctx)
	for i, segment := range table.SegmentInfos(manifest) {
		err := c.verify(ctx, manifest, manifest.Segments[i:i+1], int64(segment.Off), int64(segment.Off+segment.Stored))
		if err != nil {
			c.badSegments.Store(segmentKey{pack: n, segment: i}, true)
		}
	}
	return ctx.Err()
}

// verify checks that the chunks in a pack's byte range [off, end) match their IDs. The given segments must start at
// off. If the range reaches the end of the pack, verify also compares the pack's footer with the manifest.
func (c *checker) verify(ctx context.Context, manifest *pack.Manifest, segments []pack.Segment, off, end int64) error {
	body, err := c.repo.chunkStore.OpenRange(ctx, manifest.Name, manifest.Size, off, end)
	if err != nil {
		return err
	}
	defer body.Close()

	var r store.SegmentReader
	for i, s := range table.SegmentInfos(&pack.Manifest{Segments: segments}) {
		data, err := r.Read(body, 0, s)
		if err != nil {
			return err
		}
		c.bytes.Add(int64(s.Stored))
		for _, x := range segments[i].Chunks {
			if c.repo.chunkStore.Sum(data[:x.Len]) != x.ID {
				return fmt.Errorf("chunk %s: %w", x.ID, report.ErrCorrupt)
			}
			data = data[x.Len:]
		}
	}

	if end < int64(manifest.Size) {
		return nil
	}
	rest, err := io.ReadAll(body)
	if err != nil {
		return err
	}
	if !bytes.HasSuffix(rest, manifest.Trailer()) {
		return fmt.Errorf("footer and index differ: %w", report.ErrCorrupt)
	}
	return nil
}

// dir reports whether everything in a directory of s can be restored, and records each path that cannot.
func (c *checker) dir(ctx context.Context, s *snapshot.Snapshot, path string, e *tree.Entry) (clean bool) {
	// A directory that was never saved needs no data. A damaged one is walked once for each path at which it appears,
	// so that the report lists them all.
	if e.Flags&tree.Missing != 0 || c.cleanDirs[e.Subtree] || ctx.Err() != nil {
		return true
	}
	if c.damagedDirs[walkedDir{e.Subtree, path}] {
		return false
	}

	// The versions of a large directory share most leaves, which are scattered over many packs.
	var leaves []chunk.ID
	entries, err := store.ReadDir(e.Subtree, func(id chunk.ID) ([]tree.Entry, []tree.LeafRef, error) {
		if c.cleanLeaves[id] {
			return nil, nil, nil
		}
		node, err := c.fetch(ctx, s, path, id)
		if err != nil {
			return nil, nil, err
		}
		entries, branch, err := store.Decode(id, node, nil)
		leaves = append(leaves, store.Leaves(branch)...)
		c.prefetch(ctx, store.Leaves(branch))
		return entries, branch, err
	})
	clean = c.okOrBlame(s, path, e.Subtree, err)

	// Continue past damaged entries to list every affected path.
	c.prefetch(ctx, store.Subtrees(entries))
	for i := range entries {
		child := &entries[i]
		switch child.Type {
		case tree.Dir:
			clean = c.dir(ctx, s, tree.Join(path, child.Name), child) && clean
		case tree.File:
			clean = c.file(ctx, s, tree.Join(path, child.Name), child) && clean
		}
	}

	if clean {
		c.cleanDirs[e.Subtree] = true
		for _, id := range leaves {
			c.cleanLeaves[id] = true
		}
	} else {
		c.damagedDirs[walkedDir{e.Subtree, path}] = true
	}
	return clean
}

// prefetch fetches the nodes that the walk has not seen yet.
func (c *checker) prefetch(ctx context.Context, nodes []chunk.ID) {
	seen := func(id chunk.ID) bool { return c.cleanDirs[id] || c.cleanLeaves[id] }
	c.repo.chunkStore.PrefetchStored(ctx, slices.DeleteFunc(nodes, seen))
}

// file reports whether the file e can be restored, and records path as damaged if not. A large file stores its chunk
// IDs in separate lists, and versions of the file often share them. A list that has already passed the check is
// therefore skipped.
func (c *checker) file(ctx context.Context, s *snapshot.Snapshot, path string, e *tree.Entry) (clean bool) {
	if e.Flags&tree.Indirect == 0 {
		return c.content(ctx, s, path, e)
	}

	c.prefetch(ctx, slices.DeleteFunc(slices.Clone(e.Content), func(id chunk.ID) bool { return c.cleanLists[id] }))
	clean = true
	for i, id := range e.Content {
		if !c.cleanLists[id] {
			c.cleanLists[id] = c.content(ctx, s, path, e.IDList(i))
		}
		clean = clean && c.cleanLists[id]
	}
	return clean
}

// content reports whether all chunks of the file e are readable, and records path as damaged if not. Unlike
// [checker.file], it does not reuse the results for other versions of the file.
func (c *checker) content(ctx context.Context, s *snapshot.Snapshot, path string, e *tree.Entry) (clean bool) {
	ids, err := store.ChunkIDs(e, func(id chunk.ID) ([]byte, error) { return c.fetch(ctx, s, path, id) })
	clean = err == nil || c.okOrBlame(s, path, e.Content[0], err)
	for _, id := range ids {
		clean = c.readableOrBlame(ctx, s, path, id) && clean
	}
	return clean
}

// okOrBlame reports whether err is nil. If not, it records that the chunk id makes path unrestorable. ErrSkip is not
// recorded, because [checker.fetch] has already done so.
func (c *checker) okOrBlame(s *snapshot.Snapshot, path string, id chunk.ID, err error) bool {
	if err != nil && !errors.Is(err, snapshot.ErrSkip) {
		c.blame(s, path, id, err)
	}
	return err == nil
}

// fetch reads a chunk from the backend. On failure, it records path as damaged and returns ErrSkip.
func (c *checker) fetch(ctx context.Context, s *snapshot.Snapshot, path string, id chunk.ID) ([]byte, error) {
	if !c.readableOrBlame(ctx, s, path, id) {
		return nil, snapshot.ErrSkip
	}
	data, err := c.repo.chunkStore.Chunk(ctx, id, store.ReadAhead)
	if !c.okOrBlame(s, path, id, err) {
		return nil, snapshot.ErrSkip
	}
	return data, nil
}

// readableOrBlame reports whether a chunk has a copy that is not known to be damaged. If not, it records path as
// damaged.
func (c *checker) readableOrBlame(ctx context.Context, s *snapshot.Snapshot, path string, id chunk.ID) bool {
	err := report.ErrNotExist
	for _, loc := range c.table.All(id) {
		key := segmentKey{pack: loc.Pack, segment: loc.Segment}
		_, bad := c.badSegments.Load(key)
		state := c.table.State(loc.Pack)
		if bad || state == table.Lost {
			continue
		}
		if state == table.Valid {
			return true
		}

		// readPacks skips packs that have a tombstone, so only a read shows whether this chunk is intact.
		_, err = c.repo.chunkStore.Chunk(ctx, id, store.ReadAhead)
		if err == nil {
			return true
		}
		c.badSegments.Store(key, true)
	}

	c.blame(s, path, id, err)
	return false
}

// blame records that a path in snapshot s cannot be restored because the chunk id is unreadable. It attributes the
// problem to the packs that contain the chunk, or to the index if no such pack is known. A pack marked for deletion
// is blamed only if no other pack contains the chunk.
func (c *checker) blame(s *snapshot.Snapshot, path string, id chunk.ID, err error) {
	var objects []string
	locations := c.table.All(id)
	for _, loc := range locations {
		name := c.table.Name(loc.Pack)
		if !c.repo.chunkStore.Removed(name) {
			objects = append(objects, store.PackName(name))
		}
	}

	switch {
	case len(locations) == 0:
		objects = []string{store.IndexDir}
		err = c.repo.chunkStore.MissingChunkError(id)
	case len(objects) == 0:
		objects = []string{store.PackName(c.table.Name(locations[0].Pack))}
	}

	for _, object := range objects {
		problem := c.problem(object, err)
		key := blamedPath{object: object, path: path}
		if !c.blamed[key] {
			c.blamed[key] = true
			problem.Affected = append(problem.Affected, AffectedPath{Path: path, Snapshot: s.ID})
		}
	}
}
