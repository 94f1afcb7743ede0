package scan

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"path"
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
//   - A reader starts a file, passes chunks to the workers, or ends a task.
//
// They fill in an entry without the lock, because a checkpoint ignores it until the scanner has passed it and it is not
// busy. No step waits for the source, so a checkpoint can start even if a network disk is unresponsive. No step calls
// another step, and workers never take the lock: both would deadlock with a checkpoint.

const (
	checkpointInterval = 30 * time.Minute
	firstCheckpoint    = time.Minute // see Options.FirstBackup
	changePollInterval = time.Minute
	maxChanged         = 100_000 // number of changed paths that a run remembers; the next run finds the other changes
)

// addUnfinished registers a directory as in progress, which makes it visible to checkpoints.
func (r *run) addUnfinished(d *dirNode) {
	r.gate.RLock()
	defer r.gate.RUnlock()
	r.mu.Lock()
	defer r.mu.Unlock()

	if d.parent == nil {
		r.top = d
	}
	r.unfinished[d] = struct{}{}
}

func (r *run) removeUnfinished(d *dirNode) {
	r.mu.Lock()
	defer r.mu.Unlock()
	delete(r.unfinished, d)
}

// startCheckpoints publishes checkpoints periodically until the returned function is called. Full checkpoints are
// rare and include changed files of any size, so a second goroutine saves small changed files between them.
func (r *run) startCheckpoints() (end func()) {
	if r.options.Checkpoint == nil {
		return func() {}
	}

	quit := make(chan struct{})
	var work sync.WaitGroup

	// loop calls save at intervals that double from first to every. When stop is closed, it publishes a last checkpoint
	// and ends the run.
	loop := func(first, every time.Duration, stop <-chan struct{}, save func() error) {
		interval := min(first, every)
		tick := time.NewTicker(interval)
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
				if interval < every {
					interval = min(2*interval, every)
					tick.Reset(interval)
				}
				r.warn(save())
			}
		}
	}

	every := cmp.Or(r.options.CheckpointInterval, checkpointInterval)
	first := every
	if r.options.FirstBackup {
		first = firstCheckpoint
	}
	work.Go(func() { loop(first, every, r.options.Stop, r.checkpoint) })
	work.Go(func() { loop(changePollInterval, min(every, changePollInterval), nil, r.saveChanged) })
	return func() {
		close(quit)
		work.Wait()
	}
}

// warn logs the error of a checkpoint, unless the run has ended.
func (r *run) warn(err error) {
	if err != nil && r.ctx.Err() == nil {
		r.options.Log.Warn("could not write a checkpoint; continuing the backup", zap.Error(err))
	}
}

// changes tracks the paths that have changed since the run started.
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
			r.changes.all[p] = struct{}{}
			r.changes.waiting[p] = struct{}{}
		}
	}
}

