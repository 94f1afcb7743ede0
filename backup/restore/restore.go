// Package restore writes the files of a snapshot to a destination directory.
//
// A restore walks the snapshot, creating directories and planning files in batches. For each batch it reads the packs
// involved, verifies the chunks and writes them to temporary files, which are renamed into place when complete. Hard
// links and directory attributes come last. By default, existing files are moved to the folder [Replaced] rather than
// overwritten, and each step can be written to an undo log for [Undo].
//
// All files are accessed relative to open directory handles, so a symlink in the destination cannot redirect writes
// outside it. Package safepath decides which symlinks may be followed on the way to the destination itself.
package restore

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"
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

// Snapshot holds the parts of a snapshot that a restore needs. Only Root is required.
type Snapshot struct {
	Root       *tree.Entry       // the top directory
	Users      map[uint32]string // names of the owners
	Groups     map[uint32]string
	TopDir     string // path of Root on the machine that was backed up
	SingleFile bool   // only one file of Root was backed up, so a restore leaves Root and its other files alone
}

// Options specifies what to restore and where. Only To is required.
type Options struct {
	To         string   // directory, created if necessary; nothing outside it is written
	Paths      []string // files and directories in the snapshot; none: everything
	Exclude    []string // gitignore patterns of files to skip
	Strip      bool     // put the content of each path directly into To, not below the full path
	Discard    bool     // delete replaced files instead of moving them to Replaced, unless they change meanwhile
	OwnPaths   []string // absolute paths of coffer's files and folders, which stay as they are
	UndoLog    string   // path of the undo log; "": no undo
	Command    string   // Undo undoes all restores of the same command together; "": only this restore
	MoreFollow bool     // other restores of the command follow
	KeepCaches bool     // Exact does not touch directories with a CACHEDIR.TAG
	Verify     bool     // read all restored files again, and compare them
	Progress   func(report.Progress)

	// Exact also moves away files that the snapshot does not contain, except those that are mounted or excluded from
	// backups.
	Exact bool

	// Excluded, if not nil, reports whether a path is excluded from backups, in which case Exact leaves it alone.
	Excluded func(path string, dir bool, size int64) bool

	// IsLater, if not nil, reports whether an existing file at a path of the snapshot is later work. If the restore moves
	// such a file away, it goes to the folder named Later instead of Replaced, and whatever it displaces there goes to
	// Replaced.
	IsLater func(path string) bool
	Later   string

	// Skip reports whether to skip a path of the snapshot, like Exclude. It may be nil.
	Skip func(path string, dir bool) bool

	// Failed, if not nil, is called for each file that could not be restored. Calls may be concurrent.
	Failed func(path string, err error)

	// SyncEach syncs each file before renaming it into place. Without it, a power cut may leave files with zeros,
	// which the next restore repairs only if Skip does not exclude them.
	SyncEach bool

	// Private is for a restore to another place, where the directories that protected the files are missing. If the
	// process is root and other users can enter that place, the top file or directory is restricted to its owner.
	Private bool

	// Resume keeps the temporary files of an interrupted restore whatever their size, and completes them in place.
	// Otherwise, only large ones are kept, and their data is copied. Use it only in a folder to which no other user can
	// write.
	Resume bool

	// Quarantine restores files without extended attributes, and so that nobody can execute them and only their owner
	// can read them. It applies to the files in directories, not to a file that Paths names.
	Quarantine bool

	// Merge lets existing directories keep their attributes.
	Merge bool

	// MergeDir is like Merge for the directories below To that it selects, by their path in the snapshot. It may be nil.
	MergeDir func(path string) bool
}

