package scan

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"go.uber.org/zap"

	"coffer/backup/internal/chunk"
	"coffer/backup/osfs"
	"coffer/backup/report"
	"coffer/backup/tree"
)

// A long run publishes its progress as checkpoints. For each checkpoint, reading pauses, and incomplete directories are
// stored with the entries that are known so far.
//
// A checkpoint locks run.gate, and waits until the workers are idle. The scanner and the readers take a read lock for
// each short step that changes what a checkpoint reads:
//
//   - The scanner opens a directory, notes an owner, stores an empty directory, or advances to the next entry.
//   - A reader begins a file, passes chunks to the workers, or ends a task.
//
// They fill in an entry without the lock, because a checkpoint ignores it until the scanner has passed it and it is not
// busy. No step waits for the source, so a checkpoint can begin although a network disk does not answer. No step calls
// another step, and workers never take the lock: both would deadlock with a checkpoint.

const (
	checkpointEvery = 30 * time.Minute
	lookForChanges  = time.Minute
	maxChanged      = 100_000 // number of changed paths that a run remembers; the next run finds the other changes
)

// opened adds a directory to the incomplete ones, and so shows it to checkpoints.
func (r *run) opened(d *dirNode) {
	r.gate.RLock()
	defer r.gate.RUnlock()
	r.mu.Lock()
	defer r.mu.Unlock()
	if d.parent == nil {
		r.top = d
	}
	r.unfinished[d] = struct{}{}
}

// closed removes a directory from the incomplete ones.
func (r *run) closed(d *dirNode) {
	r.mu.Lock()
	defer r.mu.Unlock()
	delete(r.unfinished, d)
}

// checkpoints publishes checkpoints until end is called. Another goroutine saves small files that
// have changed, because a checkpoint first waits until all packs are sent, which can take minutes.
func (r *run) checkpoints() (end func()) {
	if r.options.Checkpoint == nil {
		return func() {}
	}
	quit := make(chan struct{})
	var work sync.WaitGroup
	loop := func(every time.Duration, stop <-chan struct{}, save func() error) {
		tick := time.NewTicker(every)
		defer tick.Stop()
		for {
			select {
			case <-quit:
				return
			case <-r.ctx.Done():
				return
			case <-stop:
				r.warn(r.saveChanged())
				r.writer.Fail(cmp.Or(r.checkpoint(), report.ErrStopped))
				return
			case <-tick.C:
				r.warn(save())
			}
		}
	}
	every := cmp.Or(r.options.Every, checkpointEvery)
	work.Go(func() { loop(every, r.options.Stop, r.checkpoint) })
	work.Go(func() { loop(min(every, lookForChanges), nil, r.saveChanged) })
	return func() { close(quit); work.Wait() }
}

func (r *run) warn(err error) {
	if err != nil && r.ctx.Err() == nil {
		r.options.Log.Warn("a checkpoint could not be written: the backup goes on", zap.Error(err))
	}
}

// changes are the paths that changed since the run began.
type changes struct {
	sync.Mutex                     // held while a checkpoint is published
	all        map[string]struct{} // all these paths; each checkpoint and the result read them again
	waiting    map[string]struct{} // paths that saveChanged has not examined yet
	saved      []string            // paths that saveChanged has stored since the current checkpoint began
	last       *Result             // the last checkpoint; nil: none
}

// noteChanges adds the paths that changed since the last call. The caller holds the lock of r.changes.
func (r *run) noteChanges() {
	if r.options.Changed == nil {
		return
	}
	for _, p := range r.options.Changed() {
		if len(r.changes.all) < maxChanged {
			r.changes.all[p], r.changes.waiting[p] = struct{}{}, struct{}{}
		}
	}
}

// checkpoint publishes what the run has stored so far.
func (r *run) checkpoint() error {
	c := &r.changes
	c.Lock()
	c.saved = nil
	c.Unlock()
	res, err := r.draft()
	if err != nil {
		return err
	}
	c.Lock()
	r.noteChanges()
	all := slices.Collect(maps.Keys(c.all))
	c.Unlock()
	if err := r.refresh(r.ctx, res, all); err != nil { // may take long, so saveChanged may run meanwhile
		return err
	}
	c.Lock()
	defer c.Unlock()
	if err := r.refresh(r.ctx, res, c.saved); err != nil {
		return err
	}
	return r.publish(res)
}

// publish publishes a checkpoint. The caller holds the lock of r.changes.
func (r *run) publish(res *Result) error {
	if err := r.options.Checkpoint(r.ctx, res); err != nil {
		return err
	}
	r.changes.last = res
	return nil
}

// saveChanged publishes small files that changed, without waiting for the run to reach them. All other files are as in
// the last checkpoint. Before the first checkpoint, they are as in the last backup.
func (r *run) saveChanged() error {
	c := &r.changes
	c.Lock()
	defer c.Unlock()
	r.noteChanges()
	paths := c.smallFiles(r.ctx)
	if len(paths) == 0 {
		return nil
	}
	res := Result{run: r, Incomplete: true, Partial: true}
	switch {
	case c.last != nil:
		res = *c.last
	case r.options.Parent != nil:
		res.Root = *r.options.Parent
	}
	if err := r.refresh(r.ctx, &res, paths); err != nil {
		return err
	}
	c.saved = append(c.saved, paths...)
	return r.publish(&res)
}

