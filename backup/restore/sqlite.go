package restore

import (
	"cmp"
	"errors"
	"io/fs"
	"maps"
	"slices"

	"coffer/backup/internal/store"
	"coffer/backup/osfs"
	"coffer/backup/report"
	"coffer/backup/tree"
)

// A restore replaces either all files of an SQLite database or none. Otherwise SQLite would apply a stale log to the
// restored database or, if only the log were replaced, an app that has the database open would undo the restore when
// it closes.

// database is an SQLite database whose files wait under their temporary names until all of them are complete.
type database struct {
	dir   *outDir
	name  string
	files []*outFile // the logs, then the database

	replaces map[string]fileVersion // the existing files when the database was planned
}

// existing records the current state of an SQLite database's files, so that later changes can be detected. The result
// is keyed by file name suffix. It omits the -shm file, which even readers modify.
func (db *database) existing() map[string]fileVersion {
	versions := make(map[string]fileVersion)
	for _, suffix := range []string{"", osfs.WAL, osfs.Journal} {
		file := db.dir.statRegular(db.name + suffix)
		versions[suffix] = versionOf(&file)
	}
	return versions
}

// logs holds the entries of a directory that are named like SQLite logs, keyed by name.
type logs map[string]tree.Entry

func (l logs) add(e *tree.Entry) {
	if _, ok := osfs.DatabaseOf(e.Name); ok && e.Type == tree.File && e.Flags&tree.Missing == 0 {
		l[e.Name] = *e
	}
}

// withLogs returns the file e in dir along with any SQLite logs saved next to it. If e is itself a log, it returns the
// corresponding database and its logs.
func (r *restorer) withLogs(dir *tree.Entry, e tree.Entry) (tree.Entry, logs, error) {
	if name, isLog := osfs.DatabaseOf(e.Name); isLog {
		owner, err := r.store.Child(r.ctx, dir.Subtree, name)
		if err == nil && owner.Type == tree.File {
			db, l, err := r.withLogs(dir, owner)
			if err != nil || r.isSavedDatabase(&db, db.Name, l) {
				return db, l, err
			}
		}
	}

	l := make(logs)
	for _, suffix := range osfs.Logs {
		log, err := r.store.Child(r.ctx, dir.Subtree, e.Name+suffix)
		if errors.Is(err, report.ErrNotExist) {
			continue
		}
		if err != nil {
			return e, l, err
		}
		l.add(&log)
	}
	return e, l, nil
}

// isSavedDatabase reports whether e is an SQLite database that was backed up with a -wal, -journal or -shm file. It
// looks for those files in l, using e's original name. After a read error it returns true, so that a restore never
// replaces only part of a database.
func (r *restorer) isSavedDatabase(e *tree.Entry, name string, l logs) bool {
	if !slices.ContainsFunc(osfs.Logs, func(suffix string) bool { return l[name+suffix].Type != 0 }) {
		return false
	}

	// The first chunk of each file contains its magic bytes.
	is, err := osfs.IsDatabase(name, func(file string) ([]byte, error) {
		f := l[file]
		if file == name {
			f = *e
		}
		ids, err := r.store.FileIDs(r.ctx, &f)
		if err != nil || len(ids) == 0 {
			return nil, err
		}
		return r.store.Chunk(r.ctx, ids[0], store.NoReadAhead)
	})
	return is || err != nil
}

// statRegular returns the entry of a regular file, or a zero entry for anything else.
func (d *outDir) statRegular(name string) (e tree.Entry) {
	if d.created || d.Stat(name, &e) != nil || e.Type != tree.File {
		return tree.Entry{}
	}
	return e
}

// hasDatabase reports whether the named file in d, or its -wal, -journal or -shm file, starts with SQLite's magic
// bytes.
func (d *outDir) hasDatabase(name string) bool {
	is, _ := osfs.IsDatabase(name, func(file string) ([]byte, error) {
		if d.statRegular(file).Size == 0 {
			return nil, nil
		}
		return d.ReadSmall(file, len(osfs.Magic[""]))
	})
	return is
}