// restorer is the state of one restore.
type restorer struct {
	store        *store.Store
	saved        *Snapshot
	options      *Options
	rules        ignore.Rules
	owners       *owners
	own          map[inodeKey]int // by inode: ownItself or ownInside
	undo         *undoLog
	top          *outDir
	topIsNew     bool // To was created by this restore, or by an earlier one that was interrupted
	dirs         []*outDir
	firstLinks   map[inodeKey]*outFile // the first restored link of each hard-linked file
	reusedInodes map[inodeKey]bool     // existing hard-linked files that are kept, by inode
	links        []hardLink
	naming       func() osfs.Naming     // of the destination's file system
	isTooLong    func(name string) bool // for that file system
	ctx          context.Context
	buf          []byte

	actualOwners sync.Map // by ownerKey; see ownerAfterRestore

	writes     map[pack.Name]*packWrites // chunks that the batch needs
	writeCount int                       // number of chunks in writes
	batch      []*outFile                // files that are planned but not complete

	databases        map[string]bool // paths of the SQLite databases that are planned
	waitingDatabases []*database

	laterMu      sync.Mutex
	movedToLater map[string]bool // the new paths of the files that have moved to [Options.Later]

	started                                time.Time
	created                                atomic.Int64 // directories and links
	allFiles, allBytes                     atomic.Int64
	doneFiles, doneBytes, received         atomic.Int64
	others, dirCount, unchanged, openFiles atomic.Int64
	planned                                atomic.Bool

	log report.Log
}

// chunkWrite is a chunk that a file needs at an offset.
type chunkWrite struct {
	store.ChunkRequest
	file *outFile
	off  int64
}

// packWrites are the chunks that are wanted from a pack.
type packWrites struct {
	number int // the order in which packs were stored, which is about the order of the files
	list   []chunkWrite
}

// Run restores the files of s. Files that are damaged in the repository are reported and skipped; an error means that
// the restore as a whole failed.
func Run(ctx context.Context, st *store.Store, s Snapshot, o Options) (report.Report, error) {
	r := &restorer{
		store:        st,
		saved:        &s,
		options:      &o,
		ctx:          ctx,
		rules:        ignore.New(o.Exclude),
		owners:       newOwners(s.Users, s.Groups),
		movedToLater: make(map[string]bool),
		databases:    make(map[string]bool),
		firstLinks:   make(map[inodeKey]*outFile),
		reusedInodes: make(map[inodeKey]bool),
		writes:       make(map[pack.Name]*packWrites),
		started:      time.Now(),
	}
	r.naming = sync.OnceValue(func() osfs.Naming { return r.top.Naming(tempName("naming")) })
	r.isTooLong = func(name string) bool { return r.top.IsTooLong(name) }
	r.log.OnFailure = o.Failed
	r.findOwn()

	err := r.run(ctx)
	if err != nil {
		r.abandon(err)
	}

	if r.top != nil && r.top.Dir != nil {
		r.top.Close()
	}
	recordErr := r.undo.close(err == nil)

	rep := r.log.Report(report.Statistics{
		Files:     r.doneFiles.Load(),
		Bytes:     r.doneBytes.Load(),
		Dirs:      r.dirCount.Load(),
		Others:    r.others.Load(),
		New:       r.created.Load(),
		Unchanged: r.unchanged.Load(),
		Read:      r.received.Load(),
	})
	rep.Took = time.Since(r.started)
	rep.OwnersUnsupported = !osfs.HasOwners && len(s.Users) > 0
	rep.NewOwners = r.owners.changes()

	// The undo log may be on a full or read-only disk even though all files were restored to another.
	if recordErr != nil {
		rep.NoUndo = recordErr.Error()
	}
	return rep, err
}

// run performs the restore. It loads the index, opens the destination and walks the snapshot, creating directories
// and writing files in batches. Finally it creates the hard links, sets the attributes of the directories and syncs
// the disks.
func (r *restorer) run(ctx context.Context) error {
	stopProgress := report.PollProgress(r.options.Progress, r.progress)
	defer stopProgress()

	if err := r.store.Skim(ctx); err != nil {
		return err
	}
	if err := r.open(); err != nil {
		return err
	}

	if err := r.plan(ctx); err != nil {
		return err
	}
	r.planned.Store(true)
	if err := r.finishBatch(ctx); err != nil {
		return err
	}
	if err := r.createLinks(ctx); err != nil {
		return err
	}

	r.finishDirs()
	return r.sync()
}

