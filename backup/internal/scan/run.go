// Package scan walks directories, reads the files that changed since the previous snapshot, and stores them.
//
// A scanner walks ahead of several readers. Workers of package store compress and encrypt the data. A directory is
// stored when the last of its entries is complete.
package scan

import (
	"context"
	"errors"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"go.uber.org/zap"

	"coffer/backup/internal/chunk"
	"coffer/backup/internal/local"
	"coffer/backup/internal/reread"
	"coffer/backup/internal/store"
	"coffer/backup/osfs"
	"coffer/backup/report"
	"coffer/backup/tree"
)

// Options describe a scan.
type Options struct {
	Path           string         // absolute, with slashes
	Files          tree.SourceDir // read this source instead of the file system; the caller closes it. Path is its name
	Exclude        []string       // gitignore patterns, relative to Path
	Private        []string       // more patterns, which Exclude cannot overrule
	ExcludeCaches  bool           // leave out directories with a valid CACHEDIR.TAG, except the tag
	ExcludeLarger  int64          // bytes; 0: none
	ExcludeDir     string         // a folder that is never scanned, because it contains the cache
	Targets        []string       // ids of targets, which are never scanned
	OneFileSystem  bool
	AllowUnmounted bool // if a disk is not mounted any more, save its mount point as it is now
	DropGoneMounts bool // leave out the mount points of Parent that do not exist any more

	Reread *reread.Plan // chooses unchanged files that are read again; nil: none

	Shares Shares // finds the shares below Path, which the scan leaves out; nil: none

	// Touched limits the scan to these absolute paths and everything below them. The rest is as in Parent. A path that
	// ends in "/." stands for a directory without its entries. Nil: scan everything.
	Touched []string

	Parent   *tree.Entry // root of the previous snapshot, or nil
	Trees    string      // path of the cache of directories; "": no cache
	Log      *zap.Logger // required
	Progress func(report.Progress)

	// Differs is called for each stored directory that is not as in Parent. The calls are concurrent, and must not change
	// or keep the lists. It may be nil.
	Differs func(old, fresh tree.Listing)

	// Checkpoint publishes an incomplete Result. Run calls it regularly, and before Stop ends the run.
	// The run continues after an error. Nil: no checkpoints.
	Checkpoint func(context.Context, *Result) error
	Every      time.Duration   // interval of checkpoints; 0: 30 minutes
	Stop       <-chan struct{} // when closed, Run makes a last checkpoint and returns ErrStopped
	Changed    func() []string // returns the absolute paths that changed since the last call; they are stored first

	outer *run // the run whose result this scan refreshes, or nil
}

// Result describes what a scan has stored.
type Result struct {
	Root       tree.Entry
	Users      map[uint32]string // names of the owners of files
	Groups     map[uint32]string
	Partial    bool       // some files are missing, or changed while they were read
	Single     bool       // the path in Options is a file, and Root is its directory, without the other files
	Incomplete bool       // a checkpoint: entries that the scan has not reached are as in Parent
	Beside     []chunk.ID // in a checkpoint: lists of the chunks of half-read files; see [tree.Lists]
	Report     report.Report
	run        *run
	ended      bool // no goroutine of the run reads the old cache any more
}

// Node returns a node of a directory that this scan or the previous one has stored. It makes no request, and returns
// nil if the caches lack the node. Call it before Commit or Abort.
func (r *Result) Node(id chunk.ID) []byte { return r.run.cachedNode(id) }

// Commit saves the cache for the next run. Call it after the snapshot was published.
func (r *Result) Commit() error {
	r.closeOldCache()
	return r.run.next.Commit()
}

// Abort deletes the new cache.
func (r *Result) Abort() {
	r.closeOldCache()
	r.run.next.Abort()
}

func (r *Result) closeOldCache() {
	if r.ended {
		r.run.prev.Close()
	}
}

