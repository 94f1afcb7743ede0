package history

import (
	"cmp"
	"os"
	"path/filepath"
	"slices"
	"time"

	"coffer/backup/snapshot"
	"coffer/internal/config"
)

// FolderDeletion is the deleted entries of a [Folder] that are safe to restore together.
type FolderDeletion struct {
	Entries  []FolderEntry
	Latest   FolderEntry // was deleted last
	Together int         // entries that were deleted at the same time as Latest, including it

	// Fullest is the snapshot that most of the entries come from, and Mixed is set unless they all do.
	Fullest *snapshot.Snapshot
	Mixed   bool
}

// Deletion returns the deleted entries of f that wanted accepts, or nil if there are none. It passes over those that were
// saved during a ransomware alert, since they may be what the attack has left.
func (f *Folder) Deletion(wanted func(FolderEntry) bool) *FolderDeletion {
	var d FolderDeletion
	from := make(map[*snapshot.Snapshot]int)
	for _, e := range f.Entries {
		if e.Absent && !e.LeftOut && e.Backup.Alert == nil && wanted(e) {
			d.Entries = append(d.Entries, e)
			from[e.Backup]++
		}
	}
	if len(d.Entries) == 0 {
		return nil
	}

	// No backup has seen the newest deletions yet, so they have no time.
	now := time.Now()
	d.Latest = slices.MaxFunc(d.Entries, func(a, b FolderEntry) int {
		return cmp.Or(a.Deleted, now).Compare(cmp.Or(b.Deleted, now))
	})
	d.Fullest = d.Latest.Backup
	d.Mixed = len(from) > 1
	for _, e := range d.Entries {
		if e.Deleted.Equal(d.Latest.Deleted) {
			d.Together++
		}
		if from[e.Backup] > from[d.Fullest] {
			d.Fullest = e.Backup
		}
	}
	return &d
}

// StillDeleted returns how many of the visible files that were deleted at p are not back on this machine. Of a large
// deletion, it checks only a sample, and returns 0 if all of that is back. It does not look at network shares, which may
// hang.
func (h *History) StillDeleted(p Point) int {
	top := Top(p.Snapshot)
	if len(p.Sample) == 0 || !h.ofThisMachine() || config.OnShare(filepath.Join(top, p.Visible.Folder)) {
		return p.Visible.Deleted
	}

	back := 0
	for _, f := range p.Sample {
		info, err := os.Lstat(filepath.Join(top, f.Path))
		if err == nil && (info.Size() > 0 || f.Size == 0) {
			back++
		}
	}
	if back == len(p.Sample) {
		return 0
	}
	return p.Visible.Deleted - back
}
