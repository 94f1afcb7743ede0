// Package scan walks a source, reads the files that have changed since the previous snapshot, and stores them.
//
// It is a pipeline in which one scanner walks the directories, several readers chunk the changed files, and a
// [store.Writer] compresses, encrypts and uploads the chunks. A directory is stored once its last entry is complete.
//
// A full scan compares every file, while a partial scan visits only the "touched" paths given by the caller and takes
// the rest from the previous snapshot. A long scan publishes its progress as incomplete snapshots, called
// checkpoints.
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
	"coffer/backup/internal/reread"
	"coffer/backup/internal/store"
	"coffer/backup/osfs"
	"coffer/backup/report"
	"coffer/backup/tree"
)

// Selection says which files a scan reads.
type Selection struct {
	Path  string         // a directory or a file; absolute, with slashes
	Files tree.SourceDir // read this source instead of the file system; the caller closes it. Path is its name

	// ObjectStore means that Files is slow to open and may have huge directories; see ahead.go and paged.go. A partial scan
	// does not list its directories, so Stat must work without Names.
	ObjectStore bool

	// ReadFrom is the absolute path of a file system snapshot of the directory Path. If it is set, the files are read
	// there, but are matched, reported and stored as if they were at Path.
	ReadFrom string

	Exclude       []string // gitignore patterns, relative to Path
	AlwaysExclude []string // like Exclude, for coffer's own folders; Exclude cannot include these files again
	ExcludeCaches bool     // exclude the content of directories with a valid CACHEDIR.TAG, except this file
	ExcludeLarger int64    // exclude files with more bytes; 0: none
	OneFileSystem bool     // exclude other file systems
	Targets       []string // exclude the files of the targets with these IDs
	Shares        Shares   // if not nil, exclude the network shares that it finds below Path

	// AllowUnmounted accepts a source that has become empty or is no longer mounted. It also drops the files of unmounted
	// disks instead of carrying them over.
	AllowUnmounted bool
}

// Observer lets the caller follow a scan, and learn about the source without walking it again. Each function may be nil.
type Observer struct {
	Progress func(report.Progress) // called several times a second, but never concurrently

	// OnSymlink is called for each symlink that the scan visits, possibly concurrently and repeatedly.
	OnSymlink func(path, target string)

	// OnDirectory is called in the same way for each directory, with its sorted names, including excluded ones.
	OnDirectory func(path string, names []string)
}

// Options describe a scan.
type Options struct {
	Selection
	Observer

	ExcludeDir string // a folder that is never scanned, because it contains the cache

	// Mounts lists where disks belong, as in [Coverage.Mounts]. The files of one that is not mounted are carried over.
	Mounts []string

	Reread *reread.Plan // chooses unchanged files that are read again; nil: none
	Budget *Budget      // files that it refuses are treated like unreadable ones; may be nil

	// Touched limits the scan to these absolute paths and everything below them. The rest is as in Parent. A path that
	// ends in "/." stands for a directory without its entries. Nil: scan everything.
	Touched []string

	Parent *tree.Entry // root of the previous snapshot, or nil
	Log    *zap.Logger // required

	// Checkpoint publishes an incomplete Result. Run calls it regularly, and before Stop ends the run.
	// The run continues after an error. Nil: no checkpoints.
	Checkpoint         func(context.Context, *Result) error
	CheckpointInterval time.Duration   // interval of checkpoints; 0: 30 minutes
	FirstBackup        bool            // the source has no complete snapshot yet, so checkpoints start sooner
	Stop               <-chan struct{} // when closed, Run makes a last checkpoint and returns ErrStopped
	Changed            func() []string // returns the absolute paths that changed since the last call; they are stored first

	nested bool // this scan refreshes the result of another run
}

// Result describes what a scan has stored.
type Result struct {
	Root          tree.Entry
	Users         map[uint32]string // names of the owners of files
	Groups        map[uint32]string
	Partial       bool       // some files are missing, or changed while they were read
	SingleFile    bool       // the path in Options is a file, and Root is its directory, without the other files
	Incomplete    bool       // a checkpoint: entries that the scan has not reached are as in Parent
	HalfReadLists []chunk.ID // in a checkpoint: lists of the chunks of half-read files; see [tree.StoreLists]
	Report        report.Report
	Coverage
	run *run
}

