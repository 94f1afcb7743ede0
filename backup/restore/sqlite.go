package restore

import (
	"cmp"
	"errors"
	"io/fs"
	"maps"
	"slices"

	"coffer/backup/osfs"
	"coffer/backup/report"
	"coffer/backup/tree"
)

// A restore replaces all files of an SQLite database, or none. SQLite would apply an old log to the restored database.
// And if only the log were replaced, an app that has the database open would undo the restore when it closes.

// database is an SQLite database whose files wait under their temporary names until all of them are complete.
type database struct {
	dir   *outDir
	name  string
	files []*outFile // the logs, then the database

	replaces map[string]fileVersion // the existing files when the database was planned
}

// existing returns the versions of the existing files of a database, by their suffixes. It leaves out the shared
// memory, which readers change, too.
func (db *database) existing() map[string]fileVersion {
	versions := make(map[string]fileVersion)
	for _, suffix := range []string{"", osfs.WAL, osfs.Journal} {
		file := db.dir.regular(db.name + suffix)
		versions[suffix] = versionOf(&file)
	}
	return versions
}

// logs contains the entries of a directory that have the names of logs, by name.
type logs map[string]tree.Entry

func (l logs) add(e *tree.Entry) {
	if _, ok := osfs.DatabaseOf(e.Name); ok && e.Type == tree.File && e.Flags&tree.Missing == 0 {
		l[e.Name] = *e
	}
}

// withLogs returns a file in dir, and its logs. If the file is a log itself, withLogs returns its database instead.
func (x *restorer) withLogs(dir *tree.Entry, e tree.Entry) (tree.Entry, logs, error) {
	if name, ok := osfs.DatabaseOf(e.Name); ok {
		if db, err := x.st.Child(x.ctx, dir.Subtree, name); err == nil && db.Type == tree.File {
			if db, l, err := x.withLogs(dir, db); err != nil || x.savedDatabase(&db, db.Name, l) {
				return db, l, err
			}
		}
	}
	l := make(logs)
	for _, suffix := range osfs.Logs {
		if log, err := x.st.Child(x.ctx, dir.Subtree, e.Name+suffix); err == nil {
			l.add(&log)
		} else if !errors.Is(err, report.ErrNotExist) {
			return e, l, err
		}
	}
	return e, l, nil
}

// savedDatabase reports whether e is a database with logs. name is its name in the snapshot. A file that cannot be read
// counts as a database, so that it is not replaced in part.
func (x *restorer) savedDatabase(e *tree.Entry, name string, l logs) bool {
	if !slices.ContainsFunc(osfs.Logs, func(suffix string) bool { return l[name+suffix].Type != 0 }) {
		return false
	}
	is, err := osfs.IsDatabase(name, func(file string) ([]byte, error) {
		f := l[file]
		if file == name {
			f = *e
		}
		ids, err := x.st.FileIDs(x.ctx, &f)
		if err != nil || len(ids) == 0 {
			return nil, err
		}
		return x.st.Chunk(x.ctx, ids[0], false)
	})
	return is || err != nil
}

// regular describes a regular file. For anything else, the result has no Type.
func (d *outDir) regular(name string) (e tree.Entry) {
	if d.fresh || d.Stat(name, &e) != nil || e.Type != tree.File {
		return tree.Entry{}
	}
	return e
}

// hasDatabase reports whether the existing file of a name, or one of its logs, belongs to SQLite.
func (d *outDir) hasDatabase(name string) bool {
	is, _ := osfs.IsDatabase(name, func(file string) ([]byte, error) {
		if d.regular(file).Size == 0 {
			return nil, nil
		}
		return d.ReadSmall(file, len(osfs.Magic[""]))
	})
	return is
}

// database plans a file with its logs, if it is a database. It also returns true for these logs. name is the name
// of the file in the snapshot.
func (x *restorer) database(d *outDir, e *tree.Entry, name string, l logs) (is bool, err error) {
	db, isLog := osfs.DatabaseOf(e.Name)
	if x.databases[tree.Join(d.path, e.Name)] || isLog && x.databases[tree.Join(d.path, db)] {
		return true, nil
	}
	if !(e.Size%512 == 0 && d.hasDatabase(e.Name) || x.savedDatabase(e, name, l)) { // a database consists of whole pages
		return false, nil
	}
	x.databases[tree.Join(d.path, e.Name)] = true
	return true, x.planDatabase(d, e, name, l)
}

