package catalog

import (
	"context"
	"errors"
	"os"
	"path"
	"slices"
	"sync"
	"time"

	"coffer/backup/change"
	"coffer/backup/snapshot"
	"coffer/internal/config"
)

const (
	maxDeleted = 1000 // a folder with more deleted entries does not list those of older snapshots

	// quickScanBudget limits [snapshot.FolderScan.Work], so that a search usually ends after a tenth of a second.
	quickScanBudget = 4 << 20
)

// FolderOptions says how [Catalog.Folder] searches for deleted entries.
type FolderOptions struct {
	Cache    *snapshot.FolderCache // required; it lets each search continue where the last one has stopped
	Timeout  time.Duration         // required; when it has passed, the result has what the search has found so far
	Thorough bool                  // only Timeout limits the search
}

// Folder is the content of a folder at some time, compared with its current state.
type Folder struct {
	Version
	Entries []FolderEntry // in no particular order

	Superseded bool      // the source has a later snapshot
	DeletedAt  time.Time // of the first snapshot after the folder was deleted; zero if it exists
	Moved      bool      // that snapshot has its files elsewhere

	// These are the times of the nearest snapshots with the folder in another state, or zero if there is none.
	PrevState, NextState time.Time

	MoreDeleted bool  // older snapshots were not searched for deleted entries
	Unfinished  bool  // a thorough search would look at more snapshots
	ScanErr     error // why deleted entries may be missing
}

// FolderEntry is a file or folder in a [Folder].
type FolderEntry struct {
	snapshot.Entry
	Snapshot *snapshot.Snapshot // has this version

	Absent    bool      // it no longer exists, or is no longer backed up
	DeletedAt time.Time // of the first snapshot without it; zero if that is unknown
	Excluded  bool      // the settings of that snapshot exclude it, so it may still exist
	Moved     bool      // that snapshot has it under another name
	Edited    bool      // it is a file, and the newest snapshot has another version
}

// Folder lists the folder that [Catalog.At] chooses. If that is from the newest snapshot, the list also has the entries
// that were deleted in the 30 days before.
//
// If the folder is found but cannot be listed, the result has its Version along with the error.
func (cat *Catalog) Folder(ctx context.Context, dir string, at time.Time, o FolderOptions) (Folder, error) {
	v, err := cat.At(ctx, dir, at)
	if err != nil {
		return Folder{}, err
	}
	f := Folder{Version: v}
	children, err := v.Repo().List(ctx, v.Snapshot, v.SnapshotPath)
	if err != nil {
		return f, err
	}
	f.Entries = make([]FolderEntry, 0, len(children)+maxDeleted/4) // so that a few deleted ones need no copy
	for _, c := range children {
		f.Entries = append(f.Entries, FolderEntry{Entry: c.Entry, Snapshot: v.Snapshot})
	}

	series := cat.seriesOf(v)
	f.Superseded = series[len(series)-1] != v.Snapshot
	if f.Superseded {
		cat.compareWithNewest(ctx, &f, series[len(series)-1])
	}

	limited, cancel := context.WithTimeout(ctx, o.Timeout)
	defer cancel()
	x := folderScan{Cache: o.Cache, cat: cat, f: &f, series: series, thorough: o.Thorough}
	f.PrevState = x.nextState(limited, -1)
	f.NextState = x.nextState(limited, +1)
	x.findDeleted(limited)

	if local, ok := cat.localNames(dir); ok {
		f.compareWithDisk(local)
	}
	return f, ctx.Err()
}

// seriesOf returns the snapshot of v and the complete ones of the same source and target, oldest first. If another
// target has a later snapshot of the source, the list ends with that.
func (cat *Catalog) seriesOf(v Version) (series []*snapshot.Snapshot) {
	belongs := func(s *snapshot.Snapshot) bool { return s.Source == v.Snapshot.Source && !s.Incomplete }
	for _, s := range v.Listing.Snapshots {
		if s == v.Snapshot || belongs(s) {
			series = append(series, s)
		}
	}
	for _, b := range cat.Current(time.Time{}) {
		last := series[len(series)-1]
		isLater := snapshot.OldestFirst(b.Snapshot, last) > 0 && b.Root.Subtree != last.Root.Subtree
		if belongs(b.Snapshot) && isLater {
			series = append(series, b.Snapshot)
		}
	}
	return series
}

