package restore

import (
	"errors"

	"coffer/backup/osfs"
	"coffer/backup/tree"
)

// clearOthers moves files to Replaced if the snapshot does not contain them. A mounted file system stays if the
// snapshot does not describe it.
func (x *restorer) clearOthers(d *outDir, entries []tree.Entry) {
	if d.fresh || d.mounted && d.e.Flags&tree.Mounted == 0 || x.o.SpareCaches && isCache(d.Dir) {
		return
	}
	names, err := d.Names()
	if osfs.IsZFSControl(d.name, names) {
		return
	}

	saved := make(map[string]bool, len(entries))
	naming := x.naming()
	for _, n := range x.fit(entries) {
		saved[naming.Key(n)] = true
	}
	for _, n := range names {
		db, isLog := osfs.DatabaseOf(n)
		switch {
		case saved[naming.Key(n)] || n == Replaced && d == d.replaced.top:
		case isLog && saved[naming.Key(db)] && d.regular(n).Type != 0 && d.hasDatabase(db): // it moves with its database, or stays
		case isTemp(n):
			x.touch(d)
			err = errors.Join(err, d.Remove(n))
		default:
			x.clear(d, n)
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
	case some:
		err = x.clearInside(d, name)
	default:
		err = x.putAside(d, &tree.Entry{Name: name})
	}
	if unlessGone(err) != nil {
		x.log.Failed(tree.Join(d.path, name), err)
	}
}

func (x *restorer) clearInside(d *outDir, name string) (err error) {
	sub := &outDir{parent: d, name: name, path: tree.Join(d.path, name), rel: tree.Join(d.rel, name), replaced: d.replaced}
	if sub.Dir, err = d.Dir.Dir(name); err != nil {
		return err
	}
	var old tree.Entry
	if err := sub.Stat("", &old); err != nil {
		return err
	}
	x.enter(sub, &old)
	x.all = append(x.all, sub) // so that finishDirs restores its mode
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
	dir := e.Type == tree.Dir
	all = e.Type == 0 || dir && e.Flags&tree.Mounted != 0 || x.isOwn(&e) || x.rules.Match(rel, dir) || x.o.Spare != nil && x.o.Spare(rel, dir, e.Size)

	// Backups lack a file that exists only in the cloud, and its removal would reach the cloud.
	all = all || e.InCloud
	if all || !dir {
		return all, all, nil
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

	for _, n := range names {
		if x.o.SpareCaches && n == osfs.CacheTag && isCache(d) || osfs.IsTargetFile(n) && x.isTarget(d, n) {
			return true, true, nil
		}
		found, _, err := x.spares(d, n, tree.Join(rel, n))
		if err != nil {
			return some, all, err
		}
		some = some || found
	}
	return some, all, nil
}

// isTarget reports whether a directory contains backups. file is the name of the file that identifies
// a target.
func (x *restorer) isTarget(d *osfs.Dir, file string) bool {
	b, err := d.ReadSmall(file, 1<<20)
	return err == nil && osfs.IsTarget(b, []string{x.st.Target()})
}
