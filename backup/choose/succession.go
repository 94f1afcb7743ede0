package choose

import (
	"context"
	"errors"
	"slices"
	"time"

	"coffer/backup/report"
	"coffer/backup/snapshot"
	"coffer/internal/subpath"
)

// Unrestored returns a gap for each predecessor's backup of source that may have files which a machine lacks, newest first.
// successor is a snapshot of that machine, and earlier holds the backups of its predecessors. [snapshot.Succession] explains
// the terms.
//
// Only a predecessor's last backup in each repository is examined, because it supersedes the earlier ones there. A stolen
// predecessor is not examined once it has a watermark, because an attacker may have made whatever is beyond that.
func Unrestored(successor *snapshot.Snapshot, source string, earlier []Backup) (gaps []Gap) {
	type series struct {
		machineID string
		repo      Lookup
	}
	examined := make(map[series]bool)
	watermarks := successor.Succession

	for _, b := range newestFirst(earlier, time.Time{}) {
		if b.Source != source || !b.OnDisk() || examined[series{b.MachineID, b.Repo}] {
			continue
		}
		examined[series{b.MachineID, b.Repo}] = true
		if successor.ListsAsStolen(b.Snapshot) && successor.Succession.Has(b.Snapshot) {
			continue
		}

		// With b, the machine has also received what b's machine had from its own predecessors, which come later in the loop.
		if watermarks.Covers(b.Snapshot) {
			watermarks = watermarks.Inherit(b.Snapshot)
			continue
		}
		gaps = append(gaps, unrestoredGap(b))

		// Restoring b will usually make older backups unnecessary, so treat them as covered from here on.
		isUnread := func(u snapshot.Unread) bool { return u.Reason != snapshot.Omitted && u.Reason != snapshot.Interrupted }
		switch {
		case b.Offline != "":
			// b cannot be restored now, so the older backups are still worth reporting.
		case slices.ContainsFunc(b.Unread, isUnread):
			// Where b could not read, an older backup of the same machine in another repository may have a newer copy.
			watermarks = watermarks.Inherit(b.Snapshot)
		default:
			watermarks = watermarks.With(b.Snapshot)
		}
	}
	return gaps
}

func unrestoredGap(b Backup) Gap {
	g := newGap(report.Unrestored, "Your previous computer has a backup of %s%s from %s that has not been restored.",
		b.Source, b.offlineSuffix(), when(b.Time))
	g.Time = b.Time
	g.Path = b.LocalPath()
	g.Paths = []string{g.Path}
	g.Other = b
	g.OnlyMissing = true
	return g
}

// checkUnrestored adds a gap for each backup that was unrestored on the machine which made the selected snapshot, and may have
// other files at the selected path. A predecessor's backup of an enclosing source counts too, unless that predecessor also
// backed up the selected source separately.
func (c *chooser) checkUnrestored(ctx context.Context, sel Selection) {
	own := sel.Backup
	earlier := slices.DeleteFunc(slices.Clone(c.all), func(b Backup) bool {
		separate := b.Source != own.Source && b.ListsSource(own.Source)
		return b.MachineID == own.MachineID || !own.after(b) || separate
	})

	// The restoring machine may have dismissed more since it made the snapshot.
	successor := *own.Snapshot
	successor.Succession = own.Succession.Merge(c.Watermarks)
	for _, source := range own.Sources {
		for _, g := range Unrestored(&successor, source, earlier) {
			switch {
			case !subpath.Contains(g.Other.LocalPath(), own.LocalPath()):
			case subpath.Contains(sel.Path, g.Path):
				c.gaps = append(c.gaps, g)
			case subpath.Contains(g.Path, sel.Path) && mayDiffer(ctx, sel, g.Other):
				// Suggest no more than the user has asked for.
				if !subpath.Contains(c.Path, g.Path) {
					g.Path = sel.Path
				}
				c.gaps = append(c.gaps, g)
			}
		}
	}
}

// mayDiffer reports whether the backup other, which another machine has made, may have something else at sel.Path.
func mayDiffer(ctx context.Context, sel Selection, other Backup) bool {
	theirs, err := selectIn(ctx, other, sel.Path)
	if err != nil {
		return !errors.Is(err, snapshot.ErrNoPath) && !errors.Is(err, report.ErrNeverSaved)
	}
	a, b := theirs.Entry, sel.Entry
	return a.Dir() || a.Type != b.Type || a.Size != b.Size || !EqualAfterRounding(a.ModTime, b.ModTime)
}
