package maintenance

import (
	"bytes"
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

// CheckOptions say how thorough a check is. By default, Check opens all snapshots, directories and
// index objects, and looks for missing packs, but does not read the data of files.
type CheckOptions struct {
	ReadData bool // read and verify every pack
	Part     Part // with ReadData: the packs to read
	Progress func(report.Progress)
}

// Part selects packs by the last four bytes of their names, which are random. It contains Width values from From on,
// and wraps around. So a part contains about Width / [WholeWidth] of the data. A Width of 0 selects all packs.
type Part struct {
	From  uint32 `json:"from"`
	Width uint32 `json:"width"`
}

// WholeWidth is the sum of the widths of parts that together select each pack once.
const WholeWidth = 1 << 32

// End returns the From of the next part.
func (p Part) End() uint32 { return p.From + p.Width }

// Covers reports whether p selects each pack that other selects.
func (p Part) Covers(other Part) bool {
	if p.Width == 0 {
		return true
	}
	return other.Width != 0 && uint64(other.From-p.From)+uint64(other.Width) <= uint64(p.Width)
}

// Selects reports whether the part contains a value.
func (p Part) Selects(value uint32) bool { return p.Covers(Part{From: value, Width: 1}) }

func (p Part) selects(n pack.Name) bool { return p.Selects(binary.BigEndian.Uint32(n[len(n)-4:])) }

// CheckReport is the result of a check.
type CheckReport struct {
	Snapshots int             `json:"snapshots"`
	Packs     int             `json:"packs"`
	Chunks    int             `json:"chunks"`
	Bytes     int64           `json:"bytes"`     // bytes read from the target
	Unused    int             `json:"unused"`    // packs that no index object describes, for example of killed runs
	Problems  []ObjectProblem `json:"problems"`  //
	Rollbacks []string        `json:"rollbacks"` // snapshots that this machine has seen and that are missing
}

// checker is one attempt of a check. It collects the damaged objects. Then it walks the snapshots to find the files
// that cannot be restored.
type checker struct {
	*survey
	*checkProgress
	bad     sync.Map           // has the key [2]int{pack, segment} for each unreadable segment of the table
	clean   map[chunk.ID]bool  // directories in which everything is readable
	walked  map[walkedDir]bool // all other directories
	lists   map[chunk.ID]bool  // true for the lists of ids whose chunks are all readable
	touched map[[2]string]bool // object and path of each element of Touches
}

type walkedDir struct {
	id   chunk.ID
	path string
}

// checkProgress is the progress of a check, over all its attempts.
type checkProgress struct {
	options                 CheckOptions
	started                 time.Time
	sound                   sync.Map // has the name of each pack that was read and is undamaged
	bytes, done, all, wrong atomic.Int64
}

func (x *checkProgress) progress() report.Progress {
	return report.Progress{Phase: "check", Started: x.started, Files: x.done.Load(), AllFiles: x.all.Load(), Counted: true,
		Uploaded: x.bytes.Load(), Failed: x.wrong.Load()}
}

func (m *Maintainer) newChecker(x *checkProgress) *checker {
	return &checker{
		// The index does not come from the cache, which would hide damage.
		survey:        m.newSurvey(m.storage.FetchIndex),
		checkProgress: x,
		clean:         make(map[chunk.ID]bool),
		walked:        make(map[walkedDir]bool),
		lists:         make(map[chunk.ID]bool),
		touched:       make(map[[2]string]bool),
	}
}

// Check verifies the repository as the options say. It reads the backend, not the cache. Damage is in
// the report; an error means that Check could not continue.
func (m *Maintainer) Check(ctx context.Context, o CheckOptions) (rep CheckReport, err error) {
	x := &checkProgress{options: o, started: time.Now()}
	defer report.Every(o.Progress, x.progress)()
	defer m.storage.DropSegments()
	ctx = upstream.LongTask(ctx)
	before, _ := m.catalog.ReadTombstones(ctx) // run reads them again, and returns the error
	for range 5 {
		c := m.newChecker(x)
		rep, err = c.run(ctx)

		// Damage in the cache says nothing about the target. The next attempt gets a new table.
		if c.table.Broken() {
			rep = CheckReport{Bytes: rep.Bytes}
			err = errors.Join(table.ErrDamaged, err)
			continue
		}
		if err == nil && len(rep.Problems) == 0 {
			break
		}

		after, rerr := m.catalog.ReadTombstones(ctx)
		if rerr != nil && !errors.Is(rerr, snapshot.ErrBadTombstone) { // an unplugged disk is not damaged
			return CheckReport{Bytes: rep.Bytes}, fmt.Errorf("checking: %w", rerr)
		}
		// Try again if a prune has written a tombstone or deleted an index object meanwhile.
		if !slices.ContainsFunc(after, func(x *snapshot.Tombstone) bool { return !slices.Contains(before, x) }) && !errors.Is(err, report.ErrNotExist) {
			break
		}
		before = after
	}
	m.problems.Add(float64(len(rep.Problems)))
	if err != nil {
		return rep, fmt.Errorf("checking: %w", err)
	}
	return rep, nil
}

func (c *checker) run(ctx context.Context) (rep CheckReport, err error) {
	defer func() {
		rep.Bytes, rep.Problems = c.bytes.Load(), c.report(nil)
	}()
	l, err := c.repo.catalog.Listing(ctx)
	if err != nil {
		return rep, err
	}
	for _, o := range l.Missing {
		rep.Rollbacks = append(rep.Rollbacks, fmt.Sprintf("snapshot %s of %s is missing", o.Name, time.Unix(o.Time, 0).Format(time.DateTime)))
	}
	documents := func(ctx context.Context) error {
		return c.repo.badDocuments(ctx, func(dir string, n pack.Name, err error) error {
			c.problem(dir+n.String(), err)
			return nil
		})
	}
	for _, step := range []func(context.Context) error{documents, c.build, c.readPacks} {
		if err := step(ctx); err != nil {
			return rep, err
		}
	}
	for _, x := range l.Damaged {
		c.problem(store.SnapshotDir+x.Name.String(), x.Err)
	}
	rep.Snapshots, rep.Packs, rep.Chunks = len(l.Counted), len(c.packs), c.table.Len()
	for n := range c.packs {
		if _, known := c.table.Number(n); !known {
			rep.Unused++
		}
	}
	slices.SortFunc(l.Counted, func(a, b *snapshot.Snapshot) int { return snapshot.OldestFirst(b, a) })
	for some := range slices.Chunk(l.Counted, store.Fetchers) {
		c.prefetch(ctx, snapshot.Roots(some))
		for _, s := range some {
			c.dir(ctx, s, s.TopDir(), &s.Root)
			c.file(ctx, s, s.TopDir(), s.HalfRead())
		}
	}
	return rep, ctx.Err()
}

// badDocuments reads all tombstones and snapshots from the backend, not from the cache. It calls fn for those that do not
// open.
func (m *Maintainer) badDocuments(ctx context.Context, fn func(dir string, n pack.Name, err error) error) error {
	for _, dir := range []string{store.TombstoneDir, store.SnapshotDir} {
		names, err := m.storage.ListNames(ctx, dir)
		if err != nil {
			return err
		}
		names = slices.DeleteFunc(names, m.storage.Removed)

		errs := make([]error, len(names))
		var g errgroup.Group
		g.SetLimit(store.Fetchers)
		for i, n := range names {
			g.Go(func() error {
				_, _, errs[i] = m.storage.GetDoc(ctx, dir+n.String())
				return ctx.Err()
			})
		}
		if err := g.Wait(); err != nil {
			return err
		}

		for i, n := range names {
			err := errs[i]
			if err == nil || errors.Is(err, report.ErrNotExist) { // if it does not exist, a prune has deleted it meanwhile
				continue
			}
			if err := errors.Join(ctx.Err(), fn(dir, n, err)); err != nil {
				return err
			}
		}
	}
	return nil
}

// chosen reports whether to read the data of pack n of the table.
func (c *checker) chosen(n int) bool {
	name := c.table.Name(n)
	_, sound := c.sound.Load(name)
	return c.table.State(n) == table.Valid && !sound && c.options.Part.selects(name)
}

// readPacks fetches the chosen packs and verifies every chunk, if the options ask for it.
func (c *checker) readPacks(ctx context.Context) error {
	if !c.options.ReadData {
		return nil
	}
	c.all.Store(c.done.Load())
	for n := range c.table.Packs() {
		if c.chosen(n) {
			c.all.Add(1)
		}
	}
	var g errgroup.Group
	g.SetLimit(max(2, c.repo.storage.Workers()))
	err := c.eachManifest(ctx, func(n int, rec *pack.Manifest) error {
		if c.chosen(n) {
			g.Go(func() error { return c.readPack(ctx, n, rec) })
		}
		return ctx.Err()
	})
	return errors.Join(err, g.Wait())
}

// readPack verifies pack n of the table. If the pack is damaged, readPack looks for the damaged segments.
func (c *checker) readPack(ctx context.Context, n int, rec *pack.Manifest) error {
	defer c.done.Add(1)
	err := c.verify(ctx, rec, rec.Segments, 0, int64(rec.Size))
	if err == nil {
		c.sound.Store(rec.Name, true)
	}
	if err == nil || ctx.Err() != nil {
		return ctx.Err()
	}
	c.wrong.Add(1)
	c.packProblem(rec.Name, store.Damaged(store.PackName(rec.Name), err))
	for i, s := range table.SegmentInfos(rec) {
		if c.verify(ctx, rec, rec.Segments[i:i+1], int64(s.Off), int64(s.Off+s.Stored)) != nil {
			c.bad.Store([2]int{n, i}, true)
		}
	}
	return ctx.Err()
}

// verify reads a pack from off up to end, and verifies the segments that begin at off. If the range includes the
// footer, it must be the record of the index.
func (c *checker) verify(ctx context.Context, rec *pack.Manifest, segments []pack.Segment, off, end int64) error {
	body, err := c.repo.storage.OpenRange(ctx, rec.Name, rec.Size, off, end)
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
			if c.repo.storage.Sum(data[:x.Len]) != x.ID {
				return fmt.Errorf("chunk %s: %w", x.ID, report.ErrCorrupt)
			}
			data = data[x.Len:]
		}
	}
	if end < int64(rec.Size) {
		return nil
	}
	rest, err := io.ReadAll(body)
	if err == nil && !bytes.HasSuffix(rest, rec.End()) {
		err = fmt.Errorf("footer and index differ: %w", report.ErrCorrupt)
	}
	return err
}

