package store

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"go.uber.org/zap"

	"coffer/backup/internal/chunk"
	"coffer/backup/report"
	"coffer/backup/tree"
)

// node reads and decodes one node of a stored directory. A node is either a leaf, which holds entries, or a branch,
// which lists the leaves of a large directory.
func (s *Store) node(ctx context.Context, id chunk.ID) ([]tree.Entry, []tree.LeafRef, error) {
	data, err := s.NodeData(ctx, id)
	if err != nil {
		return nil, nil, err
	}
	return Decode(id, data, nil)
}

// SelectNode reads one node of a directory, and decodes it with [tree.Selector.Select].
func (s *Store) SelectNode(ctx context.Context, id chunk.ID, with *tree.Selector) ([]*tree.Entry, []tree.LeafRef, error) {
	data, err := s.NodeData(ctx, id)
	if err != nil {
		return nil, nil, err
	}
	entries, leaves, err := with.Select(data)
	if err != nil {
		return nil, nil, undecodable("directory "+id.String(), err)
	}
	return entries, leaves, nil
}

// NodeData returns a metadata chunk, which is either an encoded directory node or a list of a large file's chunk IDs.
// It reads the local cache first, and caches what it has to fetch.
func (s *Store) NodeData(ctx context.Context, id chunk.ID) ([]byte, error) {
	if data := s.CachedNode(id); data != nil {
		return data, nil
	}

	data, err := s.Chunk(ctx, id, ReadAhead)
	if err != nil {
		return nil, err
	}
	s.CacheNode(id, data)
	return data, nil
}

// CachedNode returns an encoded node from the cache folder; nil if it is not there.
func (s *Store) CachedNode(id chunk.ID) []byte { return s.nodes.Node(id) }

// CacheNode adds an encoded node to the cache folder, unless it is there.
func (s *Store) CacheNode(id chunk.ID, node []byte) { s.nodes.Add(id, node) }

// TrimNodes lets the cache folder drop the nodes that are not needed, and with erase, makes it do so at once. Errors are
// only logged, since the next call tries again.
func (s *Store) TrimNodes(needed func(chunk.ID) bool, erase bool) {
	if err := s.nodes.Trim(needed, erase); err != nil {
		s.log.Warn("could not shrink the directory cache", zap.Error(err))
	}
}

// Decode decodes a directory node like [tree.Select]. The node must have been authenticated, which rules out
// corruption, so a decoding failure implies a newer format and is reported as ErrVersion.
func Decode(id chunk.ID, node []byte, keep func(*tree.Entry) bool) ([]tree.Entry, []tree.LeafRef, error) {
	entries, leaves, err := tree.Select(node, keep)
	if err != nil {
		return nil, nil, undecodable("directory "+id.String(), err)
	}
	return entries, leaves, nil
}

// Dir reads a whole directory.
func (s *Store) Dir(ctx context.Context, id chunk.ID) ([]tree.Entry, error) {
	return ReadDir(id, func(id chunk.ID) ([]tree.Entry, []tree.LeafRef, error) {
		entries, branch, err := s.node(ctx, id)
		s.Prefetch(ctx, Leaves(branch))
		return entries, branch, err
	})
}

// HasDir reports whether valid packs contain all nodes of a directory. It does not look at what the entries refer to.
func (s *Store) HasDir(ctx context.Context, id chunk.ID) bool {
	_, branch, err := s.node(ctx, id)
	return err == nil && s.Has(id, nil) && s.HasAll(Leaves(branch))
}

// ReadDir reads a whole directory, calling node to load each of its nodes.
func ReadDir[E tree.Entry | *tree.Entry](id chunk.ID, node func(chunk.ID) ([]E, []tree.LeafRef, error)) ([]E, error) {
	entries, leaves, err := node(id)
	if len(leaves) == 0 {
		return entries, err
	}
	return readLeaves(id, Leaves(leaves), node)
}

// readLeaves returns the entries in some leaves of the directory dir.
func readLeaves[E tree.Entry | *tree.Entry](dir chunk.ID, leaves []chunk.ID, node func(chunk.ID) ([]E, []tree.LeafRef, error)) ([]E, error) {
	// Appending leaf by leaf would copy a huge directory many times, and leave spare capacity.
	parts := make([][]E, 0, len(leaves))
	for _, id := range leaves {
		more, deeper, err := node(id)
		if err != nil {
			return nil, err
		}
		if deeper != nil {
			return nil, fmt.Errorf("directory %s: branch below a branch: %w", dir, report.ErrVersion)
		}
		parts = append(parts, more)
	}
	return slices.Concat(parts...), nil
}