// run is the state that scanner, readers and workers share.
type run struct {
	st      *store.Store
	o       *Options
	ctx     context.Context // ends when any part fails
	w       *store.Writer
	prev    *local.Trees
	next    *local.TreeWriter
	log     report.Log
	own     tree.Entry // describes Options.ExcludeDir
	started time.Time

	files, dirs, others                 atomic.Int64
	allFiles, allBytes                  atomic.Int64
	doneFiles, doneBytes                atomic.Int64
	fresh, changedFiles, unchangedFiles atomic.Int64
	read                                atomic.Int64
	unstable                            atomic.Bool // a file changed while it was read
	counted                             atomic.Bool
	current                             atomic.Pointer[dirNode]

	uids map[uint32]struct{} // owners of files; protected by gate
	gids map[uint32]struct{}

	shares atomic.Pointer[[]string] // mount points that the scan leaves out

	late   chan lateCall
	silent map[string]int // see [silentPaths]

	gate       sync.RWMutex // pauses the scanner and the readers for a checkpoint; see checkpoint.go
	readers    []*reader
	mu         sync.Mutex // protects the fields up to the empty line
	aclUsers   map[uint32]struct{}
	aclGroups  map[uint32]struct{}
	top        *dirNode
	unfinished map[*dirNode]struct{} // directories that are not complete

	changes changes
	links   links
}

// Run scans the path and stores new data. Commit or abort the Result, also after an error. Run leaves out a mounted
// folder that does not answer, and reports it.
func Run(ctx context.Context, st *store.Store, o Options) (*Result, error) {
	for try := 1; ; try++ {
		res, err := runOnce(ctx, st, o)
		if !errors.Is(err, errRestart) || try == maxSilent {
			return res, err
		}
		if res.Root.Type != 0 {
			o.Parent = &res.Root
		}
		if err := res.Commit(); err != nil {
			o.Log.Warn("directories could not be cached", zap.Error(err))
		}
	}
}

func runOnce(ctx context.Context, st *store.Store, o Options) (*Result, error) {
	n := newRun(&o)
	n.st = st
	o.Targets = append(slices.Clone(o.Targets), st.Target())
	if o.Touched != nil {
		o.Trees = "" // see cacheNode
	}
	n.prev = local.OpenTrees(o.Trees, st.Sum)
	n.next = local.NewTreeWriter(o.Trees)
	n.w = st.NewWriter(ctx)
	n.ctx = n.w.Context()
	defer report.Every(o.Progress, n.progress)()
	var top *dirNode
	var err error
	ended := make(chan struct{})
	go func() {
		top, err = n.store()
		close(ended)
	}()
	if res, err := n.wait(ended); err != nil {
		go func() {
			<-ended
			n.prev.Close()
		}()
		return res, err
	}
	res := &Result{run: n, ended: true, Report: n.log.Report(n.statistics())}
	if err != nil {
		return res, err
	}
	res.Root, res.Single = top.top, top.only != ""
	res.Users, res.Groups = n.ownerNames()
	res.Partial = n.log.Failures() > 0 || n.unstable.Load()
	// Checkpoints contain newer versions of files that changed during the run. The result must have them, too.
	err = n.refresh(ctx, res, slices.Collect(maps.Keys(n.changes.all)))
	n.next.KeepOld(n.prev)
	return res, err
}

func newRun(o *Options) *run {
	n := &run{o: o, started: time.Now(), late: make(chan lateCall, 1), silent: silentPaths(), uids: make(map[uint32]struct{}), gids: make(map[uint32]struct{}), aclUsers: make(map[uint32]struct{}), aclGroups: make(map[uint32]struct{}),
		unfinished: make(map[*dirNode]struct{}), changes: changes{all: make(map[string]struct{}), waiting: make(map[string]struct{})}}
	n.findShares()
	if o.ExcludeDir != "" {
		if d, err := osfs.Open(o.ExcludeDir); err == nil {
			_ = d.Stat("", &n.own) // after an error, the inode is 0, and excludes nothing
			d.Close()
		}
	}
	return n
}

// store walks, reads and stores everything. It returns the top directory.
func (n *run) store() (*dirNode, error) {
	tasks := make(chan task, 256)
	var readers sync.WaitGroup
	for range max(2, n.st.Workers()) {
		r := &reader{run: n, chunker: newChunker(n.st, n.w, &n.gate)}
		n.readers = append(n.readers, r)
		readers.Go(func() { n.w.Fail(r.loop(tasks)) })
	}
	end := n.checkpoints()
	sc := &scanner{run: n, tasks: tasks, ids: make(map[uint64]uint64)}
	top, err := sc.scan(n.o.Parent)
	n.counted.Store(true)
	n.w.Fail(err)
	close(tasks)
	readers.Wait()
	end()
	if top != nil && n.o.Files == nil {
		top.dir.Close()
	}
	if err := n.w.Finish(); err != nil {
		return nil, err
	}
	return top, nil
}

