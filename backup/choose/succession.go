package choose

import (
	"context"
	"errors"
	"slices"
	"time"

	"coffer/backup/report"
	"coffer/backup/snapshot"
)

// Unrestored returns a gap for each backup of a source that may have files which a new machine lacks, newest first.
// successor is a snapshot of that machine, and earlier holds the backups of its predecessors.
//
// A predecessor's last backup in a repository is reported unless a watermark in [snapshot.Succession] covers it. After a
// theft, nothing counts beyond the backup that the user has recovered.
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

		if watermarks.Covers(b.Snapshot) {
			watermarks = watermarks.Inherit(b.Snapshot)
			continue
		}
		gaps = append(gaps, unrestoredGap(b))

		// Whoever restores b also gets what it has from earlier backups. While it is offline, they are the next best, and so
		// are those in other repositories if it has not read everything.
		isUnread := func(u snapshot.Unread) bool { return u.Reason != snapshot.Omitted && u.Reason != snapshot.Interrupted }
		switch {
		case b.Offline != "":
		case slices.ContainsFunc(b.Unread, isUnread):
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

// checkUnrestored reports the backups that the machine which made p had not restored. Those of the sources around p count
// too, unless the predecessor had p as a source of its own.
func (c *chooser) checkUnrestored(ctx context.Context, p Selection) {
	own := p.Backup
	earlier := slices.DeleteFunc(slices.Clone(c.all), func(b Backup) bool {
		separate := b.Source != own.Source && b.ListsSource(own.Source)
		return b.MachineID == own.MachineID || !own.after(b) || separate
	})

	successor := *own.Snapshot
	successor.Succession = own.Succession.Merge(c.Watermarks)
	for _, source := range own.Sources {
		for _, g := range Unrestored(&successor, source, earlier) {
			switch {
			case !Within(g.Other.LocalPath(), own.LocalPath()):
			case Within(p.Path, g.Path):
				c.gaps = append(c.gaps, g)
			case Within(g.Path, p.Path) && mayDiffer(ctx, p, g.Other):
				// Suggest no more than the user has asked for.
				if !Within(c.Path, g.Path) {
					g.Path = p.Path
				}
				c.gaps = append(c.gaps, g)
			}
		}
	}
}

// mayDiffer reports whether the backup other, which another machine has made, may have something else at p.Path.
func mayDiffer(ctx context.Context, p Selection, other Backup) bool {
	theirs, err := selectIn(ctx, other, p.Path)
	if err != nil {
		return !errors.Is(err, snapshot.ErrNoPath) && !errors.Is(err, report.ErrNeverSaved)
	}
	a, b := theirs.Entry, p.Entry
	return a.Dir() || a.Type != b.Type || a.Size != b.Size || !EqualAfterRounding(a.ModTime, b.ModTime)
}
