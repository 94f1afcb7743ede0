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
func (n *run) opened(d *dirNode) {
	n.gate.RLock()
	defer n.gate.RUnlock()
	n.mu.Lock()
	defer n.mu.Unlock()
	if d.parent == nil {
		n.top = d
	}
	n.unfinished[d] = struct{}{}
}

// closed removes a directory from the incomplete ones.
func (n *run) closed(d *dirNode) {
	n.mu.Lock()
	defer n.mu.Unlock()
	delete(n.unfinished, d)
}

// checkpoints publishes checkpoints until end is called. Another goroutine saves small files that
// have changed, because a checkpoint first waits until all packs are sent, which can take minutes.
func (n *run) checkpoints() (end func()) {
	if n.o.Checkpoint == nil {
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
			case <-n.ctx.Done():
				return
			case <-stop:
				n.warn(n.saveChanged())
				n.w.Fail(cmp.Or(n.checkpoint(), report.ErrStopped))
				return
			case <-tick.C:
				n.warn(save())
			}
		}
	}
	every := cmp.Or(n.o.Every, checkpointEvery)
	work.Go(func() { loop(every, n.o.Stop, n.checkpoint) })
	work.Go(func() { loop(min(every, lookForChanges), nil, n.saveChanged) })
	return func() { close(quit); work.Wait() }
}

