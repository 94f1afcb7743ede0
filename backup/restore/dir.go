package restore

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"coffer/backup/osfs"
	"coffer/backup/tree"
)

// outDir is a directory at or below the destination.
type outDir struct {
	*osfs.Dir
	parent       *outDir
	name         string
	path         string                     // for messages
	rel          string                     // path in the snapshot
	entry        *tree.Entry                // attributes to set at the end; nil for a directory that existed
	created      bool                       // made by this restore
	before       atomic.Pointer[tree.Entry] // attributes of an existing directory; nil once they are recorded for Undo
	prepared     sync.Once
	oldMode      uint32       // original mode, while the owner temporarily has more rights; otherwise 0
	ownsNewFiles bool         // new files get the owner and group of this process
	mounted      bool         // something is mounted here
	replaced     *replacedDir // receives the files that are replaced in this directory
	later        *outDir      // its counterpart in [Options.Later], once that is needed; guarded by restorer.laterMu

	pathOnce  sync.Once
	pathInTop string // see [outDir.relPath]
}

// relPathOf returns the path of name, relative to the folder into which the files are restored.
func (d *outDir) relPathOf(name string) string {
	if d.parent == nil {
		return name
	}
	return d.relPath() + "/" + name
}

// relPath returns the path of the directory relative to the destination; "" for the destination.
func (d *outDir) relPath() string {
	if d.parent == nil {
		return ""
	}

	// Remembering the result keeps a deep tree from walking up to the top for each file.
	d.pathOnce.Do(func() { d.pathInTop = d.parent.relPathOf(d.name) })
	return d.pathInTop
}

// makeDir creates or opens the directory for the snapshot entry e inside the given parent directory. If
// keepAttributes is set, an existing directory will not receive the snapshot's attributes. On failure, makeDir
// reports the error and returns nil. It also returns nil for coffer's own directories, which a restore must not
// change.
func (r *restorer) makeDir(up *outDir, e *tree.Entry, rel string, keepAttributes bool) *outDir {
	// Copy the entry, so that the whole list of entries need not stay in memory.
	d := &outDir{parent: up, name: e.Name, path: tree.Join(up.path, e.Name), rel: rel, entry: new(*e)}

	r.dirCount.Add(1)
	err := r.openDir(up, d)
	if errors.Is(err, errOwn) {
		return nil
	}
	if err == nil && !d.created && !keepAttributes {
		err = r.checkChown(d, e.UID)
	}
	if err != nil {
		r.log.Failed(d.path, fmt.Errorf("opening or creating the directory: %w", err))
		return nil
	}

	// A file cannot be renamed into another file system, so each mount has its own folder Replaced.
	d.replaced = up.replaced
	if d.mounted {
		d.replaced = &replacedDir{top: d}
	}
	if keepAttributes {
		r.keepExistingAttributes(d)
	}

	r.dirs = append(r.dirs, d)
	return d
}

// errOwn means that a folder belongs to coffer, so a restore must not change it.
var errOwn = errors.New("belongs to coffer")

// openDir opens the directory d inside the given parent directory, creating d if necessary. If something other than a
// directory has the same name, openDir first moves that file to the Replaced folder.
func (r *restorer) openDir(up, d *outDir) error {
	var old tree.Entry
	err := up.Stat(d.name, &old)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return r.createDir(up, d)
	case err != nil:
		return err
	case r.isOwn(&old):
		return errOwn
	case old.Type != tree.Dir:
		if err := r.moveToReplaced(up, &old); err != nil {
			return err
		}
		return r.createDir(up, d)
	}

	d.mounted = old.Flags&tree.Mounted != 0
	d.Dir, d.oldMode, err = openUnlocked(up.Dir, d.name)
	if err != nil {
		return err
	}
	if err := r.checkOwner(d.Dir, d.entry.UID); err != nil {
		return err
	}
	r.noteExistingDir(d, &old)
	return nil
}

// openUnlocked opens a subdirectory of in, even if its mode locks its owner out. In that case oldMode is not 0, and the
// caller must set it again.
func openUnlocked(in *osfs.Dir, name string) (d *osfs.Dir, oldMode uint32, err error) {
	oldMode = in.Unlock(name)
	d, err = in.Dir(name)
	return d, oldMode, err
}

// unlockPath is [osfs.Dir.Unlock] for the directory at path.
func unlockPath(path string) (oldMode uint32) {
	parent, err := osfs.Open(filepath.Dir(path))
	if err != nil {
		return 0 // the caller can still try to open path
	}
	defer parent.Close()
	return parent.Unlock(filepath.Base(path))
}

