package catalog

import (
	"cmp"
	"context"
	"os"
	"path/filepath"
	"slices"
	"time"

	"coffer/backup/snapshot"
	"coffer/internal/config"
)

// FolderDeletion is the deleted entries of a [Folder] that are safe to restore together.
type FolderDeletion struct {
	Entries           []FolderEntry
	Latest            FolderEntry // was deleted last
	DeletedWithLatest int         // entries that were deleted at the same time as Latest, including it

	// MainSnapshot is the snapshot that most of the entries come from, and Mixed is set unless they all do.
	MainSnapshot *snapshot.Snapshot
	Mixed        bool
}

// Deletion returns the deleted entries of f that wanted accepts, or nil if there are none. It passes over those that were
// saved during a ransomware alert, since they may be what the attack has left.
func (f *Folder) Deletion(wanted func(FolderEntry) bool) *FolderDeletion {
	var d FolderDeletion
	from := make(map[*snapshot.Snapshot]int)
	for _, e := range f.Entries {
		if e.Absent && !e.Excluded && !e.Moved && e.Snapshot.Alert == nil && wanted(e) {
			d.Entries = append(d.Entries, e)
			from[e.Snapshot]++
		}
	}
	if len(d.Entries) == 0 {
		return nil
	}

	// No backup has seen the newest deletions yet, so they have no time.
	now := time.Now()
	d.Latest = slices.MaxFunc(d.Entries, func(a, b FolderEntry) int {
		return cmp.Or(a.DeletedAt, now).Compare(cmp.Or(b.DeletedAt, now))
	})
	d.MainSnapshot = d.Latest.Snapshot
	d.Mixed = len(from) > 1
	for _, e := range d.Entries {
		if e.DeletedAt.Equal(d.Latest.DeletedAt) {
			d.DeletedWithLatest++
		}
		if from[e.Snapshot] > from[d.MainSnapshot] {
			d.MainSnapshot = e.Snapshot
		}
	}
	return &d
}

// StillDeleted returns how many of the visible files that were deleted at p are not back on this machine. Of a large
// deletion, it checks only a sample, and returns 0 if all of that is back. It does not look at network shares, which may
// hang.
func (cat *Catalog) StillDeleted(p TimelinePoint) int {
	top := LocalDir(p.Snapshot)
	if len(p.Sample) == 0 || !cat.ofThisMachine() || config.OnShare(filepath.Join(top, p.Visible.Folder)) {
		return p.Visible.Deleted
	}

	back := cat.countBack(top, p)
	if back == len(p.Sample) {
		return 0
	}
	return p.Visible.Deleted - back
}

// countBack returns how many files of p.Sample exist again in the source at top.
func (cat *Catalog) countBack(top string, p TimelinePoint) (back int) {
	if _, _, inBucket := cat.Machine.Settings.BucketAt(top); inBucket {
		var paths []string
		for _, f := range p.Sample {
			paths = append(paths, filepath.Join(top, f.Path))
		}

		// A page must not wait for a gateway that is down.
		ctx, cancel := context.WithTimeout(context.Background(), 2*time.Second)
		defer cancel()
		missing, err := cat.Machine.MissingPaths(ctx, paths...)
		if err != nil {
			return 0
		}
		return len(paths) - len(missing)
	}

	for _, f := range p.Sample {
		info, err := os.Lstat(filepath.Join(top, f.Path))
		if err == nil && (info.Size() > 0 || f.Size == 0) {
			back++
		}
	}
	return back
}