// compareWithNewest marks the entries of f that the snapshot lacks or has in another version.
func (cat *Catalog) compareWithNewest(ctx context.Context, f *Folder, newest *snapshot.Snapshot) {
	in := cat.listingOf(newest)
	dir, err := in.Repo(newest).Stat(ctx, newest, f.SnapshotPath)
	var children []*snapshot.Handle
	if err == nil && dir.Dir() && !dir.Missing {
		children, err = in.Repo(newest).List(ctx, newest, f.SnapshotPath)
	}
	if dir.Missing || (err != nil && !errors.Is(err, snapshot.ErrNoPath)) {
		f.recordScanErr(in, err)
		return
	}

	now := make(map[string]*snapshot.Handle, len(children))
	for _, c := range children {
		now[c.Name] = c
	}
	for i := range f.Entries {
		e := &f.Entries[i]
		c := now[e.Name]
		e.Absent = c == nil && !e.Missing
		e.Edited = c != nil && !e.Dir() && !sameVersion(e.Entry, c.Entry)
	}
}

// recordScanErr records why a snapshot of l cannot be read, unless that is only because its target is offline.
func (f *Folder) recordScanErr(l *Listing, err error) {
	if err != nil && !l.isCacheMiss(err) {
		f.ScanErr = err
	}
}

// folderScan follows a folder through the series of its snapshots.
type folderScan struct {
	snapshot.FolderScan
	cat      *Catalog
	f        *Folder
	series   []*snapshot.Snapshot
	thorough bool
}

func (sc *folderScan) exhausted(ctx context.Context) bool {
	return ctx.Err() != nil || (!sc.thorough && sc.Work > quickScanBudget)
}

// stat describes the folder in s. If s lacks it, the result is zero.
func (sc *folderScan) stat(ctx context.Context, s *snapshot.Snapshot) (snapshot.Entry, error) {
	dir, err := sc.Stat(ctx, sc.cat.Repository(s).Browser, s, sc.f.SnapshotPath)
	if errors.Is(err, snapshot.ErrNoPath) {
		return snapshot.Entry{}, nil
	}
	return dir, err
}

// nextState returns the time of the nearest snapshot in a direction, -1 or +1, that has the folder in another state. If
// the scan cannot tell, it returns the snapshot at which it has stopped.
func (sc *folderScan) nextState(ctx context.Context, direction int) time.Time {
	for i := slices.Index(sc.series, sc.f.Snapshot) + direction; i >= 0 && i < len(sc.series); i += direction {
		s := sc.series[i]
		dir, err := sc.stat(ctx, s)
		if err == nil && (!dir.Dir() || dir.Missing) {
			continue
		}
		if err != nil || sc.exhausted(ctx) {
			return s.Time
		}
		if same, err := sc.Same(ctx, sc.cat.Repository(s).Browser, dir, sc.f.Repo().Browser, sc.f.Entry); err != nil || !same {
			return s.Time
		}
	}
	return time.Time{}
}

