package choose

import (
	"context"
	"errors"
	"path/filepath"
	"slices"
	"time"

	"coffer/backup/report"
	"coffer/backup/snapshot"
)

// Unrestored returns a gap for each backup of a source that may have files which a new machine lacks, newest first.
// successor is a snapshot of that machine, and earlier holds the backups of its predecessors.
//
// A predecessor's last backup in a repository is reported if it is later than what [snapshot.Succession] says has been
// restored or declined. After a theft, nothing counts beyond the backup that the user has recovered.
func Unrestored(ctx context.Context, successor *snapshot.Snapshot, source string, earlier []Backup) (gaps []Gap) {
	type series struct {
		machineID string
		repo      Lookup
	}
	examined := make(map[series]bool)
	settled := successor.Succession

	for _, b := range newestFirst(earlier, time.Time{}) {
		if b.Source != source || !b.OnDisk() || examined[series{b.MachineID, b.Repo}] {
			continue
		}
		examined[series{b.MachineID, b.Repo}] = true
		if successor.ListsAsStolen(b.Snapshot) && successor.Succession.Has(b.Snapshot) {
			continue
		}

		names := settled.Unsettled(b.Snapshot)
		for _, name := range names {
			if name == "/" || mayHave(ctx, b, name) {
				gaps = append(gaps, unrestoredGap(b, name))
			}
		}

		// Whoever deals with b also deals with its own predecessors, except where it has read nothing. While it is offline,
		// they are the next best.
		switch {
		case !slices.Contains(names, "/"):
			settled = settled.Inherit(b.Snapshot)
		case b.Offline == "":
			settled = settled.With(b.Snapshot, "/")
		}
	}
	return gaps
}

func mayHave(ctx context.Context, b Backup, name string) bool {
	e, err := b.Repo.Stat(ctx, b.Snapshot, name)
	return !errors.Is(err, snapshot.ErrNoPath) && !e.Missing
}

func unrestoredGap(b Backup, name string) Gap {
	saved := b.Time
	if r, _ := copyIn(b, name); name != "/" {
		saved = r.Time
	}
	g := newGap(report.Unrestored, "Your previous computer has a backup of %s%s from %s that has not been restored.",
		b.displayName(name), b.offlineSuffix(), when(saved))
	g.Time = saved
	g.Path = filepath.Join(b.LocalPath(), name)
	if b.SingleFile {
		g.Path = b.LocalPath()
	}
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
	successor.Succession = own.Succession.Merge(c.Settled)
	for _, source := range own.Sources {
		for _, g := range Unrestored(ctx, &successor, source, earlier) {
			switch {
			case !Within(g.Other.LocalPath(), own.LocalPath()):
			case Within(p.Path, g.Path):
				c.gaps = append(c.gaps, g)
			case Within(g.Path, p.Path) && mayDiffer(ctx, p, g.Other):
				// Only a restore of the whole path settles it, so suggest that if the user has asked for as much.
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

// Supersedes reports whether s, which is all of a source, has everything that g offers. g must be a result of
// [Unrestored] for the machine that made s.
func (s Selection) Supersedes(ctx context.Context, g Gap) bool {
	name, _ := g.Other.SnapshotPath(g.Path)
	if g.Path != g.Other.LocalPath() {
		_, differs, err := compareAt(ctx, s.Backup, g.Other, name)
		return err == nil && !differs
	}
	files, err := new(chooser).countNewer(ctx, s, g.Other)
	return err == nil && files == 0
}