// planIfDatabase queues an SQLite database for restoring, together with its -wal, -journal and -shm files. It treats e
// as a database if e is one or will overwrite one. The name is e's original name in the snapshot.
//
// It returns true if e is now queued, whether by this call or an earlier one.
func (r *restorer) planIfDatabase(d *outDir, e *tree.Entry, name string, l logs) (is bool, err error) {
	// The database is planned already, with its logs.
	db, isLog := osfs.DatabaseOf(e.Name)
	if r.databases[tree.Join(d.path, e.Name)] || (isLog && r.databases[tree.Join(d.path, db)]) {
		return true, nil
	}

	// A file also counts as a database if it replaces one, because the existing logs must go. Each page size of SQLite
	// is a multiple of 512 bytes.
	wholePages := e.Size%512 == 0
	replacesDatabase := wholePages && d.hasDatabase(e.Name)
	if !replacesDatabase && !r.isSavedDatabase(e, name, l) {
		return false, nil
	}

	r.databases[tree.Join(d.path, e.Name)] = true
	return true, r.planDatabase(d, e, name, l)
}

// planDatabase queues an SQLite database and its logs for writing, unless all of them already exist with the right
// content.
func (r *restorer) planDatabase(d *outDir, e *tree.Entry, name string, l logs) error {
	db := &database{dir: d, name: e.Name}

	// Collect the saved logs. An existing log that the snapshot lacks makes the database differ, except for the shared
	// memory.
	same := true
	for _, suffix := range osfs.Logs {
		if log, ok := l[name+suffix]; ok {
			log.Name = e.Name + suffix
			r.keepInert(d, &log)
			r.owners.apply(&log, &r.log, tree.Join(d.path, log.Name))
			db.files = append(db.files, &outFile{restorer: r, dir: d, entry: &log, inDatabase: true})
		} else if suffix != osfs.Shm && d.statRegular(e.Name+suffix).Size > 0 {
			same = false
		}
	}

	file := &outFile{restorer: r, dir: d, entry: e, inDatabase: true}
	db.files = append(db.files, file)
	r.allFiles.Add(1)
	r.noteLinkTarget(file)

	for _, f := range db.files {
		r.allBytes.Add(f.entry.Size)

		// An empty log is as good as none.
		if same && (f.entry.Size > 0 || f == file || d.statRegular(f.entry.Name).Size > 0) {
			decision, err := r.decide(d, f.entry)
			same = err == nil && !decision.write
		}
	}

	if same {
		r.unchanged.Add(1)
		r.doneFiles.Add(1)
		return nil
	}

	// The files must not count as complete before they are planned.
	for _, f := range db.files {
		f.pending.Store(1)
	}
	db.replaces = db.existing()
	r.waitingDatabases = append(r.waitingDatabases, db)
	for _, f := range db.files {
		// Even a new file needs no step for Undo yet, because installDatabase records it.
		const isNew = false
		if err := r.planContent(r.ctx, f, isNew); err != nil {
			return err
		}
	}
	return nil
}

// installDatabases moves into place the databases whose files are all complete. The others keep waiting, or fail if
// failIncomplete is set.
func (r *restorer) installDatabases(failIncomplete bool) {
	r.waitingDatabases = slices.DeleteFunc(r.waitingDatabases, func(db *database) bool {
		if !failIncomplete && slices.ContainsFunc(db.files, (*outFile).inProgress) {
			return false
		}
		r.finishDatabase(db)
		return true
	})
}

// finishDatabase moves the files of a database into place, or removes them all if any is incomplete.
func (r *restorer) finishDatabase(db *database) {
	incomplete := func(f *outFile) bool { return f.pending.Load() > 0 || f.failed.Load() }
	if slices.ContainsFunc(db.files, incomplete) {
		db.fail(errors.New("a file of this database could not be restored"))
		return
	}
	if err := r.installDatabase(db); err != nil {
		db.fail(err)
		return
	}
	r.doneFiles.Add(1)
}