// run is the state that scanner, readers and workers share.
type run struct {
	store    *store.Store
	options  *Options
	ctx      context.Context // ends when any part fails
	writer   *store.Writer
	log      report.Log
	coverage coverage
	cacheDir tree.Entry // describes Options.ExcludeDir
	started  time.Time

	files, dirs, others                    atomic.Int64
	allFiles, allBytes                     atomic.Int64
	doneFiles, doneBytes                   atomic.Int64
	newFiles, changedFiles, unchangedFiles atomic.Int64
	bytesRead                              atomic.Int64
	openPages                              atomic.Int64 // see [maxOpenPages]
	partBytes                              atomic.Int64 // passed to the writer from the files that are being read
	shownBytes                             int64        // in the last progress report
	unstable                               atomic.Bool  // a file changed while it was read
	counted                                atomic.Bool  // the walk has ended
	current                                atomic.Pointer[dirNode]

	uids map[uint32]struct{} // owners of files; protected by gate
	gids map[uint32]struct{}

	shares atomic.Pointer[[]string] // mount points that the scan excludes

	hung         chan hungCall
	unresponsive map[string]int // see [unresponsivePaths]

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

// Run scans o.Path and stores new data. The Result has a report even on error. Unresponsive mounts
// are skipped and reported.
func Run(ctx context.Context, st *store.Store, o Options) (*Result, error) {
	for try := 1; ; try++ {
		res, err := runOnce(ctx, st, o)
		if !errors.Is(err, errRestart) || try == maxUnresponsive {
			return res, err
		}

		// A folder is unresponsive. The next attempt builds on what this one has stored; see unresponsive.go.
		if res.Root.Type != 0 {
			o.Parent = &res.Root
		}
	}
}

// runOnce makes one attempt at the scan. It returns errRestart if a folder is unresponsive.
func runOnce(ctx context.Context, st *store.Store, o Options) (*Result, error) {
	o.Targets = append(slices.Clone(o.Targets), st.TargetID())

	r := newRun(&o)
	r.store = st
	r.writer = st.NewWriter(ctx)
	r.ctx = r.writer.Context()
	stopProgress := report.PollProgress(o.Progress, r.progress)
	defer stopProgress()

	// The walk has its own goroutine, so that the run can abandon it.
	var top *dirNode
	var walkErr error
	ended := make(chan struct{})
	go func() {
		top, walkErr = r.walkAndStore()
		close(ended)
	}()
	if res, err := r.wait(ended); err != nil {
		return res, err
	}

	res := &Result{run: r, Report: r.log.Report(r.statistics()), Coverage: r.coverage.result()}
	if walkErr != nil {
		return res, walkErr
	}
	res.Root = top.top
	res.SingleFile = top.onlyFile != ""
	res.Users, res.Groups = r.ownerNames()
	res.Partial = r.log.Failures() > 0 || r.unstable.Load()

	// Checkpoints contain newer versions of files that changed during the run. The result must have them, too.
	err := r.rescan(ctx, res, slices.Collect(maps.Keys(r.changes.all)))
	return res, err
}

func newRun(o *Options) *run {
	r := &run{
		options:      o,
		started:      time.Now(),
		hung:         make(chan hungCall, 1),
		unresponsive: unresponsivePaths(),
		uids:         make(map[uint32]struct{}),
		gids:         make(map[uint32]struct{}),
		aclUsers:     make(map[uint32]struct{}),
		aclGroups:    make(map[uint32]struct{}),
		unfinished:   make(map[*dirNode]struct{}),
		changes:      changes{all: make(map[string]struct{}), waiting: make(map[string]struct{})},
	}
	r.findShares()

	// Stat the cache folder so that the scan can recognise it by inode. On error the inode is 0, which matches
	// nothing.
	if o.ExcludeDir != "" {
		if d, err := osfs.Open(o.ExcludeDir); err == nil {
			_ = d.Stat("", &r.cacheDir)
			d.Close()
		}
	}
	return r
}

// walkAndStore starts the readers and checkpoints, walks the source on the calling goroutine, and returns the root
// directory once all data is durable. Each stage reports errors to r.writer.Fail, which cancels the others.
func (r *run) walkAndStore() (*dirNode, error) {
	tasks := make(chan task, 256)
	var toRead <-chan task = tasks
	if r.options.ObjectStore && r.options.Budget == nil {
		toRead = r.readAhead(tasks)
	}
	var readers sync.WaitGroup
	for range max(2, r.store.Workers()) {
		reader := &reader{run: r, chunker: newChunker(r.store, r.writer, &r.gate)}
		r.readers = append(r.readers, reader)
		readers.Go(func() { r.writer.Fail(reader.loop(toRead)) })
	}
	stopCheckpoints := r.startCheckpoints()

	s := &scanner{run: r, tasks: tasks, deviceIDs: make(map[uint64]uint64)}
	top, err := s.scan(r.options.Parent)
	r.counted.Store(true)
	r.writer.Fail(err)

	close(tasks)
	readers.Wait()
	stopCheckpoints()
	if top != nil && r.options.Files == nil {
		_ = top.dir.Close()
	}

	if err := r.writer.Finish(); err != nil {
		return nil, err
	}
	return top, nil
}

// noteOwner records e's user and group so that their names can be stored in the snapshot.
func (r *run) noteOwner(e *tree.Entry) {
	r.gate.RLock()
	defer r.gate.RUnlock()
	r.uids[e.UID] = struct{}{}
	r.gids[e.GID] = struct{}{}
}

// noteACLOwners remembers the users and groups in ACLs.
func (r *run) noteACLOwners(entries []tree.Entry) {
	// MapACL is used only to visit the IDs, so return them unchanged.
	note := func(ids map[uint32]struct{}) func(uint32) uint32 {
		return func(id uint32) uint32 {
			ids[id] = struct{}{}
			return id
		}
	}

	for i := range entries {
		for _, x := range entries[i].Xattrs {
			r.mu.Lock()
			osfs.MapACL(x.Name, x.Value, note(r.aclUsers), note(r.aclGroups))
			r.mu.Unlock()
		}
	}
}

// ownerNames returns the names of the users and groups that own a file or appear in an ACL.
func (r *run) ownerNames() (users, groups map[uint32]string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	maps.Copy(r.aclUsers, r.uids)
	maps.Copy(r.aclGroups, r.gids)
	return names(r.aclUsers, osfs.UserName), names(r.aclGroups, osfs.GroupName)
}

// names returns the name of each id that has one.
func names(ids map[uint32]struct{}, lookup func(uint32) string) map[uint32]string {
	out := make(map[uint32]string, len(ids))
	for id := range ids {
		if name := lookup(id); name != "" {
			out[id] = strings.ToValidUTF8(name, "\uFFFD")
		}
	}
	return out
}

func (r *run) statistics() report.Statistics {
	return report.Statistics{
		Files:     r.files.Load(),
		Dirs:      r.dirs.Load(),
		Others:    r.others.Load(),
		Bytes:     r.allBytes.Load(),
		New:       r.newFiles.Load(),
		Changed:   r.changedFiles.Load(),
		Unchanged: r.unchangedFiles.Load(),
		Read:      r.bytesRead.Load(),
		Added:     r.writer.Added(),
		Uploaded:  r.writer.Uploaded(),
		Packs:     r.writer.Packs(),
	}
}

// progress counts the bytes that have reached the target or were there already. It is not safe for concurrent use.
func (r *run) progress() report.Progress {
	// The counters do not change together, and a file may be read twice, but the result must never go back.
	stored := r.doneBytes.Load() + r.partBytes.Load() - r.writer.Backlog()
	r.shownBytes = min(max(r.shownBytes, stored), r.allBytes.Load())

	p := report.Progress{
		Phase:    "store",
		Started:  r.started,
		Files:    r.doneFiles.Load(),
		Bytes:    r.shownBytes,
		AllFiles: r.allFiles.Load(),
		AllBytes: r.allBytes.Load(),
		Counted:  r.counted.Load(),
		Uploaded: r.writer.Uploaded(),
		Failed:   r.log.Failures(),
	}
	if d := r.current.Load(); d != nil {
		p.Current = d.path
	}
	return p
}

// prevDir returns the entries of a directory in the previous snapshot. After an error it returns nothing, so the files
// are read again.
func (r *run) prevDir(id chunk.ID) []tree.Entry {
	entries, err := r.store.Dir(r.ctx, id)
	if err != nil {
		r.options.Log.Warn("a directory of the parent snapshot cannot be read", zap.Error(err))
		return nil
	}
	return entries
}
