// Package restore writes files of a snapshot into a directory.
//
// A restore creates directories and plans files in batches. For each batch, it reads the packs that contain the chunks,
// verifies the chunks, and writes them to the files. Then it creates hard links. Last, it sets the times of
// directories.
//
// A restore accesses all files through open directories, so a symlink in the target never leads it outside.
package restore

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"path"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"coffer/backup/internal/pack"
	"coffer/backup/internal/store"
	"coffer/backup/internal/table"
	"coffer/backup/osfs"
	"coffer/backup/report"
	"coffer/backup/tree"
	"coffer/internal/ignore"
)

// Snapshot says what a snapshot contains. Only Root is required.
type Snapshot struct {
	Root   *tree.Entry       // the top directory
	Users  map[uint32]string // names of the owners
	Groups map[uint32]string
	TopDir string // path of Root on the machine that was backed up
	Single bool   // only one file of Root was backed up, so a restore leaves Root and its other files alone
}

// Options say what to restore and where. Only To is required.
type Options struct {
	To          string   // directory, created if necessary; nothing outside it is written
	Paths       []string // files and directories in the snapshot; none: everything
	Exclude     []string // gitignore patterns of files to leave out
	Strip       bool     // put the content of each path directly into To, not below the full path
	Discard     bool     // delete replaced files instead of moving them to Replaced, unless they change meanwhile
	Own         []string // absolute paths of coffer's files and folders, which stay as they are
	Record      string   // file for Undo; "": no undo
	Command     string   // Undo undoes all restores of the same command together; "": only this restore
	More        bool     // other restores of the command follow
	SpareCaches bool     // Exact does not touch directories with a CACHEDIR.TAG
	Verify      bool     // read all restored files again, and compare them
	Progress    func(report.Progress)

	// Exact also moves away files that the snapshot does not contain, except those that are mounted or excluded from
	// backups.
	Exact bool

	// Spare reports whether backups leave out a path of the snapshot, so that Exact must not touch it. It may be nil.
	Spare func(path string, dir bool, size int64) bool

	// Skip reports whether to leave out a path of the snapshot, like Exclude. It may be nil.
	Skip func(path string, dir bool) bool

	// Failed gets the error of each file that is not restored. The calls may be concurrent. It may be nil.
	Failed func(path string, err error)

	// SyncEach writes each file to the disk before it gets its name. Without it, a power cut may leave files with
	// zeros, which the next restore repairs only if Skip does not leave them out.
	SyncEach bool

	// Merge lets existing directories keep their attributes.
	Merge bool

	// Aside lists names of existing files that move to Replaced, by the path of their directory in the snapshot. Like
	// the paths that Skip gets, these have no leading slash.
	Aside map[string][]string
}

// restorer is the state of one restore.
type restorer struct {
	st     *store.Store
	saved  *Snapshot
	o      *Options
	rules  ignore.Rules
	owners *owners
	own    map[linkKey]int // by inode: ownItself or ownInside
	record *record
	top    *outDir
	made   bool // To was created by this restore, or by an earlier one that was interrupted
	all    []*outDir
	first  map[linkKey]*outFile // for files with several names: the first restored one
	shared map[linkKey]bool     // existing files with several names that stay, by inode
	links  []hardLink
	naming func() osfs.Naming // of the target's file system
	ctx    context.Context
	buf    []byte

	wants   map[pack.Name]*packWants // chunks that the batch needs
	waiting int                      // number of chunks in wants
	batch   []*outFile               // files that are planned but not complete

	databases        map[string]bool // paths of the SQLite databases that are planned
	waitingDatabases []*database

	started                        time.Time
	allFiles, allBytes             atomic.Int64
	doneFiles, doneBytes, received atomic.Int64
	others, nDirs, kept, openFiles atomic.Int64
	planned                        atomic.Bool

	log report.Log
}

// want is a chunk that a file needs at an offset.
type want struct {
	store.Want
	f   *outFile
	off int64
}

// packWants are the chunks that are wanted from a pack.
type packWants struct {
	number int // the order in which packs were stored, which is about the order of the files
	list   []want
}