// sync makes each file system of the destination durable. An error may mean that its disk has lost written files.
func (r *restorer) sync() error {
	for _, d := range r.dirs {
		if d != r.top && !d.mounted {
			continue
		}
		if err := d.Sync(); err != nil {
			return fmt.Errorf("syncing the restored files in %s: %w", d.path, err)
		}
	}
	return nil
}

// finishBatch fetches and writes the planned chunks and empties the batch. It also verifies finished files if
// requested, and moves finished databases into place.
func (r *restorer) finishBatch(ctx context.Context) error {
	if err := r.fetch(ctx); err != nil {
		return err
	}
	clear(r.writes)
	r.writeCount = 0

	// The last file may continue in the next batch.
	end := len(r.batch)
	if end > 0 && r.batch[end-1].inProgress() {
		end--
	}
	if r.options.Verify {
		r.verifyAll(r.batch[:end])
	}
	r.batch = slices.Clone(r.batch[end:])

	const failIncomplete = false
	r.installDatabases(failIncomplete)
	return ctx.Err()
}

// verifyAll reads complete files again, and reports those with a wrong content.
func (r *restorer) verifyAll(files []*outFile) {
	for _, f := range files {
		if f.failed.Load() {
			continue
		}

		e := *f.entry
		if f.inDatabase {
			e.Name = tempName(e.Name)
		}
		if err := r.verify(f.dir, &e); err != nil {
			f.failed.Store(true)
			r.log.Failed(tree.Join(f.dir.path, f.entry.Name), fmt.Errorf("verifying: %w", err))
		}
	}
}

// open creates or opens the destination directory and sets up the undo log. It tags a new directory with a special file
// mode. If the restore is interrupted, the tag tells the next run that the directory is new.
func (r *restorer) open() (err error) {
	r.top = &outDir{path: r.options.To}
	r.top.replaced = &replacedDir{top: r.top}
	r.undo = newUndoLog(r.options)

	missing := osfs.MissingDirs(r.options.To)
	r.topIsNew = missing > 0
	r.top.oldMode = unlockPath(r.options.To)
	r.top.Dir, err = osfs.MakeAll(r.options.To)
	if err != nil {
		return fmt.Errorf("opening %s: %w", r.options.To, err)
	}
	var e tree.Entry
	if err := r.top.Stat("", &e); err != nil {
		return fmt.Errorf("opening %s: %w", r.options.To, err)
	}
	if r.top.oldMode != 0 {
		e.Mode = r.top.oldMode & 0o7777
	}

	if r.topIsNew {
		if err := r.checkTop(0); err != nil {
			return err
		}

		// Unlike other steps, this one is logged afterwards, so that a mistyped destination leaves the previous log intact.
		r.undo.add("", undoStep{Type: tree.Dir, Size: missing})
		r.created.Add(1)

		// Some file systems have no modes.
		_ = r.top.Chmod(unfinishedDirMode)

		return nil
	}
	r.topIsNew = r.top.unfinished()
	r.noteExistingDir(r.top, &e)
	return nil
}

// unfinishedDirMode is the mode of a new destination until the restore ends.
const unfinishedDirMode = 0o1700

// plan walks the snapshot, or only Options.Paths if set, creating directories and queuing files to be written.
func (r *restorer) plan(ctx context.Context) error {
	if r.saved.Root.Flags&tree.Missing != 0 {
		return report.ErrNeverSaved
	}

	// The directory of a command's output is invented, and only its owner can read the file.
	whole := len(r.options.Paths) == 0
	invented := r.saved.SingleFile && r.saved.TopDir == "/"
	if (whole || !r.options.Strip) && !invented {
		if err := r.checkTop(r.owners.users.find(r.saved.Root.UID)); err != nil {
			return err
		}
	}
	r.dirs = append(r.dirs, r.top)

	// The destination gets the root's attributes if it is a new copy of the root, or if all of it is restored in place.
	newRoot := r.topIsNew && (whole || !r.options.Strip)
	inPlace := whole && r.options.To == r.saved.TopDir && !r.options.Merge
	if !r.saved.SingleFile && (newRoot || inPlace) {
		root := *r.saved.Root
		root.Xattrs = slices.Clone(root.Xattrs)
		r.owners.apply(&root, &r.log, r.top.path)
		if err := r.checkChown(r.top, root.UID); err != nil {
			return fmt.Errorf("opening %s: %w", r.options.To, err)
		}
		r.keepPrivate(&root)
		r.top.entry = &root
	}

	if whole {
		return r.planChildren(ctx, r.top, r.saved.Root, "")
	}
	for _, p := range r.options.Paths {
		if err := r.planPath(ctx, p); err != nil {
			return err
		}
	}
	return nil
}

