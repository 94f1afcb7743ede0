package backup

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"coffer/backup/chunk"
	"coffer/backup/pack"
	"coffer/backup/report"
	"coffer/backup/store"
	"coffer/backup/table"
	"coffer/backup/tree"
	"coffer/seal"
	"coffer/upstream"
	"coffer/upstream/retry"
)

// maxTouches is the number of files that a Problem lists.
const maxTouches = 1000

// checker is a running check. It collects problems by object. At the end, it walks the snapshots to
// find the files that need the damaged objects.
type checker struct {
	r       *Repo
	o       *CheckOptions
	started time.Time
	sound   sync.Map // undamaged packs, which a second run skips

	mu       sync.Mutex
	problems map[string]*Problem
	lost     map[string]bool                  // damaged or missing objects
	bad      map[chunk.ID]map[string]struct{} // unreadable chunks, with the packs that contain them
	clean    map[chunk.ID]bool                // directories in which everything is readable
	bytes    atomic.Int64
	packs    atomic.Int64
	all      atomic.Int64
}

// Check verifies the repository as the options say. It reads the storage, not the cache. Damage is in
// the report; an error means that Check could not continue.
func (r *Repo) Check(ctx context.Context, o CheckOptions) (CheckReport, error) {
	if o.Of > 0 && (o.Part < 1 || o.Part > o.Of) {
		return CheckReport{}, fmt.Errorf("checking: part %d of %d", o.Part, o.Of)
	}
	c := newChecker(r, &o)
	defer report.Every(o.Progress, c.progress)()
	ctx = retry.Long(ctx)
	before, _ := r.readRemovals(ctx) // run reads them again, and returns the error
	rep, err := c.run(ctx)
	for try := 1; try < 5 && (err != nil || len(c.problems) > 0); try++ {
		after, _ := r.readRemovals(ctx)
		fresh := slices.ContainsFunc(after, func(x *removal) bool { return !slices.Contains(before, x) })
		if !fresh && !errors.Is(err, ErrNotExist) { // the error means that an index object was deleted
			break
		}
		before = after // a prune may have moved or deleted what this check has missed
		c.restart()
		rep, err = c.run(ctx)
	}
	rep.Bytes = c.bytes.Load()
	for _, name := range slices.Sorted(maps.Keys(c.problems)) {
		rep.Problems = append(rep.Problems, *c.problems[name])
	}
	r.metrics.problems.Add(float64(len(rep.Problems)))
	if err != nil {
		return rep, fmt.Errorf("checking: %w", err)
	}
	return rep, nil
}

func newChecker(r *Repo, o *CheckOptions) *checker {
	c := &checker{r: r, o: o, started: time.Now()}
	c.restart()
	return c
}

// restart forgets all problems.
func (c *checker) restart() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.problems, c.lost = make(map[string]*Problem), make(map[string]bool)
	c.bad, c.clean = make(map[chunk.ID]map[string]struct{}), make(map[chunk.ID]bool)
}

func (c *checker) progress() Progress {
	c.mu.Lock()
	defer c.mu.Unlock()
	return Progress{Phase: "check", Started: c.started, Files: c.packs.Load(), AllFiles: c.all.Load(), Counted: true,
		Uploaded: c.bytes.Load(), Failed: int64(len(c.problems))}
}

func (c *checker) run(ctx context.Context) (rep CheckReport, err error) {
	l, err := c.r.list(ctx)
	if err != nil {
		return rep, err
	}
	if err := c.documents(ctx); err != nil {
		return rep, err
	}
	rep.Snapshots = len(l.counted)
	for _, o := range l.missing {
		rep.Rollbacks = append(rep.Rollbacks, fmt.Sprintf("snapshot %s of %s is missing", pack.Name(o.Name), time.Unix(o.Time, 0).Format(time.DateTime)))
	}
	names, err := c.index(ctx, &rep)
	if err == nil && c.o.ReadData {
		err = c.readPacks(ctx, names)
	}
	if err == nil {
		err = c.findElsewhere(ctx, names)
	}
	if err == nil {
		err = c.r.st.Reindex(ctx)
	}
	if err != nil {
		return rep, err
	}
	rep.Chunks = c.r.st.Chunks()
	for _, s := range l.counted {
		if _, err := c.walk(ctx, s.ID[:8]+":", "", &s.root); err != nil {
			return rep, err
		}
	}
	return rep, nil
}

// documents reads all removals and snapshots from the storage, not from the cache.
func (c *checker) documents(ctx context.Context) error {
	for _, dir := range []string{store.RemovalDir, store.SnapshotDir} {
		names, err := c.r.st.ListNames(ctx, dir)
		if err != nil {
			return err
		}
		for _, n := range names {
			if dir == store.SnapshotDir && c.r.st.Removed(n) {
				continue
			}
			_, _, err := c.r.st.GetDoc(ctx, dir+n.String())
			if ctx.Err() != nil {
				return err
			}
			if err != nil && !errors.Is(err, ErrNotExist) { // if it does not exist, a prune has deleted it meanwhile
				c.problem(dir+n.String(), err)
			}
		}
	}
	return nil
}