// Run restores files. It reports files that are damaged in the repository, and continues. It returns
// an error only if the whole restore fails.
func Run(ctx context.Context, st *store.Store, s Snapshot, o Options) (report.Report, error) {
	x := &restorer{
		st:        st,
		saved:     &s,
		o:         &o,
		ctx:       ctx,
		rules:     ignore.New(o.Exclude),
		owners:    newOwners(s.Users, s.Groups),
		databases: make(map[string]bool),
		first:     make(map[linkKey]*outFile),
		shared:    make(map[linkKey]bool),
		wants:     make(map[pack.Name]*packWants),
		started:   time.Now(),
	}
	x.naming = sync.OnceValue(func() osfs.Naming { return x.top.Naming(tempName("naming")) })
	x.log.OnFailure = o.Failed
	x.findOwn()

	err := x.run(ctx)
	if err != nil {
		x.abandon()
	}

	if x.top != nil && x.top.Dir != nil {
		x.top.Close()
	}
	recordErr := x.record.close(err == nil)

	rep := x.log.Report(report.Statistics{
		Files:     x.doneFiles.Load(),
		Bytes:     x.doneBytes.Load(),
		Dirs:      x.nDirs.Load(),
		Others:    x.others.Load(),
		Unchanged: x.kept.Load(),
		Read:      x.received.Load(),
	})
	rep.Took = time.Since(x.started)
	rep.Unowned = !osfs.HasOwners && len(s.Users) > 0
	rep.NewOwners = x.owners.changes()

	// The disk with the record may be full or read-only, although all files have arrived on another disk.
	if recordErr != nil {
		rep.NoUndo = recordErr.Error()
	}
	return rep, err
}

// run takes the steps of a restore in their order.
func (x *restorer) run(ctx context.Context) error {
	stopProgress := report.Every(x.o.Progress, x.progress)
	defer stopProgress()

	if err := x.st.Skim(ctx); err != nil {
		return err
	}
	if err := x.open(); err != nil {
		return err
	}

	if err := x.plan(ctx); err != nil {
		return err
	}
	x.planned.Store(true)
	if err := x.finishBatch(ctx); err != nil {
		return err
	}
	if err := x.link(ctx); err != nil {
		return err
	}

	x.finishDirs()
	return x.sync()
}

// sync makes each file system of the target durable. An error may mean that its disk has lost written files.
func (x *restorer) sync() error {
	for _, d := range x.all {
		if d != x.top && !d.mounted {
			continue
		}
		if err := d.Sync(); err != nil {
			return fmt.Errorf("syncing the restored files in %s: %w", d.path, err)
		}
	}
	return nil
}

// finishBatch fetches the planned chunks.
func (x *restorer) finishBatch(ctx context.Context) error {
	if err := x.fetch(ctx); err != nil {
		return err
	}
	clear(x.wants)
	x.waiting = 0

	// The last file may continue in the next batch.
	end := len(x.batch)
	if end > 0 && x.batch[end-1].inProgress() {
		end--
	}
	if x.o.Verify {
		x.verifyAll(x.batch[:end])
	}
	x.batch = slices.Clone(x.batch[end:])

	x.placeDatabases(false)
	return ctx.Err()
}

// verifyAll reads complete files again, and reports those with a wrong content.
func (x *restorer) verifyAll(files []*outFile) {
	for _, f := range files {
		if f.failed.Load() {
			continue
		}

		e := *f.e
		if f.waits {
			e.Name = tempName(e.Name)
		}
		if err := x.verify(f.dir, &e); err != nil {
			f.failed.Store(true)
			x.log.Failed(tree.Join(f.dir.path, f.e.Name), fmt.Errorf("verifying: %w", err))
		}
	}
}

// open creates or opens the target. The path to it may contain symlinks.
func (x *restorer) open() (err error) {
	x.top = &outDir{path: x.o.To}
	x.top.replaced = &replacedDir{top: x.top}
	x.record = newRecord(x.o)

	missing := osfs.Missing(x.o.To)
	x.made = missing > 0
	if x.made {
		x.record.add("", step{Type: tree.Dir, Size: missing})
	}
	x.top.Dir, err = osfs.MakeAll(x.o.To)
	if err != nil {
		return fmt.Errorf("opening %s: %w", x.o.To, err)
	}
	var e tree.Entry
	if err := x.top.Stat("", &e); err != nil {
		return fmt.Errorf("opening %s: %w", x.o.To, err)
	}

	if x.made {
		// Some file systems have no modes.
		_ = x.top.Chmod(unfinishedTarget)

		return nil
	}
	x.made = x.top.unfinished()
	x.enter(x.top, &e)
	return nil
}

// unfinishedTarget is the mode of a new target until the restore ends.
const unfinishedTarget = 0o1700

