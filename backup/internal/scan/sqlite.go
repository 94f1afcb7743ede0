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

	"coffer/backup/osfs"
	"coffer/backup/report"
	"coffer/backup/snapshot"
	"coffer/backup/tree"
)

// An SQLite database X is incomplete without its logs, X-wal and X-journal, so a single reader copies all three and
// retries until [dbState.consistentWith] shows that they belong together. The logs have no slots in their directory.
// They are kept in dirNode.logs and replaced together with X, so that no snapshot or checkpoint pairs X with logs
// from a different time. X-shm is never saved.

const databaseAttempts = 10

// dbFiles are the suffixes of the files to save, in the order in which they must be read.
var dbFiles = [3]string{"", osfs.WAL, osfs.Journal}

// logHolder is implemented by file system directories, the only kind of source that can contain live databases.
type logHolder interface {
	HoldLog(database string) (release func())
}

// onDisk reports whether n is a directory of the file system.
func (n *dirNode) onDisk() bool {
	d, _ := n.dir.(watchedDir)
	_, ok := d.source.(logHolder)
	return ok
}

// statFile returns the entry of a regular file, or a zero entry if name is missing or of another type.
func (n *dirNode) statFile(name string) (e tree.Entry, err error) {
	err = n.dir.Stat(name, &e)
	absent := errors.Is(err, fs.ErrNotExist) || errors.Is(err, osfs.ErrNameTooLong)
	otherType := err == nil && e.Type != tree.File
	if absent || otherType {
		return tree.Entry{}, nil
	}
	return e, err
}

// head returns the first 32 bytes of a regular file, or nil if it is missing, empty or only in the cloud. For an SQLite
// WAL this is the header, which changes whenever SQLite resets the log.
func (n *dirNode) head(name string) ([]byte, error) {
	if e, err := n.statFile(name); err != nil || e.Size == 0 || e.InCloud {
		return nil, err
	}
	return readSmall(n.dir, name, 32)
}

// logsOf returns the entries of the -wal and -journal files that will be saved with the named SQLite database. ok is
// false if the scan has not recognised the file as a database.
func (n *dirNode) logsOf(name string) (logs []tree.Entry, ok bool) {
	all, ok := n.logs.Load(name)
	logs, _ = all.([]tree.Entry)
	return logs, ok
}

// isLog reports whether e is the -wal, -journal or -shm file of an SQLite database that the scan has detected.
func (n *dirNode) isLog(e *tree.Entry) bool {
	database, hasLogName := osfs.DatabaseOf(e.Name)
	if !hasLogName || e.Type != tree.File {
		return false
	}
	_, recognised := n.logsOf(database)
	return recognised
}

// withLogs merges the SQLite logs in n.logs into entries, replacing any already there, and returns the result sorted
// by name. Logs are omitted if their database has no saved content.
func (n *dirNode) withLogs(entries []tree.Entry) []tree.Entry {
	entries = slices.DeleteFunc(entries, func(e tree.Entry) bool { return n.isLog(&e) })

	var added []tree.Entry
	for name, logs := range n.logs.Range {
		database := find(entries, name.(string))
		if !isFile(database) || database.Flags&tree.Missing != 0 {
			continue
		}
		for _, log := range logs.([]tree.Entry) {
			if find(entries, log.Name) == nil {
				added = append(added, log)
			}
		}
	}
	if len(added) == 0 {
		return entries
	}

	entries = append(entries, added...)
	slices.SortFunc(entries, func(a, b tree.Entry) int { return strings.Compare(a.Name, b.Name) })
	return entries
}

func isFile(e *tree.Entry) bool { return e != nil && e.Type == tree.File }

