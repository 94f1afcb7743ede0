package snapshot

import (
	"cmp"
	"context"
	"path/filepath"

	"coffer/backup/internal/chunk"
	"coffer/backup/internal/store"
	"coffer/backup/report"
	"coffer/backup/tree"
)

// FileWalk visits the regular files of many snapshots, which may belong to several repositories. It skips a directory
// that it has already walked at the same path, so each snapshot costs only as much as it differs from the earlier ones.
// The zero value is ready to use.
type FileWalk struct{ walked map[nodeAt]bool }

type nodeAt struct {
	dir string
	id  chunk.ID
}

// Walk calls visit for the saved files of s, with their paths below the local directory top. A file may be visited again
// if another entry of its directory has changed. If a directory is lost (see [report.IsLost]), Walk visits the rest
// before it returns that error.
func (w *FileWalk) Walk(ctx context.Context, r *Browser, s *Snapshot, top string, visit func(string, *tree.Entry)) error {
	if w.walked == nil {
		w.walked = make(map[nodeAt]bool)
	}
	if saved(&s.Root) == nil {
		return nil
	}
	return w.node(ctx, r.chunkStore, nodeAt{filepath.ToSlash(top), s.Root.Subtree}, visit)
}

func (w *FileWalk) node(ctx context.Context, st *store.Store, at nodeAt, visit func(string, *tree.Entry)) error {
	if w.walked[at] || ctx.Err() != nil {
		return ctx.Err()
	}
	w.walked[at] = true

	data, err := st.NodeData(ctx, at.id)
	if err != nil {
		return err
	}
	entries, leaves, err := store.Decode(at.id, data, nil)
	if err != nil {
		return err
	}

	var below []nodeAt
	for _, leaf := range leaves {
		below = append(below, nodeAt{at.dir, leaf.ID})
	}
	for i := range entries {
		switch e := saved(&entries[i]); {
		case e == nil:
		case e.Type == tree.Dir:
			below = append(below, nodeAt{tree.Join(at.dir, e.Name), e.Subtree})
		case e.Type == tree.File:
			visit(filepath.FromSlash(tree.Join(at.dir, e.Name)), e)
		}
	}

	var lost error
	for _, next := range below {
		err := w.node(ctx, st, next, visit)
		if err != nil && !report.IsLost(err) {
			return err
		}
		lost = cmp.Or(lost, err)
	}
	return lost
}
