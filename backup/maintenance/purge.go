package maintenance

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"coffer/backup/internal/chunk"
	"coffer/backup/internal/scan"
	"coffer/backup/internal/store"
	"coffer/backup/report"
	"coffer/backup/snapshot"
	"coffer/backup/tree"
	"coffer/upstream"
)

// purgeBatch is how many snapshots are replaced together. It bounds the space that a purge needs before it makes progress.
const purgeBatch = 64

// Occurrence is a file or directory in a snapshot.
type Occurrence struct {
	Snapshot *snapshot.Snapshot
	Name     string // such as "/Videos/raw"; "/" is the whole snapshot
}

// Purge removes files or directories from existing snapshots. Each Occurrence names a snapshot and a path to remove;
// "/" removes the whole snapshot. No snapshot may be listed twice. Purge returns how many items of the list it has
// completed, in order, even on error.
//
// It saves an edited copy of a snapshot before dropping the original, so it can be interrupted and repeated. A later
// prune frees the space.
func (m *Maintainer) Purge(ctx context.Context, all []Occurrence) (done int, err error) {
	ctx = upstream.WithReserve(upstream.LongTask(ctx))
	l, err := m.snapshots.Listing(ctx)
	if err != nil {
		return 0, err
	}
	if err := l.CheckWritable(); err != nil {
		return 0, err
	}

	for batch := range slices.Chunk(all, purgeBatch) {
		n, err := m.purge(ctx, batch)
		done += n
		if err != nil {
			return done, fmt.Errorf("rewriting snapshots: %w", err)
		}
	}
	return done, nil
}

func (m *Maintainer) purge(ctx context.Context, batch []Occurrence) (done int, err error) {
	publisher, err := m.snapshots.NewPublisher(ctx)
	if err != nil {
		return 0, err
	}

	p := purger{store: m.chunkStore, intake: scan.NewIntake(ctx, m.chunkStore), counts: make(map[chunk.ID]report.Statistics)}
	var replacements []snapshot.Replacement
	for _, o := range batch {
		next, err := p.without(ctx, o)
		if err != nil {
			p.intake.Fail(err)
			break
		}
		replacements = append(replacements, snapshot.Replacement{Old: o.Snapshot, New: next})
	}
	if err := p.intake.Finish(); err != nil {
		return 0, err
	}
	return publisher.ReplaceAll(ctx, replacements)
}

// purger removes entries from snapshots by rewriting their ancestor directories.
type purger struct {
	store  *store.Store
	intake *scan.Intake
	counts map[chunk.ID]report.Statistics // by directory
}

// without returns an unpublished copy of o.Snapshot with the entry o.Name removed, or nil if nothing would remain.
func (p purger) without(ctx context.Context, o Occurrence) (*snapshot.Snapshot, error) {
	if o.Name == "/" {
		return nil, nil
	}

	next := *o.Snapshot
	next.Exceptions = next.Without(o.Name)
	next.HalfReadLists = nil // the half-read files of a checkpoint may include the entry
	gone, err := p.remove(ctx, &next.Root, strings.TrimPrefix(o.Name, "/"))
	if err != nil {
		return nil, fmt.Errorf("%s in snapshot %.8s: %w", o.Name, next.ID, err)
	}

	next.Stats.Files = max(next.Stats.Files-gone.Files, 0)
	next.Stats.Dirs = max(next.Stats.Dirs-gone.Dirs, 0)
	next.Stats.Others = max(next.Stats.Others-gone.Others, 0)
	next.Stats.Bytes = next.Root.Size
	return &next, nil
}

// remove rewrites dir without the entry at the relative path, and returns how many entries that removes.
func (p purger) remove(ctx context.Context, dir *tree.Entry, path string) (gone report.Statistics, err error) {
	entries, err := p.store.Dir(ctx, dir.Subtree)
	if err != nil {
		return gone, err
	}

	name, rest, deeper := strings.Cut(path, "/")
	i := slices.IndexFunc(entries, func(e tree.Entry) bool { return e.Name == name })
	switch {
	case i < 0, deeper && entries[i].Type != tree.Dir:
		err = snapshot.ErrNoPath
	case deeper:
		gone, err = p.remove(ctx, &entries[i], rest)
	default:
		gone, err = p.count(ctx, &entries[i])
		entries = slices.Delete(entries, i, i+1)
	}
	if err != nil {
		return gone, err
	}
	return gone, p.intake.Dir(dir, entries)
}

// count returns the numbers of files, directories and other entries at and below e.
func (p purger) count(ctx context.Context, e *tree.Entry) (sum report.Statistics, err error) {
	switch {
	case e.Flags&tree.Missing != 0:
		return sum, nil
	case e.Type == tree.File:
		return report.Statistics{Files: 1}, nil
	case e.Type != tree.Dir:
		return report.Statistics{Others: 1}, nil
	}
	if known, ok := p.counts[e.Subtree]; ok {
		return known, nil
	}

	entries, err := p.store.Dir(ctx, e.Subtree)
	if err != nil {
		return sum, err
	}
	sum.Dirs = 1
	for i := range entries {
		below, err := p.count(ctx, &entries[i])
		if err != nil {
			return sum, err
		}
		sum.Files += below.Files
		sum.Dirs += below.Dirs
		sum.Others += below.Others
	}
	p.counts[e.Subtree] = sum
	return sum, nil
}
