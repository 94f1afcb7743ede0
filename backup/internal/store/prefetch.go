package store

import (
	"context"
	"slices"

	"golang.org/x/sync/errgroup"

	"coffer/backup/internal/chunk"
	"coffer/backup/report"
	"coffer/backup/tree"
)

// SmallRead is the size in bytes below which a read is dominated by latency. Up to [Fetchers] such reads run
// concurrently.
const SmallRead = 256 << 10

// Prefetch is like [Store.PrefetchStored] but skips nodes that are in the cache folder.
func (s *Store) Prefetch(ctx context.Context, nodes []chunk.ID) {
	if len(nodes) < 2 {
		return
	}
	s.PrefetchStored(ctx, slices.DeleteFunc(slices.Clone(nodes), s.nodes.Has))
}

// PrefetchStored loads directory nodes into memory with concurrent requests. Small backups scatter their directories
// over many packs, which a tree walk would otherwise fetch one by one.
//
// Only small segments are fetched, and no more than fit in the cache. Errors are ignored because the caller will see
// them when it reads the nodes.
func (s *Store) PrefetchStored(ctx context.Context, nodes []chunk.ID) {
	if len(nodes) < 2 {
		return
	}
	locations := s.smallSegments(ctx, nodes)

	// A single request has nothing to run in parallel with.
	if len(locations) < 2 {
		return
	}

	g, ctx := errgroup.WithContext(ctx)
	g.SetLimit(Fetchers)
	for _, at := range locations {
		if ctx.Err() != nil {
			break
		}
		g.Go(func() error {
			// A damaged or missing pack does not stop the other requests. Any other error does.
			if _, err := s.segment(ctx, at, NoReadAhead); !report.IsLost(err) {
				return err
			}
			return nil
		})
	}
	_ = g.Wait()
}

// smallSegments selects the segments to prefetch for the given directory nodes and returns one location per segment.
// It skips segments that are large or already cached, and limits their total size to half of the segment cache.
func (s *Store) smallSegments(ctx context.Context, nodes []chunk.ID) (locations []Location) {
	seen := make(map[segmentKey]bool)
	room := cacheBytes / 2
	for _, id := range nodes {
		at, err := s.Locate(ctx, id)
		if err != nil {
			break
		}
		key := segmentKey{at.Name, at.Segment}
		if seen[key] || s.segments.has(key) {
			continue
		}
		seen[key] = true

		info, err := s.Pack(at.Name)
		if err != nil {
			break
		}
		size := int(info.Segments[at.Segment].Plain)
		if size <= min(SmallRead, room) {
			room -= size
			locations = append(locations, at)
		}
	}
	return locations
}

// Subtrees returns the chunk IDs of the subdirectories among entries, except those flagged Missing.
func Subtrees(entries []tree.Entry) (nodes []chunk.ID) {
	for i := range entries {
		e := &entries[i]
		if e.Type == tree.Dir && e.Flags&tree.Missing == 0 {
			nodes = append(nodes, e.Subtree)
		}
	}
	return nodes
}

// Leaves returns the chunk IDs of the leaf nodes into which a large directory is split, given its branch node.
func Leaves(branch []tree.LeafRef) (nodes []chunk.ID) {
	for _, leaf := range branch {
		nodes = append(nodes, leaf.ID)
	}
	return nodes
}

// PrefetchSpans speeds up sequential reading of a file by fetching its upcoming small chunks concurrently, in batches.
// spans lists the file's chunks and holes; call PrefetchSpans before reading each spans[i]. It mainly helps databases,
// whose chunks are scattered over many packs.
func (s *Store) PrefetchSpans(ctx context.Context, spans []Span, i int) {
	if i%Fetchers != 0 {
		return
	}

	var ids []chunk.ID
	for _, span := range spans[i:min(i+Fetchers, len(spans))] {
		if !span.Hole && span.Len <= SmallRead {
			ids = append(ids, span.ID)
		}
	}
	s.PrefetchStored(ctx, ids)
}
