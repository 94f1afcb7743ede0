package scan

import (
	"bytes"
	"context"
	"errors"
	"io"
	"io/fs"
	"math"
	"slices"
	"strings"
	"time"

	"coffer/backup/internal/chunk"
	"coffer/backup/osfs"
	"coffer/backup/report"
	"coffer/backup/tree"
)

// An SQLite database X is incomplete without X-wal and X-journal. So one reader reads X and these logs, again and
// again, until [dbState.consistentWith] proves that they fit together. The logs have no slots in their directory. They are
// kept in dirNode.logs and change together with X, so no snapshot and no checkpoint contains X with the logs of
// another time. X-shm is never saved.

const databaseAttempts = 10

// dbFiles are the suffixes of the files to save, in the order in which they must be read.
var dbFiles = [3]string{"", osfs.WAL, osfs.Journal}

// logHolder is a [tree.SourceDir] of the file system. Other sources contain no databases that are in use.
type logHolder interface {
	HoldLog(database string) (release func())
}

func (n *dirNode) onDisk() bool {
	d, _ := n.dir.(watchedDir)
	_, ok := d.source.(logHolder)
	return ok
}

// statFile describes a regular file. For anything else, and for a name that does not exist, e has no Type.
func (n *dirNode) statFile(name string) (e tree.Entry, err error) {
	err = n.dir.Stat(name, &e)
	if errors.Is(err, fs.ErrNotExist) || errors.Is(err, osfs.ErrNameTooLong) || err == nil && e.Type != tree.File {
		return tree.Entry{}, nil
	}
	return e, err
}

// head returns the first 32 bytes of a regular file. In X-wal, they change whenever SQLite begins to overwrite it.
func (n *dirNode) head(name string) ([]byte, error) {
	if e, err := n.statFile(name); err != nil || e.Size == 0 || e.InCloud {
		return nil, err
	}
	return readSmall(n.dir, name, 32)
}

// logsOf returns the logs that belong to the current entry of a database. ok is false for other files.
func (n *dirNode) logsOf(name string) (logs []tree.Entry, ok bool) {
	all, ok := n.logs.Load(name)
	logs, _ = all.([]tree.Entry)
	return logs, ok
}

// isLog reports whether e is a log of a database that the run has recognised.
func (n *dirNode) isLog(e *tree.Entry) bool {
	name, ok := osfs.DatabaseOf(e.Name)
	if ok {
		_, ok = n.logsOf(name)
	}
	return ok && e.Type == tree.File
}

// withLogs adds the logs of the databases to the entries of a directory.
func (n *dirNode) withLogs(entries []tree.Entry) []tree.Entry {
	entries = slices.DeleteFunc(entries, func(e tree.Entry) bool { return n.isLog(&e) })
	var all []tree.Entry
	n.logs.Range(func(name, logs any) bool {
		if e := find(entries, name.(string)); e != nil && e.Type == tree.File && e.Flags&tree.Missing == 0 {
			all = append(all, slices.DeleteFunc(slices.Clone(logs.([]tree.Entry)), func(l tree.Entry) bool { return find(entries, l.Name) != nil })...)
		}
		return true
	})
	if entries = append(entries, all...); len(all) > 0 {
		slices.SortFunc(entries, func(a, b tree.Entry) int { return strings.Compare(a.Name, b.Name) })
	}
	return entries
}

// findDatabases recognises the databases that have logs now, or had logs in the last backup. They begin with the logs
// of the last backup. The readers recognise other databases.
func (s *scanner) findDatabases(n *dirNode, names []string) {
	lostLog := make(map[string]bool) // by the name of each possible database
	for _, name := range names {
		if db, ok := osfs.DatabaseOf(name); ok {
			lostLog[db] = false
		} else if n.only != "" { // names does not contain the logs
			lostLog[name] = false
		}
	}
	for i := range n.previous {
		if db, ok := osfs.DatabaseOf(n.previous[i].Name); ok {
			_, listed := slices.BinarySearch(names, n.previous[i].Name)
			lostLog[db] = lostLog[db] || !listed
		}
	}
	for db, lost := range lostLog {
		if _, listed := slices.BinarySearch(names, db); !listed {
			continue // its logs are ordinary files
		}
		if n.touches(db) {
			if is, err := osfs.IsDatabase(db, n.head); !is && (err == nil || !lost) {
				continue
			}
		} else if !mayBeDatabase(n.previous, db) {
			continue
		}
		var logs []tree.Entry
		for _, suffix := range dbFiles[1:] {
			if old := find(n.previous, db+suffix); old != nil && old.Type == tree.File {
				logs = append(logs, *old)
			}
		}
		if n.touches(db) && slices.ContainsFunc(logs, func(l tree.Entry) bool { return !s.stored(&l) }) {
			logs, n.previous = nil, slices.DeleteFunc(n.previous, func(e tree.Entry) bool { return e.Name == db })
			n.previousID = chunk.ID{}
		}
		n.logs.Store(db, logs)
	}
}