// smallFileBytes is how much a slow line sends in about a minute.
const smallFileBytes = 8 << 20

// smallFiles returns changed files that are small, such as letters. It returns the smallest files first, and only as many
// as a slow line can send in a minute. The next full checkpoint saves large files and directories.
func (c *changes) smallFiles(ctx context.Context) (paths []string) {
	sizes := make(map[string]int64, len(c.waiting))
	for p := range c.waiting {
		e, err := withTimeout(ctx, p, func() (tree.Entry, error) { return osfs.Stat(p) }) // a deleted file has size 0
		if err == nil && (e.Type == tree.Dir || e.Size > smallFileBytes) {
			delete(c.waiting, p)
			continue
		}
		sizes[p] = e.Size
	}
	order := slices.SortedFunc(maps.Keys(sizes), func(a, b string) int { return cmp.Or(cmp.Compare(sizes[a], sizes[b]), cmp.Compare(a, b)) })
	var sum int64
	for _, p := range order {
		if sum += sizes[p]; sum > smallFileBytes {
			break
		}
		delete(c.waiting, p)
		paths = append(paths, p)
	}
	return paths
}

// refresh stores the current state of paths, and updates res with it.
func (r *run) refresh(ctx context.Context, res *Result, paths []string) error {
	if len(paths) == 0 {
		return nil
	}
	o := *r.options
	o.Parent, o.Touched = &res.Root, paths
	if res.Root.Type == 0 { // a first backup without a checkpoint
		o.Parent = nil
	}
	o.Trees, o.Checkpoint, o.Changed, o.Stop, o.Progress = "", nil, nil, nil, nil
	o.Reread = nil
	o.outer = r
	now, err := Run(ctx, r.store, o)
	defer now.Abort()
	if err != nil {
		return err
	}
	users, groups := maps.Clone(now.Users), maps.Clone(now.Groups)
	maps.Copy(users, res.Users)
	maps.Copy(groups, res.Groups)
	res.Root, res.Single, res.Users, res.Groups = now.Root, now.Single, users, groups
	res.Partial = res.Partial || now.Partial
	res.Report.AddErrors(&now.Report)
	return nil
}

// draft stores the part of the source that the run has seen so far. All chunks of the Result are durable and in the
// index.
func (r *run) draft() (*Result, error) {
	r.gate.Lock()
	defer r.gate.Unlock()
	if err := context.Cause(r.ctx); err != nil {
		return nil, err
	}
	res := &Result{run: r, Incomplete: true, Partial: true}
	for _, x := range r.readers {
		if err := x.chunker.flush(); err != nil {
			return nil, err
		}
	}
	if err := r.writer.Drain(); err != nil {
		return nil, err
	}
	for _, x := range r.readers {
		if x.reading != nil {
			lists, err := tree.Lists(x.reading.ids(), r.storeNode)
			if err != nil {
				return nil, err
			}
			res.Beside = append(res.Beside, lists...)
		}
	}
	open := make(map[*dirNode]map[int]*dirNode)
	for d := range r.unfinished {
		if d.parent != nil {
			if open[d.parent] == nil {
				open[d.parent] = make(map[int]*dirNode)
			}
			open[d.parent][d.slot] = d
		}
	}
	if r.top == nil {
		return nil, errors.New("the source was not opened yet")
	}
	root, err := r.draftDir(r.top, open)
	if err != nil {
		return nil, err
	}
	if err := r.writer.Flush(); err != nil {
		return nil, err
	}
	res.Root, res.Single = root, r.top.only != ""
	res.Users, res.Groups = r.ownerNames()
	res.Report = r.log.Report(r.statistics())
	return res, nil
}

// draftDir stores a directory with the entries that are complete. All other entries are as in the last backup.
func (r *run) draftDir(d *dirNode, open map[*dirNode]map[int]*dirNode) (tree.Entry, error) {
	self := *d.self()
	if _, busy := r.unfinished[d]; !busy { // only possible for the top
		return self, nil
	}
	entries := make([]tree.Entry, 0, len(d.names))
	for slot, name := range d.names {
		if child := open[d][slot]; child != nil {
			e, err := r.draftDir(child, open)
			if err != nil {
				return self, err
			}
			entries = append(entries, e)
			continue
		}
		if slot < d.reached && !d.busy[slot] {
			if d.entries[slot].Type != 0 {
				entries = append(entries, d.entries[slot])
			}
			continue
		}
		if old := find(d.previous, name); old != nil {
			entries = append(entries, *old)
		}
	}
	err := r.encode(d, &self, entries)
	return self, err
}

// find returns the entry with a name, or nil. entries are in the order of their names.
func find(entries []tree.Entry, name string) *tree.Entry {
	if i, ok := slices.BinarySearchFunc(entries, name, func(e tree.Entry, name string) int { return strings.Compare(e.Name, name) }); ok {
		return &entries[i]
	}
	return nil
}

// storeNode stores a node of a directory, and caches it for the next run.
func (r *run) storeNode(node []byte) (chunk.ID, error) {
	id := r.store.Sum(node)
	if err := r.writer.Tree(id, node); err != nil {
		return id, err
	}
	r.cacheNode(id, node)
	return id, nil
}
