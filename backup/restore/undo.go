package restore

import (
	"bufio"
	"bytes"
	"cmp"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"path"
	"slices"
	"sync"

	"coffer/backup/osfs"
	"coffer/backup/report"
	"coffer/backup/tree"
)

// undoLog writes the undo log, which has a header line identifying the command and then one line per step. Steps
// are logged before they happen, so even a killed restore can be undone. A nil undoLog writes nothing.
//
// Rerunning an interrupted command appends to its log. Any other command replaces the log with its first step.
type undoLog struct {
	options *Options

	mu      sync.Mutex
	planned []byte         // lines to be written
	file    io.WriteCloser // nil: there is no step yet
	err     error
}

type undoHeader struct {
	Command string
	ID      string // random, because the user may repeat a command
}

// readHeader reads the first line of an undo log, returning the zero value if it is missing or damaged.
func readHeader(record io.Reader) undoHeader {
	var header undoHeader
	line, err := bufio.NewReader(record).ReadBytes('\n')
	if err != nil || json.Unmarshal(line, &header) != nil {
		return undoHeader{}
	}
	return header
}

// UndoID returns the random ID of the undo log in file, or "" if there is no readable log.
func UndoID(file string) string {
	record, err := osfs.OpenFile(file)
	if err != nil {
		return ""
	}
	defer record.Close()
	return readHeader(record).ID
}

// undoEndMarker is written after the last restore of a command.
const undoEndMarker = "{}\n"

// undoStep is an undo log entry for one change to a file or directory. If Kept and Was are empty, the change is a
// creation. The step that creates the destination has no Path, and its Size is the number of directories created,
// including parents.
type undoStep struct {
	To        []byte    // destination of the restore; a path may contain any bytes
	Path      []byte    `json:",omitempty"` // below To
	Kept      []byte    `json:",omitempty"` // where the earlier file goes, below To
	Old, New  uint64    `json:",omitempty"` // inodes of the earlier file and, with Kept, of the restored file
	Owner     uint32    `json:",omitempty"` // with Kept: of the earlier file
	Discarded bool      `json:",omitempty"` // the earlier file is deleted
	Was       []byte    `json:",omitempty"` // the encoded entry from before the restore, if only attributes change
	Type      tree.Type `json:",omitempty"` // Type, Size and Time describe the restored file; 0: there is no file
	Size      int64     `json:",omitempty"`
	Time      tree.Time `json:",omitzero"`
	Log       bool      `json:",omitempty"` // the earlier file is a log of a database

	// A step with Database set changes nothing. It describes the files of the SQLite database at Path, keyed by
	// suffix, for [atomicDatabaseSteps].
	Database map[string]undoStep `json:",omitempty"`
}

// fullPath returns the path of the file that the step changes.
func (s *undoStep) fullPath() string { return tree.Join(string(s.To), string(s.Path)) }

func newUndoLog(o *Options) *undoLog {
	if o.UndoLog == "" {
		return nil
	}
	return &undoLog{options: o}
}

// open opens the undo log. When an unfinished command is being continued, it appends to that command's log. Otherwise
// it starts a new log. The caller holds l.mu.
func (l *undoLog) open() error {
	if f, err := osfs.AppendFile(l.options.UndoLog); err == nil {
		if continues(f, l.options.Command) {
			// The last line may be incomplete.
			l.file = f
			_, err = f.Write([]byte("\n"))
			return err
		}

		// Nothing was written.
		_ = f.Close()
	}

	// The old file is not reused, because another restore may write to it, or another user may own it.
	if err := osfs.RemoveFile(l.options.UndoLog); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	f, err := osfs.AppendFile(l.options.UndoLog)
	if err != nil {
		return err
	}
	l.file = f
	return json.NewEncoder(f).Encode(undoHeader{Command: l.options.Command, ID: rand.Text()})
}

// continues reports whether f is the undo log of an unfinished run of command.
func continues(f io.ReadSeeker, command string) bool {
	if command == "" || readHeader(f).Command != command {
		return false
	}

	end := make([]byte, len(undoEndMarker))
	if _, err := f.Seek(-int64(len(end)), io.SeekEnd); err != nil {
		return false
	}
	_, err := io.ReadFull(f, end)
	return err == nil && string(end) != undoEndMarker
}

// plan buffers an undo log entry. The caller must flush it with write before making the change that it describes.
func (l *undoLog) plan(path string, s undoStep) {
	if l == nil {
		return
	}

	s.To = []byte(l.options.To)
	s.Path = []byte(path)
	line, err := json.Marshal(s)

	l.mu.Lock()
	defer l.mu.Unlock()
	l.err = cmp.Or(l.err, err)
	l.planned = append(l.planned, line...)
	l.planned = append(l.planned, '\n')
	if len(l.planned) > maxPlanned {
		l.writeLocked()
	}
}