// checkTop returns an error unless the destination may stand for a saved directory of the user uid.
func (r *restorer) checkTop(uid uint32) error {
	if err := r.checkOwner(r.top.Dir, uid); err != nil {
		return fmt.Errorf("opening %s: %w", r.options.To, err)
	}
	return nil
}

// planPath queues the snapshot path p for restoring and, unless Options.Strip is set, creates its parent directories.
func (r *restorer) planPath(ctx context.Context, p string) error {
	names := tree.Split(p)
	if len(names) == 0 {
		return r.planChildren(ctx, r.top, r.saved.Root, "")
	}

	// Walk down to the directory that contains the path. savedDir follows it in the snapshot, and destDir in the
	// destination. With Strip, destDir stays at the top.
	savedDir := r.saved.Root
	destDir := r.top
	rel := ""
	for _, name := range names[:len(names)-1] {
		e, err := r.store.Child(ctx, savedDir.Subtree, name)
		if err != nil {
			return fmt.Errorf("%q: %w", p, err)
		}
		e.Name = r.destName(ctx, savedDir, name)
		if !r.options.Strip {
			r.mapToLocal(destDir, &e, name)
		}
		if e.Type != tree.Dir {
			return fmt.Errorf("%q: %w", p, report.ErrNotExist)
		}

		savedDir = &e
		rel = tree.Join(rel, name)
		if !r.options.Strip {
			const keepAttributes = true
			destDir = r.makeDir(destDir, savedDir, rel, keepAttributes)
		}
		if destDir == nil {
			// makeDir has reported the error.
			return nil
		}
	}

	// Plan the last name of the path. With Strip, only the content of a directory is restored.
	e, logs, err := r.childWithLogs(ctx, savedDir, names[len(names)-1])
	if err != nil {
		return fmt.Errorf("%q: %w", p, err)
	}
	name := e.Name
	e.Name = r.destName(ctx, savedDir, name)
	rel = tree.Join(rel, name)

	if !r.options.Strip || e.Type != tree.Dir {
		r.mapToLocal(destDir, &e, name)
		if r.options.Strip {
			r.keepPrivate(&e)
			for name, log := range logs {
				r.keepPrivate(&log)
				logs[name] = log
			}
		}
		return r.planEntry(ctx, destDir, &e, rel, logs)
	}
	r.owners.apply(&e, &r.log, tree.Join(destDir.path, name))
	return r.planStripped(ctx, &e, rel)
}

// childWithLogs looks up a name in the snapshot directory dir and returns its entry, along with any SQLite logs
// (-wal, -journal and -shm files) that belong to it. Given the name of such a log, it returns the entry of the
// database instead, because a database and its logs are always restored together.
func (r *restorer) childWithLogs(ctx context.Context, dir *tree.Entry, name string) (tree.Entry, logs, error) {
	e, err := r.store.Child(ctx, dir.Subtree, name)
	if err != nil || e.Type != tree.File {
		return e, nil, err
	}
	return r.withLogs(dir, e)
}

// mapToLocal translates the user and group IDs of e to this machine's IDs. It also reports the file as renamed if e.Name
// differs from savedName, its name in the snapshot.
func (r *restorer) mapToLocal(d *outDir, e *tree.Entry, savedName string) {
	path := tree.Join(d.path, savedName)
	r.keepInert(d, e)
	r.owners.apply(e, &r.log, path)
	if e.Name != savedName {
		r.log.Renamed(path, e.Name)
	}
}

