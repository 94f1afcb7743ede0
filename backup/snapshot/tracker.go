package snapshot

import (
	"context"
	"slices"
	"sync"

	"coffer/backup/internal/chunk"
	"coffer/backup/internal/store"
	"coffer/backup/report"
	"coffer/backup/tree"
)

// nodeSelector reads some entries of directories in many snapshots. It is safe for concurrent use.
type nodeSelector struct {
	tree.Selector
	nodes sync.Map // of selectedNode by chunk.ID
}

type selectedNode struct {
	entries []*tree.Entry
	leaves  []tree.LeafRef
}

// node returns the selected entries of a leaf, or the leaves of a branch. It reads each node only once.
func (s *nodeSelector) node(ctx context.Context, r *Browser, id chunk.ID) ([]*tree.Entry, []tree.LeafRef, error) {
	if known, ok := s.nodes.Load(id); ok {
		n := known.(selectedNode)
		return n.entries, n.leaves, nil
	}

	entries, leaves, err := r.chunkStore.SelectNode(ctx, id, &s.Selector)
	if err == nil {
		s.nodes.Store(id, selectedNode{entries, leaves})
	}
	return entries, leaves, err
}

// PathTracker looks up the same few paths in many snapshots, which may be in several repositories. It is much faster than
// [Browser.Stat] if the paths lead through large directories.
type PathTracker struct{ nodeSelector }

// NewPathTracker returns a PathTracker for the given paths.
func NewPathTracker(paths ...string) *PathTracker {
	var names []string
	for _, p := range paths {
		names = append(names, tree.Split(p)...)
	}

	t := new(PathTracker)
	t.Keep = func(e *tree.Entry) bool { return slices.Contains(names, e.Name) }
	return t
}

// Stat is like [Browser.Stat]. name must be one of the paths of t.
func (t *PathTracker) Stat(ctx context.Context, r *Browser, s *Snapshot, name string) (Entry, error) {
	e, err := findWith(s, name, func(dir chunk.ID, name string) (tree.Entry, error) {
		entries, leaves, err := t.node(ctx, r, dir)
		if leaves != nil {
			entries, _, err = t.node(ctx, r, store.LeafFor(leaves, name))
		}
		if err != nil {
			return tree.Entry{}, err
		}

		i := slices.IndexFunc(entries, func(e *tree.Entry) bool { return e.Name == name })
		if i < 0 {
			return tree.Entry{}, report.ErrNotExist
		}
		return *entries[i], nil
	})
	if err != nil {
		return Entry{}, err
	}
	return entryOf(&e), nil
}
