package restore

import (
	"context"
	"encoding/hex"
	"errors"
	"io/fs"
	"strings"

	"coffer/backup/chunk"
	"coffer/backup/ignore"
	"coffer/backup/osfs"
	"coffer/backup/store"
	"coffer/backup/tree"
)

// clearOthers moves files to Replaced if the snapshot does not contain them. Mounted file systems stay, because the
// snapshot does not describe them.
func (x *restorer) clearOthers(d *outDir, entries []tree.Entry) {
	if d.fresh || d.parent != nil && d.device != d.parent.device && d.e.Flags&tree.Mounted == 0 {
		return
	}
	var self tree.Entry
	err := d.Stat("", &self)
	if err == nil && d.parent != nil && self.Flags&tree.Mounted != 0 && d.e.Flags&tree.Mounted == 0 || x.o.SpareCaches && isCache(d.Dir) {
		return
	}
	var names []string
	if err == nil {
		names, err = d.Names()
	}
	saved := make(map[string]bool, len(entries))
	naming := x.naming()
	for _, n := range x.fit(entries) {
		saved[naming.Key(n)] = true
	}
	for _, n := range names {
		switch {
		case saved[naming.Key(n)] || n == Replaced && d == d.replaced.top:
		case isTemp(n):
			x.touch(d)
			err = errors.Join(err, d.Remove(n))
		default:
			x.clear(d, n, d.spare)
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
func (x *restorer) clear(d *outDir, name string, spare *ignore.Rules) {
	path := tree.Join(d.path, name)
	if err := x.tryClear(d, name, path, spare); err != nil && !errors.Is(err, fs.ErrNotExist) {
		x.log.Failed(path, err)
	}
}

func (x *restorer) tryClear(d *outDir, name, path string, spare *ignore.Rules) error {
	some, all, err := x.spares(d.Dir, name, path, tree.Join(d.rel, name), spare)
	if err != nil || all {
		return err
	}
	if !some {
		if err = x.putAside(d, &tree.Entry{Name: name}); err == nil {
			x.log.Cleared(path)
		}
		return err
	}
	spare = x.spareIn(spare, d.Dir, name, path)
	sub := &outDir{parent: d, name: name, path: path, rel: tree.Join(d.rel, name), device: d.device, replaced: d.replaced}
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
		if n != x.o.SpareFile { // the next restore needs these patterns, too
			x.clear(sub, n, spare)
		}
	}
	return err
}

// spares reports whether some or all of the files at or below a name must stay in spite of Exact. Exact never touches
// coffer's files, mounted file systems, sockets, and files that backups leave out. rel is the path in the snapshot, for
// the rules of Exclude.
func (x *restorer) spares(in *osfs.Dir, name, path, rel string, spare *ignore.Rules) (some, all bool, err error) {
	var e tree.Entry
	if err := in.Stat(name, &e); err != nil {
		return false, false, err
	}
	dir := e.Type == tree.Dir
	below := x.below(path)
	if e.Type == 0 || e.Type == tree.Dir && e.Flags&tree.Mounted != 0 || x.isOwn(&e) ||
		x.rules.Match(rel, dir) || x.spare.Match(below, dir) || spare.Match(below, dir) {
		return true, true, nil
	}
	if !dir {
		large := x.o.SpareLarger > 0 && e.Type == tree.File && e.Size > x.o.SpareLarger
		return large, large, nil
	}
	spare = x.spareIn(spare, in, name, path)
	d, err := in.Dir(name)
	if err != nil {
		return false, false, err
	}
	defer d.Close()
	names, err := d.Names()
	if err != nil {
		return false, false, err
	}
	for _, n := range names {
		if x.o.SpareCaches && n == osfs.CacheTag && isCache(d) || osfs.IsTargetFile(n) && x.isTarget(d, n) {
			return true, true, nil
		}
		found, _, err := x.spares(d, n, tree.Join(path, n), tree.Join(rel, n), spare)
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
	id := x.st.KeyID()
	b, err := d.ReadSmall(file, 1<<20)
	return err == nil && osfs.IsTarget(b, []string{hex.EncodeToString(id[:])})
}

// readSpare reads the file with patterns in a directory, both from the target and from the snapshot, because the target
// may have lost it. Files that match the patterns were never backed up, so Exact must not clear them away.
func (x *restorer) readSpare(ctx context.Context, d *outDir, saved *tree.Entry) {
	if x.o.SpareFile == "" || d.fresh {
		return
	}
	var outer *ignore.Rules
	if d.parent != nil {
		outer = d.parent.spare
	} else {
		outer = x.spareAbove()
	}
	b, err := x.savedSpare(ctx, saved)
	if err != nil { // the patterns are unknown, so spare everything
		b = []byte("*")
		x.log.Warn(d.path, err)
	}
	outer = ignore.Parse(outer, x.below(d.path), b)
	d.spare = x.parseSpare(outer, d.Dir, x.o.SpareFile, d.path)
}

// savedSpare reads the file with patterns of a directory in the snapshot.
func (x *restorer) savedSpare(ctx context.Context, dir *tree.Entry) (b []byte, err error) {
	if dir == nil {
		return nil, nil
	}
	e, err := x.st.Child(ctx, dir.Subtree, x.o.SpareFile)
	if errors.Is(err, store.ErrNotExist) || err == nil && e.Type != tree.File {
		return nil, nil
	}
	var ids []chunk.ID
	if err == nil {
		ids, err = x.st.FileIDs(ctx, &e)
	}
	for _, id := range ids {
		part, err := x.st.Chunk(ctx, id, false)
		if err != nil {
			return nil, err
		}
		if b = append(b, part...); len(b) >= ignore.MaxFile {
			return b[:ignore.MaxFile], nil
		}
	}
	return b, err
}

// spareIn returns the rules for a directory: the rules in outer, and the rules in the directory's own file with
// patterns.
func (x *restorer) spareIn(outer *ignore.Rules, in *osfs.Dir, name, path string) *ignore.Rules {
	if x.o.SpareFile == "" {
		return outer
	}
	d, err := in.Dir(name)
	if err != nil {
		return outer
	}
	defer d.Close()
	return x.parseSpare(outer, d, x.o.SpareFile, path)
}

func (x *restorer) parseSpare(outer *ignore.Rules, d *osfs.Dir, name, path string) *ignore.Rules {
	b, err := d.ReadSmall(name, ignore.MaxFile)
	if err != nil {
		if !errors.Is(err, fs.ErrNotExist) {
			x.log.Warn(tree.Join(path, name), err)
		}
		return outer
	}
	return ignore.Parse(outer, x.below(path), b)
}

// spareAbove returns the rules from files with patterns above the target.
func (x *restorer) spareAbove() *ignore.Rules {
	var outer *ignore.Rules
	names := tree.Split(x.o.SpareAt)
	for i := range names {
		up := strings.Repeat("/..", len(names)-i)
		d, err := osfs.Open(x.o.To + up)
		if err != nil {
			continue
		}
		if b, err := d.ReadSmall(x.o.SpareFile, ignore.MaxFile); err == nil {
			outer = ignore.Parse(outer, strings.Join(names[:i], "/"), b)
		}
		d.Close()
	}
	return outer
}

// below makes a path in the target relative to the folder of the patterns in Spare.
func (x *restorer) below(path string) string {
	return strings.Trim(x.o.SpareAt+"/"+strings.TrimLeft(strings.TrimPrefix(path, x.o.To), "/"), "/")
}