// dir reports whether everything in a directory of s can be restored. It names the paths that cannot.
func (c *checker) dir(ctx context.Context, s *snapshot.Snapshot, path string, e *tree.Entry) (clean bool) {
	if e.Flags&tree.Missing != 0 || c.clean[e.Subtree] || ctx.Err() != nil {
		return true
	}
	if c.walked[walkedDir{e.Subtree, path}] {
		return false
	}
	entries, err := store.ReadDir(e.Subtree, func(id chunk.ID) ([]tree.Entry, []tree.Branch, error) {
		node, err := c.fetch(ctx, s, path, id)
		if err != nil {
			return nil, nil, err
		}
		entries, branch, err := store.Decode(id, node, nil)
		c.prefetch(ctx, store.Leaves(branch))
		return entries, branch, err
	})
	clean = c.parsed(s, path, e.Subtree, err)
	c.prefetch(ctx, store.Subtrees(entries))
	for i := range entries {
		switch child := &entries[i]; child.Type {
		case tree.Dir:
			clean = c.dir(ctx, s, tree.Join(path, child.Name), child) && clean
		case tree.File:
			clean = c.file(ctx, s, tree.Join(path, child.Name), child) && clean
		}
	}
	if clean {
		c.clean[e.Subtree] = true
	} else {
		c.walked[walkedDir{e.Subtree, path}] = true
	}
	return clean
}

