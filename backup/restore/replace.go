package restore

import (
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"strconv"
	"strings"
	"sync"

	"coffer/backup/osfs"
	"coffer/backup/tree"
)

// Unless Options.Discard is set, a restore never deletes files. It moves them to Replaced/TIME at the top of the
// destination, which is on the same file system, so nothing is copied.
//
// Because another program may save a file at any moment, restore and Undo never rename over an existing file, and
// delete a file only after moving it to a name that no other program uses.

// Replaced is the name of the folder for replaced files.
const Replaced = "Replaced"

// replacedDir is the folder Replaced/TIME of one restore in one file system.
type replacedDir struct {
	top *outDir

	mu   sync.Mutex
	dirs map[*outDir]keptDir // by the directory that the files came from; nil: nothing was replaced yet
}

// keptDir is an open directory at or below Replaced/TIME or [Options.Later], which keeps replaced files.
type keptDir struct {
	*osfs.Dir
	path string // below the destination
	top  string // the part of path up to Replaced/TIME

	files int // how many are about to move here; see [restorer.prepareMove]
}

// open returns the folder in which to keep the old versions of d's files. It creates the folder under Replaced/TIME on
// first use.
func (rd *replacedDir) open(r *restorer, d *outDir) (keptDir, error) {
	rd.mu.Lock()
	defer rd.mu.Unlock()
	if rd.dirs == nil {
		k, err := rd.make(r)
		if err != nil {
			return k, fmt.Errorf("creating the folder %s: %w", Replaced, err)
		}
		rd.dirs = map[*outDir]keptDir{rd.top: k}
	}
	return rd.find(r, d)
}

// find returns the directory under Replaced/TIME that receives the files replaced in d, creating it if necessary. The
// caller holds rd.mu.
func (rd *replacedDir) find(r *restorer, d *outDir) (keptDir, error) {
	if k, ok := rd.dirs[d]; ok {
		return k, nil
	}
	up, err := rd.find(r, d.parent)
	if err != nil {
		return up, err
	}

	kept := keptDir{path: up.path + "/" + d.name, top: up.top}
	r.undo.add(kept.path, undoStep{Type: tree.Dir})
	kept.Dir, err = r.ensureDir(up.Dir, d.name, d.Dir, 0)
	if err != nil {
		return kept, err
	}
	rd.dirs[d] = kept
	return kept, nil
}

// make creates the folder Replaced/TIME. If this name is taken, it appends a number.
func (rd *replacedDir) make(r *restorer) (k keptDir, err error) {
	r.prepareChange(rd.top)
	parent, err := rd.openParent(r, Replaced)
	if err != nil {
		return k, err
	}
	if was := parent.MakeWritable(); was != 0 {
		defer func() { err = errors.Join(err, parent.Chmod(was)) }()
	}

	at := r.started.Format("2006-01-02 15.04")
	for n := 2; ; n++ {
		k.path = rd.top.relPathOf(Replaced + "/" + at)
		r.undo.add(k.path, undoStep{Type: tree.Dir})
		err := parent.Mkdir(at)
		if err == nil {
			break
		}
		if !errors.Is(err, fs.ErrExist) {
			return k, err
		}
		at = r.started.Format("2006-01-02 15.04 ") + strconv.Itoa(n)
	}

	k.Dir, err = r.ensureDir(parent, at, rd.top.Dir, 0o700)
	if err != nil {
		return k, err
	}
	k.top = k.path
	return k, nil
}

// openParent opens the named folder at the top, such as "Replaced", creating it if necessary. An existing folder keeps
// its attributes, because it may be the user's own.
func (rd *replacedDir) openParent(r *restorer, name string) (*osfs.Dir, error) {
	var existing tree.Entry
	err := rd.top.Stat(name, &existing)
	if err == nil && existing.Type != tree.Dir {
		return nil, errors.New("a symlink or file has this name: rename it and restore again")
	}
	if errors.Is(err, fs.ErrNotExist) {
		r.undo.add(rd.top.relPathOf(name), undoStep{Type: tree.Dir})
		return r.ensureDir(rd.top.Dir, name, rd.top.Dir, 0o700)
	}

	var top tree.Entry
	if err := rd.top.Stat("", &top); err != nil {
		return nil, err
	}
	parent, err := rd.top.Dir.Dir(name)
	if err != nil {
		return nil, err
	}
	return parent, r.checkOwner(parent, top.UID)
}

// ensureDir opens the named subdirectory, creating it if necessary, and gives it the same owner as the model
// directory. It sets the permissions to mode. If mode is 0, it copies the model's permissions and adds full access
// for the owner.
func (r *restorer) ensureDir(in *osfs.Dir, name string, model *osfs.Dir, mode uint32) (*osfs.Dir, error) {
	err := in.Mkdir(name)
	if err != nil && !errors.Is(err, fs.ErrExist) {
		return nil, err
	}
	d, err := in.Dir(name)
	if err != nil {
		return nil, err
	}

	var e, now tree.Entry
	if err := cmp.Or(model.Stat("", &e), d.Stat("", &now)); err != nil {
		return nil, err
	}
	if now.UID != e.UID {
		if err := r.checkCreated(d); err != nil {
			return nil, err
		}
	}

	// After an error, the directory stays private.
	e.Mode = cmp.Or(mode, e.Mode|0o700)
	_ = d.Apply("", &e)
	return d, nil
}

