package scan

import (
	"cmp"
	"context"
	"errors"
	"path"
	"reflect"
	"strings"
	"sync"

	"coffer/backup/internal/chunk"
	"coffer/backup/internal/store"
	"coffer/backup/osfs"
	"coffer/backup/report"
	"coffer/backup/tree"
)

// pathTrie is a trie of paths. A nil child marks the end of a path, below which the scan visits everything.
type pathTrie struct{ children map[string]*pathTrie }

// touchedTrie builds a trie of the changed paths under the directory top, which a partial scan must visit. It returns nil
// if everything must be scanned. If withLogs is set, it adds SQLite companion files such as -wal, so that a database is
// always scanned as a whole.
func touchedTrie(top string, paths []string, withLogs bool) *pathTrie {
	var below []string
	for _, p := range paths {
		// Cache tags and target markers determine whether their siblings are backed up.
		if name := path.Base(p); name == osfs.CacheTag || osfs.IsTargetFile(name) {
			p = path.Dir(p)
		}
		if p == top {
			return nil
		}
		rest, ok := strings.CutPrefix(p, strings.TrimSuffix(top, "/")+"/")
		if ok && withLogs {
			below = append(below, withDatabaseFiles(rest)...)
		} else if ok {
			below = append(below, rest)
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
	const withLogs = true
	root := touchedTrie(top, paths, withLogs)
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
	c := &comparison{store: r.run.store, counts: count, hasLogs: r.run.options.Files == nil}
	err := c.dirs(ctx, r.run.options.Path, old.Subtree, r.Root.Subtree)
	if len(c.Paths) > maxDifferent {
		c.Paths = []string{r.run.options.Path}
	}
	return c.Difference, err
}

// comparison computes a [Difference].
type comparison struct {
	Difference
	store   *store.Store
	counts  bool
	hasLogs bool // the source saves SQLite logs with their databases, and does not count them
}

// dirs recursively compares two versions of the directory at path and records the differences in c.
func (c *comparison) dirs(ctx context.Context, path string, old, fresh chunk.ID) error {
	knowsEnough := !c.counts && len(c.Paths) > maxDifferent
	if old == fresh || knowsEnough {
		return nil
	}

	entries, err := c.store.DirVersions(ctx, [2]chunk.ID{old, fresh})
	if err != nil {
		return err
	}

	oldDir, freshDir := c.listing(ctx, old), c.listing(ctx, fresh)
	for before, now := range tree.Pairs(entries[0], entries[1]) {
		switch {
		case isListed(before) && isListed(now):
			err = c.dirs(ctx, tree.Join(path, now.Name), before.Subtree, now.Subtree)
		case !reflect.DeepEqual(before, now):
			if len(c.Paths) <= maxDifferent {
				c.Paths = append(c.Paths, tree.Join(path, cmp.Or(before, now).Name))
			}
			err = errors.Join(c.count(ctx, before, oldDir, -1), c.count(ctx, now, freshDir, 1))
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// listing returns all entries of a directory, which it reads only once and only on demand.
type listing func() ([]tree.Entry, error)

func (c *comparison) listing(ctx context.Context, dir chunk.ID) listing {
	return sync.OnceValues(func() ([]tree.Entry, error) { return c.store.Dir(ctx, dir) })
}

// isListed reports whether e is a directory whose entries are known.
func isListed(e *tree.Entry) bool { return e != nil && e.Type == tree.Dir && e.Flags&tree.Missing == 0 }

// count recursively adds the entry e of dir to the totals, or subtracts it if sign is -1. Like a scan, it ignores SQLite logs.
func (c *comparison) count(ctx context.Context, e *tree.Entry, dir listing, sign int64) error {
	if !c.counts || e == nil || e.Flags&tree.Missing != 0 {
		return nil
	}
	c.Linked = c.Linked || isLinked(e)

	switch e.Type {
	case tree.Dir:
		c.Totals.Dirs += sign
		return c.countEntries(ctx, e.Subtree, sign)
	case tree.File:
		if c.hasLogs {
			if isLog, err := mayBeLog(e, dir); err != nil || isLog {
				return err
			}
		}
		c.Totals.Files += sign
		c.Totals.Bytes += sign * e.Size
	default:
		c.Totals.Others += sign
	}
	return nil
}

// countEntries calls [comparison.count] for each entry of dir. The zero ID stands for an empty directory.
func (c *comparison) countEntries(ctx context.Context, dir chunk.ID, sign int64) error {
	if dir == (chunk.ID{}) {
		return nil
	}
	all := c.listing(ctx, dir)
	entries, err := all()
	if err != nil {
		return err
	}
	for i := range entries {
		if err := c.count(ctx, &entries[i], all, sign); err != nil {
			return err
		}
	}
	return nil
}

// mayBeLog reports whether e looks like an SQLite log, such as "x-wal" next to a file "x". Names ending in -shm do not
// count, because a real database's -shm file is never saved.
func mayBeLog(e *tree.Entry, dir listing) (bool, error) {
	name, isLog := osfs.DatabaseOf(e.Name)
	if !isLog || e.Name == name+osfs.Shm {
		return false, nil
	}
	neighbors, err := dir()
	return isFile(find(neighbors, name)), err
}