// prefetch fetches the nodes that the walk has not seen yet.
func (c *checker) prefetch(ctx context.Context, nodes []chunk.ID) {
	c.repo.storage.PrefetchStored(ctx, slices.DeleteFunc(nodes, func(id chunk.ID) bool { return c.clean[id] }))
}

// file is like dir, for a file.
func (c *checker) file(ctx context.Context, s *snapshot.Snapshot, path string, e *tree.Entry) (clean bool) {
	if e.Flags&tree.Indirect == 0 {
		return c.content(ctx, s, path, e)
	}

	c.prefetch(ctx, slices.DeleteFunc(slices.Clone(e.Content), func(id chunk.ID) bool { return c.lists[id] }))
	clean = true
	for i, id := range e.Content {
		if !c.lists[id] {
			c.lists[id] = c.content(ctx, s, path, e.List(i))
		}
		clean = clean && c.lists[id]
	}
	return clean
}

// content is like file, but examines all chunks, even if another version has them, too.
func (c *checker) content(ctx context.Context, s *snapshot.Snapshot, path string, e *tree.Entry) (clean bool) {
	ids, err := e.ChunkIDs(func(id chunk.ID) ([]byte, error) { return c.fetch(ctx, s, path, id) })
	clean = err == nil || c.parsed(s, path, e.Content[0], err)
	for _, id := range ids {
		clean = c.readable(ctx, s, path, id) && clean
	}
	return clean
}

