package snapshot

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"coffer/backup/internal/chunk"
	"coffer/backup/internal/store"
	"coffer/backup/report"
	"coffer/backup/tree"
)

// ErrSkip tells a walk that a chunk is lost, that the loss has been recorded, and that it should continue with the
// next directory or file.
var ErrSkip = errors.New("the chunk is lost")

// RefWalker finds the chunks that snapshots reference. It visits each directory once and stops at the first unreadable
// one.
type RefWalker struct {
	Read func(context.Context, chunk.ID) ([]byte, error) // reads a node of a directory, or a list of ids
	// Dir is called with the id of each node of a directory. It returns false if the node was walked before.
	Dir func(chunk.ID) (bool, error)
	// Data is called with the id of each chunk that is not such a node, perhaps several times.
	Data func(chunk.ID)

	lists map[chunk.ID]bool // the lists of ids that were walked
}

// Walk reports every chunk that the given snapshots reference to the callbacks u.Dir and u.Data.
func (w *RefWalker) Walk(ctx context.Context, all ...*Snapshot) error {
	// The directories of neighbouring snapshots share segments, which a walk in any other order would fetch repeatedly.
	for _, s := range slices.SortedFunc(slices.Values(all), OldestFirst) {
		if err := errors.Join(w.file(ctx, s.HalfRead()), w.node(ctx, s.Root.Subtree)); err != nil {
			return fmt.Errorf("snapshot %s: %w", s.ID, err)
		}
	}
	return nil
}

// HalfRead returns the chunks of partly backed-up files, wrapped in a synthetic file entry. They are not in the
// snapshot's tree, but a prune must keep them. The entry is empty unless s is a checkpoint, a snapshot of a backup in
// progress.
func (s *Snapshot) HalfRead() *tree.Entry {
	return &tree.Entry{Flags: tree.Indirect, Content: s.HalfReadLists}
}

// node visits a node of a directory, and everything below it.
func (w *RefWalker) node(ctx context.Context, id chunk.ID) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	fresh, err := w.Dir(id)
	if err != nil || !fresh {
		return err
	}

	node, err := w.Read(ctx, id)
	if errors.Is(err, ErrSkip) {
		return nil
	}
	if err != nil {
		return err
	}
	entries, leaves, err := store.Decode(id, node, nil)
	if err != nil {
		return err
	}

	for _, leaf := range leaves {
		if err := w.node(ctx, leaf.ID); err != nil {
			return err
		}
	}
	for i := range entries {
		if err := w.entry(ctx, &entries[i]); err != nil {
			return fmt.Errorf("%q: %w", entries[i].Name, err)
		}
	}
	return nil
}

// entry visits the chunks of a directory or a file. Other entries have no chunks.
func (w *RefWalker) entry(ctx context.Context, e *tree.Entry) error {
	switch {
	case e.Type == tree.Dir && e.Flags&tree.Missing == 0:
		return w.node(ctx, e.Subtree)
	case e.Type == tree.File:
		return w.file(ctx, e)
	}
	return nil
}

// file visits the chunks of a file. A large file keeps its chunk IDs in separately stored lists. Each list is walked
// only once, because successive versions of a file such as a database share most of their lists.
func (w *RefWalker) file(ctx context.Context, e *tree.Entry) error {
	if e.Flags&tree.Indirect == 0 {
		return w.content(ctx, e)
	}

	if w.lists == nil {
		w.lists = make(map[chunk.ID]bool)
	}
	for i, id := range e.Content {
		if w.lists[id] {
			continue
		}
		if err := w.content(ctx, e.IDList(i)); err != nil {
			return err
		}
		w.lists[id] = true
	}
	return nil
}

// content visits the chunks of a file, and the lists that contain their ids.
func (w *RefWalker) content(ctx context.Context, e *tree.Entry) error {
	ids, err := store.ChunkIDs(e, func(id chunk.ID) ([]byte, error) {
		w.Data(id)
		return w.Read(ctx, id)
	})
	if errors.Is(err, ErrSkip) {
		return nil
	}

	for _, id := range ids {
		w.Data(id)
	}
	return err
}

// ChunkSet is a set of chunks. The value is true for directory nodes and false for file data.
type ChunkSet map[chunk.ID]bool

// MissingChunks returns the chunks that the snapshots reference but no valid pack contains. It calls read to fetch
// directory nodes and lists of chunk IDs.
func (m *Manager) MissingChunks(
	ctx context.Context, read func(context.Context, chunk.ID) ([]byte, error), all ...*Snapshot,
) (missing ChunkSet, err error) {
	missing = make(ChunkSet)
	note := func(id chunk.ID, isNode bool) {
		if !m.Store.Has(id, nil) {
			missing[id] = missing[id] || isNode
		}
	}

	walked := make(map[chunk.ID]bool)
	walker := &RefWalker{Read: read}
	walker.Data = func(id chunk.ID) { note(id, false) }
	walker.Dir = func(id chunk.ID) (bool, error) {
		fresh := !walked[id]
		walked[id] = true
		note(id, true)
		return fresh, nil
	}

	err = walker.Walk(ctx, all...)
	return missing, err
}

// Roots returns the IDs of the snapshots' root directories for [store.Store.Prefetch]. A small backup stores all its
// changed directories in the same compressed segment as its root, so prefetching the root loads them too.
func Roots(all []*Snapshot) (nodes []chunk.ID) {
	for _, s := range all {
		if s.Root.Flags&tree.Missing == 0 {
			nodes = append(nodes, s.Root.Subtree)
		}
	}
	return nodes
}

// AddContent adds to all the chunks at and below the path name in s. It skips what a lost directory hides.
func (br *Browser) AddContent(ctx context.Context, all ChunkSet, s *Snapshot, name string) error {
	e, err := br.find(ctx, s, name)
	if err != nil {
		return err
	}

	walker := RefWalker{
		Data: func(id chunk.ID) { all[id] = false },
		Dir: func(id chunk.ID) (fresh bool, err error) {
			_, seen := all[id]
			all[id] = true
			return !seen, nil
		},
		Read: func(ctx context.Context, id chunk.ID) ([]byte, error) {
			node, err := br.chunkStore.NodeData(ctx, id)
			if report.IsLost(err) {
				return nil, ErrSkip
			}
			return node, err
		},
	}
	return walker.entry(ctx, &e)
}
