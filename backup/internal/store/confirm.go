package store

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"golang.org/x/sync/errgroup"

	"coffer/backup/internal/pack"
	"coffer/backup/internal/table"
	"coffer/upstream"
)

// nameSet is a set of names kept as a sorted slice. It grows to millions of names over the years, which would take
// too much memory in a map.
type nameSet []pack.Name

func (s nameSet) has(n pack.Name) bool {
	_, ok := slices.BinarySearchFunc(s, n, pack.Name.Compare)
	return ok
}

// MarkRemoved records that a tombstone has marked the named packs and snapshots for deletion. Writers no longer
// deduplicate against those packs.
func (s *Store) MarkRemoved(names []pack.Name) {
	s.mu.Lock()
	defer s.mu.Unlock()

	fresh := slices.DeleteFunc(slices.Clone(names), s.removed.has)
	if len(fresh) == 0 {
		return
	}

	all := slices.Concat(s.removed, fresh)
	slices.SortFunc(all, pack.Name.Compare)
	s.removed = slices.Compact(all)

	for _, name := range fresh {
		if n, ok := s.table.Number(name); ok {
			// A valid pack becomes removed, and a lost pack stays lost.
			described := s.table.State(n) != table.Lost
			s.setState(n, described)
		}
	}
}

// MarkLost notes that a pack is missing or damaged. From now on, writers store its chunks again, and readers try it
// last.
func (s *Store) MarkLost(name pack.Name) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.lost[name] = true
	if n, ok := s.table.Number(name); ok {
		s.setState(n, false)
	}
}

// LostObjects returns the names of the packs that reads have found missing or damaged, except those marked for deletion.
func (s *Store) LostObjects() (objects []string) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	for name := range s.lost {
		if !s.removed.has(name) {
			objects = append(objects, PackName(name))
		}
	}
	return objects
}

// AddUnindexed makes the chunks of an unindexed pack readable. The pack is marked Lost, so writers upload these
// chunks again instead of deduplicating against it.
func (s *Store) AddUnindexed(manifest *pack.Manifest) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if _, known := s.table.Number(manifest.Name); !known {
		s.unindexed++
	}
	s.table.Add(manifest, table.Lost)
}

// Removed reports whether a tombstone lists the pack or snapshot n.
func (s *Store) Removed(n pack.Name) bool {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return s.removed.has(n)
}

// writtenObject is an object that this process has written.
type writtenObject struct {
	object string
	size   int64
	name   pack.Name
}

// Confirm checks that the packs and index objects uploaded since the last call are really in the backend. A missing or
// damaged pack is marked as lost. So is a pack whose only index object is missing or damaged.
func (s *Store) Confirm(ctx context.Context) error {
	s.confirming.Lock()
	defer s.confirming.Unlock()

	s.mu.RLock()
	todo := s.unconfirmed
	s.mu.RUnlock()

	lost := make([]bool, len(todo))
	group, groupCtx := errgroup.WithContext(ctx)
	group.SetLimit(Fetchers)
	for i, w := range todo {
		group.Go(func() (err error) {
			lost[i], err = s.isLost(groupCtx, w)
			return err
		})
	}
	if err := group.Wait(); err != nil {
		return err
	}

	s.mu.Lock()
	defer s.mu.Unlock()

	// Objects written in the meantime are left for the next call.
	s.unconfirmed = slices.Clone(s.unconfirmed[len(todo):])
	if !slices.Contains(lost, true) {
		return nil
	}

	for i, w := range todo {
		// Dropping a lost index object makes updateStates mark its packs as lost.
		isPack := w.object == PackName(w.name)
		switch {
		case lost[i] && isPack:
			s.lost[w.name] = true
		case lost[i]:
			delete(s.indexes, w.name)
		}
	}
	s.updateStates()
	return nil
}

// isLost reports whether an object is missing, damaged or of the wrong size in the backend.
func (s *Store) isLost(ctx context.Context, w writtenObject) (bool, error) {
	info, err := s.backend.Head(ctx, w.object)
	if errors.Is(err, upstream.ErrNotExist) || errors.Is(err, upstream.ErrDamaged) {
		return true, nil
	}
	if err != nil {
		return false, fmt.Errorf("confirming %s: %w", w.object, err)
	}
	return info.Size != w.size, nil
}
