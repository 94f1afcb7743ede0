package restore

import (
	"errors"

	"coffer/backup/osfs"
	"coffer/backup/tree"
)

// clearOthers implements Options.Exact for one directory: it moves the files to Replaced that are not among entries. It
// leaves a directory alone if it is new, a spared cache, ZFS's directory of snapshots, or a mounted file system that
// the snapshot does not describe.
func (r *restorer) clearOthers(d *outDir, entries []tree.Entry) {
	foreignMount := d.mounted && d.entry.Flags&tree.Mounted == 0
	if d.fresh || foreignMount || (r.options.SpareCaches && isCache(d.Dir)) {
		return
	}
	names, err := d.Names()
	if osfs.IsZFSControl(d.name, names) {
		return
	}

	// Compare the names as the file system does, which may ignore case.
	saved := make(map[string]bool, len(entries))
	naming := r.naming()
	for _, name := range r.fitNames(entries) {
		saved[naming.Key(name)] = true
	}

	for _, name := range names {
		isReplacedDir := name == Replaced && d == d.replaced.top
		db, isLog := osfs.DatabaseOf(name)
		switch {
		case saved[naming.Key(name)] || isReplacedDir:
			// It stays.
		case isLog && saved[naming.Key(db)] && d.statRegular(name).Type != 0 && d.hasDatabase(db):
			// It moves with its database, or stays.
		case tree.IsTemporary(name):
			// It is an incomplete file of a restore that was killed.
			r.prepareChange(d)
			err = errors.Join(err, d.Remove(name))
		default:
			r.clear(d, name)
		}
	}

	if err != nil {
		r.log.Warn(d.path, err)
	}
}

func isCache(d *osfs.Dir) bool {
	b, err := d.ReadSmall(osfs.CacheTag, 1<<10)
	return err == nil && osfs.IsCacheTag(b)
}

// clear moves a file or directory to Replaced, without the files that Exact must not touch. It reports errors.
func (r *restorer) clear(d *outDir, name string) {
	some, all, err := r.spares(d.Dir, name, tree.Join(d.rel, name))
	switch {
	case err != nil || all:
		// Nothing moves.
	case some:
		err = r.clearInside(d, name)
	default:
		err = r.putAside(d, &tree.Entry{Name: name})
	}
	if unlessGone(err) != nil {
		r.log.Failed(tree.Join(d.path, name), err)
	}
}

// clearInside clears the entries of a directory that must stay, because some of its files must.
func (r *restorer) clearInside(d *outDir, name string) (err error) {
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
	r.noteExistingDir(sub, &old)
	r.dirs = append(r.dirs, sub)

	names, err := sub.Names()
	for _, n := range names {
		r.clear(sub, n)
	}
	return err
}

// spares reports whether some or all of the files at or below a name must stay in spite of Exact. Exact never touches
// coffer's files, mounted file systems, sockets, and files that backups leave out. rel is the path in the snapshot.
func (r *restorer) spares(in *osfs.Dir, name, rel string) (some, all bool, err error) {
	var e tree.Entry
	if err := in.Stat(name, &e); err != nil {
		return false, false, err
	}

	if r.sparesEntry(&e, rel) {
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
		marksCache := r.options.SpareCaches && child == osfs.CacheTag && isCache(d)
		marksTarget := osfs.IsTargetFile(child) && r.isTarget(d, child)
		if marksCache || marksTarget {
			return true, true, nil
		}

		found, _, err := r.spares(d, child, tree.Join(rel, child))
		if err != nil {
			return some, false, err
		}
		some = some || found
	}
	return some, false, nil
}

// sparesEntry reports whether an existing file or directory must stay, whatever it contains.
func (r *restorer) sparesEntry(e *tree.Entry, rel string) bool {
	isDir := e.Type == tree.Dir
	isSocket := e.Type == 0
	isMountPoint := isDir && e.Flags&tree.Mounted != 0
	if isSocket || isMountPoint || r.isOwn(e) || r.rules.Match(rel, isDir) {
		return true
	}

	// Backups lack a file that exists only in the cloud, and its removal would reach the cloud.
	leftOut := r.options.Spare != nil && r.options.Spare(rel, isDir, e.Size)
	return leftOut || e.InCloud
}

// isTarget reports whether a directory contains backups. file is the name of the file that identifies
// a target.
func (r *restorer) isTarget(d *osfs.Dir, file string) bool {
	b, err := d.ReadSmall(file, 1<<20)
	return err == nil && osfs.IsTarget(b, []string{r.store.Target()})
}
