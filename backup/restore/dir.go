package restore

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"coffer/backup/osfs"
	"coffer/backup/tree"
)

// outDir is a directory at or below the target.
type outDir struct {
	*osfs.Dir
	parent   *outDir
	name     string
	path     string                     // for messages
	rel      string                     // path in the snapshot
	e        *tree.Entry                // attributes to set at the end; nil for a directory that existed
	fresh    bool                       // made by this restore
	before   atomic.Pointer[tree.Entry] // attributes of an existing directory; nil once they are recorded for Undo
	touched  sync.Once
	was      uint32       // original mode, while the owner temporarily has more rights; otherwise 0
	ours     bool         // new files get the owner and group of this process
	mounted  bool         // something is mounted here
	replaced *replacedDir // receives the files that are replaced in this directory
}

// below returns the path of name, relative to the folder into which the files are restored.
func (d *outDir) below(name string) string {
	for ; d.parent != nil; d = d.parent {
		name = d.name + "/" + name
	}
	return name
}

// itself returns the path of the directory relative to the target; "" for the target.
func (d *outDir) itself() string {
	if d.parent == nil {
		return ""
	}
	return d.parent.below(d.name)
}

// makeDir creates a directory, or opens the existing one. If this fails, it reports the error and returns nil. With
// passed, an existing directory keeps its attributes.
func (x *restorer) makeDir(up *outDir, e *tree.Entry, rel string, passed bool) *outDir {
	// Copy the entry, so that the whole list of entries need not stay in memory.
	d := &outDir{parent: up, name: e.Name, path: tree.Join(up.path, e.Name), rel: rel, e: new(*e)}

	x.nDirs.Add(1)
	err := x.openDir(up, d)
	if errors.Is(err, errOwn) {
		return nil
	}
	if err != nil {
		x.log.Failed(d.path, fmt.Errorf("creating the directory: %w", err))
		return nil
	}

	d.replaced = up.replaced
	if d.mounted {
		d.replaced = &replacedDir{top: d}
	}
	if passed {
		x.passed(d)
	}

	x.all = append(x.all, d)
	return d
}

// errOwn means that a folder belongs to coffer, so a restore must not change it.
var errOwn = errors.New("belongs to coffer")

// openDir opens d, which is in up. It creates d if necessary, and moves a file of this name to Replaced.
func (x *restorer) openDir(up, d *outDir) error {
	var old tree.Entry
	err := up.Stat(d.name, &old)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return x.createDir(up, d)
	case err != nil:
		return err
	case x.isOwn(&old):
		return errOwn
	case old.Type != tree.Dir:
		if err := x.putAside(up, &old); err != nil {
			return err
		}
		return x.createDir(up, d)
	}

	d.mounted = old.Flags&tree.Mounted != 0
	d.Dir, err = up.Dir.Dir(d.name)
	if err != nil {
		return err
	}
	x.enter(d, &old)
	return nil
}

// createDir creates and opens d, whose name in up is free.
func (x *restorer) createDir(up, d *outDir) (err error) {
	d.fresh = true
	x.touch(up)
	x.record.add(up.below(d.name), step{Type: tree.Dir})
	if err := up.Mkdir(d.name); err != nil {
		return err
	}

	d.Dir, err = up.Dir.Dir(d.name)
	if err != nil {
		return err
	}
	d.ours = d.OwnsNew()
	return nil
}

// enter remembers the attributes of an existing directory for Undo.
func (x *restorer) enter(d *outDir, old *tree.Entry) {
	if x.record != nil && d.Details("", old) == nil {
		d.before.Store(old)
	}

	// Without these rights, even its owner cannot see the files.
	if old.Mode&0o500 != 0o500 {
		x.touch(d)
	}
}

// touch makes a directory writable before it changes for the first time, and records its attributes.
func (x *restorer) touch(d *outDir) {
	d.touched.Do(func() {
		x.note(d)
		if !d.fresh {
			d.was = d.Allow()
		}
	})
}

// note records the attributes that a directory had, once.
func (x *restorer) note(d *outDir) {
	if before := d.before.Swap(nil); before != nil {
		x.record.changed(d.itself(), before, before)
	}
}

// describe gives a directory the attributes of the snapshot.
func (x *restorer) describe(d *outDir) {
	before := d.before.Load()
	if before != nil && alike(d.e, before) {
		x.relock(d)
		return
	}

	d.was = 0
	if err := d.Apply("", d.e); err != nil {
		x.notApplied(d.path, d.e, err)
	}

	if before == nil {
		return
	}
	var now tree.Entry
	unchanged := d.Stat("", &now) == nil && d.Details("", &now) == nil && alike(before, &now)
	if !unchanged {
		x.note(d)
	}
}

// alike reports whether the attributes of two files are the same.
func alike(a, b *tree.Entry) bool {
	if a.Mode != b.Mode || !sameTime(a.Mtime, b.Mtime) {
		return false
	}
	if !osfs.HasOwners {
		return true
	}

	sameXattr := func(a, b tree.Xattr) bool { return a.Name == b.Name && bytes.Equal(a.Value, b.Value) }
	return a.UID == b.UID && a.GID == b.GID && slices.EqualFunc(a.Xattrs, b.Xattrs, sameXattr)
}

