package store

import (
	"context"
	"encoding/binary"
	"errors"
	"slices"

	"coffer/backup/internal/chunk"
	"coffer/backup/internal/pack"
	"coffer/backup/internal/table"
	"coffer/backup/report"
)

// A reader needs only a few of the chunks in a large repository, so it merely skims most index objects, keeping a
// four-byte prefix of each chunk ID. That is enough to tell which index object to load when a chunk is needed.

// summary is a compact stand-in for a run of manifests that have not been loaded into the table.
type summary struct {
	from, end int      // positions of the manifests in the index object
	prefixes  []uint32 // of the ids of their chunks, sorted
}

func prefix(id chunk.ID) uint32 { return binary.LittleEndian.Uint32(id[:]) }

// mayContain reports whether the summarized manifests may contain the chunk. It has no false negatives.
func (s summary) mayContain(id chunk.ID) bool {
	_, found := slices.BinarySearch(s.prefixes, prefix(id))
	return found
}

// summarize divides the packs in x into groups and returns a compact summary of each group's chunk IDs. A group has
// roughly the given number of chunks.
func summarize(x *pack.Index, chunks int) []summary {
	var all []summary
	var prefixes []uint32
	from := 0
	for i, manifest := range x.Manifests {
		manifest.Each(func(_ int, _ uint32, c pack.Chunk) { prefixes = append(prefixes, prefix(c.ID)) })
		if len(prefixes) < chunks && i+1 < len(x.Manifests) {
			continue
		}

		slices.Sort(prefixes)
		all = append(all, summary{from: from, end: i + 1, prefixes: slices.Clone(prefixes)})
		from = i + 1
		prefixes = prefixes[:0]
	}
	return all
}

// Skim is like [Store.Refresh], but saves memory in a large repository by keeping only summaries of most index
// objects. [Store.Locate] and the methods that read chunks, directories and files load the full entries on demand.
// Other methods, such as [Store.Lookup], [Store.Has] and [Store.Verify], may miss chunks until Refresh is called.
// Once Refresh has been called, Skim loads the whole index too.
func (s *Store) Skim(ctx context.Context) error {
	s.refreshing.Lock()
	defer s.refreshing.Unlock()
	return s.refresh(ctx)
}

// loadOrSkim loads a new index object into memory. Once half of the memory budget is used, it keeps only a summary of
// the object's chunk IDs. After a call to Refresh, it always loads the whole object. The caller holds s.refreshing and
// s.mu.
func (s *Store) loadOrSkim(object pack.Name, x *pack.Index) {
	// The other half of the table's memory is for the manifests that expand adds.
	if s.fullIndex || s.table.Len() < s.format.ChunksInMemory/2 {
		s.loadIndex(object, x)
		return
	}

	// The object counts as known, although none of its packs is in the table yet.
	s.indexes[object] = nil
	s.skimmed[object] = summarize(x, s.format.ChunksInMemory/32)
}

// expand adds every pack that may contain the chunk to the chunk table. This is necessary after [Store.Skim], which
// keeps only summaries of most index objects in memory.
func (s *Store) expand(ctx context.Context, id chunk.ID) error {
	if len(s.skimmedWith(id)) == 0 {
		return nil
	}

	s.refreshing.Lock()
	defer s.refreshing.Unlock()
	for try := 1; ; try++ {
		err := s.expandOnce(ctx, id)
		if !errors.Is(err, report.ErrNotExist) {
			return err
		}
		if try == maxIndexListings {
			return errIndexKeepsChanging
		}

		// A prune has merged the index object into a newer one.
		if err := s.refresh(ctx); err != nil {
			return err
		}
	}
}

// expandOnce loads the parts of the index that may list the chunk id and are not in memory yet. It is a single attempt
// of [Store.expand]. The caller holds s.refreshing.
func (s *Store) expandOnce(ctx context.Context, id chunk.ID) error {
	read := func(ctx context.Context, n pack.Name) ([]byte, error) {
		payload, err := s.ReadIndex(ctx, n)

		// The backend may still list the deleted object, so a refresh must not treat it as already loaded.
		if errors.Is(err, report.ErrNotExist) {
			s.mu.Lock()
			defer s.mu.Unlock()
			delete(s.skimmed, n)
			delete(s.indexes, n)
		}
		return payload, err
	}

	return s.EachIndex(ctx, s.skimmedWith(id), read, func(n pack.Name, x *pack.Index, err error) error {
		s.mu.Lock()
		defer s.mu.Unlock()
		if err != nil {
			s.noteBadIndex(n, err)
			return nil
		}
		s.expandObject(n, x, id)
		return nil
	})
}

// skimmedWith returns the partly loaded index objects that, according to their summaries, may list the chunk.
func (s *Store) skimmedWith(id chunk.ID) (objects []pack.Name) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	for object, summaries := range s.skimmed {
		if slices.ContainsFunc(summaries, func(m summary) bool { return m.mayContain(id) }) {
			objects = append(objects, object)
		}
	}
	return objects
}

// expandObject loads the parts of the index object x that may list the chunk id. They replace the summaries that
// [Store.Skim] kept in their place. The caller holds s.mu.
func (s *Store) expandObject(object pack.Name, x *pack.Index, id chunk.ID) {
	var rest []summary
	for _, m := range s.skimmed[object] {
		if !m.mayContain(id) {
			rest = append(rest, m)
			continue
		}
		for _, manifest := range x.Manifests[m.from:m.end] {
			s.indexes[object] = append(s.indexes[object], s.add(manifest))
		}
	}
	s.skimmed[object] = rest
}

// search is like [Store.Lookup], but if the chunk is not in a known valid pack, it loads the parts of the index that
// may list it and looks again.
func (s *Store) search(ctx context.Context, id chunk.ID) (at Location, found bool, err error) {
	s.mu.RLock()
	at, found = s.lookup(id)
	valid := found && s.table.State(at.Pack) == table.Valid
	s.mu.RUnlock()
	if valid {
		return at, true, nil
	}

	if err := s.expand(ctx, id); err != nil {
		return Location{}, false, err
	}
	at, found = s.Lookup(id)
	return at, found, nil
}
