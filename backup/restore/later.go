package restore

import (
	"errors"
	"fmt"
	"io/fs"
	"path"

	"coffer/backup/osfs"
	"coffer/backup/tree"
)

// A restore can sort the files that it moves away: those that [Options.IsLater] selects go to the folder [Options.Later]
// instead of Replaced. Like Replaced, that folder is at the top of each file system, and mirrors the directories below it.

// countFiles returns how many files are at or below the entry name of in, and how many of them are later work. rel is the
// entry's path in the snapshot. Anything but a directory counts as a file, and so does a directory that cannot be read.
func (r *restorer) countFiles(in *osfs.Dir, name, rel string) (files, later int) {
	var e tree.Entry
	if in.Stat(name, &e) == nil && e.Type != tree.Dir {
		if r.options.IsLater != nil && r.options.IsLater(rel) {
			return 1, 1
		}
		return 1, 0
	}

	d, err := in.Dir(name)
	if err != nil {
		return 1, 0
	}
	defer d.Close()
	names, err := d.Names()
	if err != nil {
		return 1, 0
	}
	for _, child := range names {
		all, some := r.countFiles(d, child, tree.Join(rel, child))
		files += all
		later += some
	}
	return files, later
}

// moveExtra moves the entry name, which the snapshot lacks, out of d. A directory moves as a whole if it can, and is
// otherwise divided between the later work and Replaced.
func (r *restorer) moveExtra(d *outDir, name string) error {
	moved, err := r.moveLater(d, name)
	if moved {
		return err
	}
	return errors.Join(err, r.moveToReplaced(d, &tree.Entry{Name: name}))
}

// moveLater moves the later work at or below the entry name out of d, and reports whether that was all of the entry.
func (r *restorer) moveLater(d *outDir, name string) (whole bool, err error) {
	if r.options.IsLater == nil {
		return false, nil
	}
	files, later := r.countFiles(d.Dir, name, tree.Join(d.rel, name))
	if later == 0 {
		return false, nil
	}

	to, err := r.openLater(d)
	if err != nil {
		return false, err
	}
	var old, there tree.Entry
	if err := d.Stat(name, &old); err != nil {
		return false, err
	}
	if old.Type != tree.Dir || (later == files && errors.Is(to.Stat(name, &there), fs.ErrNotExist)) {
		return true, r.moveToReplaced(d, &tree.Entry{Name: name})
	}

	sub, err := r.openExtra(d, name)
	if err != nil {
		return false, err
	}
	defer sub.Close()
	defer r.restoreMode(sub)

	names, err := sub.Names()
	for _, child := range names {
		_, childErr := r.moveLater(sub, child)
		err = errors.Join(err, childErr)
	}
	return false, err
}

// openLater returns the directory in [Options.Later] that corresponds to d, and creates it if necessary.
func (r *restorer) openLater(d *outDir) (*outDir, error) {
	r.laterMu.Lock()
	defer r.laterMu.Unlock()
	return r.findLater(d)
}

// findLater implements [restorer.openLater]. The caller holds r.laterMu.
func (r *restorer) findLater(d *outDir) (*outDir, error) {
	if d.later != nil {
		return d.later, nil
	}

	var err error
	up, name := d, r.options.Later
	if d != d.replaced.top {
		name = d.name
		if up, err = r.findLater(d.parent); err != nil {
			return nil, err
		}
	}

	later := &outDir{parent: up, name: name, path: tree.Join(up.path, name), rel: tree.Join(up.rel, name), replaced: d.replaced}
	r.prepareChange(up)
	if up == d {
		later.Dir, err = d.replaced.openParent(r, name)
	} else {
		later.Dir, err = r.ensureLaterDir(up, d)
	}
	if err != nil {
		return nil, fmt.Errorf("creating the folder %s: %w", later.path, err)
	}
	d.later = later
	return later, nil
}

// ensureLaterDir opens or creates the counterpart of d in the directory up of the later work. If a file has that name, it
// goes to Replaced.
func (r *restorer) ensureLaterDir(up, d *outDir) (*osfs.Dir, error) {
	var there tree.Entry
	if up.Stat(d.name, &there) == nil && there.Type != tree.Dir {
		if err := r.moveToReplaced(up, &there); err != nil {
			return nil, err
		}
	}
	r.undo.add(up.relPathOf(d.name), undoStep{Type: tree.Dir})
	return r.ensureDir(up.Dir, d.name, d.Dir, 0)
}

// prepareLater returns the directory of the later work that receives the entry name of d. It first moves whatever has that
// name there to Replaced. An SQLite database and its logs give way together, because they must be from the same time.
func (r *restorer) prepareLater(d *outDir, name string) (keptDir, error) {
	r.laterMu.Lock()
	defer r.laterMu.Unlock()
	to, err := r.findLater(d)
	if err != nil {
		return keptDir{}, err
	}

	main := name
	if db, isLog := osfs.DatabaseOf(name); isLog {
		main = db
	}
	for _, suffix := range append([]string{""}, osfs.Logs...) {
		var there tree.Entry
		if r.movedToLater[path.Join(to.path, main+suffix)] || to.Stat(main+suffix, &there) != nil {
			continue
		}
		if err := r.moveToReplaced(to, &there); err != nil {
			return keptDir{}, err
		}
	}

	r.movedToLater[path.Join(to.path, name)] = true
	return keptDir{Dir: to.Dir, path: to.relPath(), top: d.replaced.top.later.relPath()}, nil
}
