package catalog

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"coffer/backup/snapshot"
	"coffer/internal/namesearch"
)

// SearchResult is a search result.
type SearchResult struct {
	Path     string    `json:"path"` // on this machine
	Dir      bool      `json:"dir,omitempty"`
	Versions int       `json:"versions"`           // 0: it was never saved, because no backup could read it
	Last     time.Time `json:"last"`               // time of the newest version
	Deleted  time.Time `json:"deleted,omitzero"`   // time of the first backup without it
	Excluded bool      `json:"excluded,omitempty"` // the settings of that backup exclude it, so it may still exist
	Moved    bool      `json:"moved,omitempty"`    // that backup has it under another name
	From     string    `json:"from,omitempty"`     // the machine to pass to --from, if the backups were imported
}

// Search finds the backed-up paths, on all targets, whose name matches query as in [namesearch.Words]. The machine's
// own files come first, followed by files in snapshots imported from other machines. A nonzero until excludes
// snapshots made after that time. On error, Search still returns the matches from the snapshots that it could read.
func (cat *Catalog) Search(ctx context.Context, query string, until time.Time) ([]SearchResult, error) {
	return cat.searchAll(ctx, search{match: matchWords(query), until: until})
}

// SearchNewest is like [Catalog.Search], but reads only the newest snapshot of each source and target. Its results
// therefore say nothing about versions.
func (cat *Catalog) SearchNewest(ctx context.Context, query string) ([]SearchResult, error) {
	return cat.searchAll(ctx, search{match: matchWords(query), onlyNewest: true})
}

// matchWords is like [namesearch.Words], but also finds an object by the name that it has in its bucket.
func matchWords(query string) func(name string) bool {
	matches := namesearch.Words(query)
	return func(name string) bool {
		return matches(name) || (strings.Contains(name, "%") && matches(ReadableObject(name)))
	}
}

func (cat *Catalog) searchAll(ctx context.Context, x search) ([]SearchResult, error) {
	found, failed := cat.searchIn(ctx, cat.listings, x)

	imported := make(map[string][]*Listing)
	for _, in := range cat.listings {
		for _, other := range in.imported {
			imported[other.Name] = append(imported[other.Name], other)
		}
	}
	for _, name := range slices.Sorted(maps.Keys(imported)) {
		more, err := cat.searchIn(ctx, imported[name], x)
		failed = errors.Join(failed, err)
		for _, f := range more {
			f.From = name
			found = append(found, f)
		}
	}
	return found, failed
}

// Match is like [Catalog.Search], but matches names with the stricter [namesearch.Pattern] and ignores snapshots
// imported from other machines.
func (cat *Catalog) Match(ctx context.Context, pattern string, until time.Time) ([]SearchResult, error) {
	return cat.searchIn(ctx, cat.listings, search{match: namesearch.Pattern(pattern), until: until})
}

// MatchOffline is like [Catalog.Match], but searches the locally cached snapshots of unreachable targets.
func (cat *Catalog) MatchOffline(ctx context.Context, pattern string, until time.Time) ([]SearchResult, error) {
	return cat.searchIn(ctx, cat.cachedListings, search{match: namesearch.Pattern(pattern), until: until})
}

// searchIn returns the matching paths in the listings of one machine, the most recently changed first.
func (cat *Catalog) searchIn(ctx context.Context, listings []*Listing, x search) ([]SearchResult, error) {
	x.hits = make(map[string]*hit)
	var all []*series
	for _, in := range listings {
		all = append(all, in.series(x.until)...)
	}

	var failed error
	for _, one := range all {
		if x.onlyNewest {
			one.snapshots = one.snapshots[len(one.snapshots)-1:]
		}
		err := x.read(ctx, one, one.snapshots)

		// The cache has the directories of the last backup, but not always those of older ones.
		if one.listing.isCacheMiss(err) {
			err = x.read(ctx, one, one.snapshots[len(one.snapshots)-1:])
		}

		// Ignore cache misses on other targets, since callers report offline targets themselves.
		if one.listing == cat.Primary || !one.listing.isCacheMiss(err) {
			failed = errors.Join(failed, err)
		}
	}

	found := make([]SearchResult, 0, len(x.hits))
	for _, hit := range x.hits {
		hit.Versions += hit.rootCount
		if s := hit.firstWithout(all); s != nil {
			hit.Deleted = s.Time
			hit.Excluded = slices.Contains(hit.excludedBy, s)
			hit.Moved = slices.Contains(hit.movedBy, s)
		}
		found = append(found, hit.SearchResult)
	}
	slices.SortFunc(found, func(a, b SearchResult) int {
		return cmp.Or(b.Last.Compare(a.Last), cmp.Compare(a.Path, b.Path))
	})
	return found, failed
}

// series contains the backups of one folder in one repository, oldest first.
type series struct {
	listing   *Listing
	snapshots []*snapshot.Snapshot
}

