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
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"coffer/backup/internal/pack"
	"coffer/backup/internal/store"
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
