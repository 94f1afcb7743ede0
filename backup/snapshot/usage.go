package snapshot

import (
	"context"
	"fmt"
	"strings"

	"coffer/backup/internal/chunk"
	"coffer/backup/internal/store"
	"coffer/backup/tree"
)

// minUsageSize is the size from which a file gets a [Usage] of its own. Smaller files count towards their directory, which
// bounds the memory.
const minUsageSize = 1 << 20

// Usage is a node in the union of the directory trees of many snapshots.
type Usage struct {
	Bytes    int64 // stored size of the file data, in all versions, that nothing outside this path needs
	Children map[string]*Usage

	parent *Usage
	depth  int
}

func (u *Usage) child(name string) *Usage {
	if u.Children == nil {
		u.Children = make(map[string]*Usage)
	}
	if u.Children[name] == nil {
		u.Children[strings.Clone(name)] = &Usage{parent: u, depth: u.depth + 1}
	}
	return u.Children[name]
}

func commonAncestor(a, b *Usage) *Usage {
	for a != b {
		if a.depth > b.depth {
			a = a.parent
		} else {
			b = b.parent
		}
	}
	return a
}

// Usage merges the given snapshots into one directory tree and measures, for each path, how much space removing the
// path from every snapshot would free. The top callback returns the path components at which to place a snapshot's
// root in the merged tree.
func (m *Manager) Usage(ctx context.Context, all []*Snapshot, top func(*Snapshot) []string) (*Usage, error) {
	if err := m.Store.Refresh(ctx); err != nil {
		return nil, err
	}

	root := new(Usage)
	w := usageWalk{store: m.Store, owners: make(map[chunk.ID]*Usage), walked: make(map[placedNode]bool)}
	for _, s := range all {
		at := root
		for _, name := range top(s) {
			at = at.child(name)
		}
		if err := w.node(ctx, at, s.Root.Subtree); err != nil {
			return nil, fmt.Errorf("measuring snapshot %.8s: %w", s.ID, err)
		}
	}

	for id, owner := range w.owners {
		place, stored := m.Store.Lookup(id)
		for ; stored && owner != nil; owner = owner.parent {
			owner.Bytes += int64(place.Stored)
		}
	}
	return root, nil
}

// usageWalk attributes each chunk to the innermost path that contains all its uses.
type usageWalk struct {
	store  *store.Store
	owners map[chunk.ID]*Usage
	walked map[placedNode]bool
}

type placedNode struct {
	at *Usage
	id chunk.ID
}

func (w usageWalk) node(ctx context.Context, dir *Usage, id chunk.ID) error {
	if w.walked[placedNode{dir, id}] || ctx.Err() != nil {
		return ctx.Err()
	}
	w.walked[placedNode{dir, id}] = true

	data, err := w.store.NodeData(ctx, id)
	if err != nil {
		return err
	}
	entries, leaves, err := store.Decode(id, data, nil)
	if err != nil {
		return err
	}

	for _, leaf := range leaves {
		if err := w.node(ctx, dir, leaf.ID); err != nil {
			return err
		}
	}
	for i := range entries {
		if err := w.entry(ctx, dir, &entries[i]); err != nil {
			return err
		}
	}
	return nil
}

func (w usageWalk) entry(ctx context.Context, at *Usage, e *tree.Entry) error {
	switch {
	case e.Flags&tree.Missing != 0:
		return nil
	case e.Type == tree.Dir:
		return w.node(ctx, at.child(e.Name), e.Subtree)
	case e.Size >= minUsageSize:
		at = at.child(e.Name)
	}

	ids, err := store.ChunkIDs(e, func(id chunk.ID) ([]byte, error) { return w.store.NodeData(ctx, id) })
	for _, id := range ids {
		if owner := w.owners[id]; owner != nil {
			w.owners[id] = commonAncestor(owner, at)
		} else {
			w.owners[id] = at
		}
	}
	return err
}