// relock restores the original mode of a directory.
func (x *restorer) relock(d *outDir) {
	if d.was == 0 {
		return
	}
	if err := d.Chmod(d.was); err != nil {
		x.log.Warn(d.path, fmt.Errorf("setting the mode: %w", err))
	}
	d.was = 0
}

// passed handles a directory above the restored files. An existing directory keeps its attributes. A new directory has
// the mode unfinishedTarget until the restore ends. If this restore is killed, the next one recognises the directory by
// this mode.
func (x *restorer) passed(d *outDir) {
	if d.fresh {
		// Some file systems have no modes.
		_ = d.Chmod(unfinishedTarget)
	} else if !d.unfinished() {
		d.e = nil
	}
}

// unfinished reports whether a restore of this user has created the directory, and did not end.
func (d *outDir) unfinished() bool {
	var e tree.Entry
	return d.Stat("", &e) == nil && e.Mode == unfinishedTarget && d.Mine()
}

// decision says what to do with an entry, and with an existing file of the same name.
type decision struct {
	write bool // write the entry; otherwise, the existing file stays
	isNew bool // there is no existing file
	same  bool // the existing file has the right content, and stays

	existing fileVersion
}

// decide compares an entry with an existing file of the same name.
func (x *restorer) decide(d *outDir, e *tree.Entry) (decision, error) {
	if d.fresh {
		return decision{write: true, isNew: true}, nil
	}

	var old tree.Entry
	err := d.Stat(e.Name, &old)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return decision{write: true, isNew: true}, nil
	case err != nil:
		return decision{}, fmt.Errorf("examining the existing file: %w", err)
	case x.isOwn(&old):
		return decision{}, nil
	}

	existing := versionOf(&old)
	if !x.same(d, e, &old) {
		return decision{write: true, existing: existing}, nil
	}

	sameAttributes := d.Details(e.Name, &old) == nil && alike(e, &old)
	if !x.mayStay(&old, sameAttributes) {
		return decision{write: true, existing: existing}, nil
	}
	if !sameAttributes {
		x.describeFile(d, e, &old)
	}
	return decision{same: true, existing: existing}, nil

}

// same reports whether an existing file has the type and content of e. Its attributes may differ, because describeFile
// sets them. It reads the file although size and time are equal: after a power cut, such a file may contain zeros.
func (x *restorer) same(d *outDir, e, old *tree.Entry) bool {
	switch {
	case e.Type != old.Type || e.Size != old.Size:
		return false
	case e.Type == tree.File:
		return x.verify(d, e) == nil
	case e.Type == tree.Symlink:
		return d.Details(e.Name, old) == nil && old.Target == e.Target
	}
	return e.Major == old.Major && e.Minor == old.Minor
}

// mayStay reports whether an existing file with the right content may stay. If the file has several names, a change of
// its attributes would affect all of them. So it may stay only if its attributes are equal, and only for one file of
// the snapshot.
func (x *restorer) mayStay(old *tree.Entry, equal bool) bool {
	if old.Flags&tree.Linked == 0 {
		return true
	}
	file := linkKey{old.Device, old.Inode}
	if x.shared[file] || !equal {
		return false
	}
	x.shared[file] = true
	return true
}

// describeFile sets the attributes of an existing file to those in the snapshot.
func (x *restorer) describeFile(d *outDir, e, old *tree.Entry) {
	if err := d.Apply(e.Name, e); err != nil {
		x.notApplied(tree.Join(d.path, e.Name), e, err)
	}

	var now tree.Entry
	if d.Stat(e.Name, &now) == nil && d.Details(e.Name, &now) == nil && !alike(old, &now) {
		x.record.changed(d.below(e.Name), old, &now)
	}
}

// sameTime reports whether a file that got the time set can have the time now. Many file systems store only a part of
// the digits, and FAT stores only even seconds.
func sameTime(set, now tree.Time) bool {
	step := time.Nanosecond
	for step < time.Second && now.Nsec%uint32(10*step) == 0 {
		step *= 10
	}
	if step == time.Second {
		step *= 2
	}
	return time.Unix(set.Sec, int64(set.Nsec)).Sub(time.Unix(now.Sec, int64(now.Nsec))).Abs() < step
}

// special makes a symlink, device or FIFO.
func (x *restorer) special(d *outDir, e *tree.Entry) {
	x.others.Add(1)
	if first := x.linkOf(e); first != nil {
		x.further(first, d, e)
		return
	}
	x.makeSpecial(d, e)
}

// makeSpecial makes a symlink, device or FIFO that is not a hard link to an earlier one.
func (x *restorer) makeSpecial(d *outDir, e *tree.Entry) {
	path := tree.Join(d.path, e.Name)
	decision, err := x.decide(d, e)
	if err != nil {
		x.log.Failed(path, err)
		return
	}

	makeAs := func(name string) error {
		named := *e
		named.Name = name
		if err := d.Make(&named); err != nil {
			return fmt.Errorf("making it: %w", err)
		}
		if err := d.Apply(name, e); err != nil {
			x.notApplied(path, e, err)
		}
		return nil
	}
	if decision.write {
		if err := x.create(d, e.Name, fileVersion{}, makeAs); err != nil {
			x.log.Failed(path, err)
			return
		}
	}

	// Copy the entry, so that the whole list of entries need not stay in memory.
	if decision.write || decision.same {
		x.noteFirst(&outFile{x: x, dir: d, e: new(*e)})
	}
}