// checkpoint saves the progress of a running backup as an incomplete snapshot. It also picks up files that have changed
// since the backup started, up to maxChanged of them.
//
// The slow work runs without locking r.changes, so [run.saveChanged] may save small files meanwhile. Those files are
// rescanned under the lock at the end, so that the snapshot does not revert them.
func (r *run) checkpoint() error {
	changes := &r.changes
	changes.Lock()
	changes.saved = nil
	changes.Unlock()

	res, err := r.partialResult()
	if err != nil {
		return err
	}

	changes.Lock()
	r.noteChanges()
	changed := slices.Collect(maps.Keys(changes.all))
	changes.Unlock()

	// This can be slow, so let saveChanged run concurrently.
	if err := r.rescan(r.ctx, res, changed); err != nil {
		return err
	}

	// The checkpoint must not have older versions than those that saveChanged has published meanwhile.
	changes.Lock()
	defer changes.Unlock()
	if err := r.rescan(r.ctx, res, changes.saved); err != nil {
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

// saveChanged publishes small changed files without waiting for the scan to reach them. All other files are taken
// from the last checkpoint, or from the previous snapshot if there is none yet.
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
	if err := r.rescan(r.ctx, &res, paths); err != nil {
		return err
	}

	c.saved = append(c.saved, paths...)
	return r.publish(&res)
}

// smallFileBytes is roughly what a slow connection uploads in a minute.
const smallFileBytes = 8 << 20

// smallFiles takes the next batch from the queue of changed files. It picks the smallest first, up to smallFileBytes in
// total. Directories and large files are dropped from the queue, since the next full checkpoint saves them. The caller
// holds the lock.
func (c *changes) smallFiles(ctx context.Context) (paths []string) {
	sizes := make(map[string]int64, len(c.waiting))
	for p := range c.waiting {
		// A deleted file has size 0.
		e, err := withTimeout(ctx, p, func() (tree.Entry, error) { return osfs.Stat(p) })
		if err == nil && (e.Type == tree.Dir || e.Size > smallFileBytes) {
			delete(c.waiting, p)
			continue
		}
		sizes[p] = e.Size
	}

	smallestFirst := func(a, b string) int { return cmp.Or(cmp.Compare(sizes[a], sizes[b]), cmp.Compare(a, b)) }
	var sum int64
	for _, p := range slices.SortedFunc(maps.Keys(sizes), smallestFirst) {
		sum += sizes[p]
		if sum > smallFileBytes {
			break
		}
		delete(c.waiting, p)
		paths = append(paths, p)
	}
	return paths
}

// rescan stores the current state of paths, and updates res with it.
func (r *run) rescan(ctx context.Context, res *Result, paths []string) error {
	if len(paths) == 0 {
		return nil
	}

	// A nested run scans only these paths, on top of res. It has no checkpoints or progress of its own.
	options := *r.options
	options.nested = true
	options.Touched = paths
	options.Parent = &res.Root
	if res.Root.Type == 0 {
		// This is a first backup without a checkpoint.
		options.Parent = nil
	}
	options.Checkpoint = nil
	options.Changed = nil
	options.Stop = nil
	options.Progress = nil
	options.Reread = nil
	options.Mounts = slices.Concat(options.Mounts, res.Mounts)

	now, err := Run(ctx, r.store, options)
	if err != nil {
		return err
	}

	res.Root = now.Root
	res.SingleFile = now.SingleFile
	res.Users = mergeNames(now.Users, res.Users)
	res.Groups = mergeNames(now.Groups, res.Groups)
	res.Partial = res.Partial || now.Partial
	res.Report.AddErrors(&now.Report)

	top := r.options.Path
	if now.SingleFile {
		top = path.Dir(top)
	}
	res.Coverage = res.Update(now.Coverage, top, paths)
	return nil
}

// mergeNames returns the union of two maps from IDs to names. If an ID is in both, the second map wins.
func mergeNames(base, preferred map[uint32]string) map[uint32]string {
	all := maps.Clone(base)
	maps.Copy(all, preferred)
	return all
}

// partialResult pauses the scan and stores a tree of everything it has processed so far. All chunks of the Result are
// durable and indexed.
func (r *run) partialResult() (*Result, error) {
	r.gate.Lock()
	defer r.gate.Unlock()
	if err := context.Cause(r.ctx); err != nil {
		return nil, err
	}

	// Workers complete files and directories, too. Once they are idle, nothing changes.
	for _, reader := range r.readers {
		if err := reader.chunker.flush(); err != nil {
			return nil, err
		}
	}
	if err := r.writer.Drain(); err != nil {
		return nil, err
	}
	if r.top == nil {
		return nil, errors.New("the source is not open yet")
	}

	halfRead, err := r.storeHalfRead()
	if err != nil {
		return nil, err
	}
	root, err := r.storePartialDir(r.top, r.unfinishedChildren())
	if err != nil {
		return nil, err
	}
	if err := r.writer.Flush(); err != nil {
		return nil, err
	}

	res := &Result{run: r, Incomplete: true, Partial: true, Root: root, SingleFile: r.top.onlyFile != "", HalfReadLists: halfRead}
	res.Users, res.Groups = r.ownerNames()
	res.Report = r.log.Report(r.statistics())
	res.Coverage = r.coverage.result()
	return res, nil
}

// storeHalfRead saves the progress on partly read files, so that a resumed backup need not upload their chunks again.
// It stores lists of those chunks and returns the IDs of the lists. Putting the IDs in [Result.HalfReadLists] protects the
// chunks from pruning. The caller holds r.gate.
func (r *run) storeHalfRead() ([]chunk.ID, error) {
	var all []chunk.ID
	for _, reader := range r.readers {
		if reader.reading == nil {
			continue
		}
		lists, err := tree.StoreLists(reader.reading.ids(), r.storeNode)
		if err != nil {
			return nil, err
		}
		all = append(all, lists...)
	}
	return all, nil
}

// unfinishedChildren returns the directories that are still being scanned, keyed by their parent and their index in
// it. The caller holds r.gate.
func (r *run) unfinishedChildren() map[*dirNode]map[int]*dirNode {
	children := make(map[*dirNode]map[int]*dirNode)
	for d := range r.unfinished {
		if d.parent == nil {
			continue
		}
		if children[d.parent] == nil {
			children[d.parent] = make(map[int]*dirNode)
		}
		children[d.parent][d.slot] = d
	}
	return children
}

// storePartialDir stores a directory for a checkpoint, taking unfinished entries from the previous snapshot.
func (r *run) storePartialDir(d *dirNode, children map[*dirNode]map[int]*dirNode) (tree.Entry, error) {
	self := *d.self()
	if _, unfinished := r.unfinished[d]; !unfinished {
		// Only the root can be complete here.
		return self, nil
	}

	if d.pages != nil {
		err := r.joinPages(d, &self, children)
		return self, err
	}

	entries, err := r.partialEntries(d, children)
	if err != nil {
		return self, err
	}
	err = r.encode(d, &self, entries)
	return self, err
}

// partialEntries returns the entries of an unfinished directory or page for a checkpoint.
func (r *run) partialEntries(d *dirNode, children map[*dirNode]map[int]*dirNode) ([]tree.Entry, error) {
	entries := make([]tree.Entry, 0, len(d.names))
	for slot, name := range d.names {
		child := children[d][slot]
		complete := slot < d.visited && !d.busy[slot]
		switch {
		case child != nil:
			e, err := r.storePartialDir(child, children)
			if err != nil {
				return nil, err
			}
			entries = append(entries, e)
		case complete:
			if d.entries[slot].Type != 0 {
				entries = append(entries, d.entries[slot])
			}
		default:
			if old := find(d.previous, name); old != nil {
				entries = append(entries, *old)
			}
		}
	}
	return entries, nil
}

// find returns the entry with the given name from a sorted list, or nil.
func find(entries []tree.Entry, name string) *tree.Entry {
	byName := func(e tree.Entry, name string) int { return strings.Compare(e.Name, name) }
	i, found := slices.BinarySearchFunc(entries, name, byName)
	if !found {
		return nil
	}
	return &entries[i]
}

// storeNode stores a node of a directory, and caches it for the next run.
func (r *run) storeNode(node []byte) (chunk.ID, error) {
	id := r.store.Sum(node)
	if err := r.writer.AddNode(id, node); err != nil {
		return id, err
	}
	r.store.CacheNode(id, node)
	return id, nil
}
