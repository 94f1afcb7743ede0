package snapshot

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"

	"golang.org/x/sync/errgroup"

	"coffer/backup/internal/chunk"
	"coffer/backup/internal/store"
	"coffer/backup/tree"
)

// Search finds files and directories by name, and calls fn for each change to them from one snapshot to the next. A
// change is an addition, a removal, or a new type or content. Matches in the first snapshot count as added.
//
// The snapshots must be of one source, oldest first. Each distinct directory is read only once.
func (br *Browser) Search(
	ctx context.Context, snapshots []*Snapshot, match func(name string) bool, fn func(*Snapshot, Change),
) error {
	if len(snapshots) == 0 {
		return nil
	}
	x := searcher{
		browser: br,
		match:   match,
		workers: make(chan struct{}, br.chunkStore.Workers()),
		dirs:    make(map[chunk.ID]*foundDir),
	}
	x.relevant.Keep = func(e *tree.Entry) bool { return e.Type == tree.Dir || match(e.Name) }

	// The newest snapshot comes first, because the others share most directories with it.
	newest := snapshots[len(snapshots)-1]
	if _, err := x.dir(ctx, newest.Root.Subtree); err != nil {
		return fmt.Errorf("searching snapshot %.8s: %w", newest.ID, err)
	}

	// Name the roots after their snapshots for error messages.
	roots := make([]*tree.Entry, len(snapshots))
	for i, s := range snapshots {
		roots[i] = new(s.Root)
		roots[i].Name = "snapshot " + s.ID
	}
	found, err := x.subdirs(ctx, roots)
	if err != nil {
		return fmt.Errorf("searching %w", err)
	}

	var before *foundDir
	for i, s := range snapshots {
		x.compare(before, found[i], "/", func(c Change) { fn(s, c) })
		before = found[i]
	}
	return nil
}

// searcher is the state of one call of [Browser.Search].
type searcher struct {
	browser  *Browser
	relevant nodeSelector // matching entries, and all directories
	match    func(string) bool
	workers  chan struct{} // contains a value for each additional goroutine

	mu   sync.Mutex
	dirs map[chunk.ID]*foundDir
}

// foundDir contains the matching entries of a directory, and the subdirectories with such entries. It
// is nil if there are none.
type foundDir struct {
	entries []*tree.Entry
	below   map[string]*foundDir
}

// dir searches a directory recursively and returns its matches, or nil if there are none. Results are cached by
// directory ID.
func (s *searcher) dir(ctx context.Context, id chunk.ID) (*foundDir, error) {
	s.mu.Lock()
	d, known := s.dirs[id]
	s.mu.Unlock()
	if known {
		return d, nil
	}
	if err := ctx.Err(); err != nil {
		return nil, err
	}

	entries, err := store.ReadDir(id, func(node chunk.ID) ([]*tree.Entry, []tree.LeafRef, error) {
		entries, leaves, err := s.relevant.node(ctx, s.browser, node)
		s.browser.chunkStore.Prefetch(ctx, store.Leaves(leaves))
		return entries, leaves, err
	})
	if err != nil {
		return nil, err
	}
	var dirs []*tree.Entry
	for _, e := range entries {
		if e.Type == tree.Dir {
			dirs = append(dirs, e)
		}
	}
	below, err := s.subdirs(ctx, dirs)
	if err != nil {
		return nil, err
	}

	// Keep the entries that match, and the subdirectories that lead to a match.
	var found foundDir
	for i, sub := range below {
		if sub == nil {
			continue
		}
		if found.below == nil {
			found.below = make(map[string]*foundDir)
		}
		found.below[dirs[i].Name] = sub
	}
	found.entries = entries
	if len(found.below) < len(dirs) {
		found.entries = slices.DeleteFunc(slices.Clone(entries), func(e *tree.Entry) bool {
			return e.Type == tree.Dir && found.below[e.Name] == nil && !s.match(e.Name)
		})
	}

	// Another goroutine may have searched the same directory meanwhile. Use its result, because compare skips equal
	// directories by their pointers.
	s.mu.Lock()
	defer s.mu.Unlock()
	if d, known := s.dirs[id]; known {
		return d, nil
	}
	if len(found.entries) > 0 {
		d = &found
	}
	s.dirs[id] = d
	return d, nil
}

// subdirs searches directories, several at a time. The result has one element for each, which is nil unless it has
// matches.
func (s *searcher) subdirs(ctx context.Context, entries []*tree.Entry) ([]*foundDir, error) {
	found, unread := s.known(entries)
	var ids []chunk.ID
	for _, i := range unread {
		ids = append(ids, entries[i].Subtree)
	}
	s.browser.chunkStore.Prefetch(ctx, ids)

	g, ctx := errgroup.WithContext(ctx)
	for _, i := range unread {
		search := func() (err error) {
			found[i], err = s.dir(ctx, entries[i].Subtree)
			if err != nil {
				return fmt.Errorf("%q: %w", entries[i].Name, err)
			}
			return nil
		}

		// Search inline if no goroutine is available, since waiting for one could deadlock the recursion.
		select {
		case s.workers <- struct{}{}:
			g.Go(func() error {
				defer func() { <-s.workers }()
				return search()
			})
		default:
			if err := search(); err != nil {
				return nil, errors.Join(err, g.Wait())
			}
		}
	}
	return found, g.Wait()
}

// known returns the results for the directories that have been searched, and the indexes of those that still have to be.
func (s *searcher) known(dirs []*tree.Entry) (found []*foundDir, unread []int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	found = make([]*foundDir, len(dirs))
	for i, e := range dirs {
		if e.Type != tree.Dir || e.Flags&tree.Missing != 0 {
			continue
		}
		d, read := s.dirs[e.Subtree]
		found[i] = d
		if !read {
			unread = append(unread, i)
		}
	}
	return found, unread
}

// compare calls fn for each matching entry that differs between two states of a directory, at any depth. It ignores
// changes of metadata.
func (s *searcher) compare(before, after *foundDir, path string, fn func(Change)) {
	if before == after {
		return
	}
	before = cmp.Or(before, new(foundDir))
	after = cmp.Or(after, new(foundDir))

	for a, b := range tree.Pairs(unshared(before.entries, after.entries)) {
		name := cmp.Or(a, b).Name
		kind := changeKind(a, b)
		if kind != "" && kind != "metadata" && s.match(name) {
			fn(changeOf(tree.Join(path, name), kind, a, b))
		}
		s.compare(before.below[name], after.below[name], tree.Join(path, name), fn)
	}
}

// unshared returns copies of the entries of two sorted lists, except those that both point to.
func unshared(a, b []*tree.Entry) (onlyA, onlyB []tree.Entry) {
	for len(a)+len(b) > 0 {
		switch {
		case len(a) > 0 && len(b) > 0 && a[0] == b[0]:
			a, b = a[1:], b[1:]
		case len(b) == 0 || (len(a) > 0 && a[0].Name <= b[0].Name):
			onlyA, a = append(onlyA, *a[0]), a[1:]
		default:
			onlyB, b = append(onlyB, *b[0]), b[1:]
		}
	}
	return onlyA, onlyB
}