// findDatabases detects the SQLite databases in the directory n by their log files. Databases without logs are detected
// later, when they are read.
//
// It records each database's previously saved logs in n.logs. The new snapshot keeps them unless the database is read
// again.
func (s *scanner) findDatabases(n *dirNode, names []string) {
	for name, lostLog := range n.possibleDatabases(names) {
		// Without their database, logs are ordinary files.
		_, listed := slices.BinarySearch(names, name)
		if !listed || !n.countsAsDatabase(name, lostLog) {
			continue
		}

		var logs []tree.Entry
		for _, suffix := range dbFiles[1:] {
			if old := find(n.previous, name+suffix); isFile(old) {
				logs = append(logs, *old)
			}
		}

		// If the repository lacks a log, the old version of the database is useless, too.
		notStored := func(log tree.Entry) bool { return !s.isStored(&log) }
		if n.touches(name) && slices.ContainsFunc(logs, notStored) {
			logs = nil
			n.previous = slices.DeleteFunc(n.previous, func(e tree.Entry) bool { return e.Name == name })
		}
		n.logs.Store(name, logs)
	}
}

// possibleDatabases guesses which files in n are SQLite databases from the names of log files, such as "x-wal". It
// looks at both the given names and the previous snapshot. The result has a key for each candidate; the value is true
// if one of its logs has disappeared since that snapshot.
func (n *dirNode) possibleDatabases(names []string) map[string]bool {
	lostLog := make(map[string]bool)
	for _, name := range names {
		if database, ok := osfs.DatabaseOf(name); ok {
			lostLog[database] = false
		} else if n.onlyFile != "" {
			// For a single file, names does not contain the logs.
			lostLog[name] = false
		}
	}

	for i := range n.previous {
		name := n.previous[i].Name
		if database, ok := osfs.DatabaseOf(name); ok {
			_, listed := slices.BinarySearch(names, name)
			lostLog[database] = lostLog[database] || !listed
		}
	}
	return lostLog
}

// countsAsDatabase reports whether to treat the named file as an SQLite database. It normally checks the file headers.
// If this scan skips the file, it guesses from the previous snapshot.
//
// lostLog means that one of the file's logs has disappeared since that snapshot. An unreadable file then counts as a
// database, so that its old version and old log are kept together.
func (n *dirNode) countsAsDatabase(name string, lostLog bool) bool {
	if !n.touches(name) {
		return mayBeDatabase(n.previous, name)
	}
	is, err := osfs.IsDatabase(name, n.head)
	return is || (err != nil && lostLog)
}

// mayBeDatabase guesses whether the named file is an SQLite database, using only a directory listing from a snapshot.
// Any saved file qualifies unless the listing also has name+"-shm". For a real database, that file is never backed up.
func mayBeDatabase(saved []tree.Entry, name string) bool {
	e := find(saved, name)
	return isFile(e) && e.Flags&tree.Missing == 0 && !isFile(find(saved, name+osfs.Shm))
}

// sameLogs reports whether a database's logs are unchanged since the previous snapshot. It is always true for other
// files.
func (s *scanner) sameLogs(n *dirNode, name string) bool {
	logs, isDatabase := n.logsOf(name)
	if !isDatabase {
		return true
	}

	for _, suffix := range dbFiles[1:] {
		now, err := n.statFile(name + suffix)
		if err != nil {
			return false
		}

		i := slices.IndexFunc(logs, func(log tree.Entry) bool { return log.Name == name+suffix })
		appeared := i < 0 && now.Type != 0
		changed := i >= 0 && !s.unchanged(&now, &logs[i])
		if appeared || changed {
			return false
		}
	}
	return true
}

// isDatabase reports whether a file must be read as a database.
func isDatabase(t task) bool {
	e := t.entry()
	if _, recognised := t.node.logsOf(e.Name); recognised {
		return true
	}

	// SQLite page sizes are multiples of 512, which rules out most files without reading them.
	wholePages := e.Size > 0 && e.Size%512 == 0
	if !wholePages || !t.node.onDisk() {
		return false
	}

	// If this fails, reading the file reports the error.
	is, _ := osfs.IsDatabase(e.Name, t.node.head)
	return is
}

// dbState is the state of a database's files at one point in time.
type dbState struct {
	header []byte        // of X-wal
	files  [3]tree.Entry // see dbFiles and statFile
}