// planStripped queues the contents of the directory e to be restored directly into the destination, for Options.Strip.
func (r *restorer) planStripped(ctx context.Context, e *tree.Entry, rel string) error {
	if e.Flags&tree.Missing != 0 {
		r.log.Failed(tree.Join(r.top.path, e.Name), report.ErrNeverSaved)
		return nil
	}

	if err := r.checkTop(e.UID); err != nil {
		return err
	}

	// A new destination is a copy of this directory.
	if r.topIsNew && len(r.options.Paths) == 1 {
		r.keepPrivate(e)
		r.top.entry = e
	}
	return r.planChildren(ctx, r.top, e, rel)
}

// planChildren queues the contents of the snapshot directory e for restoring into the destination directory d. rel is
// the path of e in the snapshot. If the directory cannot be read from the repository, the failure is reported and the
// restore continues.
func (r *restorer) planChildren(ctx context.Context, d *outDir, e *tree.Entry, rel string) error {
	entries, err := r.store.Dir(ctx, e.Subtree)
	if err != nil {
		if ctx.Err() != nil {
			return err
		}
		r.log.Failed(d.path, err)
		return nil
	}

	// Backups store a vault server's folder empty, but those of 1.0.0-rc.4 and earlier have its files. Leaving
	// them out is a failure, because anyone who owns a folder can mark it, and so can their malware.
	if d.isVaultServer() {
		if len(entries) > 0 {
			r.log.Failed(d.path, osfs.ErrVaultServer)
		}
		return nil
	}

	r.store.Prefetch(ctx, store.Subtrees(entries))

	// First move away the existing files that must go.
	if r.options.Exact && !r.saved.SingleFile {
		r.clearExtras(d, entries)
	}

	names := r.destNames(entries)

	// A database is planned together with its logs, so collect them first.
	logs := make(logs)
	for i := range entries {
		if r.options.Quarantine && entries[i].Type == tree.File {
			entries[i].Mode &= 0o600
			entries[i].Xattrs = nil
		}
		logs.add(&entries[i])
	}

	for i := range entries {
		if err := ctx.Err(); err != nil {
			return err
		}
		child := &entries[i]
		childRel := tree.Join(rel, child.Name)
		if r.skips(childRel, child.Type == tree.Dir) {
			continue
		}

		if names[i] != child.Name {
			r.log.Renamed(tree.Join(d.path, child.Name), names[i])
			child.Name = names[i]
		}
		r.keepInert(d, child)
		r.owners.apply(child, &r.log, tree.Join(d.path, child.Name))
		if err := r.planEntry(ctx, d, child, childRel, logs); err != nil {
			return err
		}
	}
	return nil
}

// skips reports whether the restore does not write a path of the snapshot.
func (r *restorer) skips(rel string, isDir bool) bool {
	// A backup has saved the fragment that an interrupted restore left. It would take the place of the temporary file
	// that this restore is writing, and end up under the name of the complete file.
	if !isDir && isTempName(rel[strings.LastIndexByte(rel, '/')+1:]) {
		return true
	}
	return r.rules.Match(rel, isDir) || (r.options.Skip != nil && r.options.Skip(rel, isDir))
}

// destNames returns the names under which the destination stores the entries of a directory.
func (r *restorer) destNames(entries []tree.Entry) []string {
	names := make([]string, len(entries))
	for i := range entries {
		names[i] = entries[i].Name
	}

	names = osfs.EscapeNames(names, r.naming)
	for i, name := range names {
		if r.isTooLong(name) {
			names[i] = osfs.ShortenName(name)
		}
	}
	return names
}

// destName returns the file name under which the named entry of the snapshot directory dir is restored. Names are
// escaped if the destination cannot store them or if they would collide, for example by differing only in case. The
// result therefore depends on all entries of dir, even those that are not being restored.
func (r *restorer) destName(ctx context.Context, dir *tree.Entry, name string) string {
	// Damage elsewhere in the directory must not stop this restore.
	entries, _ := r.store.Dir(ctx, dir.Subtree)
	for i, fit := range r.destNames(entries) {
		if entries[i].Name == name {
			return fit
		}
	}
	return name
}