// createDir creates and opens the directory d inside the given parent directory, and records the creation in the undo
// log. The name must not exist yet.
func (r *restorer) createDir(up, d *outDir) (err error) {
	d.created = true
	r.created.Add(1)
	r.prepareChange(up)
	r.undo.add(up.relPathOf(d.name), undoStep{Type: tree.Dir})
	if err := up.Mkdir(d.name); err != nil {
		return err
	}

	d.Dir, err = up.Dir.Dir(d.name)
	if err != nil {
		return err
	}

	// No other user can enter a parent that this restore created.
	if !up.created {
		if err := r.checkCreated(d.Dir); err != nil {
			return err
		}

		// The tag is for [mayBeRenamed]. Some file systems have no modes.
		if isRoot() {
			_ = d.Chmod(unfinishedDirMode)
		}
	}
	d.ownsNewFiles = d.OwnsNewFiles()
	return nil
}

// noteExistingDir remembers the attributes of an existing directory for Undo.
func (r *restorer) noteExistingDir(d *outDir, old *tree.Entry) {
	if r.undo != nil && d.Details("", old) == nil {
		d.before.Store(old)
	}

	// Without read and execute permission, even the owner cannot see the files.
	if old.Mode&0o500 != 0o500 {
		r.prepareChange(d)
	}
}

// prepareChange records the attributes of the directory d for Undo and makes d writable. It must be called before
// modifying d. Only the first call for each directory has an effect.
func (r *restorer) prepareChange(d *outDir) {
	d.prepared.Do(func() {
		r.recordAttributes(d)
		if !d.created {
			d.oldMode = cmp.Or(d.oldMode, d.MakeWritable())
		}
	})
}

// recordAttributes writes a directory's original attributes to the undo log, at most once.
func (r *restorer) recordAttributes(d *outDir) {
	if before := d.before.Swap(nil); before != nil {
		r.undo.addAttributeChange(d.relPath(), before, before)
	}
}

// applyDirAttributes gives a directory the attributes of the snapshot. If this changes an existing directory, it
// records the old attributes for Undo.
func (r *restorer) applyDirAttributes(d *outDir) {
	before := d.before.Load()
	if before != nil && sameAttributes(d.entry, before) {
		r.restoreMode(d)
		return
	}

	// Apply sets the final mode, so the old one must not come back.
	d.oldMode = 0
	if err := d.Apply("", d.entry); err != nil {
		r.reportNotApplied(d.path, d.entry, err)
	}

	// The directory is new, or its old attributes are recorded already or not needed.
	if before == nil {
		return
	}
	var now tree.Entry
	unchanged := d.Stat("", &now) == nil && d.Details("", &now) == nil && sameAttributes(before, &now)
	if !unchanged {
		r.recordAttributes(d)
	}
}

// sameAttributes reports whether the attributes of two files are the same.
func sameAttributes(a, b *tree.Entry) bool {
	if a.Mode != b.Mode || !sameTime(a.Mtime, b.Mtime) {
		return false
	}
	if !osfs.HasOwners {
		return true
	}

	sameXattr := func(a, b tree.Xattr) bool { return a.Name == b.Name && bytes.Equal(a.Value, b.Value) }
	return a.UID == b.UID && a.GID == b.GID && slices.EqualFunc(a.Xattrs, b.Xattrs, sameXattr)
}

// restoreMode restores the original mode of a directory.
func (r *restorer) restoreMode(d *outDir) {
	if d.oldMode == 0 {
		return
	}
	if err := d.Chmod(d.oldMode); err != nil {
		r.log.Warn(d.path, fmt.Errorf("setting the mode: %w", err))
	}
	d.oldMode = 0
}

// keepExistingAttributes makes the restore leave the attributes of d alone, unless the restore created d. A newly
// created directory is tagged with a special file mode until it gets its final attributes. If the restore is
// interrupted, the tag tells the next run that the directory is new.
func (r *restorer) keepExistingAttributes(d *outDir) {
	if d.created {
		// Some file systems have no modes.
		_ = d.Chmod(unfinishedDirMode)
	} else if !d.unfinished() {
		d.entry = nil
	}
}

// unfinished reports whether an interrupted restore created the directory, and the directory belongs to the current
// user.
func (d *outDir) unfinished() bool {
	var e tree.Entry
	return d.Stat("", &e) == nil && e.Mode == unfinishedDirMode && d.OwnedBySelf()
}

// decision says what to do with an entry, and with an existing file of the same name.
type decision struct {
	write bool // write the entry; otherwise, the existing file stays
	isNew bool // there is no existing file
	same  bool // the existing file has the right content, and stays

	existing fileVersion
}

