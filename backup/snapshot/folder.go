package snapshot

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"

	"coffer/backup/internal/chunk"
	"coffer/backup/internal/store"
	"coffer/backup/report"
	"coffer/backup/tree"
)

// FolderCache remembers what a [FolderScan] has found. Its keys are IDs of directory contents, so it is never out of date
// and can serve several repositories. The zero value is ready, and safe for concurrent use.
type FolderCache struct {
	mu       sync.Mutex
	children map[childKey]*tree.Entry // nil: there is no such name
	removed  map[[2]chunk.ID][]Entry
	same     map[[2]chunk.ID]bool
	size     int // entries in all maps
}

type childKey struct {
	dir  chunk.ID
	name string
}

// maxCached keeps a FolderCache at about 15 MB.
const maxCached = 50_000

// add runs put, which stores n entries. A full cache starts afresh.
func (c *FolderCache) add(n int, put func()) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.children == nil || c.size > maxCached {
		c.children = make(map[childKey]*tree.Entry)
		c.removed = make(map[[2]chunk.ID][]Entry)
		c.same = make(map[[2]chunk.ID]bool)
		c.size = 0
	}
	c.size += n
	put()
}

// FolderScan follows a directory through many snapshots, reading only what its cache lacks. It is not safe for
// concurrent use.
type FolderScan struct {
	Cache *FolderCache

	// Work grows by about the bytes of each node that the scan decodes.
	Work int

	recent map[chunk.ID]node // what the last comparison has decoded; the next one usually needs half of it
}

type node struct {
	entries []tree.Entry
	leaves  []tree.LeafRef
}

func (fs *FolderScan) decode(ctx context.Context, r *Browser, id chunk.ID, keep func(*tree.Entry) bool) (n node, err error) {
	const opening = 4 << 10 // opening a file takes as long as decoding this many bytes

	data, err := r.chunkStore.NodeData(ctx, id)
	if err != nil {
		return n, err
	}
	fs.Work += opening + len(data)
	n.entries, n.leaves, err = store.Decode(id, data, keep)
	return n, err
}

// Stat is like [Browser.Stat], but sets only what [FolderScan.Removed] needs: the type, Missing, and the Content of
// a directory.
func (fs *FolderScan) Stat(ctx context.Context, r *Browser, s *Snapshot, name string) (Entry, error) {
	e, err := findWith(s, name, func(dir chunk.ID, name string) (tree.Entry, error) {
		child, err := fs.child(ctx, r, childKey{dir, name})
		if err != nil {
			return tree.Entry{}, err
		}
		if child == nil {
			return tree.Entry{}, report.ErrNotExist
		}
		return *child, nil
	})
	return entryOf(&e), err
}

func (fs *FolderScan) child(ctx context.Context, r *Browser, key childKey) (*tree.Entry, error) {
	c := fs.Cache
	c.mu.Lock()
	child, known := c.children[key]
	c.mu.Unlock()
	if known {
		return child, nil
	}

	found, err := store.ReadDir(key.dir, func(id chunk.ID) ([]tree.Entry, []tree.LeafRef, error) {
		n, err := fs.decode(ctx, r, id, func(e *tree.Entry) bool { return e.Name == key.name })
		return n.entries, n.leaves, err
	})
	if err != nil {
		return nil, err
	}
	for _, e := range found {
		child = &tree.Entry{Type: e.Type, Flags: e.Flags, Subtree: e.Subtree}
	}
	c.add(1, func() { c.children[key] = child })
	return child, nil
}