// plan creates the directories, and plans the files of the whole snapshot, or of Options.Paths.
func (x *restorer) plan(ctx context.Context) error {
	if x.saved.Root.Flags&tree.Missing != 0 {
		return report.ErrNeverSaved
	}

	x.all = append(x.all, x.top)
	if len(x.o.Paths) == 0 {
		inPlace := x.o.To == x.saved.TopDir && !x.o.Merge
		if !x.saved.Single && (x.made || inPlace) {
			root := *x.saved.Root
			root.Xattrs = slices.Clone(root.Xattrs)
			x.owners.apply(&root, &x.log, x.top.path)
			x.top.e = &root
		}
		return x.children(ctx, x.top, x.saved.Root, "")
	}

	for _, p := range x.o.Paths {
		if err := x.planPath(ctx, p); err != nil {
			return err
		}
	}
	return nil
}

// planPath plans one path, and the directories that lead to it.
func (x *restorer) planPath(ctx context.Context, p string) error {
	names := tree.Split(p)
	if len(names) == 0 {
		return x.children(ctx, x.top, x.saved.Root, "")
	}

	dir := x.saved.Root
	at := x.top
	rel := ""
	for _, name := range names[:len(names)-1] {
		e, err := x.st.Child(ctx, dir.Subtree, name)
		if err != nil {
			return fmt.Errorf("%q: %w", p, err)
		}
		e.Name = x.nameHere(ctx, dir, name)
		if !x.o.Strip {
			x.adapt(at, &e, name)
		}
		if e.Type != tree.Dir {
			return fmt.Errorf("%q: %w", p, report.ErrNotExist)
		}

		dir = &e
		rel = tree.Join(rel, name)
		if !x.o.Strip {
			at = x.makeDir(at, dir, rel, true)
		}
		if at == nil {
			// makeDir has reported the error.
			return nil
		}
	}

	e, logs, err := x.childWithLogs(ctx, dir, names[len(names)-1])
	if err != nil {
		return fmt.Errorf("%q: %w", p, err)
	}
	name := e.Name
	e.Name = x.nameHere(ctx, dir, name)
	rel = tree.Join(rel, name)

	if !x.o.Strip || e.Type != tree.Dir {
		x.adapt(at, &e, name)
		return x.entry(ctx, at, &e, rel, logs)
	}
	x.owners.apply(&e, &x.log, tree.Join(at.path, name))
	return x.planStripped(ctx, &e, rel)
}

// childWithLogs returns an entry of dir. For a file, the results are those of withLogs.
func (x *restorer) childWithLogs(ctx context.Context, dir *tree.Entry, name string) (tree.Entry, logs, error) {
	e, err := x.st.Child(ctx, dir.Subtree, name)
	if err != nil || e.Type != tree.File {
		return e, nil, err
	}
	return x.withLogs(dir, e)
}

// adapt gives the entry e in d its owners on this machine, and reports if its name is not savedName.
func (x *restorer) adapt(d *outDir, e *tree.Entry, savedName string) {
	path := tree.Join(d.path, savedName)
	x.owners.apply(e, &x.log, path)
	if e.Name != savedName {
		x.log.Renamed(path, e.Name)
	}
}

// planStripped plans the entries of the directory e directly in the target.
func (x *restorer) planStripped(ctx context.Context, e *tree.Entry, rel string) error {
	if e.Flags&tree.Missing != 0 {
		x.log.Failed(tree.Join(x.top.path, e.Name), report.ErrNeverSaved)
		return nil
	}

	// A new target is a copy of this directory.
	if x.made && len(x.o.Paths) == 1 {
		x.top.e = e
	}
	return x.children(ctx, x.top, e, rel)
}