// owner remembers an owner, because the snapshot contains the names of owners.
func (n *run) owner(e *tree.Entry) {
	n.gate.RLock()
	defer n.gate.RUnlock()
	n.uids[e.UID] = struct{}{}
	n.gids[e.GID] = struct{}{}
}

// aclOwners remembers the users and groups in ACLs.
func (n *run) aclOwners(entries []tree.Entry) {
	note := func(ids map[uint32]struct{}) func(uint32) uint32 {
		return func(id uint32) uint32 { ids[id] = struct{}{}; return id }
	}
	for i := range entries {
		for _, x := range entries[i].Xattrs {
			n.mu.Lock()
			osfs.MapACL(x.Name, x.Value, note(n.aclUsers), note(n.aclGroups))
			n.mu.Unlock()
		}
	}
}

func (n *run) ownerNames() (users, groups map[uint32]string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	maps.Copy(n.aclUsers, n.uids)
	maps.Copy(n.aclGroups, n.gids)
	return names(n.aclUsers, osfs.UserName), names(n.aclGroups, osfs.GroupName)
}

func names(ids map[uint32]struct{}, lookup func(uint32) string) map[uint32]string {
	out := make(map[uint32]string, len(ids))
	for id := range ids {
		if name := lookup(id); name != "" {
			out[id] = strings.ToValidUTF8(name, "\uFFFD")
		}
	}
	return out
}

func (n *run) statistics() report.Statistics {
	return report.Statistics{Files: n.files.Load(), Dirs: n.dirs.Load(), Others: n.others.Load(), Bytes: n.allBytes.Load(),
		New: n.fresh.Load(), Changed: n.changedFiles.Load(), Unchanged: n.unchangedFiles.Load(), Read: n.read.Load(),
		Added: n.w.Added(), Uploaded: n.w.Uploaded(), Packs: n.w.Packs()}
}

func (n *run) progress() report.Progress {
	p := report.Progress{Phase: "store", Started: n.started, Files: n.doneFiles.Load(), Bytes: n.doneBytes.Load(),
		AllFiles: n.allFiles.Load(), AllBytes: n.allBytes.Load(), Counted: n.counted.Load(),
		Uploaded: n.w.Uploaded(), Failed: n.log.Failures()}
	if d := n.current.Load(); d != nil {
		p.Current = d.path
	}
	return p
}

// prevDir returns the entries of a directory in the previous snapshot. After an error it returns nothing, so the files
// are read again.
func (n *run) prevDir(id chunk.ID) []tree.Entry {
	entries, err := store.ReadDir(id, func(node chunk.ID) ([]tree.Entry, []tree.Branch, error) {
		data, err := n.prevChunk(node)
		if err != nil {
			return nil, nil, err
		}
		return tree.Decode(data)
	})
	if err != nil {
		n.o.Log.Warn("a directory of the parent snapshot cannot be read", zap.Error(err))
		return nil
	}
	return entries
}

// prevChunk returns a node of a directory or a list of ids. It uses the cache if possible.
func (n *run) prevChunk(id chunk.ID) ([]byte, error) {
	if data := n.cachedNode(id); data != nil {
		return data, nil
	}
	return n.st.Chunk(n.ctx, id, true)
}

// cachedNode returns a node that an earlier run or this run has stored, or nil.
func (n *run) cachedNode(id chunk.ID) []byte {
	if data := n.prev.Node(id); data != nil {
		return data
	}
	if data := n.next.Node(id, n.st.Sum); data != nil {
		return data
	}
	return n.st.CachedNode(id)
}

// cacheNode keeps a node for later runs. A full scan replaces the cache of its source. A scan of some paths only adds
// its new nodes to the cache of the store, because the cache of the source is as large as all its directories.
func (n *run) cacheNode(id chunk.ID, node []byte) {
	switch {
	case n.o.outer != nil:
		n.o.outer.cacheNode(id, node)
	case n.o.Touched != nil:
		n.st.CacheNode(id, node)
	default:
		n.next.Add(id, node)
	}
}