// mayBeDatabase reports whether a saved entry may be a database. If it is untouched, it must keep its saved logs, even
// if they are gone from the disk.
func mayBeDatabase(saved []tree.Entry, name string) bool {
	isFile := func(e *tree.Entry) bool { return e != nil && e.Type == tree.File }
	e := find(saved, name)
	return isFile(e) && e.Flags&tree.Missing == 0 && !isFile(find(saved, name+osfs.Shm))
}

// sameLogs reports whether the logs of a file are as in the last backup. It is true if the file is no database.
func (s *scanner) sameLogs(n *dirNode, name string) bool {
	logs, ok := n.logsOf(name)
	return !ok || !slices.ContainsFunc(dbFiles[1:], func(suffix string) bool {
		now, err := n.statFile(name + suffix)
		if i := slices.IndexFunc(logs, func(l tree.Entry) bool { return l.Name == name+suffix }); i >= 0 {
			return err != nil || !s.unchanged(&now, &logs[i])
		}
		return err != nil || now.Type != 0
	})
}

// isDatabase reports whether a file must be read as a database.
func isDatabase(t task) bool {
	e := &t.node.entries[t.slot]
	_, is := t.node.logsOf(e.Name)
	if !is && e.Size > 0 && e.Size%512 == 0 && t.node.onDisk() { // a database consists of whole pages
		is, _ = osfs.IsDatabase(e.Name, t.node.head) // reading the file reports the error
	}
	return is
}

// dbState describes the files of a database at a moment.
type dbState struct {
	header []byte        // of X-wal
	files  [3]tree.Entry // see dbFiles and statFile
}

// statDatabase reads the header of the log before it looks at X. Otherwise, SQLite may overwrite the log in between, and the
// content of X in the last backup would not fit the log.
func (n *dirNode) statDatabase(name string) (s dbState, err error) {
	if s.header, err = n.head(name + osfs.WAL); errors.Is(err, fs.ErrNotExist) {
		err = nil
	}
	for i := 0; i < len(dbFiles) && err == nil; i++ {
		s.files[i], err = n.statFile(name + dbFiles[i])
	}
	return s, err
}

func (s *dbState) hasWAL() bool { return bytes.HasPrefix(s.header, osfs.Magic[osfs.WAL]) }

// consistentWith reports whether files that were read between two states form a consistent database.
//
// Without a log, nothing may change. With a log, X may change. Until SQLite overwrites the log from its start, it only
// copies pages from the log to X. The log was read after X, so it contains these pages, and SQLite takes them from
// there.
func (s *dbState) consistentWith(after *dbState) bool {
	for i, suffix := range dbFiles {
		a, b := &s.files[i], &after.files[i]
		mayChange := s.hasWAL() && suffix != osfs.Journal
		if a.Inode != b.Inode || !mayChange && (a.Size != b.Size || a.Mtime != b.Mtime || a.Ctime != b.Ctime) {
			return false
		}
	}
	return bytes.Equal(s.header, after.header)
}

// database reads a database with its logs. If no attempt gives a consistent copy, the last consistent version stays. If there is
// none, database saves the last attempt.
func (r *reader) database(t task) error {
	e := &t.node.entries[t.slot]
	path := tree.Join(t.node.path, e.Name)
	hasConsistent := t.old != nil && t.old.Flags&(tree.Missing|tree.Changed) == 0 && r.stored(t.old)
	for attempt := 1; attempt <= databaseAttempts; attempt++ {
		force := attempt == databaseAttempts && !hasConsistent
		c, err := r.copyDatabase(t, attempt > 1, force)
		if stop := context.Cause(r.ctx); stop != nil {
			return stop
		}
		if err != nil {
			return r.unreadable(t, err)
		}
		if !c.consistent && force {
			c.files[0].Flags |= tree.Changed
			r.unstable.Store(true)
			r.log.Busy(report.Busy{Path: path})
		}
		if c.consistent || force {
			return r.endTask(func() error { return r.accept(t, c) })
		}
		r.sleep(time.Duration(attempt) * racy)
	}
	logs, _ := t.node.logsOf(e.Name)
	busy := report.Busy{Path: path}
	for _, old := range append([]tree.Entry{*t.old}, logs...) {
		if at := time.Unix(old.Mtime.Sec, 0); at.After(busy.Version) {
			busy.Version = at
		}
	}
	r.log.Busy(busy)
	return r.endTask(func() error {
		t.node.logs.Store(e.Name, logs)
		r.allBytes.Add(t.old.Size - e.Size)
		*e = *t.old
		return r.finish(t.node, t.slot)
	})
}