// statDatabase returns the metadata of an SQLite database's files and the header of its write-ahead log (WAL).
//
// The header must be read first, so that a WAL reset between the two steps is detected. Otherwise the backup could pair
// an outdated main file with the new WAL.
func (n *dirNode) statDatabase(name string) (state dbState, err error) {
	state.header, err = n.head(name + osfs.WAL)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return state, err
	}

	for i, suffix := range dbFiles {
		state.files[i], err = n.statFile(name + suffix)
		if err != nil {
			return state, err
		}
	}
	return state, nil
}

func (s *dbState) hasWAL() bool { return bytes.HasPrefix(s.header, osfs.Magic[osfs.WAL]) }

// consistentWith reports whether an SQLite database was copied consistently. It compares s, the state before copying,
// with the state afterwards.
//
// A database without a write-ahead log (WAL) must not have changed at all. With a WAL, changes are harmless unless the
// WAL was reset. Every page written to the main file is then still in the WAL, which is copied last and takes
// precedence when SQLite opens the copy.
func (s *dbState) consistentWith(after *dbState) bool {
	for i, suffix := range dbFiles {
		a, b := &s.files[i], &after.files[i]
		mayChange := s.hasWAL() && suffix != osfs.Journal
		changed := a.Size != b.Size || a.Mtime != b.Mtime || a.Ctime != b.Ctime
		if a.Inode != b.Inode || (changed && !mayChange) {
			return false
		}
	}
	return bytes.Equal(s.header, after.header)
}

// database backs up an SQLite database and its logs. If no attempt yields a consistent copy, it keeps the last
// consistent version or, failing that, saves the final attempt.
func (r *reader) database(t task) error {
	path := tree.Join(t.node.path, t.entry().Name)
	hasConsistent := t.old != nil && t.old.Flags&(tree.Missing|tree.Changed) == 0 && r.isStored(t.old)

	for attempt := 1; attempt <= databaseAttempts; attempt++ {
		// Only retries lock the log. With force, the copy is finished even if it is inconsistent.
		force := attempt == databaseAttempts && !hasConsistent
		lock := attempt > 1
		c, err := r.copyDatabase(t, lock, force)
		if stop := context.Cause(r.ctx); stop != nil {
			return stop
		}
		if err != nil {
			return r.finishUnreadable(t, err)
		}

		if !c.consistent && force {
			c.files[0].Flags |= tree.Changed
			r.unstable.Store(true)
			r.log.Busy(report.BusyDatabase{Path: path})
		}
		if c.consistent || force {
			return r.endTask(func() error { return r.acceptDatabase(t, c) })
		}
		r.sleep(time.Duration(attempt) * racyWindow)
	}

	return r.endTask(func() error { return r.carryOverDatabase(t, path) })
}