// planEntry creates a directory or special file in d, or queues a regular file for writing. If e is an SQLite database,
// l contains its logs.
func (r *restorer) planEntry(ctx context.Context, d *outDir, e *tree.Entry, rel string, l logs) error {
	if e.Flags&tree.Missing != 0 {
		r.log.Failed(tree.Join(d.path, e.Name), report.ErrNeverSaved)
		return nil
	}

	switch e.Type {
	case tree.Dir:
		keepAttributes := r.options.Merge || (r.options.MergeDir != nil && r.options.MergeDir(rel))
		sub := r.makeDir(d, e, rel, keepAttributes)
		if sub == nil {
			return nil
		}
		return r.planChildren(ctx, sub, e, rel)
	case tree.File:
		if e.Flags&tree.Changed != 0 {
			r.log.Unstable(tree.Join(d.path, e.Name))
		}

		isDatabase, err := r.planIfDatabase(d, e, path.Base(rel), l)
		if isDatabase {
			return err
		}
		return r.planFileOrLink(ctx, d, e)
	default:
		r.planSpecial(d, e)
		return nil
	}
}

// planFileOrLink queues a file for writing, or for linking if it is a hard link to a file seen earlier.
func (r *restorer) planFileOrLink(ctx context.Context, d *outDir, e *tree.Entry) error {
	r.allFiles.Add(1)
	if e.Flags&tree.Linked != 0 {
		if first := r.linkOf(e); first != nil {
			r.planLink(first, d, e)
			return nil
		}

		// Copy the entry, so that the whole list of entries need not stay in memory.
		e = new(*e)
	}
	return r.planFile(ctx, d, e)
}

// planFile queues a file's content for writing, unless the destination already has it. An empty file is created
// immediately.
func (r *restorer) planFile(ctx context.Context, d *outDir, e *tree.Entry) error {
	f := &outFile{restorer: r, dir: d, entry: e}
	r.allBytes.Add(e.Size)
	decision, err := r.decide(d, e)
	if err != nil {
		r.log.Failed(tree.Join(d.path, e.Name), err)
		return nil
	}

	if !decision.write {
		if decision.same {
			r.noteLinkTarget(f)
		}
		r.unchanged.Add(1)
		r.doneFiles.Add(1)
		return nil
	}
	f.replaces = decision.existing
	return r.planContent(ctx, f, decision.isNew)
}

// planContent queues the chunks of a file. isNew means that nothing exists at its name yet.
func (r *restorer) planContent(ctx context.Context, f *outFile, isNew bool) error {
	spans, err := r.store.Spans(ctx, f.entry)
	if err != nil {
		if ctx.Err() != nil {
			return err
		}
		f.fail(err)
		return nil
	}

	r.noteLinkTarget(f)

	// A file without data is created and completed by a single empty write.
	spans = slices.DeleteFunc(spans, func(s store.Span) bool { return s.Hole })
	if r.options.Resume {
		spans = r.adopt(f, spans)
	}
	if len(spans) == 0 {
		f.pending.Store(1)
		f.write(0, nil)
		return nil
	}

	// The undo steps for a batch's new files are written together, before fetch creates the files.
	if isNew {
		r.undo.plan(f.dir.relPathOf(f.entry.Name), creationStep(f.entry))
		f.logged = true
	}
	return r.addToBatch(ctx, f, spans)
}

// addToBatch adds the chunks of the file f to the current batch. Whenever the batch becomes full, addToBatch fetches
// all chunks in the batch.
func (r *restorer) addToBatch(ctx context.Context, f *outFile, spans []store.Span) error {
	f.pending.Store(int32(len(spans)))
	r.batch = append(r.batch, f)

	for _, s := range f.resume(ctx, spans) {
		loc, _ := r.store.Lookup(s.ID)
		p := r.writes[loc.Name]
		if p == nil {
			p = &packWrites{number: loc.Pack}
			r.writes[loc.Name] = p
		}
		chunk := store.ChunkRequest{ID: s.ID, Segment: uint32(loc.Segment), Off: loc.Off, Len: loc.Len}
		p.list = append(p.list, chunkWrite{ChunkRequest: chunk, file: f, off: s.Off})

		r.writeCount++
		if r.writeCount >= r.store.BatchSize() {
			if err := r.finishBatch(ctx); err != nil {
				return err
			}
		}
	}
	return nil
}

