package snapshot

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"coffer/backup/internal/chunk"
)

// Cost is the space used exclusively by a run of consecutive snapshots of one source.
type Cost struct {
	Snapshots []*Snapshot // oldest first
	Bytes     int64       // as stored; deleting all Snapshots frees them
}

// span contains the positions of the first and the last snapshot that need a chunk.
type span struct{ first, last int32 }

// Costliest suggests which of this machine's snapshots to delete to free the most space. It returns up to n
// suggestions, largest first. Each is a run of consecutive snapshots, because data is freed only when all snapshots
// that share it are deleted. Only snapshots older than their source's newest complete one are suggested.
func (m *Manager) Costliest(ctx context.Context, n int) ([]Cost, error) {
	all, err := m.Snapshots(ctx)
	if err != nil {
		return nil, err
	}
	if err := m.Store.Refresh(ctx); err != nil {
		return nil, err
	}

	// The snapshots of a source must be next to each other.
	slices.SortStableFunc(all, func(a, b *Snapshot) int { return cmp.Compare(a.Source, b.Source) })
	bytes, err := m.bytesBySpan(ctx, all)
	if err != nil {
		return nil, fmt.Errorf("measuring the backups: %w", err)
	}

	// Rank the spans by the bytes that have exactly this span.
	own := m.Own(all)
	var spans []span
	for at := range bytes {
		if deletable(all[at.first:at.last+1], own) {
			spans = append(spans, at)
		}
	}
	slices.SortFunc(spans, func(a, b span) int {
		return cmp.Or(cmp.Compare(bytes[b], bytes[a]), cmp.Compare(a.first, b.first), cmp.Compare(a.last, b.last))
	})

	// Deleting the snapshots of a span also frees the chunks of all spans inside it.
	var costs []Cost
	for _, chosen := range spans[:min(n, len(spans))] {
		cost := Cost{Snapshots: all[chosen.first : chosen.last+1]}
		for inner, size := range bytes {
			if chosen.first <= inner.first && inner.last <= chosen.last {
				cost.Bytes += size
			}
		}
		costs = append(costs, cost)
	}
	slices.SortStableFunc(costs, func(a, b Cost) int { return cmp.Compare(b.Bytes, a.Bytes) })
	return costs, nil
}

// FreedBy returns the number of stored bytes that deleting the given snapshots would free.
func (m *Manager) FreedBy(ctx context.Context, deleted []*Snapshot) (int64, error) {
	all, err := m.Snapshots(ctx)
	if err != nil {
		return 0, err
	}
	if err := m.Store.Refresh(ctx); err != nil {
		return 0, err
	}

	// Put the remaining snapshots first. If a chunk is then first referenced by a deleted snapshot, no remaining
	// snapshot needs the chunk.
	remaining := filter(all, func(s *Snapshot) bool {
		return !slices.ContainsFunc(deleted, func(d *Snapshot) bool { return d.ID == s.ID })
	})
	first, err := m.firstReferences(ctx, slices.Concat(remaining, deleted))
	if err != nil {
		return 0, fmt.Errorf("measuring the backups: %w", err)
	}

	var bytes int64
	for id, position := range first {
		if place, stored := m.Store.Lookup(id); stored && int(position) >= len(remaining) {
			bytes += int64(place.Stored)
		}
	}
	return bytes, nil
}

// deletable reports whether the chosen snapshots may be suggested for deletion. They must be consecutive in the second
// list, which holds this machine's snapshots. A newer complete snapshot of the same source must also remain.
func deletable(choice, own []*Snapshot) bool {
	source := choice[0].Source
	start := slices.Index(own, choice[0])
	end := start + len(choice)
	if start < 0 || end > len(own) || !slices.Equal(choice, own[start:end]) {
		return false
	}
	return slices.ContainsFunc(own[end:], func(s *Snapshot) bool { return s.Source == source && !s.Incomplete })
}

// bytesBySpan totals the stored size of chunks by lifetime. A chunk's lifetime, or span, runs from the first snapshot
// that uses it to the last. Snapshots are identified by their index in the given list.
func (m *Manager) bytesBySpan(ctx context.Context, all []*Snapshot) (map[span]int64, error) {
	first, err := m.firstReferences(ctx, all)
	if err != nil {
		return nil, err
	}
	reversed := slices.Clone(all)
	slices.Reverse(reversed)
	fromEnd, err := m.firstReferences(ctx, reversed)
	if err != nil {
		return nil, err
	}

	bytes := make(map[span]int64)
	for id, position := range first {
		// A lost chunk takes up no space.
		if place, stored := m.Store.Lookup(id); stored {
			bytes[span{first: position, last: int32(len(all)) - 1 - fromEnd[id]}] += int64(place.Stored)
		}
	}
	return bytes, nil
}

// firstReferences maps each chunk used by the given snapshots to the index of the first snapshot that references it.
func (m *Manager) firstReferences(ctx context.Context, all []*Snapshot) (map[chunk.ID]int32, error) {
	first := make(map[chunk.ID]int32)
	walked := make(map[chunk.ID]bool)
	var position int32

	walker := &RefWalker{Read: m.Store.NodeData}
	walker.Data = func(id chunk.ID) {
		if _, seen := first[id]; !seen {
			first[id] = position
		}
	}
	walker.Dir = func(id chunk.ID) (bool, error) {
		walker.Data(id)
		fresh := !walked[id]
		walked[id] = true
		return fresh, nil
	}

	for _, s := range all {
		if err := walker.Walk(ctx, s); err != nil {
			return nil, err
		}
		position++
	}
	return first, nil
}
