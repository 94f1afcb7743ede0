package history

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"path/filepath"
	"slices"
	"time"

	"coffer/backup/snapshot"
	"coffer/internal/namesearch"
)

// Found is a search result.
type Found struct {
	Path     string    `json:"path"` // on this machine
	Dir      bool      `json:"dir,omitempty"`
	Versions int       `json:"versions"`           // 0: it was never saved, because no backup could read it
	Last     time.Time `json:"last"`               // time of the newest version
	Deleted  time.Time `json:"deleted,omitzero"`   // time of the first backup without it
	LeftOut  bool      `json:"left_out,omitempty"` // the settings of that backup exclude it, so it may still exist
	From     string    `json:"from,omitempty"`     // the machine to pass to --from, if the backups were imported
}

// Search finds the backed-up paths, on all targets, whose name matches query as in [namesearch.Words]. The machine's
// own files come first, followed by files in snapshots imported from other machines. A nonzero until excludes
// snapshots made after that time. On error, Search still returns the matches from the snapshots that it could read.
func (h *History) Search(ctx context.Context, query string, until time.Time) ([]Found, error) {
	return h.searchAll(ctx, search{match: namesearch.Words(query), until: until})
}

// SearchNewest is like [History.Search], but reads only the newest snapshot of each source and target. Its results
// therefore say nothing about versions.
func (h *History) SearchNewest(ctx context.Context, query string) ([]Found, error) {
	return h.searchAll(ctx, search{match: namesearch.Words(query), onlyNewest: true})
}

func (h *History) searchAll(ctx context.Context, x search) ([]Found, error) {
	found, failed := h.searchIn(ctx, h.all, x)

	imported := make(map[string][]*Listing)
	for _, in := range h.all {
		for _, other := range in.imported {
			imported[other.Name] = append(imported[other.Name], other)
		}
	}
	for _, name := range slices.Sorted(maps.Keys(imported)) {
		more, err := h.searchIn(ctx, imported[name], x)
		failed = errors.Join(failed, err)
		for _, f := range more {
			f.From = name
			found = append(found, f)
		}
	}
	return found, failed
}

// Match is like [History.Search], but matches names with the stricter [namesearch.Pattern] and ignores snapshots
// imported from other machines.
func (h *History) Match(ctx context.Context, pattern string, until time.Time) ([]Found, error) {
	return h.searchIn(ctx, h.all, search{match: namesearch.Pattern(pattern), until: until})
}

// MatchOffline is like [History.Match], but searches the locally cached snapshots of unreachable targets.
func (h *History) MatchOffline(ctx context.Context, pattern string, until time.Time) ([]Found, error) {
	return h.searchIn(ctx, h.cached, search{match: namesearch.Pattern(pattern), until: until})
}

// searchIn returns the matching paths in the listings of one machine, the most recently changed first.
func (h *History) searchIn(ctx context.Context, listings []*Listing, x search) ([]Found, error) {
	x.hits = make(map[string]*hit)
	var all []*series
	for _, in := range listings {
		all = append(all, in.series(x.until)...)
	}

	var failed error
	for _, one := range all {
		if x.onlyNewest {
			one.backups = one.backups[len(one.backups)-1:]
		}
		err := x.read(ctx, one, one.backups)

		// The cache has the directories of the last backup, but not always those of older ones.
		if one.listing.isCacheMiss(err) {
			err = x.read(ctx, one, one.backups[len(one.backups)-1:])
		}

		// Ignore cache misses on other targets, since callers report offline targets themselves.
		if one.listing == h.Main || !one.listing.isCacheMiss(err) {
			failed = errors.Join(failed, err)
		}
	}

	found := make([]Found, 0, len(x.hits))
	for _, hit := range x.hits {
		hit.Versions += hit.asTop
		if s := hit.firstWithout(all); s != nil {
			hit.Deleted = s.Time
			hit.LeftOut = slices.Contains(hit.excludedBy, s)
		}
		found = append(found, hit.Found)
	}
	slices.SortFunc(found, func(a, b Found) int {
		return cmp.Or(b.Last.Compare(a.Last), cmp.Compare(a.Path, b.Path))
	})
	return found, failed
}

// series contains the backups of one folder in one repository, oldest first.
type series struct {
	listing *Listing
	backups []*snapshot.Snapshot
}