// split divides the chunks to fetch from a pack file into at most n sorted groups, for parallel reading. Chunks in the
// same compressed segment stay together.
func (p *packWrites) split(n int) (parts [][]chunkWrite) {
	slices.SortStableFunc(p.list, func(a, b chunkWrite) int { return cmp.Compare(a.Segment, b.Segment) })
	for rest := p.list; len(rest) > 0; {
		// Take an equal share, rounded up, and extend it to the end of its last segment.
		end := max(1, min(len(rest), (len(p.list)+n-1)/n))
		for end < len(rest) && rest[end].Segment == rest[end-1].Segment {
			end++
		}
		parts = append(parts, rest[:end])
		rest = rest[end:]
	}
	return parts
}

// fetch reads the batch's packs concurrently. A pack with more than one worker's share of the chunks is split into ranges
// that are read in parallel.
func (r *restorer) fetch(ctx context.Context) error {
	r.undo.write()

	byNumber := func(a, b pack.Name) int { return cmp.Compare(r.writes[a].number, r.writes[b].number) }
	packs := slices.SortedFunc(maps.Keys(r.writes), byNumber)
	workers := max(3, r.store.Workers())

	// A reader keeps the buffers of its largest segment, so only small reads can have many readers.
	large := newReaders(workers)
	small := newReaders(store.Fetchers)

	g, gctx := errgroup.WithContext(ctx)
	for _, n := range packs {
		info, err := r.store.Pack(n)
		if err != nil {
			return errors.Join(err, g.Wait())
		}

		shares := (len(r.writes[n].list)*workers + r.writeCount - 1) / r.writeCount
		for _, part := range r.writes[n].split(shares) {
			readers := large
			if isSmall(info, part) {
				readers = small
			}

			// Waiting for a free reader limits the number of goroutines.
			reader := <-readers
			if gctx.Err() != nil {
				return cmp.Or(g.Wait(), context.Cause(ctx))
			}
			g.Go(func() error {
				defer func() { readers <- reader }()
				return r.fetchPack(gctx, reader, info, part)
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

// isSmall reports whether the given chunks can be fetched with one small read ([store.SmallRead]). The read covers
// whole segments of the pack file, from the first chunk to the last. The chunks must be sorted by segment.
func isSmall(info table.Info, part []chunkWrite) bool {
	size := 0
	for _, segment := range info.Segments[part[0].Segment : part[len(part)-1].Segment+1] {
		size += int(segment.Plain)
	}
	return size <= store.SmallRead
}

// fetchPack writes the chunks that are wanted from a pack. If a chunk is lost, it reports the file and continues.
func (r *restorer) fetchPack(ctx context.Context, reader *store.SegmentReader, info table.Info, part []chunkWrite) error {
	requests := make([]store.ChunkRequest, len(part))
	for i := range part {
		requests[i] = part[i].ChunkRequest
	}

	return reader.ReadPack(ctx, r.store, info, requests, func(i int, data []byte, err error) error {
		r.received.Add(int64(len(data)))
		if err == nil {
			part[i].file.write(part[i].off, data)
		} else if ctx.Err() == nil {
			part[i].file.fail(err)
		}
		return nil
	})
}

// finishDirs sets the attributes of directories, the deepest first.
func (r *restorer) finishDirs() {
	for _, d := range slices.Backward(r.dirs) {
		if d.entry == nil {
			r.restoreMode(d)
			continue
		}
		r.applyDirAttributes(d)
	}

	// A new destination without saved attributes still has the mode unfinishedDirMode.
	if r.topIsNew && r.top.entry == nil {
		_ = r.top.Chmod(0o700)
	}
}

func (r *restorer) progress() report.Progress {
	return report.Progress{
		Phase:    "restore",
		Started:  r.started,
		Files:    r.doneFiles.Load(),
		Bytes:    r.doneBytes.Load(),
		AllFiles: r.allFiles.Load(),
		AllBytes: r.allBytes.Load(),
		Counted:  r.planned.Load(),
		Uploaded: r.received.Load(),
		Failed:   r.log.Failures(),
	}
}