// maxPlanned is the number of buffered bytes at which they are written early, because a batch may have many long paths.
const maxPlanned = 256 << 10

// write flushes the buffered steps to the undo log. One command may start several restores that append to the same
// log, so write uses a single Write call to keep their lines from interleaving.
func (l *undoLog) write() {
	if l == nil {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.writeLocked()
}

// writeLocked implements write. The caller holds l.mu.
func (l *undoLog) writeLocked() {
	if l.file == nil && l.err == nil && len(l.planned) > 0 {
		l.err = l.open()
	}
	if l.err == nil && len(l.planned) > 0 {
		_, l.err = l.file.Write(l.planned)
	}
	l.planned = l.planned[:0]
}

// add appends the step s to the undo log and writes the log out immediately.
func (l *undoLog) add(path string, s undoStep) {
	l.plan(path, s)
	l.write()
}

// creationStep returns the step that records the creation of e.
func creationStep(e *tree.Entry) undoStep { return undoStep{Type: e.Type, Size: e.Size, Time: e.Mtime} }

// addAttributeChange records the attributes that an existing file or directory had.
func (l *undoLog) addAttributeChange(path string, old, now *tree.Entry) {
	was := *old

	// The encoding needs a valid name, and the destination itself has none.
	was.Name = "was"
	l.add(path, undoStep{Was: tree.EncodeEntry(&was), Old: old.Inode, Type: now.Type, Size: now.Size, Time: now.Mtime})
}

// close closes the undo log; done reports whether the restore ran to the end. One command may run several restores
// that share the log, so close writes the end marker only after the last restore has completed. If any write failed,
// it deletes the log and returns the error.
func (l *undoLog) close(done bool) error {
	if l == nil {
		return nil
	}

	// Even if nothing has changed, earlier restores of the command may have written steps.
	if l.file == nil && l.err == nil {
		if f, err := osfs.AppendFile(l.options.UndoLog); err == nil {
			l.file = f
			done = done && continues(f, l.options.Command)
		}
	}

	err := l.err
	if l.file != nil {
		if err == nil && done && !l.options.MoreFollow {
			_, err = l.file.Write([]byte(undoEndMarker))
		}
		err = errors.Join(err, l.file.Close())
	}

	// An incomplete log would undo only part of the restore.
	if err != nil {
		_ = osfs.RemoveFile(l.options.UndoLog)
	}
	return err
}

// ErrNoUndo means that there is no restore to undo.
var ErrNoUndo = errors.New("there is no restore to undo")

// Undo reverts all restores in the given undo log, removing the files that they created and moving back the files
// that they replaced. The files moved back are listed in Report.Replaced. Files that have changed since the restore
// are left alone and listed in Report.Failed.
//
// Undo can be rerun after an interruption or failure, since it inspects the files to see which steps remain.
func Undo(file string) (report.Report, error) {
	steps, err := readSteps(file)
	if err != nil {
		return report.Report{}, err
	}

	if len(steps) == 0 {
		return report.Report{}, ErrNoUndo
	}

	// Revert the steps in reverse order.
	var log report.Log
	undoers := make(map[string]*undoer)
	for _, s := range slices.Backward(atomicDatabaseSteps(steps, &log)) {
		u := undoers[string(s.To)]
		if u == nil {
			u = newUndoer(string(s.To), &log)
			undoers[u.to] = u
		}
		if u.dirs == nil {
			// newUndoer has reported the error.
			continue
		}
		if err := u.undo(&s); err != nil {
			log.Failed(s.fullPath(), err)
		}
	}

	// A destination inside another one is finished first.
	for _, to := range slices.Backward(slices.Sorted(maps.Keys(undoers))) {
		undoers[to].finish()
	}

	// Keep the log after a failure so that Undo can be rerun.
	if log.Failures() == 0 {
		err = osfs.RemoveFile(file)
	}
	return log.Report(report.Statistics{}), err
}

// MissingOriginals returns the paths in the Replaced folder that [Undo] needs but can no longer reach. Undo would still
// delete whatever was restored in their place, such as a photo in place of its encrypted copy. Files that were replaced
// in a single step are not listed, because Undo protects those itself.
func MissingOriginals(file string) (paths []string, err error) {
	steps, err := readSteps(file)
	if err != nil {
		return nil, err
	}

	created := make(map[string]undoStep)
	for _, s := range slices.Backward(steps) {
		if len(s.Kept) == 0 && len(s.Was) == 0 && s.Type != 0 {
			created[s.fullPath()] = s
		}
		if movedAside := len(s.Kept) > 0 && s.Type == 0 && !s.Log; !movedAside {
			continue
		}
		kept := tree.Join(string(s.To), string(s.Kept))
		if _, err := osfs.Stat(kept); err == nil {
			continue
		}

		// Undo itself reports a destination that is gone, for example on an unplugged disk.
		if _, err := osfs.Stat(string(s.To)); err != nil {
			continue
		}

		// The file may simply be back in its place.
		now, err := osfs.Stat(s.fullPath())
		restored := created[s.fullPath()]
		if err != nil || (restored.matches(&now) && now.Inode != s.Old) {
			paths = append(paths, kept)
		}
	}
	return paths, nil
}

// readSteps returns the steps in an undo log, or none if the file does not exist.
func readSteps(file string) ([]undoStep, error) {
	text, err := osfs.ReadFile(file)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("reading the undo log: %w", err)
	}

	// A killed restore may leave a partial line.
	var steps []undoStep
	for line := range bytes.Lines(text) {
		var s undoStep
		if json.Unmarshal(line, &s) == nil && len(s.To) > 0 {
			steps = append(steps, s)
		}
	}
	return steps, nil
}