// carryOverDatabase carries over a busy database and its logs from the previous snapshot. It lists the database as busy in
// the backup's report, along with the modification time of the version that was kept. The caller holds r.gate.
func (r *reader) carryOverDatabase(t task, path string) error {
	e := t.entry()
	logs, _ := t.node.logsOf(e.Name)

	busy := report.BusyDatabase{Path: path}
	for _, old := range append([]tree.Entry{*t.old}, logs...) {
		modified := time.Unix(old.Mtime.Sec, 0)
		if modified.After(busy.Version) {
			busy.Version = modified
		}
	}
	r.log.Busy(busy)
	r.coverage.addUnread(snapshot.Unread{Path: t.node.name(e.Name), Reason: snapshot.InUse})

	t.node.logs.Store(e.Name, logs)
	r.allBytes.Add(t.old.Size - e.Size)
	*e = *t.old
	return r.finish(t.node, t.slot)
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

// copyDatabase makes one attempt to read an SQLite database and its logs. Unless force is set, it gives up as soon as
// the copy is inconsistent. If lock is set, it keeps SQLite from resetting the WAL meanwhile. The lock only improves
// the chance of success; consistency is always verified with [dbState.consistentWith].
func (r *reader) copyDatabase(t task, lock, force bool) (*dbCopy, error) {
	name := t.entry().Name
	if lock {
		dir := t.node.dir.(watchedDir)
		var release func()
		dir.watchCall(name, func() { release = dir.source.(logHolder).HoldLog(name) })
		defer dir.watchCall(name, release)
	}

	before, err := t.node.statDatabase(name)
	if err != nil {
		return nil, err
	}
	database, journal := &before.files[0], &before.files[2]
	if database.Type == 0 {
		return nil, fs.ErrNotExist
	}

	c := &dbCopy{dbState: before, consistent: true}

	// Once a check has failed, the copy stays inconsistent.
	check := func() {
		now, err := t.node.statDatabase(name)
		c.consistent = c.consistent && err == nil && before.consistentWith(&now)
	}

	// Wait until any further write is certain to change the timestamps.
	wait := max(racyFor(database, time.Now()), racyFor(journal, time.Now()))
	if wait > 0 && !before.hasWAL() {
		r.sleep(wait)
		check()
	}

	started := time.Now()
	for i, suffix := range dbFiles {
		if !c.consistent && !force {
			break
		}
		e := &c.files[i]
		isLog := suffix != ""

		// An unchanged main file reuses its previous content, but logs are always read.
		mayReuse := !isLog && t.old != nil && !t.reread
		if e.Type == 0 || (mayReuse && r.unchanged(e, t.old)) {
			continue
		}

		e.Name = name + suffix
		c.content[i] = r.startFile(t)
		err := r.readDatabaseFile(e, suffix)
		switch {
		case isLog && errors.Is(err, fs.ErrNotExist):
			c.consistent = false
			c.content[i] = nil
		case err == errAttached:
			c.consistent = false
		case err != nil:
			return nil, err
		}

		r.clearRacyCtime(e, started)
		check()
	}

	check()
	return c, nil
}

// errAttached means that a journal belongs to a transaction across several databases (ATTACH). Such a journal ends
// with the path of a super-journal, and if that is missing, SQLite does not roll back the half-written database.
var errAttached = errors.New("a transaction spans several databases")

// readDatabaseFile reads one file of a database into r.reading, and sets the size and the attributes of e.
func (r *reader) readDatabaseFile(e *tree.Entry, suffix string) error {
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

	// A log may grow faster than it is read, so stop at its current size.
	var now tree.Entry
	if err := f.Stat(&now); err != nil {
		return err
	}
	e.Size, err = r.readContent(c, f, now.Size, now.Size)
	if err != nil {
		return err
	}

	// A super-journal path is followed by the magic bytes; see errAttached.
	magic := osfs.Magic[suffix]
	if suffix == osfs.Journal && hasAt(f, 0, magic) && hasAt(f, e.Size-int64(len(magic)), magic) {
		return errAttached
	}
	return nil
}

// hasAt reports whether f contains the given bytes at offset off.
func hasAt(f tree.SourceFile, off int64, want []byte) bool {
	if _, err := f.(sparse).Seek(off, io.SeekStart); err != nil {
		return false
	}
	got := make([]byte, len(want))
	_, err := io.ReadFull(f, got)
	return err == nil && bytes.Equal(got, want)
}

// acceptDatabase puts the copy c of an SQLite database and its logs into the snapshot by replacing their directory
// entries. The chunk IDs are filled in once the workers have hashed the data. The caller holds r.gate, so that a
// checkpoint sees either all of the new entries or none.
func (r *reader) acceptDatabase(t task, c *dbCopy) (err error) {
	// Workers complete the logs through pointers, so the list must never move in memory.
	logs := make([]tree.Entry, 0, len(dbFiles))
	for i, content := range c.content[1:] {
		if content == nil {
			continue
		}
		log := c.files[1+i]
		log.Flags = 0
		log.Device = 0
		logs = append(logs, log)

		content.log = &logs[len(logs)-1]
		content.valid = true
		t.node.pending.Add(1)
		err = errors.Join(err, content.ChunkDone())
	}

	e := t.entry()
	t.node.logs.Store(e.Name, logs)
	r.updateEntry(e, &c.files[0], c.files[0].Size)
	t.node.volume.forgetInode(e)

	// The main file is unchanged and was not read.
	if c.content[0] == nil {
		reuse(e, t.old)
		return errors.Join(err, r.finish(t.node, t.slot))
	}
	c.content[0].valid = true
	return errors.Join(err, c.content[0].ChunkDone())
}