// series groups l's snapshots by source and repository. A nonzero until excludes snapshots made after that time.
func (l *Listing) series(until time.Time) []*series {
	var all []*series
	existed := snapshot.AsOf(l.Backups, until)
	for _, s := range l.Backups {
		if !existed(s) {
			continue
		}

		i := slices.IndexFunc(all, func(one *series) bool { return l.comparable(one.backups[0], s) })
		if i < 0 {
			i = len(all)
			all = append(all, &series{listing: l})
		}
		all[i].backups = append(all[i].backups, s)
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
	Found
	// Number of backups that have the path as their top folder, at the target with the most.
	asTop      int
	countedBy  map[versionKey]*series         // which series has counted a version; the others repeat it
	lastIn     map[*series]*snapshot.Snapshot // the last backup with the path
	excludedBy []*snapshot.Snapshot           // backups whose settings have removed the path
}

// versionKey identifies a version of a file across targets and keys.
type versionKey struct{ size, modified int64 }

// hit returns the search result for path, creating it if necessary.
func (x *search) hit(path string) *hit {
	if x.hits[path] == nil {
		x.hits[path] = &hit{
			Found:     Found{Path: path},
			countedBy: make(map[versionKey]*series),
			lastIn:    make(map[*series]*snapshot.Snapshot),
		}
	}
	return x.hits[path]
}

// read searches the given snapshots and adds the matching paths to x.hits. The snapshots must be either the whole
// series or its most recent entries.
func (x *search) read(ctx context.Context, one *series, backups []*snapshot.Snapshot) error {
	last := backups[len(backups)-1]

	// A snapshot's tree does not include the name of its root, so match that separately.
	top := Top(last)
	if !last.Single && x.match(filepath.Base(top)) {
		hit := x.hit(top)
		hit.asTop = max(hit.asTop, len(backups))
		hit.lastIn[one] = last
		hit.saw(last.Time, true)
	}

	var rules *Exclusions
	return one.listing.Repo(last).Search(ctx, backups, x.match, func(s *snapshot.Snapshot, c snapshot.Change) {
		hit := x.hit(filepath.Join(Top(s), c.Path))
		switch {
		case c.New != nil && !c.New.Missing:
			// s has a new version. The path counts as present up to the last backup, unless a later change removes it.
			hit.lastIn[one] = last
			key := versionKey{size: c.New.Size, modified: c.New.ModTime.UnixNano()}
			countedElsewhere := hit.countedBy[key] != nil && hit.countedBy[key] != one
			if !countedElsewhere {
				hit.countedBy[key] = one
				hit.Versions++
				hit.saw(s.Time, c.New.Dir())
			}
		case c.New == nil && !c.Old.Missing:
			// s lacks the path, so the backup before s is the last one with it.
			hit.lastIn[one] = backups[slices.Index(backups, s)-1]
			if rules == nil || rules.after != s {
				rules = one.listing.Exclusions(hit.lastIn[one], s)
			}
			if rules.Cover(ctx, c.Path, *c.Old) {
				hit.excludedBy = append(hit.excludedBy, s)
			}
		}
	})
}

// saw records when a version of the path was backed up and whether it is a directory, unless a newer version is
// already recorded.
func (h *hit) saw(at time.Time, dir bool) {
	if at.After(h.Last) {
		h.Last = at
		h.Dir = dir
	}
}

// firstWithout returns the first snapshot made after the hit's path was deleted or excluded, or nil if the path is
// still present.
func (h *hit) firstWithout(all []*series) *snapshot.Snapshot {
	// Find the last backup with the path, in any series.
	var seen *snapshot.Snapshot
	var seenIn *series
	for one, s := range h.lastIn {
		if seen == nil || snapshot.OldestFirst(s, seen) > 0 {
			seen = s
			seenIn = one
		}
	}
	if seen == nil {
		return nil
	}

	// Each later backup of the same source lacks the path. Find the first one.
	var first *snapshot.Snapshot
	for _, one := range all {
		if one.backups[len(one.backups)-1] == seen {
			continue
		}

		// A checkpoint in another repository may not have reached the path.
		i := slices.IndexFunc(one.backups, func(s *snapshot.Snapshot) bool {
			return s.Source == seen.Source && snapshot.OldestFirst(s, seen) > 0 && (one == seenIn || !s.Incomplete)
		})
		if i >= 0 && (first == nil || snapshot.OldestFirst(one.backups[i], first) < 0) {
			first = one.backups[i]
		}
	}
	return first
}