// DirVersions reads two versions of a directory without the leaves that they share, so that a small change in a huge directory
// costs little. The zero ID stands for an empty directory.
func (s *Store) DirVersions(ctx context.Context, dirs [2]chunk.ID) (entries [2][]tree.Entry, err error) {
	node := func(id chunk.ID) ([]tree.Entry, []tree.LeafRef, error) { return s.node(ctx, id) }
	var branches [2][]tree.LeafRef
	for i, id := range dirs {
		if id == (chunk.ID{}) {
			continue
		}
		if entries[i], branches[i], err = node(id); err != nil {
			return entries, err
		}
	}

	for i, branch := range branches {
		if branch == nil {
			continue
		}
		others := Leaves(branches[1-i])
		own := slices.DeleteFunc(Leaves(branch), func(id chunk.ID) bool { return slices.Contains(others, id) })
		s.Prefetch(ctx, own)
		if entries[i], err = readLeaves(dirs[i], own, node); err != nil {
			return entries, err
		}
	}
	return entries, nil
}

// FileIDs returns the ids of the chunks of a file.
func (s *Store) FileIDs(ctx context.Context, e *tree.Entry) ([]chunk.ID, error) {
	if e.Flags&tree.Indirect != 0 {
		s.PrefetchStored(ctx, e.Content)
	}
	return ChunkIDs(e, func(id chunk.ID) ([]byte, error) { return s.Chunk(ctx, id, ReadAhead) })
}

// ChunkIDs returns the chunk IDs of the file e like [tree.Entry.ChunkIDs], but reports ErrVersion if one of the
// file's separately stored ID lists cannot be decoded.
func ChunkIDs(e *tree.Entry, fetch func(chunk.ID) ([]byte, error)) ([]chunk.ID, error) {
	ids, err := e.ChunkIDs(fetch)
	if errors.Is(err, tree.ErrFormat) {
		err = fmt.Errorf("%w: %w", report.ErrVersion, err)
	}
	return ids, err
}

// Child returns the named entry of a directory, or ErrNotExist. If the directory is large and split into several leaf
// nodes, Child reads only the leaf that can contain the name.
func (s *Store) Child(ctx context.Context, dir chunk.ID, name string) (tree.Entry, error) {
	entries, leaves, err := s.node(ctx, dir)
	if err != nil {
		return tree.Entry{}, err
	}

	if leaves != nil {
		entries, _, err = s.node(ctx, LeafFor(leaves, name))
		if err != nil {
			return tree.Entry{}, err
		}
	}

	for i := range entries {
		if entries[i].Name == name {
			return entries[i], nil
		}
	}
	return tree.Entry{}, report.ErrNotExist
}

// LeafFor returns the only leaf of a large directory that can contain name: the last one that does not begin after it.
func LeafFor(leaves []tree.LeafRef, name string) chunk.ID {
	n := 0
	for n+1 < len(leaves) && leaves[n+1].First <= name {
		n++
	}
	return leaves[n].ID
}

// Span is a part of a file: a chunk of data, or a hole.
type Span struct {
	Off, Len int64
	ID       chunk.ID
	Hole     bool
}

// Spans lists the chunks and holes of a file in their order. An entry stores no offsets for its chunks, so Spans adds
// up their lengths from the index. It returns an error if the sum is not the size of the file.
func (s *Store) Spans(ctx context.Context, e *tree.Entry) ([]Span, error) {
	ids, err := s.FileIDs(ctx, e)
	if err != nil {
		return nil, err
	}

	spans := make([]Span, 0, len(ids)+len(e.Holes))
	holes := e.Holes
	var at int64
	addHoles := func() {
		for len(holes) > 0 && holes[0].Off == at {
			spans = append(spans, Span{Off: at, Len: holes[0].Len, Hole: true})
			at += holes[0].Len
			holes = holes[1:]
		}
	}

	for _, id := range ids {
		addHoles()
		loc, err := s.Locate(ctx, id)
		if err != nil {
			return nil, err
		}
		spans = append(spans, Span{Off: at, Len: int64(loc.Len), ID: id})
		at += int64(loc.Len)
	}
	addHoles()

	if at != e.Size || len(holes) > 0 {
		return nil, fmt.Errorf("content of %d bytes, want %d: %w", at, e.Size, report.ErrCorrupt)
	}
	return spans, nil
}