func (n *run) warn(err error) {
	if err != nil && n.ctx.Err() == nil {
		n.o.Log.Warn("a checkpoint could not be written: the backup goes on", zap.Error(err))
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

// note adds the paths that changed since the last call. The caller holds the lock of n.changes.
func (n *run) note() {
	if n.o.Changed == nil {
		return
	}
	for _, p := range n.o.Changed() {
		if len(n.changes.all) < maxChanged {
			n.changes.all[p], n.changes.waiting[p] = struct{}{}, struct{}{}
		}
	}
}

// checkpoint publishes what the run has stored so far.
func (n *run) checkpoint() error {
	c := &n.changes
	c.Lock()
	c.saved = nil
	c.Unlock()
	r, err := n.draft()
	if err != nil {
		return err
	}
	c.Lock()
	n.note()
	all := slices.Collect(maps.Keys(c.all))
	c.Unlock()
	if err := n.refresh(n.ctx, r, all); err != nil { // may take long, so saveChanged may run meanwhile
		return err
	}
	c.Lock()
	defer c.Unlock()
	if err := n.refresh(n.ctx, r, c.saved); err != nil {
		return err
	}
	return n.publish(r)
}

// publish publishes a checkpoint. The caller holds the lock of n.changes.
func (n *run) publish(r *Result) error {
	if err := n.o.Checkpoint(n.ctx, r); err != nil {
		return err
	}
	n.changes.last = r
	return nil
}

// saveChanged publishes small files that changed, without waiting for the run to reach them. All other files are as in
// the last checkpoint. Before the first checkpoint, they are as in the last backup.
func (n *run) saveChanged() error {
	c := &n.changes
	c.Lock()
	defer c.Unlock()
	n.note()
	letters := c.letters(n.ctx)
	if len(letters) == 0 {
		return nil
	}
	r := Result{run: n, Incomplete: true, Partial: true}
	switch {
	case c.last != nil:
		r = *c.last
	case n.o.Parent != nil:
		r.Root = *n.o.Parent
	}
	if err := n.refresh(n.ctx, &r, letters); err != nil {
		return err
	}
	c.saved = append(c.saved, letters...)
	return n.publish(&r)
}

// letterBytes is how much a slow line sends in about a minute.
const letterBytes = 8 << 20

// letters returns changed files that are small, such as letters. It returns the smallest files first, and only as many
// as a slow line can send in a minute. The next full checkpoint saves large files and directories.
func (c *changes) letters(ctx context.Context) (paths []string) {
	sizes := make(map[string]int64, len(c.waiting))
	for p := range c.waiting {
		e, err := answer(ctx, p, func() (tree.Entry, error) { return osfs.Stat(p) }) // a deleted file has size 0
		if err == nil && (e.Type == tree.Dir || e.Size > letterBytes) {
			delete(c.waiting, p)
			continue
		}
		sizes[p] = e.Size
	}
	order := slices.SortedFunc(maps.Keys(sizes), func(a, b string) int { return cmp.Or(cmp.Compare(sizes[a], sizes[b]), cmp.Compare(a, b)) })
	var sum int64
	for _, p := range order {
		if sum += sizes[p]; sum > letterBytes {
			break
		}
		delete(c.waiting, p)
		paths = append(paths, p)
	}
	return paths
}

// refresh stores the current state of paths, and updates r with it.
func (n *run) refresh(ctx context.Context, r *Result, paths []string) error {
	if len(paths) == 0 {
		return nil
	}
	o := *n.o
	o.Parent, o.Touched = &r.Root, paths
	if r.Root.Type == 0 { // a first backup without a checkpoint
		o.Parent = nil
	}
	o.Trees, o.Checkpoint, o.Changed, o.Stop, o.Progress = "", nil, nil, nil, nil
	o.Reread = nil
	o.outer = n
	now, err := Run(ctx, n.st, o)
	defer now.Abort()
	if err != nil {
		return err
	}
	users, groups := maps.Clone(now.Users), maps.Clone(now.Groups)
	maps.Copy(users, r.Users)
	maps.Copy(groups, r.Groups)
	r.Root, r.Single, r.Users, r.Groups = now.Root, now.Single, users, groups
	r.Partial = r.Partial || now.Partial
	r.Report.AddErrors(&now.Report)
	return nil
}

// draft stores the part of the source that the run has seen so far. All chunks of the Result are durable and in the
// index.
func (n *run) draft() (*Result, error) {
	n.gate.Lock()
	defer n.gate.Unlock()
	if err := context.Cause(n.ctx); err != nil {
		return nil, err
	}
	r := &Result{run: n, Incomplete: true, Partial: true}
	for _, x := range n.readers {
		if err := x.chunker.flush(); err != nil {
			return nil, err
		}
	}
	if err := n.w.Drain(); err != nil {
		return nil, err
	}
	for _, x := range n.readers {
		if x.at != nil {
			lists, err := tree.Lists(x.at.ids(), n.storeNode)
			if err != nil {
				return nil, err
			}
			r.Beside = append(r.Beside, lists...)
		}
	}
	open := make(map[*dirNode]map[int]*dirNode)
	for d := range n.unfinished {
		if d.parent != nil {
			if open[d.parent] == nil {
				open[d.parent] = make(map[int]*dirNode)
			}
			open[d.parent][d.slot] = d
		}
	}
	if n.top == nil {
		return nil, errors.New("the source was not opened yet")
	}
	root, err := n.draftDir(n.top, open)
	if err != nil {
		return nil, err
	}
	if err := n.w.Flush(); err != nil {
		return nil, err
	}
	r.Root, r.Single = root, n.top.only != ""
	r.Users, r.Groups = n.ownerNames()
	r.Report = n.log.Report(n.statistics())
	return r, nil
}

// draftDir stores a directory with the entries that are complete. All other entries are as in the last backup.
func (n *run) draftDir(d *dirNode, open map[*dirNode]map[int]*dirNode) (tree.Entry, error) {
	self := *d.self()
	if _, busy := n.unfinished[d]; !busy { // only possible for the top
		return self, nil
	}
	entries := make([]tree.Entry, 0, len(d.names))
	for slot, name := range d.names {
		if child := open[d][slot]; child != nil {
			e, err := n.draftDir(child, open)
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
	err := n.encode(d, &self, entries)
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
func (n *run) storeNode(node []byte) (chunk.ID, error) {
	id := n.st.Sum(node)
	if err := n.w.Tree(id, node); err != nil {
		return id, err
	}
	n.cacheNode(id, node)
	return id, nil
}