// sleep waits for d, or until the run ends.
func (r *reader) sleep(d time.Duration) {
	select {
	case <-time.After(d):
	case <-r.ctx.Done():
	}
}

// dbCopy is the result of one attempt to read a database.
type dbCopy struct {
	dbState                // before reading, so that the next backup notices changes during the attempt
	content    [3]*content // nil: the file does not exist, or X is as in the last backup
	consistent bool
}

// copyDatabase reads the files of a database once. Unless force is true, it stops when the copy cannot be consistent any
// more. The lock is no part of the proof. It only makes success likely.
func (r *reader) copyDatabase(t task, lock, force bool) (c *dbCopy, err error) {
	name, dir := t.node.entries[t.slot].Name, t.node.dir.(watchedDir)
	if lock {
		var release func()
		dir.ask(name, func() { release = dir.source.(logHolder).HoldLog(name) })
		defer dir.ask(name, release)
	}
	before, err := t.node.statDatabase(name)
	if err != nil {
		return nil, err
	}
	if before.files[0].Type == 0 {
		return nil, fs.ErrNotExist
	}
	c = &dbCopy{before, [3]*content{}, true}
	check := func() {
		now, err := t.node.statDatabase(name)
		c.consistent = c.consistent && err == nil && before.consistentWith(&now)
	}
	if wait := max(racyFor(&before.files[0], time.Now()), racyFor(&before.files[2], time.Now())); wait > 0 && !before.hasWAL() {
		r.sleep(wait) // until then, a write might not change the times
		check()
	}
	began := time.Now()
	for i := 0; i < len(dbFiles) && (c.consistent || force); i++ {
		e := &c.files[i]
		mayReuse := i == 0 && t.old != nil && !t.reread
		if e.Type == 0 || (mayReuse && r.unchanged(e, t.old)) {
			continue
		}
		e.Name, c.content[i] = name+dbFiles[i], r.beginFile(t)
		if err := r.readPart(e, dbFiles[i]); i > 0 && errors.Is(err, fs.ErrNotExist) {
			c.consistent, c.content[i] = false, nil
		} else if err == errAttached {
			c.consistent = false
		} else if err != nil {
			return nil, err
		}
		r.clearRacyCtime(e, began)
		check()
	}
	check()
	return c, nil
}

// errAttached means that a journal belongs to a change of several databases (ATTACH). It ends with the path of another
// journal. Where this path does not exist, SQLite takes the half-written database as it is.
var errAttached = errors.New("several databases change together")

// readPart reads one file of a database into r.reading, and sets the size and the attributes of e.
func (r *reader) readPart(e *tree.Entry, suffix string) error {
	c := r.reading
	f, err := c.node.dir.File(e.Name)
	if err != nil {
		return err
	}
	defer f.Close()
	if err := f.Details(e); err != nil {
		r.log.Warn(tree.Join(c.node.path, e.Name), err)
	}
	if suffix == "" {
		e.Size, err = r.readContent(c, f, e.Size, math.MaxInt64)
		return err
	}
	var now tree.Entry // a log may grow faster than it is read
	if err := f.Stat(&now); err != nil {
		return err
	}
	e.Size, err = r.readContent(c, f, now.Size, now.Size)
	if magic := osfs.Magic[suffix]; err == nil && suffix == osfs.Journal && hasAt(f, 0, magic) && hasAt(f, e.Size-int64(len(magic)), magic) {
		return errAttached
	}
	return err
}

func hasAt(f tree.SourceFile, off int64, want []byte) bool {
	got := make([]byte, len(want))
	_, err := f.(sparse).Seek(off, io.SeekStart)
	if err == nil {
		_, err = io.ReadFull(f, got)
	}
	return err == nil && bytes.Equal(got, want)
}

// accept replaces the entries of a database. The caller holds the gate, so a checkpoint sees all of them or none.
func (r *reader) accept(t task, c *dbCopy) (err error) {
	e := &t.node.entries[t.slot]
	logs := make([]tree.Entry, 0, len(dbFiles)) // never moves in memory
	for i, log := range c.content[1:] {
		if log != nil {
			logs = append(logs, c.files[1+i])
			log.log, log.valid = &logs[len(logs)-1], true
			log.log.Flags, log.log.Device = 0, 0
			t.node.pending.Add(1)
			err = errors.Join(err, log.ChunkDone())
		}
	}
	t.node.logs.Store(e.Name, logs)
	r.describe(e, &c.files[0], c.files[0].Size)
	t.node.volume.forgetInode(e)
	if c.content[0] == nil {
		reuse(e, t.old)
		return errors.Join(err, r.finish(t.node, t.slot))
	}
	c.content[0].valid = true
	return errors.Join(err, c.content[0].ChunkDone())
}