// prepareMove logs that the old file is about to move from d to the "Replaced" folder or the later work, so that the move
// can be undone. s is the template for the log entry. The caller must then move the file to the returned directory.
func (r *restorer) prepareMove(d *outDir, old *tree.Entry, s undoStep) (kept keptDir, err error) {
	if r.holdsOwn(old) {
		return keptDir{}, errHoldsOwn
	}

	files, later := r.countFiles(d.Dir, old.Name, tree.Join(d.rel, old.Name))
	if later > 0 && later == files {
		kept, err = r.prepareLater(d, old.Name)
	} else {
		kept, err = d.replaced.open(r, d)
	}
	if err != nil {
		return kept, err
	}
	kept.files = files

	r.prepareChange(d)
	s.Kept = []byte(kept.path + "/" + old.Name)
	s.Old = old.Inode
	s.Owner = old.UID
	r.undo.add(d.relPathOf(old.Name), s)
	return kept, nil
}

// moveToReplaced moves an existing file, described by old, from the directory d to the Replaced folder or the later
// work.
func (r *restorer) moveToReplaced(d *outDir, old *tree.Entry) error {
	kept, err := r.prepareMove(d, old, undoStep{})
	if err != nil {
		return err
	}
	return r.moveAway(d, old.Name, kept)
}

func (r *restorer) moveAway(d *outDir, name string, kept keptDir) error {
	if err := move((*osfs.Dir).MoveNonAtomic, d.Dir, name, kept.Dir, name); err != nil {
		return fmt.Errorf("moving the existing file to %s: %w", Replaced, err)
	}
	r.reportMoved(d, name, kept)
	return nil
}

func (r *restorer) reportMoved(d *outDir, name string, kept keptDir) {
	r.log.Replaced(tree.Join(d.path, name), tree.Join(r.options.To, kept.path+"/"+name))
	r.log.KeptIn(tree.Join(r.options.To, kept.top), kept.files)
}

// replace renames a restored file from its temporary name into place, and moves the existing file, described by old,
// to the Replaced folder.
func (r *restorer) replace(d *outDir, old *tree.Entry) error {
	name := old.Name
	var e tree.Entry
	if err := d.Stat(tempName(name), &e); err != nil {
		return err
	}

	s := creationStep(&e)
	s.New = e.Inode
	kept, err := r.prepareMove(d, old, s)
	if err != nil {
		return err
	}

	moved, err := swap(d.Dir, name, kept.Dir, name)
	if moved {
		r.reportMoved(d, name, kept)
	}
	return err
}

// swap replaces the named file in d with its restored version, which is waiting under a temporary name. The last two
// arguments give the directory and the unused name to which the old file is moved. The boolean reports whether the
// old file ended up there, even if there is an error.
func swap(d *osfs.Dir, name string, to *osfs.Dir, as string) (moved bool, err error) {
	// Move the new file to the old one's destination first. A single atomic exchange then puts both where they
	// belong, and name never ceases to exist.
	temp := tempName(name)
	if err := move((*osfs.Dir).MoveNonAtomic, d, temp, to, as); err != nil {
		return false, err
	}
	if move((*osfs.Dir).Exchange, d, name, to, as) == nil {
		return true, nil
	}

	// Exchange is unsupported or the existing file has vanished. Take the new file back and use two renames.
	if err := move((*osfs.Dir).MoveNonAtomic, to, as, d, temp); err != nil {
		return false, err
	}
	err = move((*osfs.Dir).MoveNonAtomic, d, name, to, as)
	if unlessGone(err) != nil {
		return false, fmt.Errorf("moving the existing file away: %w", err)
	}
	moved = err == nil

	err = move((*osfs.Dir).Move, d, temp, d, name)
	switch {
	case !errors.Is(err, fs.ErrExist):
		return moved, err
	case moved:
		return true, fmt.Errorf("another program just saved it, so it was kept; the earlier file is in %s", Replaced)
	}
	return false, errors.New("another program just saved it, so it was kept")
}

// beforeMove is a hook that lets tests modify a file, or stop, between any two steps.
var beforeMove = func() {}

// mover is [osfs.Dir.Move], [osfs.Dir.MoveNonAtomic] or [osfs.Dir.Exchange].
type mover func(from *osfs.Dir, name string, to *osfs.Dir, as string) error

// move renames or exchanges a directory entry using the given mover. Moving a directory requires write permission on
// that directory, so if a read-only directory cannot be moved, move makes it temporarily writable and retries.
func move(how mover, from *osfs.Dir, name string, to *osfs.Dir, as string) error {
	beforeMove()
	err := how(from, name, to, as)
	if !errors.Is(err, fs.ErrPermission) {
		return err
	}

	sub, was, openErr := openUnlocked(from, name)
	if openErr != nil {
		return err
	}
	defer sub.Close()
	was = cmp.Or(was, sub.MakeWritable())
	if was == 0 {
		return err
	}

	// Try again, and restore the mode wherever the directory is afterwards.
	err = how(from, name, to, as)
	if moved, openErr := to.Dir(as); err == nil && openErr == nil {
		sub = moved
	}
	return errors.Join(err, sub.Chmod(was))
}