func (x *restorer) planDatabase(d *outDir, e *tree.Entry, name string, l logs) error {
	db, same := &database{dir: d, name: e.Name}, true
	for _, suffix := range osfs.Logs {
		if log, ok := l[name+suffix]; ok {
			log.Name = e.Name + suffix
			x.owners.apply(&log, &x.log, tree.Join(d.path, log.Name))
			db.files = append(db.files, &outFile{x: x, dir: d, e: &log, waits: true})
		} else if suffix != osfs.Shm && d.regular(e.Name+suffix).Size > 0 {
			same = false
		}
	}
	file := &outFile{x: x, dir: d, e: e, waits: true}
	db.files = append(db.files, file)
	x.allFiles.Add(1)
	x.noteFirst(file)
	for _, f := range db.files {
		x.allBytes.Add(f.e.Size)
		if same && (f.e.Size > 0 || f == file || d.regular(f.e.Name).Size > 0) { // an empty log is as good as none
			c, err := x.decide(d, f.e)
			same = err == nil && !c.write
		}
	}
	if same {
		x.kept.Add(1)
		x.doneFiles.Add(1)
		return nil
	}
	for _, f := range db.files {
		f.left.Store(1) // not complete, although it is not planned yet
	}
	db.replaces = db.existing()
	x.waitingDatabases = append(x.waitingDatabases, db)
	for _, f := range db.files {
		if err := x.planContent(x.ctx, f, false); err != nil {
			return err
		}
	}
	return nil
}

// placeDatabases gives the databases their names if all their files are complete. With last, it gives up the others.
func (x *restorer) placeDatabases(last bool) {
	x.waitingDatabases = slices.DeleteFunc(x.waitingDatabases, func(db *database) bool {
		busy := slices.ContainsFunc(db.files, func(f *outFile) bool { return f.left.Load() > 0 && !f.failed.Load() })
		if busy && !last {
			return false
		}
		file := db.files[len(db.files)-1]
		err := errors.New("a file of this database could not be restored")
		if !busy && !slices.ContainsFunc(db.files, func(f *outFile) bool { return f.failed.Load() }) {
			err = x.placeDatabase(db)
		}
		if err == nil {
			x.doneFiles.Add(1)
			return true
		}
		file.giveUp(err)
		for _, f := range db.files {
			_ = db.dir.Remove(tempName(f.e.Name)) // the next restore tries again
		}
		return true
	})
}

// placeDatabase moves the old database away first, and the new one into place last. So a restore or an Undo that is
// killed leaves no database instead of a wrong one.
func (x *restorer) placeDatabase(db *database) error {
	d, files := db.dir, make(map[string]step)
	discard := x.o.Discard && maps.Equal(db.existing(), db.replaces)
	existed := d.regular(db.name).Type != 0
	for _, suffix := range append([]string{""}, osfs.Logs...) {
		var s step
		if i := slices.IndexFunc(db.files, func(f *outFile) bool { return f.e.Name == db.name+suffix }); i >= 0 {
			s = creation(db.files[i].e)
		}
		if !discard {
			s.Old = d.regular(db.name + suffix).Inode
		}
		files[suffix] = s
	}
	x.record.add(d.below(db.name), step{Database: files})
	for _, suffix := range slices.Sorted(maps.Keys(files)) {
		if err := x.remove(d, db.name+suffix, suffix != "", discard); unlessGone(err) != nil {
			return err
		}
	}
	for _, f := range db.files {
		made := creation(f.e)
		made.Discarded = discard && existed
		x.record.add(d.below(f.e.Name), made)
		if err := x.place(d, f.e, fileVersion{}, true); err != nil {
			return err
		}
	}
	return nil
}

// remove moves a file of a database to Replaced, or discards it. Reports do not list logs.
func (x *restorer) remove(d *outDir, name string, isLog, discard bool) error {
	old := d.regular(name)
	switch {
	case old.Type == 0:
		return nil
	case discard:
		return d.Remove(name)
	case !isLog:
		return x.putAside(d, &old)
	}
	kept, err := x.prepare(d, &old, step{Log: true})
	if err != nil {
		return err
	}
	return move((*osfs.Dir).MoveAway, d.Dir, name, kept.Dir, name)
}

// wholeDatabases returns the steps that Undo may take. If an app has changed any file of a restored database, all its
// files stay. Files that are back already need no steps.
func wholeDatabases(steps []step, log *report.Log) []step {
	skip := make(map[string]bool)
	place := func(s step) string { return tree.Join(string(s.To), string(s.Path)) }
	for _, s := range steps {
		var changed error
		for suffix, file := range s.Database {
			now, err := osfs.Stat(place(s) + suffix)
			if err == nil && now.Inode == file.Old && file.Old != 0 {
				skip[place(s)+suffix] = true
			} else if !errors.Is(err, fs.ErrNotExist) && !file.left(&now) && (suffix != osfs.Shm || file.Old != 0) {
				changed = cmp.Or(err, errChangedSince)
			}
		}
		if changed != nil {
			log.Failed(place(s), changed)
			for suffix := range s.Database {
				skip[place(s)+suffix] = true
			}
		}
	}
	return slices.DeleteFunc(steps, func(s step) bool { return s.Database != nil || skip[place(s)] })
}
