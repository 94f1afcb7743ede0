package snapshot

import (
	"bytes"
	"cmp"
	"context"
	"hash/maphash"
	"io"
	"path/filepath"
	"slices"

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
	if ifSaved(&s.Root) == nil {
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
		switch e := ifSaved(&entries[i]); {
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

var contentSeed = maphash.MakeSeed()

// ContentHash returns a fingerprint of a file's content, which is comparable within one process and backup key.
func ContentHash(e *tree.Entry) uint64 {
	var h maphash.Hash
	h.SetSeed(contentSeed)
	maphash.WriteComparable(&h, e.Size)
	for i := range e.Content {
		h.Write(e.Content[i][:])
	}
	for _, hole := range e.Holes {
		maphash.WriteComparable(&h, hole)
	}
	return h.Sum64()
}

// HasData reports whether the index lists all the data of the file e. The caller must have refreshed the index.
func (br *Browser) HasData(ctx context.Context, e *tree.Entry) bool {
	ids, err := br.chunkStore.FileIDs(ctx, e)
	return err == nil && br.chunkStore.HasAll(ids)
}

// MatchesFile reports whether the first e.Size bytes of f are the content of the file e. It compares hashes, and so fetches
// none of the file's data from the target. After an error, the result is false.
func (br *Browser) MatchesFile(ctx context.Context, e *tree.Entry, f io.ReaderAt) bool {
	spans, err := br.chunkStore.Spans(ctx, e)
	if err != nil {
		return false
	}

	var buf []byte
	for _, s := range spans {
		step := s.Len
		if s.Hole {
			step = min(step, 1<<20)
		}
		buf = slices.Grow(buf[:0], int(step))
		for at, end := s.Off, s.Off+s.Len; at < end; at += step {
			data := buf[:min(step, end-at)]
			if n, _ := f.ReadAt(data, at); n < len(data) || ctx.Err() != nil {
				return false
			}
			if (s.Hole && bytes.Count(data, []byte{0}) < len(data)) || (!s.Hole && br.chunkStore.Sum(data) != s.ID) {
				return false
			}
		}
	}
	return true
}