// findDeleted goes backwards from the newest snapshot. It dates the absent entries of a past folder, and adds the
// deleted ones to a current folder.
func (sc *folderScan) findDeleted(ctx context.Context) {
	f := sc.f
	if !f.Superseded && f.Snapshot.Incomplete {
		return // it may lack files only because it has not reached them
	}
	index := make(map[string]int, len(f.Entries))
	for i, e := range f.Entries {
		index[e.Name] = i
	}

	var (
		later    *snapshot.Snapshot // the next snapshot that could be read
		laterDir snapshot.Entry
		exists   bool // a snapshot with the folder has been seen
	)
	listed := len(f.Entries)
	start := f.Snapshot.Order().Add(-change.Lookback)
	for _, s := range slices.Backward(sc.series) {
		switch {
		case f.Superseded && later == f.Snapshot:
			return
		case later != nil && (later.Order().Before(start) || len(f.Entries)-listed >= maxDeleted):
			f.MoreDeleted = !f.Superseded
			return
		case exists && sc.exhausted(ctx):
			f.MoreDeleted, f.Unfinished = !f.Superseded, !sc.thorough
			return
		}

		dir, err := sc.stat(ctx, s)
		var removed []snapshot.Entry
		if err == nil && later != nil && !dir.Missing {
			removed, err = sc.Removed(ctx, sc.cat.Repository(s).Browser, dir, sc.cat.Repository(later).Browser, laterDir)
		}
		if ctx.Err() != nil {
			f.MoreDeleted, f.Unfinished = !f.Superseded, !sc.thorough
			return
		}
		f.recordScanErr(sc.cat.listingOf(s), err)
		if err != nil || dir.Missing {
			continue // the entries are unknown rather than deleted
		}

		moved := sync.OnceValue(func() map[string]bool {
			return movedPaths(ctx, sc.cat.Repository(s).Tree(s), sc.cat.Repository(later).Tree(later))
		})
		if dir.Dir() && !exists && later != nil {
			f.DeletedAt = later.Time
			f.Moved = moved()[f.SnapshotPath]
		}
		sc.addRemoved(ctx, removed, s, later, index, moved)
		later = s
		laterDir = dir
		exists = exists || dir.Dir()
	}
}

// addRemoved records the entries that s has and later lacks, unless they have come back since. index has the position of
// each name in the folder, and moved returns the paths that have moved between the two.
func (sc *folderScan) addRemoved(
	ctx context.Context, removed []snapshot.Entry, s, later *snapshot.Snapshot, index map[string]int, moved func() map[string]bool,
) {
	f := sc.f
	rules := sync.OnceValue(func() *Exclusions { return sc.cat.listingOf(later).Exclusions(s, later) })
	for _, old := range removed {
		if _, known := index[old.Name]; !known && !f.Superseded && !old.Missing {
			index[old.Name] = len(f.Entries)
			f.Entries = append(f.Entries, FolderEntry{Entry: old, Snapshot: s, Absent: true})
		}

		if i, known := index[old.Name]; known && f.Entries[i].Absent && f.Entries[i].DeletedAt.IsZero() {
			name := path.Join(f.SnapshotPath, old.Name)
			f.Entries[i].DeletedAt = later.Time
			f.Entries[i].Excluded = rules().Match(ctx, name, old)
			f.Entries[i].Moved = moved()[name]
		}
	}
}

// localNames returns the names in a folder of this machine, and whether they say anything about the backed-up one. It
// avoids network shares, which may hang.
func (cat *Catalog) localNames(dir string) (map[string]bool, bool) {
	if cat.query.Host != "" || config.OnShare(dir) {
		return nil, false
	}
	entries, err := os.ReadDir(dir)
	names := make(map[string]bool, len(entries))
	for _, e := range entries {
		names[e.Name()] = true
	}
	return names, err == nil
}

// compareWithDisk accounts for what was deleted or put back since the newest snapshot.
func (f *Folder) compareWithDisk(local map[string]bool) {
	f.DeletedAt = time.Time{}

	// An empty folder may be the mount point of a disk that is not connected. In a read-only session, the files are
	// those of another machine.
	trusted := len(local) > 0 && f.Listing.Target.Machine.ReadOnly == nil
	for i := range f.Entries {
		switch e := &f.Entries[i]; {
		case local[e.Name] && !e.Excluded:
			e.Absent, e.DeletedAt = false, time.Time{}
		case !local[e.Name] && trusted && !e.Missing:
			e.Absent, e.Edited = true, false
		}
	}
}