// findElsewhere removes chunks from c.bad if an undamaged pack contains them, too.
func (c *checker) findElsewhere(ctx context.Context, names []pack.Name) error {
	if len(c.bad) == 0 {
		return nil
	}
	return c.records(ctx, names, func(rec *pack.Record) error {
		name := store.PackName(rec.Name)
		rec.Each(func(_ int, _ uint32, x pack.Chunk) {
			if in, bad := c.bad[x.ID]; bad {
				if _, here := in[name]; !here && !c.lost[name] {
					delete(c.bad, x.ID)
				}
			}
		})
		return nil
	})
}

func (c *checker) problem(object string, err error) *Problem {
	c.mu.Lock()
	defer c.mu.Unlock()
	if isLost(err) {
		c.lost[object] = true
	}
	p := c.problems[object]
	if p == nil {
		p = &Problem{Object: object, Err: err.Error()}
		c.problems[object] = p
	}
	return p
}

// listed is a pack that the storage lists.
type listed struct {
	size  int64 // of the encrypted pack
	known bool  // an index object describes it
}

// index compares the packs that the storage lists with those in the index. It returns the names of the index objects.
func (c *checker) index(ctx context.Context, rep *CheckReport) ([]pack.Name, error) {
	names, err := c.r.st.ListNames(ctx, store.IndexDir)
	if err != nil {
		return nil, err
	}
	packs := make(map[pack.Name]listed)
	if err := c.r.st.List(ctx, store.PackDir, func(n pack.Name, i upstream.Info) { packs[n] = listed{size: i.Size} }); err != nil {
		return nil, err
	}
	rep.Packs, rep.Unused = len(packs), 0
	defer func() {
		for _, p := range packs {
			if !p.known {
				rep.Unused++
			}
		}
	}()
	c.all.Store(0)
	return names, c.records(ctx, names, func(rec *pack.Record) error {
		p, ok := packs[rec.Name]
		name := store.PackName(rec.Name)
		if c.r.st.Removed(rec.Name) { // a prune deletes it, or has deleted it
			packs[rec.Name] = listed{p.size, true}
			return nil
		}
		switch want := seal.SealedSize(int64(rec.Size)); {
		case !ok:
			c.problem(name, ErrNotExist)
			c.blame(rec, name)
		case p.size != want:
			c.problem(name, fmt.Errorf("%d bytes, want %d: %w", p.size, want, ErrCorrupt))
			c.blame(rec, name)
		}
		if ok && !p.known {
			packs[rec.Name] = listed{p.size, true}
			if c.chosen(rec.Name) {
				c.all.Add(1)
			}
		}
		return nil
	})
}

// records calls fn with the record of each pack in the index objects, perhaps more
// than once.
func (c *checker) records(ctx context.Context, names []pack.Name, fn func(*pack.Record) error) error {
	bad := func(n pack.Name, err error) error {
		c.problem(store.IndexDir+n.String(), err)
		return nil
	}
	var replaced []pack.Name
	defer func() { // an unreadable index object is no problem if a repair has replaced it
		for _, n := range replaced {
			delete(c.problems, store.IndexDir+n.String())
		}
	}()
	return c.r.st.EachIndex(ctx, names, c.r.st.FetchIndex, bad, func(_ pack.Name, x *pack.Index) error {
		replaced = append(replaced, x.Replaces...)
		for _, rec := range x.Records {
			if err := fn(rec); err != nil {
				return err
			}
		}
		return nil
	})
}

// chosen reports whether to read the data of a pack.
func (c *checker) chosen(n pack.Name) bool {
	return c.o.Of == 0 || (int(n[15])|int(n[14])<<8)%c.o.Of == c.o.Part-1
}

// blame marks all chunks of a pack as unreadable.
func (c *checker) blame(rec *pack.Record, object string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	rec.Each(func(_ int, _ uint32, x pack.Chunk) {
		if c.bad[x.ID] == nil {
			c.bad[x.ID] = make(map[string]struct{})
		}
		c.bad[x.ID][object] = struct{}{}
	})
}

// readPacks fetches the packs and verifies every chunk.
func (c *checker) readPacks(ctx context.Context, names []pack.Name) error {
	g, gctx := errgroup.WithContext(ctx)
	g.SetLimit(max(2, c.r.st.Workers()))
	begun := make(map[pack.Name]bool)
	err := c.records(gctx, names, func(rec *pack.Record) error {
		_, sound := c.sound.Load(rec.Name)
		if begun[rec.Name] || sound || !c.chosen(rec.Name) || c.r.st.Removed(rec.Name) {
			return nil
		}
		begun[rec.Name] = true
		g.Go(func() error {
			defer c.packs.Add(1)
			err := c.readPack(gctx, rec)
			if err != nil && gctx.Err() == nil {
				c.problem(store.PackName(rec.Name), err)
				return nil
			}
			if err == nil {
				c.sound.Store(rec.Name, true)
			}
			return err
		})
		return nil
	})
	if gerr := g.Wait(); gerr != nil {
		return gerr
	}
	return err
}