// children plans the entries of a directory.
func (x *restorer) children(ctx context.Context, d *outDir, e *tree.Entry, rel string) error {
	entries, err := x.st.Dir(ctx, e.Subtree)
	if err != nil {
		if ctx.Err() != nil {
			return err
		}
		x.log.Failed(d.path, err)
		return nil
	}

	x.st.Prefetch(ctx, store.Subtrees(entries))
	if x.o.Exact && !x.saved.Single {
		x.clearOthers(d, entries)
	}
	for _, name := range x.o.Aside[rel] {
		if err := unlessGone(x.putAside(d, &tree.Entry{Name: name})); err != nil {
			x.log.Failed(tree.Join(d.path, name), err)
		}
	}

	names := x.fit(entries)
	logs := make(logs)
	for i := range entries {
		logs.add(&entries[i])
	}

	for i := range entries {
		if err := ctx.Err(); err != nil {
			return err
		}
		child := &entries[i]
		childRel := tree.Join(rel, child.Name)
		isDir := child.Type == tree.Dir
		if x.rules.Match(childRel, isDir) || (x.o.Skip != nil && x.o.Skip(childRel, isDir)) {
			continue
		}

		if names[i] != child.Name {
			x.log.Renamed(tree.Join(d.path, child.Name), names[i])
			child.Name = names[i]
		}
		x.owners.apply(child, &x.log, tree.Join(d.path, child.Name))
		if err := x.entry(ctx, d, child, childRel, logs); err != nil {
			return err
		}
	}
	return nil
}

// fit returns the names under which the target stores the entries of a directory.
func (x *restorer) fit(entries []tree.Entry) []string {
	names := make([]string, len(entries))
	for i := range entries {
		names[i] = entries[i].Name
	}
	return osfs.Fit(names, x.naming)
}

// nameHere returns the name that an entry of a directory gets in the target. The name depends on all entries of the
// directory, even if only this one is restored.
func (x *restorer) nameHere(ctx context.Context, dir *tree.Entry, name string) string {
	// Damage elsewhere in the directory must not stop this restore.
	entries, _ := x.st.Dir(ctx, dir.Subtree)
	for i, fit := range x.fit(entries) {
		if entries[i].Name == name {
			return fit
		}
	}
	return name
}

// entry plans an entry. l contains its logs, if it is a database.
func (x *restorer) entry(ctx context.Context, d *outDir, e *tree.Entry, rel string, l logs) error {
	if e.Flags&tree.Missing != 0 {
		x.log.Failed(tree.Join(d.path, e.Name), report.ErrNeverSaved)
		return nil
	}

	switch e.Type {
	case tree.Dir:
		sub := x.makeDir(d, e, rel, x.o.Merge)
		if sub == nil {
			return nil
		}
		return x.children(ctx, sub, e, rel)
	case tree.File:
		isDatabase, err := x.database(d, e, path.Base(rel), l)
		if isDatabase {
			return err
		}
		return x.file(ctx, d, e)
	default:
		x.special(d, e)
		return nil
	}
}

// file plans a file, or a hard link to an earlier file.
func (x *restorer) file(ctx context.Context, d *outDir, e *tree.Entry) error {
	x.allFiles.Add(1)
	if e.Flags&tree.Linked != 0 {
		if first := x.linkOf(e); first != nil {
			x.further(first, d, e)
			return nil
		}

		// Copy the entry, so that the whole list of entries need not stay in memory.
		e = new(*e)
	}
	return x.planFile(ctx, d, e)
}

// planFile plans a file with its own content. If it is empty, planFile creates it at once.
func (x *restorer) planFile(ctx context.Context, d *outDir, e *tree.Entry) error {
	f := &outFile{x: x, dir: d, e: e}
	x.allBytes.Add(e.Size)
	decision, err := x.decide(d, e)
	if err != nil {
		x.log.Failed(tree.Join(d.path, e.Name), err)
		return nil
	}

	if !decision.write {
		if decision.same {
			x.noteFirst(f)
		}
		x.kept.Add(1)
		x.doneFiles.Add(1)
		return nil
	}
	f.replaces = decision.existing
	return x.planContent(ctx, f, decision.isNew)

}

// planContent plans the chunks of a file. isNew means that its name is free.
func (x *restorer) planContent(ctx context.Context, f *outFile, isNew bool) error {
	spans, err := x.st.Spans(ctx, f.e)
	if err != nil {
		if ctx.Err() != nil {
			return err
		}
		f.giveUp(err)
		return nil
	}

	x.noteFirst(f)
	spans = slices.DeleteFunc(spans, func(s store.Span) bool { return s.Hole })
	if len(spans) == 0 {
		f.left.Store(1)
		f.write(0, nil)
		return nil
	}

	if isNew {
		x.record.plan(f.dir.below(f.e.Name), creation(f.e))
		f.recorded = true
	}
	return x.want(ctx, f, spans)
}