// undoer undoes steps below one destination.
type undoer struct {
	to          string
	dirs        map[string]*undoDir // by path relative to the destination
	createdDirs int64               // number of directories that the restore created on the way to the destination
	movedBack   map[string]bool     // paths whose earlier file is back
	log         *report.Log
}

type undoDir struct {
	*osfs.Dir
	mode uint32 // original mode, if this process made the directory writable; otherwise 0
	was  []byte // the encoded entry from before the restore; nil: unknown
}

func newUndoer(to string, log *report.Log) *undoer {
	u := &undoer{to: to, log: log, movedBack: make(map[string]bool)}
	oldMode := unlockPath(to)
	top, err := osfs.Open(to)
	if err != nil {
		log.Failed(to, err)
		return u
	}
	u.dirs = map[string]*undoDir{".": {Dir: top, mode: cmp.Or(oldMode, top.MakeWritable())}}
	return u
}

// dir opens a directory below the destination without following symlinks.
func (u *undoer) dir(p string) (*undoDir, error) {
	if d := u.dirs[p]; d != nil {
		return d, nil
	}
	up, err := u.dir(path.Dir(p))
	if err != nil {
		return nil, err
	}

	sub, oldMode, err := openUnlocked(up.Dir, path.Base(p))
	if err != nil {
		return nil, err
	}
	d := &undoDir{Dir: sub, mode: cmp.Or(oldMode, sub.MakeWritable())}
	u.dirs[p] = d
	return d, nil
}

var errChangedSince = errors.New("it has changed since the restore and was kept")

// undo reverts one step.
func (u *undoer) undo(s *undoStep) error {
	p := path.Clean(string(s.Path))
	switch {
	case s.Type == tree.Dir && len(s.Was) > 0:
		// finish sets the attributes, because each change in a directory changes its time.
		d, err := u.dir(p)
		if err != nil {
			return unlessGone(err)
		}
		if d.isSubstitute(s) {
			return errChangedSince
		}
		d.was = s.Was
		return nil
	case p == ".":
		// The restore has created the destination itself.
		u.createdDirs = s.Size
		return nil
	}

	var now tree.Entry
	d, err := u.stat(p, &now)

	// The step has moved a file to Replaced, has changed only attributes, or has created a file.
	switch {
	case len(s.Kept) > 0:
		return u.moveBack(d, p, s, &now, err)
	case err != nil:
		return unlessGone(err)
	case len(s.Was) > 0:
		return resetFileAttributes(d.Dir, path.Base(p), s, &now)
	}
	return u.undoCreation(d, p, s, &now)
}

// isSubstitute reports whether root would give another directory than the restored one the owner or mode in s.
func (d *undoDir) isSubstitute(s *undoStep) bool {
	var now tree.Entry
	was, _, err := tree.Decode(s.Was)
	if !isRoot() || s.Old == 0 || err != nil || d.Stat("", &now) != nil {
		return false // finish reports the errors
	}
	return now.Inode != s.Old && (now.UID != was[0].UID || now.Mode != was[0].Mode)
}

// stat stores the current metadata of the file at path p in *now. It returns the file's parent directory, or nil if
// that directory cannot be opened.
func (u *undoer) stat(p string, now *tree.Entry) (*undoDir, error) {
	d, err := u.dir(path.Dir(p))
	if err != nil {
		return nil, err
	}

	// If an earlier Undo was killed, the file may still have its asideName.
	name := path.Base(p)
	_ = d.Move(asideName(name), d.Dir, name)
	return d, d.Stat(name, now)
}