// series groups l's snapshots by source and repository. A nonzero until excludes snapshots made after that time.
func (l *Listing) series(until time.Time) []*series {
	var all []*series
	existed := snapshot.AsOf(l.Snapshots, until)
	for _, s := range l.Snapshots {
		if !existed(s) {
			continue
		}

		i := slices.IndexFunc(all, func(one *series) bool { return l.comparable(one.snapshots[0], s) })
		if i < 0 {
			i = len(all)
			all = append(all, &series{listing: l})
		}
		all[i].snapshots = append(all[i].snapshots, s)
	}
	return all
}

// search is the state of one search.
type search struct {
	match      func(name string) bool
	until      time.Time
	onlyNewest bool

	hits map[string]*hit
}

// hit is what a search knows about one path.
type hit struct {
	SearchResult
	// Number of backups that have the path as their top folder, at the target with the most.
	rootCount  int
	countedBy  map[versionKey]*series         // which series has counted a version; the others repeat it
	lastIn     map[*series]*snapshot.Snapshot // the last backup with the path
	excludedBy []*snapshot.Snapshot           // backups whose settings have removed the path
	movedBy    []*snapshot.Snapshot           // backups that have it under another name
}

// versionKey identifies a version of a file across targets and keys.
type versionKey struct{ size, modified int64 }

// hit returns the search result for path, creating it if necessary.
func (s *search) hit(path string) *hit {
	if s.hits[path] == nil {
		s.hits[path] = &hit{
			Path:      path,
			countedBy: make(map[versionKey]*series),
			lastIn:    make(map[*series]*snapshot.Snapshot),
		}
	}
	return s.hits[path]
}

// read searches the given snapshots and adds the matching paths to s.hits. The snapshots must be either the whole
// series or its most recent entries.
func (s *search) read(ctx context.Context, one *series, backups []*snapshot.Snapshot) error {
	last := backups[len(backups)-1]

	// A snapshot's tree does not include the name of its root, so match that separately.
	top := LocalDir(last)
	if !last.SingleFile && s.match(filepath.Base(top)) {
		hit := s.hit(top)
		hit.rootCount = max(hit.rootCount, len(backups))
		hit.lastIn[one] = last
		hit.observe(last.Time, true)
	}

	var rules *Exclusions
	var moved map[string]bool
	repo := one.listing.Repo(last)
	return repo.Search(ctx, backups, s.match, func(snap *snapshot.Snapshot, c snapshot.Change) {
		hit := s.hit(filepath.Join(LocalDir(snap), c.Path))
		switch {
		case c.New != nil && !c.New.Missing:
			// s has a new version. The path counts as present up to the last backup, unless a later change removes it.
			hit.lastIn[one] = last
			key := versionKey{size: c.New.Size, modified: c.New.ModTime.UnixNano()}
			countedElsewhere := hit.countedBy[key] != nil && hit.countedBy[key] != one
			if !countedElsewhere {
				hit.countedBy[key] = one
				hit.Versions++
				hit.observe(snap.Time, c.New.Dir())
			}
		case c.New == nil && !c.Old.Missing:
			// s lacks the path, so the backup before s is the last one with it.
			hit.lastIn[one] = backups[slices.Index(backups, snap)-1]
			if rules == nil || rules.after != snap {
				rules = one.listing.Exclusions(hit.lastIn[one], snap)
				moved = movedPaths(ctx, repo.Tree(hit.lastIn[one]), repo.Tree(snap))
			}

			if moved[c.Path] {
				hit.movedBy = append(hit.movedBy, snap)
			}
			if rules.Match(ctx, c.Path, *c.Old) {
				hit.excludedBy = append(hit.excludedBy, snap)
			}
		}
	})
}

// observe records when a version of the path was backed up and whether it is a directory, unless a newer version is
// already recorded.
func (h *hit) observe(at time.Time, dir bool) {
	if at.After(h.Last) {
		h.Last = at
		h.Dir = dir
	}
}

// firstWithout returns the first snapshot made after the hit's path was deleted or excluded, or nil if the path is
// still present.
func (h *hit) firstWithout(all []*series) *snapshot.Snapshot {
	// Find the last backup with the path, in any series.
	var lastWith *snapshot.Snapshot
	var lastSeries *series
	for one, s := range h.lastIn {
		if lastWith == nil || snapshot.OldestFirst(s, lastWith) > 0 {
			lastWith = s
			lastSeries = one
		}
	}
	if lastWith == nil {
		return nil
	}

	// Each later backup of the same source lacks the path. Find the first one.
	var first *snapshot.Snapshot
	for _, one := range all {
		if one.snapshots[len(one.snapshots)-1] == lastWith {
			continue
		}

		// A checkpoint in another repository may not have reached the path.
		i := slices.IndexFunc(one.snapshots, func(s *snapshot.Snapshot) bool {
			return s.Source == lastWith.Source && snapshot.OldestFirst(s, lastWith) > 0 && (one == lastSeries || !s.Incomplete)
		})
		if i >= 0 && (first == nil || snapshot.OldestFirst(one.snapshots[i], first) < 0) {
			first = one.snapshots[i]
		}
	}
	return first
}