// want adds the chunks of a file to the batch. If the batch is full, want fetches its chunks.
func (x *restorer) want(ctx context.Context, f *outFile, spans []store.Span) error {
	f.left.Store(int32(len(spans)))
	x.batch = append(x.batch, f)

	for _, s := range spans {
		loc, _ := x.st.Lookup(s.ID)
		p := x.wants[loc.Name]
		if p == nil {
			p = &packWants{number: loc.Pack}
			x.wants[loc.Name] = p
		}
		chunk := store.Want{ID: s.ID, Segment: uint32(loc.Segment), Off: loc.Off, Len: loc.Len}
		p.list = append(p.list, want{Want: chunk, f: f, off: s.Off})

		x.waiting++
		if x.waiting >= x.st.Batch() {
			if err := x.finishBatch(ctx); err != nil {
				return err
			}
		}
	}
	return nil
}

// split sorts the chunks that are wanted from a pack, and splits them into at most n parts. No two parts have
// chunks of the same segment.
func (p *packWants) split(n int) (parts [][]want) {
	slices.SortStableFunc(p.list, func(a, b want) int { return cmp.Compare(a.Segment, b.Segment) })
	for rest := p.list; len(rest) > 0; {
		end := max(1, min(len(rest), (len(p.list)+n-1)/n))
		for end < len(rest) && rest[end].Segment == rest[end-1].Segment {
			end++
		}
		parts = append(parts, rest[:end])
		rest = rest[end:]
	}
	return parts
}

// fetch reads the packs that are needed, several at a time. If they are few, it reads parts of them at the same time.
func (x *restorer) fetch(ctx context.Context) error {
	x.record.write()

	byNumber := func(a, b pack.Name) int { return cmp.Compare(x.wants[a].number, x.wants[b].number) }
	packs := slices.SortedFunc(maps.Keys(x.wants), byNumber)
	workers := max(3, x.st.Workers())

	// A reader keeps the buffers of its largest segment, so only small reads can have many readers.
	large := newReaders(workers)
	small := newReaders(store.Fetchers)

	g, gctx := errgroup.WithContext(ctx)
	for _, n := range packs {
		info, err := x.st.Pack(n)
		if err != nil {
			return errors.Join(err, g.Wait())
		}

		partsPerPack := (workers + len(packs) - 1) / len(packs)
		for _, part := range x.wants[n].split(partsPerPack) {
			readers := large
			if isSmall(info, part) {
				readers = small
			}
			r := <-readers
			if gctx.Err() != nil {
				return cmp.Or(g.Wait(), context.Cause(ctx))
			}
			g.Go(func() error {
				defer func() { readers <- r }()
				return x.fetchPack(gctx, r, info, part)
			})
		}
	}
	return g.Wait()
}

// newReaders returns a pool of n readers.
func newReaders(n int) chan *store.SegmentReader {
	readers := make(chan *store.SegmentReader, n)
	for range n {
		readers <- new(store.SegmentReader)
	}
	return readers
}

// isSmall reports whether one small read fetches a sorted part of a pack.
func isSmall(info table.Info, part []want) bool {
	size := 0
	for _, segment := range info.Segments[part[0].Segment : part[len(part)-1].Segment+1] {
		size += int(segment.Plain)
	}
	return size <= store.SmallRead
}

// fetchPack writes the chunks that are wanted from a pack. If a chunk is lost, it reports the file and continues.
func (x *restorer) fetchPack(ctx context.Context, r *store.SegmentReader, info table.Info, part []want) error {
	wants := make([]store.Want, len(part))
	for i := range part {
		wants[i] = part[i].Want
	}

	return r.ReadPack(ctx, x.st, info, wants, func(i int, data []byte, err error) error {
		x.received.Add(int64(len(data)))
		if err == nil {
			part[i].f.write(part[i].off, data)
		} else if ctx.Err() == nil {
			part[i].f.giveUp(err)
		}
		return nil
	})
}

// finishDirs sets the attributes of directories, the deepest first.
func (x *restorer) finishDirs() {
	for _, d := range slices.Backward(x.all) {
		if d.e == nil {
			x.relock(d)
			continue
		}
		x.describe(d)
	}

	if x.made && x.top.e == nil {
		_ = x.top.Chmod(0o700)
	}
}

func (x *restorer) progress() report.Progress {
	return report.Progress{
		Phase:    "restore",
		Started:  x.started,
		Files:    x.doneFiles.Load(),
		Bytes:    x.doneBytes.Load(),
		AllFiles: x.allFiles.Load(),
		AllBytes: x.allBytes.Load(),
		Counted:  x.planned.Load(),
		Uploaded: x.received.Load(),
		Failed:   x.log.Failures(),
	}
}
