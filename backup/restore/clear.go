package restore

import (
	"errors"

	"coffer/backup/osfs"
	"coffer/backup/tree"
)

// clearOthers moves files to Replaced if the snapshot does not contain them. A mounted file system stays if the
// snapshot does not describe it.
func (x *restorer) clearOthers(d *outDir, entries []tree.Entry) {
	foreignMount := d.mounted && d.e.Flags&tree.Mounted == 0
	if d.fresh || foreignMount || (x.o.SpareCaches && isCache(d.Dir)) {
		return
	}
	names, err := d.Names()
	if osfs.IsZFSControl(d.name, names) {
		return
	}

	saved := make(map[string]bool, len(entries))
	naming := x.naming()
	for _, name := range x.fit(entries) {
		saved[naming.Key(name)] = true
	}

	for _, name := range names {
		isReplacedDir := name == Replaced && d == d.replaced.top
		db, isLog := osfs.DatabaseOf(name)
		switch {
		case saved[naming.Key(name)] || isReplacedDir:
			// It stays.
		case isLog && saved[naming.Key(db)] && d.regular(name).Type != 0 && d.hasDatabase(db):
			// It moves with its database, or stays.
		case isTemp(name):
			x.touch(d)
			err = errors.Join(err, d.Remove(name))
		default:
			x.clear(d, name)
		}
	}

	if err != nil {
		x.log.Warn(d.path, err)
	}
}

func isCache(d *osfs.Dir) bool {
	b, err := d.ReadSmall(osfs.CacheTag, 1<<10)
	return err == nil && osfs.IsCacheTag(b)
}

// clear moves a file or directory to Replaced, without the files that Exact must not touch. It reports errors.
func (x *restorer) clear(d *outDir, name string) {
	some, all, err := x.spares(d.Dir, name, tree.Join(d.rel, name))
	switch {
	case err != nil || all:
		// Nothing moves.
	case some:
		err = x.clearInside(d, name)
	default:
		err = x.putAside(d, &tree.Entry{Name: name})
	}
	if unlessGone(err) != nil {
		x.log.Failed(tree.Join(d.path, name), err)
	}
}

// clearInside clears the entries of a directory that must stay, because some of its files must.
func (x *restorer) clearInside(d *outDir, name string) (err error) {
	sub := &outDir{
		parent:   d,
		name:     name,
		path:     tree.Join(d.path, name),
		rel:      tree.Join(d.rel, name),
		replaced: d.replaced,
	}
	sub.Dir, err = d.Dir.Dir(name)
	if err != nil {
		return err
	}
	var old tree.Entry
	if err := sub.Stat("", &old); err != nil {
		return err
	}

	// finishDirs restores the mode of each directory in the list.
	x.enter(sub, &old)
	x.all = append(x.all, sub)

	names, err := sub.Names()
	for _, n := range names {
		x.clear(sub, n)
	}
	return err
}

// spares reports whether some or all of the files at or below a name must stay in spite of Exact. Exact never touches
// coffer's files, mounted file systems, sockets, and files that backups leave out. rel is the path in the snapshot.
func (x *restorer) spares(in *osfs.Dir, name, rel string) (some, all bool, err error) {
	var e tree.Entry
	if err := in.Stat(name, &e); err != nil {
		return false, false, err
	}

	if x.sparesEntry(&e, rel) {
		return true, true, nil
	}
	if e.Type != tree.Dir {
		return false, false, nil
	}

	d, err := in.Dir(name)
	if err != nil {
		return false, false, err
	}
	defer d.Close()
	names, err := d.Names()
	if err != nil {
		return false, false, err
	}
	if osfs.IsZFSControl(name, names) {
		return true, true, nil
	}

	for _, child := range names {
		marksCache := x.o.SpareCaches && child == osfs.CacheTag && isCache(d)
		marksTarget := osfs.IsTargetFile(child) && x.isTarget(d, child)
		if marksCache || marksTarget {
			return true, true, nil
		}

		found, _, err := x.spares(d, child, tree.Join(rel, child))
		if err != nil {
			return some, false, err
		}
		some = some || found
	}
	return some, false, nil
}

// sparesEntry reports whether an existing file or directory must stay, whatever it contains.
func (x *restorer) sparesEntry(e *tree.Entry, rel string) bool {
	isDir := e.Type == tree.Dir
	isSocket := e.Type == 0
	isMountPoint := isDir && e.Flags&tree.Mounted != 0
	if isSocket || isMountPoint || x.isOwn(e) || x.rules.Match(rel, isDir) {
		return true
	}

	// Backups lack a file that exists only in the cloud, and its removal would reach the cloud.
	leftOut := x.o.Spare != nil && x.o.Spare(rel, isDir, e.Size)
	return leftOut || e.InCloud
}

// isTarget reports whether a directory contains backups. file is the name of the file that identifies
// a target.
func (x *restorer) isTarget(d *osfs.Dir, file string) bool {
	b, err := d.ReadSmall(file, 1<<20)
	return err == nil && osfs.IsTarget(b, []string{x.st.Target()})
}