// fail reports a database that cannot be restored, and removes its temporary files.
func (db *database) fail(err error) {
	db.files[len(db.files)-1].fail(err)

	// If this fails, the next restore tries again.
	for _, f := range db.files {
		_ = db.dir.Remove(tempName(f.entry.Name))
	}
}

// installDatabase replaces the existing files of an SQLite database with the restored ones. It removes the old main
// file first and renames the new main file into place last, so that an interrupted restore or [Undo] leaves a missing
// database rather than one with mismatched logs.
func (r *restorer) installDatabase(db *database) error {
	d := db.dir
	discard := r.options.Discard && maps.Equal(db.existing(), db.replaces)
	existed := d.statRegular(db.name).Type != 0

	// Describe the new and the old files in one step, so that Undo can treat them as a whole.
	files := make(map[string]undoStep)
	for _, suffix := range append([]string{""}, osfs.Logs...) {
		var s undoStep
		i := slices.IndexFunc(db.files, func(f *outFile) bool { return f.entry.Name == db.name+suffix })
		if i >= 0 {
			s = creationStep(db.files[i].entry)
		}
		if !discard {
			s.Old = d.statRegular(db.name + suffix).Inode
		}
		files[suffix] = s
	}

	r.undo.add(d.relPathOf(db.name), undoStep{Database: files})

	// The empty suffix sorts first, so the database goes before its logs.
	for _, suffix := range slices.Sorted(maps.Keys(files)) {
		isLog := suffix != ""
		err := r.removeDatabaseFile(d, db.name+suffix, isLog, discard)
		if unlessGone(err) != nil {
			return err
		}
	}

	// db.files lists the logs first, so the main file is renamed last.
	for _, f := range db.files {
		made := creationStep(f.entry)
		made.Discarded = discard && existed
		r.undo.add(d.relPathOf(f.entry.Name), made)
		const recordedForUndo = true
		if err := r.install(d, f.entry, fileVersion{}, recordedForUndo); err != nil {
			return err
		}
	}
	return nil
}

// removeDatabaseFile moves an existing file of an SQLite database to the Replaced folder, or deletes it if discard is
// set. isLog marks a -wal, -journal or -shm file, whose move is omitted from the restore's report.
func (r *restorer) removeDatabaseFile(d *outDir, name string, isLog, discard bool) error {
	old := d.statRegular(name)
	switch {
	case old.Type == 0:
		return nil
	case discard:
		return d.Remove(name)
	case !isLog:
		return r.moveToReplaced(d, &old)
	}

	kept, err := r.prepareMove(d, &old, undoStep{Log: true})
	if err != nil {
		return err
	}
	return move((*osfs.Dir).MoveNonAtomic, d.Dir, name, kept.Dir, name)
}

// atomicDatabaseSteps filters undo steps so that each SQLite database is reverted either completely or not at all. If any
// file of a database has changed since the restore, it reports a failure and drops all steps for that database. It
// also drops the steps for database files whose originals are already back in place.
func atomicDatabaseSteps(steps []undoStep, log *report.Log) []undoStep {
	skip := make(map[string]bool)
	for _, s := range steps {
		var changed error
		for suffix, file := range s.Database {
			path := s.fullPath() + suffix
			now, err := osfs.Stat(path)

			isBack := err == nil && file.Old != 0 && now.Inode == file.Old
			gone := errors.Is(err, fs.ErrNotExist)
			onlyLocks := suffix == osfs.Shm && file.Old == 0
			switch {
			case isBack:
				skip[path] = true
			case !gone && !onlyLocks && !file.matches(&now):
				changed = cmp.Or(err, errChangedSince)
			}
		}

		if changed != nil {
			log.Failed(s.fullPath(), changed)
			for suffix := range s.Database {
				skip[s.fullPath()+suffix] = true
			}
		}
	}
	return slices.DeleteFunc(steps, func(s undoStep) bool { return s.Database != nil || skip[s.fullPath()] })
}