// decide determines whether the snapshot entry e has to be written to the directory d. If an existing file has the
// right content and can be reused, decide only updates its attributes. A file that belongs to coffer itself is never
// changed.
func (r *restorer) decide(d *outDir, e *tree.Entry) (decision, error) {
	if d.created {
		return decision{write: true, isNew: true}, nil
	}

	var old tree.Entry
	err := d.Stat(e.Name, &old)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return decision{write: true, isNew: true}, nil
	case err != nil:
		return decision{}, fmt.Errorf("examining the existing file: %w", err)
	case r.isOwn(&old):
		return decision{}, nil
	}

	existing := versionOf(&old)
	if !r.sameContent(d, e, &old) {
		return decision{write: true, existing: existing}, nil
	}

	attributesMatch := d.Details(e.Name, &old) == nil && sameAttributes(e, &old)
	if (!attributesMatch && !r.mayAdopt(d, e, &old)) || !r.canReuse(&old, attributesMatch) {
		return decision{write: true, existing: existing}, nil
	}
	if !attributesMatch {
		r.applyFileAttributes(d, e, &old)
	}
	return decision{same: true, existing: existing}, nil
}

// sameContent reports whether an existing file has the type and content of e, ignoring attributes. It reads the file
// even if size and mtime match, because such a file may contain zeros after a power cut.
func (r *restorer) sameContent(d *outDir, e, old *tree.Entry) bool {
	switch {
	case e.Type != old.Type || e.Size != old.Size:
		return false
	case e.Type == tree.File:
		return r.verify(d, e) == nil
	case e.Type == tree.Symlink:
		return d.Details(e.Name, old) == nil && old.Target == e.Target
	}
	return e.Major == old.Major && e.Minor == old.Minor
}

// canReuse reports whether the restore can reuse an existing file that already has the right content. Only hard-linked
// files are restricted. Their attributes must already match, because a change would affect every link. Also, each inode
// can be reused only once.
func (r *restorer) canReuse(old *tree.Entry, attributesMatch bool) bool {
	if old.Flags&tree.Linked == 0 {
		return true
	}
	file := inodeKey{old.Device, old.Inode}
	if r.reusedInodes[file] || !attributesMatch {
		return false
	}
	r.reusedInodes[file] = true
	return true
}

// applyFileAttributes sets the attributes of an existing file to those in the snapshot.
func (r *restorer) applyFileAttributes(d *outDir, e, old *tree.Entry) {
	if err := d.Apply(e.Name, e); err != nil {
		r.reportNotApplied(tree.Join(d.path, e.Name), e, err)
	}

	var now tree.Entry
	if d.Stat(e.Name, &now) == nil && d.Details(e.Name, &now) == nil && !sameAttributes(old, &now) {
		r.undo.addAttributeChange(d.relPathOf(e.Name), old, &now)
	}
}

// sameTime reports whether two timestamps are equal apart from file system rounding. The first is the value written,
// and the second is the value read back. Many file systems drop some digits, and FAT stores only even seconds.
func sameTime(set, now tree.Time) bool {
	// Guess the resolution of the file system from the zeros at the end of now.
	step := time.Nanosecond
	for step < time.Second && now.Nsec%uint32(10*step) == 0 {
		step *= 10
	}
	if step == time.Second {
		step *= 2
	}
	return time.Unix(set.Sec, int64(set.Nsec)).Sub(time.Unix(now.Sec, int64(now.Nsec))).Abs() < step
}

// planSpecial restores a symlink, device or FIFO in the directory d. If e is a hard link to an earlier entry, the link
// is queued and created later.
func (r *restorer) planSpecial(d *outDir, e *tree.Entry) {
	r.others.Add(1)
	if first := r.linkOf(e); first != nil {
		r.planLink(first, d, e)
		return
	}
	r.makeSpecial(d, e)
}

// makeSpecial makes a symlink, device or FIFO that is not a hard link to an earlier one.
func (r *restorer) makeSpecial(d *outDir, e *tree.Entry) {
	path := tree.Join(d.path, e.Name)
	decision, err := r.decide(d, e)
	if err != nil {
		r.log.Failed(path, err)
		return
	}

	makeAs := func(name string) error {
		named := *e
		named.Name = name
		if err := d.MakeSpecial(&named); err != nil {
			return fmt.Errorf("creating this link or special file, which contains no data: %w", err)
		}
		if err := d.Apply(name, e); err != nil {
			r.reportNotApplied(path, e, err)
		}
		return nil
	}
	if decision.write {
		if err := r.create(d, e.Name, fileVersion{}, makeAs); err != nil {
			r.log.Failed(path, err)
			return
		}
	}

	// Copy the entry, so that the whole list of entries need not stay in memory.
	if decision.write || decision.same {
		r.noteLinkTarget(&outFile{restorer: r, dir: d, entry: new(*e)})
	}
}