// undoCreation removes the file or empty directory that the restore step s created at path p, unless it has changed
// since. d is the parent directory. The last argument is the file's current metadata.
func (u *undoer) undoCreation(d *undoDir, p string, s *undoStep, now *tree.Entry) error {
	switch {
	case s.Discarded && !u.movedBack[p]:
		return errors.New("left in place because the restore did not keep the earlier file")
	case !s.matches(now) && u.movedBack[p]:
		// The name was free when the restore planned the file, but another file appeared and was replaced. That file is
		// back now, and stays.
		return nil
	case !s.matches(now):
		return errChangedSince
	case s.Type == tree.Dir:
		// This fails if it contains new files.
		_ = u.removeDir(p)
		return nil
	}
	return s.remove(d.Dir, path.Base(p))
}

// asideName returns a hidden name for a file that Undo is about to delete. Renaming the file first lets Undo check for
// last-moment edits without a race. The file may hold the only copy of such an edit, so the name must not look
// temporary: temporary files are deleted automatically.
func asideName(name string) string {
	return ".coffer-undo-" + tempName(name)[len(tree.TemporaryPrefix):]
}

// remove deletes a restored file, unless another program has just modified it.
func (s *undoStep) remove(d *osfs.Dir, name string) error {
	aside := asideName(name)
	if err := move((*osfs.Dir).MoveNonAtomic, d, name, d, aside); err != nil {
		return unlessGone(err)
	}
	if s.matchesAt(d, aside) {
		return d.Remove(aside)
	}
	if err := move((*osfs.Dir).Move, d, aside, d, name); err != nil {
		return fmt.Errorf("it has changed since the restore and is now called %s: %v", aside, err)
	}
	return errChangedSince
}

// unlessGone returns nil if err is fs.ErrNotExist, and err otherwise.
func unlessGone(err error) error {
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}

// matches reports whether a file is as the restore left it. It compares type and size, and the time of a file or
// symlink.
func (s *undoStep) matches(now *tree.Entry) bool {
	same := s.Type == now.Type && s.Size == now.Size
	if s.Type == tree.File || s.Type == tree.Symlink {
		same = same && sameTime(s.Time, now.Mtime)
	}
	return same && s.Type != 0
}

// matchesAt reports whether the named file in d is unchanged since the restore.
func (s *undoStep) matchesAt(d *osfs.Dir, name string) bool {
	beforeMove()
	var e tree.Entry
	return d.Stat(name, &e) == nil && s.matches(&e)
}

// moveBack undoes the replacement of the file at path p, by moving the original back from the "Replaced" folder. It
// fails if the restored file has changed since. The caller passes in the results of calling [undoer.stat] on p.
func (u *undoer) moveBack(d *undoDir, p string, s *undoStep, now *tree.Entry, statErr error) error {
	gone := errors.Is(statErr, fs.ErrNotExist)
	if statErr != nil && !gone {
		return statErr
	}

	// Look for the earlier file in Replaced.
	kept := string(s.Kept)
	name := path.Base(kept)
	var old tree.Entry
	from, err := u.dir(path.Dir(kept))
	if err == nil {
		err = from.Stat(name, &old)
	}

	// A killed restore or Undo may have left the restored file, or a hard link to the file at p, in Replaced.
	isLeftover := (s.matches(&old) && old.Inode == s.New) || (!gone && sameFile(now, &old))
	isRestored := !gone && s.matches(now) && now.Inode != s.Old
	switch {
	case errors.Is(err, fs.ErrNotExist) && isRestored:
		return fmt.Errorf("left in place because the file from before the restore is no longer in %s", Replaced)
	case err != nil:
		// It is back already, or was never moved.
		return unlessGone(err)
	case d == nil:
		return fmt.Errorf("its folder is gone; the file from before the restore is %s", tree.Join(u.to, kept))
	case isLeftover:
		return from.Remove(name)
	case d.isPlanted(&old, s):
		return fmt.Errorf("left in place because another user has replaced %s", tree.Join(u.to, kept))
	case gone:
		err = move((*osfs.Dir).Move, from.Dir, name, d.Dir, name)
	case s.matches(now):
		err = s.exchange(from.Dir, d.Dir, name)
	default:
		err = errChangedSince
	}

	if errors.Is(err, fs.ErrExist) {
		err = errChangedSince
	}
	if err != nil {
		return fmt.Errorf("%w; the file from before the restore is %s", err, tree.Join(u.to, kept))
	}

	u.movedBack[p] = true
	if !s.Log {
		u.log.Replaced(tree.Join(u.to, kept), tree.Join(u.to, p))
	}
	return nil
}

