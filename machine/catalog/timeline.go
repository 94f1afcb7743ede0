package catalog

import (
	"context"
	"fmt"
	"runtime"
	"slices"
	"sync"

	"golang.org/x/sync/errgroup"

	"coffer/backup/change"
	"coffer/backup/choose"
	"coffer/backup/snapshot"
)

// TimelinePoint is a snapshot on a timeline, with the changes since the snapshot before it.
type TimelinePoint struct {
	Snapshot *snapshot.Snapshot
	Before   *snapshot.Snapshot // restoring it undoes the changes; nil for the first point, which has none
	change.Summary
	Err error // why the two cannot be compared, such as damage or an offline target; Summary is then zero
}

// Timeline returns a source's complete snapshots from all targets, oldest first, each with a summary of its changes.
// It covers the 30 days that end with the newest snapshot, and lists consecutive snapshots with identical files only
// once. It fails only if ctx is done.
func (cat *Catalog) Timeline(ctx context.Context, source string) ([]TimelinePoint, error) {
	return new(TimelineCache).Timeline(ctx, cat, source)
}

// TimelineCache remembers the last timeline of each source, so that the next one compares only new pairs of snapshots.
// The zero value is ready, and safe for concurrent use.
type TimelineCache struct {
	sources sync.Map // of map[pairOfIDs]change.Summary, which is not changed once it is stored
}

type pairOfIDs struct{ before, after string }

// Timeline is like [Catalog.Timeline], but reuses the snapshot comparisons from the previous call for the same
// source.
func (c *TimelineCache) Timeline(ctx context.Context, cat *Catalog, source string) ([]TimelinePoint, error) {
	key := [2]string{cat.Primary.Host, source}
	stored, _ := c.sources.Load(key)
	known, _ := stored.(map[pairOfIDs]change.Summary)

	// A change is dated by the first snapshot that shows it, not by a copy that another target received later.
	all := slices.CompactFunc(cat.trees(cat.browsable(), source), change.Tree.Same)
	if len(all) == 0 {
		return nil, nil
	}
	newest := all[len(all)-1]
	states := append(change.Window(all, newest, change.Lookback), newest)

	points := make([]TimelinePoint, len(states))
	points[0].Snapshot = states[0].Snapshot
	var g errgroup.Group
	g.SetLimit(runtime.GOMAXPROCS(0))
	for i := 1; i < len(states); i++ {
		old, fresh := states[i-1], states[i]
		if summary, ok := known[pairOfIDs{old.ID, fresh.ID}]; ok {
			points[i] = TimelinePoint{Snapshot: fresh.Snapshot, Before: old.Snapshot, Summary: summary}
			continue
		}
		g.Go(func() error {
			o := change.Options{Excluded: cat.excludedBetween(ctx, old.Snapshot, fresh.Snapshot)}
			summary, err := change.Compare(ctx, old, fresh, o)
			points[i] = TimelinePoint{Snapshot: fresh.Snapshot, Before: old.Snapshot, Summary: summary, Err: err}
			return ctx.Err()
		})
	}
	if err := g.Wait(); err != nil {
		return nil, fmt.Errorf("comparing the backups of %s: %w", source, err)
	}

	compared := make(map[pairOfIDs]change.Summary)
	for _, p := range points[1:] {
		if p.Err == nil {
			compared[pairOfIDs{p.Before.ID, p.Snapshot.ID}] = p.Summary
		}
	}
	c.sources.Store(key, compared)
	return points, nil
}

// trees returns the file trees of the given source folder's complete snapshots, oldest first.
func (cat *Catalog) trees(backups []choose.Backup, source string) (all []change.Tree) {
	for _, b := range backups {
		if b.Source == source && !b.Incomplete && !b.SingleFile {
			all = append(all, cat.Repository(b.Snapshot).Tree(b.Snapshot))
		}
	}
	slices.SortFunc(all, func(a, b change.Tree) int { return snapshot.OldestFirst(a.Snapshot, b.Snapshot) })
	return all
}

// excludedBetween returns a function for [change.Options.Excluded], which reports whether a file is excluded by the rules
// stored in the later of the two snapshots.
func (cat *Catalog) excludedBetween(ctx context.Context, before, after *snapshot.Snapshot) func(string, int64) bool {
	rules := sync.OnceValue(func() *Exclusions { return cat.listingOf(after).Exclusions(before, after) })
	return func(name string, size int64) bool {
		return rules().Match(ctx, name, snapshot.Entry{Type: "file", Size: size})
	}
}