// readPack verifies one pack. If the pack is damaged, readPack looks for the damaged segments.
func (c *checker) readPack(ctx context.Context, rec *pack.Record) error {
	name := store.PackName(rec.Name)
	o, err := c.r.st.OpenPack(ctx, rec.Name, rec.Size)
	if err != nil {
		c.blame(rec, name)
		return err
	}
	body, err := o.NewReader(ctx, 0, -1)
	if err != nil {
		return store.Damaged(name, err)
	}
	whole := c.segments(body, rec)
	if whole == nil {
		whole = c.footer(body, rec)
	}
	body.Close()
	if whole == nil || ctx.Err() != nil {
		return ctx.Err()
	}
	for i, s := range table.Places(rec) {
		one := &pack.Record{Segments: rec.Segments[i : i+1]}
		part, err := o.NewReader(ctx, int64(s.Off), int64(s.Stored))
		if err == nil {
			err = c.segments(part, one)
			part.Close()
		}
		if err != nil {
			c.blame(one, name)
		}
	}
	return store.Damaged(name, whole)
}

// segments reads and verifies the segments of a record.
func (c *checker) segments(body io.Reader, rec *pack.Record) error {
	h := c.r.st.Hasher()
	var r store.SegmentReader
	for i, s := range table.Places(rec) {
		data, err := r.Read(body, 0, s)
		if err != nil {
			return err
		}
		c.bytes.Add(int64(s.Stored))
		for _, x := range rec.Segments[i].Chunks {
			if h.Sum(data[:x.Len]) != x.ID {
				return fmt.Errorf("chunk %s: %w", x.ID, ErrCorrupt)
			}
			data = data[x.Len:]
		}
	}
	return nil
}

// footer checks that the pack ends with the same record as in the index.
func (c *checker) footer(body io.Reader, rec *pack.Record) error {
	rest, err := io.ReadAll(body)
	if err == nil && !bytes.HasSuffix(rest, rec.End()) {
		err = fmt.Errorf("footer and index differ: %w", ErrCorrupt)
	}
	return err
}

// walk searches a directory for files that need damaged chunks. clean is true if there are none.
func (c *checker) walk(ctx context.Context, snap, name string, e *tree.Entry) (clean bool, err error) {
	if err := ctx.Err(); err != nil {
		return false, err
	}
	if e.Flags&tree.Missing != 0 || c.clean[e.Subtree] {
		return true, nil
	}
	if object, bad := c.spoilt(e.Subtree); bad {
		c.touch(object, store.ErrNoChunk, snap+"/"+name)
		return false, nil
	}
	entries, err := c.r.st.StoredDir(ctx, e.Subtree)
	if err != nil {
		if ctx.Err() != nil {
			return false, err
		}
		c.touch(c.objectOf(e.Subtree), err, snap+"/"+name)
		return false, nil
	}
	clean = true
	for i := range entries {
		child := &entries[i]
		p := tree.Join(name, child.Name)
		ok := true
		switch child.Type {
		case tree.Dir:
			ok, err = c.walk(ctx, snap, p, child)
		case tree.File:
			ok, err = c.file(ctx, snap+"/"+p, child)
		}
		if err != nil {
			return false, err
		}
		clean = clean && ok
	}
	if clean {
		c.clean[e.Subtree] = true
	}
	return clean, nil
}

func (c *checker) file(ctx context.Context, name string, e *tree.Entry) (clean bool, err error) {
	ids, err := c.r.st.FileIDs(ctx, e)
	if err != nil {
		if ctx.Err() != nil {
			return false, err
		}
		c.touch(c.objectOf(e.Content[0]), err, name)
		return false, nil
	}
	clean = true
	for _, id := range ids {
		if object, bad := c.spoilt(id); bad {
			c.touch(object, store.ErrNoChunk, name)
			clean = false
		} else if _, ok := c.r.st.Lookup(id); !ok {
			c.touch(store.IndexDir, c.r.st.Missing(id), name)
			clean = false
		} else if !c.r.st.HasAll([]chunk.ID{id}) { // only in removed packs, which may be damaged
			_, err := c.r.st.Chunk(ctx, id, true)
			if err != nil && !isLost(err) {
				return false, err
			}
			if err != nil {
				object := c.objectOf(id)
				c.bad[id] = map[string]struct{}{object: {}}
				c.touch(object, err, name)
				clean = false
			}
		}
	}
	return clean, nil
}

// spoilt reports whether a chunk is unreadable in all packs. It also returns the name of one of these packs.
func (c *checker) spoilt(id chunk.ID) (object string, bad bool) {
	for object := range c.bad[id] {
		return object, true
	}
	return "", false
}

// objectOf returns the name of the pack that contains a chunk. If no pack is known, it names the
// index.
func (c *checker) objectOf(id chunk.ID) string {
	if loc, ok := c.r.st.Lookup(id); ok {
		return store.PackName(loc.Name)
	}
	return store.IndexDir
}

func (c *checker) touch(object string, err error, name string) {
	p := c.problem(object, err)
	if n := len(p.Touches); n < maxTouches && (n == 0 || p.Touches[n-1] != name) {
		p.Touches = append(p.Touches, name)
	}
}