// tempName returns the temporary name under which the named file is written until it is complete. The result is
// deterministic, so that a later restore can find what an interrupted restore left behind.
func tempName(name string) string {
	sum := sha256.Sum256([]byte(name))
	return tree.TemporaryPrefix + hex.EncodeToString(sum[:8])
}

// create creates the named file in d by way of a temporary name. It calls makeAs to make the temporary file, then
// renames that file into place. The version argument identifies the existing file that the caller expects to replace;
// see [restorer.install].
func (r *restorer) create(d *outDir, name string, replaces fileVersion, makeAs func(name string) error) (err error) {
	r.prepareChange(d)
	temp := tempName(name)
	defer func() {
		if err != nil {
			err = errors.Join(err, d.Remove(temp))
		}
	}()

	// A restore that was killed may have left this name.
	if err := d.Remove(temp); err != nil {
		return err
	}
	if err := makeAs(temp); err != nil {
		return err
	}

	var e tree.Entry
	if err := d.Stat(temp, &e); err != nil {
		return err
	}
	e.Name = name
	r.created.Add(1)
	const recordedForUndo = false
	return r.install(d, &e, replaces, recordedForUndo)
}

// install renames the finished file e from its temporary name into place. It adds the file to the undo log; the boolean
// says whether its creation is already logged.
//
// Any existing file is moved to the "Replaced" folder. With Options.Discard it is deleted instead, unless it has
// changed from the given version.
func (r *restorer) install(d *outDir, e *tree.Entry, replaces fileVersion, recorded bool) error {
	var old tree.Entry
	nameIsFree := d.created || errors.Is(d.Stat(e.Name, &old), fs.ErrNotExist)
	if nameIsFree {
		if !recorded {
			r.undo.add(d.relPathOf(e.Name), creationStep(e))
		}
		err := move((*osfs.Dir).Move, d.Dir, tempName(e.Name), d.Dir, e.Name)
		if !errors.Is(err, fs.ErrExist) {
			return err
		}
	}

	// The name is taken, perhaps only just now, so stat it again.
	if err := d.Stat(e.Name, &old); err != nil {
		return fmt.Errorf("examining the existing file: %w", err)
	}
	if r.options.Discard && old.Type == tree.File && e.Type == tree.File && versionOf(&old) == replaces {
		return r.discard(d, e, &old)
	}
	return r.replace(d, &old)
}

// isOwn reports whether e is one of coffer's own files or folders (Options.OwnPaths), which a restore must not change.
func (r *restorer) isOwn(e *tree.Entry) bool {
	return e.Inode != 0 && r.own[inodeKey{e.Device, e.Inode}] == ownItself
}

// holdsOwn reports whether a folder contains some of coffer's own files.
func (r *restorer) holdsOwn(e *tree.Entry) bool {
	return e.Inode != 0 && r.own[inodeKey{e.Device, e.Inode}] == ownInside
}

var errHoldsOwn = errors.New("a folder with this name contains coffer's own files")

// The values of restorer.own.
const (
	ownItself = 1 + iota
	ownInside
)

// findOwn records coffer's own files and folders (Options.OwnPaths) in r.own, so that the restore leaves them alone. They
// are identified by inode, because the restore may reach them through a different path.
func (r *restorer) findOwn() {
	r.own = make(map[inodeKey]int)
	for _, path := range r.options.OwnPaths {
		r.markOwnPath(path)

		// If the path leads through a symlink, a restore can reach the same files by their real path.
		if resolved, err := filepath.EvalSymlinks(path); err == nil && resolved != path {
			r.markOwnPath(resolved)
		}
	}
}

// markOwnPath marks the file at path as coffer's own, which a restore must not change. It also marks each ancestor
// directory as containing such a file, so that none of them is moved away.
func (r *restorer) markOwnPath(path string) {
	r.markOwn(path, ownItself)
	for path != filepath.Dir(path) {
		path = filepath.Dir(path)
		r.markOwn(path, ownInside)
	}
}

// markOwn protects the file or folder at path from the restore, if it exists. The mark says why: it belongs to coffer
// (ownItself), or it contains something that does (ownInside). The first kind of mark is never overwritten.
func (r *restorer) markOwn(path string, mark int) {
	e, err := osfs.Stat(path)
	if err != nil {
		return
	}
	key := inodeKey{e.Device, e.Inode}
	if r.own[key] != ownItself {
		r.own[key] = mark
	}
}

// isTempName reports whether name has the exact form of a result of [tempName], rather than just its prefix.
func isTempName(name string) bool {
	digits, ok := strings.CutPrefix(name, tree.TemporaryPrefix)
	return ok && len(digits) == 16 && strings.Trim(digits, "0123456789abcdef") == ""
}