// parsed reports whether err is nil. Otherwise, it names the path, unless fetch has done so.
func (c *checker) parsed(s *snapshot.Snapshot, path string, id chunk.ID, err error) bool {
	if err != nil && !errors.Is(err, snapshot.ErrSkip) {
		c.blame(s, path, id, err)
	}
	return err == nil
}

// fetch reads a chunk from the backend. If it cannot, it names the path and returns ErrSkip.
func (c *checker) fetch(ctx context.Context, s *snapshot.Snapshot, path string, id chunk.ID) ([]byte, error) {
	if !c.readable(ctx, s, path, id) {
		return nil, snapshot.ErrSkip
	}
	data, err := c.repo.storage.Chunk(ctx, id, true)
	if !c.parsed(s, path, id, err) {
		return nil, snapshot.ErrSkip
	}
	return data, nil
}

// readable reports whether a chunk is in a segment that is not known to be damaged. Otherwise, it names the path.
func (c *checker) readable(ctx context.Context, s *snapshot.Snapshot, path string, id chunk.ID) bool {
	err := report.ErrNotExist
	for _, l := range c.table.All(id) {
		if _, bad := c.bad.Load([2]int{l.Pack, l.Segment}); bad || c.table.State(l.Pack) == table.Lost {
			continue
		}
		if c.table.State(l.Pack) == table.Valid {
			return true
		}
		if _, err = c.repo.storage.Chunk(ctx, id, true); err == nil { // readPacks skips removed packs, which may be damaged
			return true
		}
		c.bad.Store([2]int{l.Pack, l.Segment}, true)
	}
	c.blame(s, path, id, err)
	return false
}

// blame records that a path of s cannot be restored because of a chunk. It blames the packs that contain the chunk, but
// a removed pack only if there is no other.
func (c *checker) blame(s *snapshot.Snapshot, path string, id chunk.ID, err error) {
	var objects []string
	all := c.table.All(id)
	for _, l := range all {
		if name := c.table.Name(l.Pack); !c.repo.storage.Removed(name) {
			objects = append(objects, store.PackName(name))
		}
	}
	if len(all) == 0 {
		objects, err = []string{store.IndexDir}, c.repo.storage.Missing(id)
	} else if len(objects) == 0 {
		objects = []string{store.PackName(c.table.Name(all[0].Pack))}
	}
	for _, object := range objects {
		if p := c.problem(object, err); !c.touched[[2]string{object, path}] {
			c.touched[[2]string{object, path}] = true
			p.Touches = append(p.Touches, s.ID[:8]+":"+path)
		}
	}
}
