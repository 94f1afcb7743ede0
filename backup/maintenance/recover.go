package maintenance

import (
	"context"
	"fmt"
	"slices"

	"coffer/backup/internal/chunk"
	"coffer/backup/internal/scan"
	"coffer/backup/internal/store"
	"coffer/backup/report"
	"coffer/backup/snapshot"
	"coffer/backup/tree"
)

// recoverer finds chunks that are missing at this target.
type recoverer struct {
	repo   *Maintainer
	others []*snapshot.Manager
}

// chunk reads a chunk from the repository being repaired. If the chunk is lost there, it tries the other backup
// targets and then the local cache of directory nodes. Targets that share a backup key use the same chunk IDs.
func (r *recoverer) chunk(ctx context.Context, id chunk.ID, ahead bool) ([]byte, error) {
	data, err := r.repo.chunkStore.Chunk(ctx, id, ahead)
	if !report.IsLost(err) {
		return data, err
	}

	for _, other := range r.others {
		if _, known := other.Store.Lookup(id); !known {
			continue
		}

		// An unreachable target may still have the chunk, so fail rather than declare it lost.
		data, otherErr := other.Store.Chunk(ctx, id, ahead)
		if !report.IsLost(otherErr) {
			return data, otherErr
		}
	}

	if node := r.repo.chunkStore.CachedNode(id); node != nil {
		return node, nil
	}
	return nil, err
}

// recoverChunks recovers the missing chunks of the given snapshots from any readable copy, and stores them again. It
// returns the number recovered and the set of chunks that remain lost.
func (r *recoverer) recoverChunks(ctx context.Context, all []*snapshot.Snapshot) (healed int, lost map[chunk.ID]bool, err error) {
	for _, other := range r.others {
		if err := other.Store.Refresh(ctx); err != nil {
			return 0, nil, fmt.Errorf("looking for data at another target: %w", err)
		}
	}

	lost = make(map[chunk.ID]bool)
	readNode := func(ctx context.Context, id chunk.ID) ([]byte, error) {
		data, err := r.chunk(ctx, id, store.ReadAhead)
		if report.IsLost(err) {
			// The chunks below this directory, or in this list, cannot be found.
			lost[id] = true
			return nil, snapshot.ErrSkip
		}
		return data, err
	}
	missing, err := r.repo.snapshots.MissingChunks(ctx, readNode, all...)
	if err != nil {
		return 0, nil, err
	}

	nowhere, err := r.repo.snapshots.RecoverChunks(ctx, missing, r.chunk)
	for _, id := range nowhere {
		lost[id] = true
	}
	return len(missing) - len(nowhere), lost, err
}

// salvage replaces each snapshot that references lost chunks with a copy in which the affected files and directories
// are marked Missing.
func (m *Maintainer) salvage(
	ctx context.Context, all []*snapshot.Snapshot, lost map[chunk.ID]bool,
) (done []*snapshot.Snapshot, err error) {
	publisher, err := m.snapshots.NewPublisher(ctx)
	if err != nil {
		return nil, err
	}

	for _, s := range all {
		g := &salvager{repo: m, intake: scan.NewIntake(ctx, m.chunkStore), lost: lost}
		next := *s
		changed, err := g.dir(ctx, "/", &next.Root)
		g.intake.Fail(err)
		if err := g.intake.Finish(); err != nil {
			return done, err
		}

		// A checkpoint lists the chunks of its half-read files in HalfReadLists. If one of them is lost, drop the whole
		// list.
		halfRead, err := m.chunkStore.FileIDs(ctx, s.HalfRead())
		if err != nil || g.anyLost(halfRead) {
			next.HalfReadLists = nil
		}
		if !changed && len(next.HalfReadLists) == len(s.HalfReadLists) {
			continue
		}

		next.Partial = true
		next.Exceptions = next.WithLost(g.names)
		if err := publisher.Replace(ctx, s, &next); err != nil {
			return done, err
		}
		done = append(done, &next)
	}
	return done, nil
}

// salvager rewrites directories to mark lost entries as Missing.
type salvager struct {
	repo   *Maintainer
	intake *scan.Intake
	lost   map[chunk.ID]bool
	names  []string // of the entries that it has marked
}

func (s *salvager) anyLost(ids []chunk.ID) bool {
	return slices.ContainsFunc(ids, func(id chunk.ID) bool { return s.lost[id] })
}

// dir marks the lost files and directories in e as missing. If there are any, it stores the directory again and
// updates e.
func (s *salvager) dir(ctx context.Context, name string, e *tree.Entry) (changed bool, err error) {
	if e.Flags&tree.Missing != 0 {
		return false, ctx.Err()
	}
	entries, err := s.repo.chunkStore.Dir(ctx, e.Subtree)
	if report.IsLost(err) {
		e.Flags |= tree.Missing
		s.names = append(s.names, name)
		return true, s.intake.Dir(e, nil)
	}
	if err != nil {
		return false, err
	}

	for i := range entries {
		child := &entries[i]
		childChanged := false
		switch child.Type {
		case tree.Dir:
			childChanged, err = s.dir(ctx, tree.Join(name, child.Name), child)
		case tree.File:
			childChanged, err = s.file(ctx, tree.Join(name, child.Name), child)
		}
		if err != nil {
			return false, err
		}
		changed = changed || childChanged
	}

	if !changed {
		return false, nil
	}
	return true, s.intake.Dir(e, entries)
}

// file marks e as missing if a part of it is lost.
func (s *salvager) file(ctx context.Context, name string, e *tree.Entry) (changed bool, err error) {
	ids, err := s.repo.chunkStore.FileIDs(ctx, e)
	if err != nil && !report.IsLost(err) {
		return false, err
	}
	if err == nil && !s.anyLost(ids) {
		return false, nil
	}

	s.names = append(s.names, name)
	e.Flags &^= tree.Indirect | tree.Changed
	e.Flags |= tree.Missing
	e.Content = nil
	e.Holes = nil
	e.Size = 0
	return true, nil
}