// isPlanted reports whether root would move a file into d that belongs neither to the owner of the file which s moved
// away, nor to the owner of d.
func (d *undoDir) isPlanted(kept *tree.Entry, s *undoStep) bool {
	var dir tree.Entry
	return isRoot() && kept.UID != s.Owner && (d.Stat("", &dir) != nil || kept.UID != dir.UID)
}

// exchange replaces a restored file in d with the original, which has the same name in the other directory. If the
// restored file has just been modified, exchange leaves both files in place and returns errChangedSince.
func (s *undoStep) exchange(kept, d *osfs.Dir, name string) error {
	// If the file system cannot exchange, remove the restored file first.
	if move((*osfs.Dir).Exchange, kept, name, d, name) != nil {
		if err := s.remove(d, name); err != nil {
			return err
		}
		return move((*osfs.Dir).Move, kept, name, d, name)
	}
	if s.matchesAt(kept, name) {
		return kept.Remove(name)
	}

	// The restored file has just been modified, so swap it back.
	if err := move((*osfs.Dir).Exchange, d, name, kept, name); err != nil {
		return err
	}
	return errChangedSince
}

// removeDir removes a directory, which may contain incomplete files of a restore that was killed.
func (u *undoer) removeDir(p string) error {
	d, err := u.dir(p)
	if err != nil {
		return err
	}
	parent := u.dirs[path.Dir(p)]
	if err := errors.Join(d.removeTemps(), parent.Remove(path.Base(p))); err != nil {
		return err
	}

	d.Close()
	delete(u.dirs, p)
	return nil
}

func (d *undoDir) removeTemps() error {
	names, err := d.Names()
	for _, n := range names {
		if tree.IsTemporary(n) {
			err = errors.Join(err, d.Remove(n))
		}
	}
	return err
}

// resetFileAttributes gives a file the attributes that it had before the restore. It returns errChangedSince if the
// file's content has changed since the restore.
func resetFileAttributes(d *osfs.Dir, name string, s *undoStep, now *tree.Entry) error {
	was, _, err := tree.Decode(s.Was)
	if err != nil {
		return err
	}

	// The file may have its old time, because the restore could not set the new one, or an earlier Undo has reset it.
	before := undoStep{Type: was[0].Type, Size: was[0].Size, Time: was[0].Mtime}
	if !s.matches(now) && !before.matches(now) {
		return errChangedSince
	}
	return d.Apply(name, &was[0])
}

// finish completes an undo by resetting the directories to the attributes that they had before the restore. It also
// removes the destination and its parent directories if the restore created them and they are now empty.
func (u *undoer) finish() {
	if u.dirs == nil {
		return
	}

	// In this order, subdirectories come first.
	for _, p := range slices.Backward(slices.Sorted(maps.Keys(u.dirs))) {
		if err := u.dirs[p].finish(); err != nil {
			u.log.Failed(tree.Join(u.to, p), err)
		}
	}
	u.dirs["."].Close()

	for p := u.to; u.createdDirs > 0; u.createdDirs-- {
		up, err := osfs.Open(path.Dir(p))
		if err != nil {
			return
		}
		var e tree.Entry
		if up.Stat(path.Base(p), &e) == nil && e.Type == tree.Dir {
			// This fails if it contains new files.
			_ = up.Remove(path.Base(p))
		}
		up.Close()
		p = path.Dir(p)
	}
}

// finish removes incomplete files from a directory, and gives it its attributes back.
func (d *undoDir) finish() error {
	// The directory is gone if an earlier restore of the same command had created it.
	err := unlessGone(d.removeTemps())
	return errors.Join(err, d.resetAttributes())
}

// resetAttributes gives the directory the attributes that it had before the restore. If the undo log has no record of
// them, it only reverts any mode change that Undo itself made in order to write to the directory.
func (d *undoDir) resetAttributes() error {
	if d.was == nil {
		if d.mode == 0 {
			return nil
		}
		return d.Chmod(d.mode)
	}

	was, _, err := tree.Decode(d.was)
	if err != nil {
		return err
	}
	err = d.Apply("", &was[0])
	if err == nil {
		return nil
	}

	// Only the owner can set timestamps, so a matching mode and owner are good enough.
	var now tree.Entry
	if d.Stat("", &now) == nil && now.Mode == was[0].Mode && now.UID == was[0].UID && now.GID == was[0].GID {
		return nil
	}
	return err
}
