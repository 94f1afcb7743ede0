package scan

import (
	"cmp"
	"context"
	"path"
	"reflect"
	"strings"

	"coffer/backup/internal/chunk"
	"coffer/backup/osfs"
	"coffer/backup/report"
	"coffer/backup/tree"
)

// pathTrie is a trie of paths. A nil child marks the end of a path, below which the scan visits everything.
type pathTrie struct{ children map[string]*pathTrie }

// touchedTrie builds a trie of the changed paths under the directory top, which a partial scan must visit. It returns nil
// if everything must be scanned. It adds SQLite companion files such as -wal, so that a database is always scanned as a
// whole.
func touchedTrie(top string, paths []string) *pathTrie {
	var below []string
	for _, p := range paths {
		// Cache tags and target markers determine whether their siblings are backed up.
		if name := path.Base(p); name == osfs.CacheTag || osfs.IsTargetFile(name) {
			p = path.Dir(p)
		}
		if p == top {
			return nil
		}
		if rest, ok := strings.CutPrefix(p, strings.TrimSuffix(top, "/")+"/"); ok {
			below = append(below, withDatabaseFiles(rest)...)
		}
	}
	return newPathTrie(below)
}

// withDatabaseFiles returns the given path plus the paths of its possible SQLite companions: the main database and
// its -wal, -journal and -shm files. It goes by the name alone and does not check that any of them exist.
func withDatabaseFiles(file string) []string {
	all := []string{file}
	if database, ok := osfs.DatabaseOf(file); ok && !strings.HasSuffix(database, "/") {
		all = append(all, database)
		file = database
	}
	for _, suffix := range osfs.Logs {
		all = append(all, file+suffix)
	}
	return all
}

// newPathTrie builds a trie from relative paths.
func newPathTrie(paths []string) *pathTrie {
	top := &pathTrie{children: make(map[string]*pathTrie)}
	for _, p := range paths {
		top.add(tree.Split(p))
	}
	return top
}

// add inserts a path, given as its components, unless the trie already contains one of its ancestors.
func (t *pathTrie) add(names []string) {
	for i, name := range names {
		child, known := t.children[name]
		switch {
		case known && child == nil:
			return
		case i == len(names)-1:
			t.children[name] = nil
		case !known:
			child = &pathTrie{children: make(map[string]*pathTrie)}
			t.children[name] = child
		}
		t = child
	}
}

// Visits returns a predicate that reports whether a partial scan visits a path. The scan is described by its root
// directory and the list of changed paths, as in [Options.Touched].
func Visits(top string, paths []string) func(path string) bool {
	root := touchedTrie(top, paths)
	return func(path string) bool {
		at := root
		for _, name := range tree.Split(strings.TrimPrefix(path, top)) {
			if at == nil {
				break
			}
			child, ok := at.children[name]
			if !ok {
				return false
			}
			at = child
		}
		return true
	}
}

// canKeepUntouched reports whether it is safe to scan only the changed entries of the directory n and copy the rest
// from the previous snapshot. prev is the directory's entry in that snapshot, or nil.
func (n *dirNode) canKeepUntouched(prev *tree.Entry) bool {
	// The entries of prev could not be read.
	if prev != nil && prev.Count > 0 && len(n.previous) == 0 {
		return false
	}

	// A nested rescan must be quick, and the outer run covers the rest.
	if n.run.options.nested {
		return true
	}

	// It must still be the same directory, and readable.
	self := n.self()
	return prev != nil && !n.unreadable && self.Inode == prev.Inode && self.Flags == prev.Flags
}

// Difference describes how the result of a scan differs from an earlier tree.
type Difference struct {
	// Paths are the absolute paths of the entries that differ. A directory that both trees have is not listed. If there
	// are more than maxDifferent paths, Paths contains only the source.
	Paths []string

	// These fields are set only if [Result.Diff] is asked to count.
	Totals report.Statistics // Files, Dirs, Others and Bytes of the result, minus those of the earlier tree
	Linked bool              // one of the files that differ is or was hard-linked
}