// Removed returns the entries of the directory old, in the repository r, whose names the directory fresh lacks. Both come
// from [FolderScan.Stat]. If fresh is no directory, it counts as empty. The entries have no extended attributes, and the
// caller must not change the slice.
func (fs *FolderScan) Removed(ctx context.Context, r *Browser, old Entry, rFresh *Browser, fresh Entry) ([]Entry, error) {
	if !old.Dir() || (fresh.Dir() && old.Content[0] == fresh.Content[0]) {
		return nil, nil
	}

	key := [2]chunk.ID{old.Content[0]}
	if fresh.Dir() {
		key[1] = fresh.Content[0]
	}
	c := fs.Cache
	c.mu.Lock()
	removed, known := c.removed[key]
	c.mu.Unlock()
	if known {
		return removed, nil
	}

	olds, news, err := fs.differing(ctx, [2]*Browser{r, rFresh}, key)
	if err != nil {
		return nil, fmt.Errorf("comparing two states of a directory: %w", err)
	}
	for before, after := range tree.Pairs(olds, news) {
		if after != nil {
			continue
		}

		// A decoded entry shares its memory with the whole node.
		e := entryOf(before)
		e.Name = strings.Clone(e.Name)
		e.Target = strings.Clone(e.Target)
		e.Content = slices.Clone(e.Content)
		e.Xattrs = nil
		removed = append(removed, e)
	}
	c.add(1+len(removed), func() { c.removed[key] = removed })
	return removed, nil
}

// Same reports whether [Browser.Diff] would find no change inside two directories from [FolderScan.Stat]. Their IDs may
// differ nevertheless, because a backup records the ctime of a new file only when it sees that file again.
func (fs *FolderScan) Same(ctx context.Context, r *Browser, a Entry, rOther *Browser, b Entry) (bool, error) {
	return fs.same(ctx, [2]*Browser{r, rOther}, [2]chunk.ID{a.Content[0], b.Content[0]})
}

func (fs *FolderScan) same(ctx context.Context, in [2]*Browser, dirs [2]chunk.ID) (same bool, err error) {
	if dirs[0] == dirs[1] {
		return true, nil
	}
	c := fs.Cache
	c.mu.Lock()
	same, known := c.same[dirs]
	c.mu.Unlock()
	if known {
		return same, nil
	}

	olds, news, err := fs.differing(ctx, in, dirs)
	if err != nil {
		return false, err
	}
	same = true
	for a, b := range tree.Pairs(olds, news) {
		same = changeKind(a, b) == ""
		if same && a.Type == tree.Dir {
			same, err = fs.same(ctx, in, [2]chunk.ID{a.Subtree, b.Subtree})
		}
		if err != nil {
			return false, err
		}
		if !same {
			break
		}
	}
	c.add(1, func() { c.same[dirs] = same })
	return same, nil
}

// differing returns the entries of two directories, except those in leaves that both have. A zero ID is an empty
// directory.
func (fs *FolderScan) differing(ctx context.Context, in [2]*Browser, dirs [2]chunk.ID) (olds, news []tree.Entry, err error) {
	earlier := fs.recent
	fs.recent = make(map[chunk.ID]node)
	load := func(side int, id chunk.ID) (n node, err error) {
		n, known := earlier[id]
		if !known && id != (chunk.ID{}) {
			n, err = fs.decode(ctx, in[side], id, nil)
		}
		if err == nil {
			fs.recent[id] = n
		}
		return n, err
	}

	var tops [2]node
	for side, id := range dirs {
		if tops[side], err = load(side, id); err != nil {
			return nil, nil, err
		}
	}

	var entries [2][]tree.Entry
	for side, id := range dirs {
		entries[side], err = store.ReadDir(id, func(leaf chunk.ID) ([]tree.Entry, []tree.LeafRef, error) {
			if leaf == id {
				return tops[side].entries, tops[side].leaves, nil
			}
			if slices.ContainsFunc(tops[1-side].leaves, func(b tree.LeafRef) bool { return b.ID == leaf }) {
				return nil, nil, nil
			}
			n, err := load(side, leaf)
			return n.entries, n.leaves, err
		})
		if err != nil {
			return nil, nil, err
		}
	}
	return entries[0], entries[1], nil
}