const maxDifferent = 10_000

// Diff returns the differences between the scanned tree and an older tree. If count is set, it also computes
// [Difference.Totals] and [Difference.Linked], which requires reading all added and deleted directories.
func (r *Result) Diff(ctx context.Context, old *tree.Entry, count bool) (Difference, error) {
	readDir := func(id chunk.ID) ([]tree.Entry, error) { return r.run.store.Dir(ctx, id) }
	c := &comparison{readDir: readDir, counts: count}
	err := c.dirs(r.run.options.Path, old.Subtree, r.Root.Subtree)
	if len(c.Paths) > maxDifferent {
		c.Paths = []string{r.run.options.Path}
	}
	return c.Difference, err
}

// comparison computes a [Difference].
type comparison struct {
	Difference
	readDir func(chunk.ID) ([]tree.Entry, error)
	counts  bool
}

// entries returns the entries of a directory. The zero ID stands for an empty one.
func (c *comparison) entries(dir chunk.ID) ([]tree.Entry, error) {
	if dir == (chunk.ID{}) {
		return nil, nil
	}
	return c.readDir(dir)
}

// dirs recursively compares two versions of the directory at path and records the differences in c.
func (c *comparison) dirs(path string, old, fresh chunk.ID) error {
	knowsEnough := !c.counts && len(c.Paths) > maxDifferent
	if old == fresh || knowsEnough {
		return nil
	}

	olds, err := c.entries(old)
	if err != nil {
		return err
	}
	news, err := c.entries(fresh)
	if err != nil {
		return err
	}

	for before, now := range tree.Pairs(olds, news) {
		switch {
		case isListed(before) && isListed(now):
			err = c.dirs(tree.Join(path, now.Name), before.Subtree, now.Subtree)
		case !reflect.DeepEqual(before, now):
			err = c.recordChange(path, before, now, olds, news)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// isListed reports whether e is a directory whose entries are known.
func isListed(e *tree.Entry) bool { return e != nil && e.Type == tree.Dir && e.Flags&tree.Missing == 0 }

// recordChange records that an entry in dir was added, removed or modified. Either version of the entry may be nil. The
// two slices are the old and new listings of dir, used to recognise SQLite logs.
func (c *comparison) recordChange(dir string, before, now *tree.Entry, olds, news []tree.Entry) error {
	if len(c.Paths) <= maxDifferent {
		c.Paths = append(c.Paths, tree.Join(dir, cmp.Or(before, now).Name))
	}
	if !c.counts {
		return nil
	}

	if err := c.count(before, olds, -1); err != nil {
		return err
	}
	return c.count(now, news, 1)
}

// count recursively adds e to the totals, or subtracts it if sign is -1. Like a scan, it ignores SQLite logs.
func (c *comparison) count(e *tree.Entry, neighbors []tree.Entry, sign int64) error {
	if e == nil || e.Flags&tree.Missing != 0 {
		return nil
	}
	c.Linked = c.Linked || isLinked(e)

	switch e.Type {
	case tree.Dir:
		c.Totals.Dirs += sign
		entries, err := c.entries(e.Subtree)
		if err != nil {
			return err
		}
		for i := range entries {
			if err := c.count(&entries[i], entries, sign); err != nil {
				return err
			}
		}
	case tree.File:
		if !mayBeLog(e, neighbors) {
			c.Totals.Files += sign
			c.Totals.Bytes += sign * e.Size
		}
	default:
		c.Totals.Others += sign
	}
	return nil
}

// mayBeLog reports whether e looks like an SQLite log, such as "x-wal" next to a file "x". Names ending in -shm do not
// count, because a real database's -shm file is never saved.
func mayBeLog(e *tree.Entry, neighbors []tree.Entry) bool {
	name, isLog := osfs.DatabaseOf(e.Name)
	database := find(neighbors, name)
	return isLog && e.Name != name+osfs.Shm && isFile(database)
}
