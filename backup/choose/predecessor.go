package choose

import (
	"context"
	"maps"
	"slices"
	"time"

	"coffer/backup/report"
	"coffer/internal/human"
)

// A new machine can lack files of the machine that it replaced, its predecessor: it may have restored an old disk while
// a newer one was offline, or it may not have restored any files yet. Its own snapshots then hide the better ones.
// One rule catches this:
//
//	A predecessor's last complete snapshot at a target is reported if it is later than the one that its successor
//	restored or declined ([snapshot.Snapshot.Seen]), and has other files in the requested path.

// notePredecessors records warnings about files that an earlier machine backed up but that were never restored to its
// replacement. It also checks the sources that enclose p, because the earlier machine may have saved p's files only as
// part of those.
func (c *chooser) notePredecessors(ctx context.Context, p Part) {
	if !p.Backup.OnDisk() {
		return
	}

	c.notePredecessorsOf(ctx, p, p.Backup.Source, p.Backup)
	for _, outer := range c.present {
		// A source that is no longer configured gets no further snapshot that could record a restore.
		encloses := outer.Source != p.Backup.Source && Within(outer.Covers(), p.Backup.Covers())
		if !encloses || !p.Backup.Lists(outer.Source) {
			continue
		}

		current := outer
		if outer.History != p.Backup.History && p.Backup.after(outer) {
			current = p.Backup // the new machine has not backed up the outer source yet
		}
		c.notePredecessorsOf(ctx, p, outer.Source, current)
	}
}

// notePredecessorsOf looks for unrestored files of p in the snapshots of one source. It starts at the machine that
// made the current snapshot and works back through each machine's predecessor.
func (c *chooser) notePredecessorsOf(ctx context.Context, p Part, source string, current Backup) {
	earlier := slices.DeleteFunc(slices.Clone(c.all), func(b Backup) bool {
		return b.Source != source || b.Incomplete || !current.after(b)
	})
	nextSeen := current.Seen
	for successor := current; !successor.DeclinesPredecessors(); {
		earlier = slices.DeleteFunc(earlier, func(b Backup) bool { return b.History == successor.History })
		if len(earlier) == 0 {
			return
		}

		last := earlier[0]
		snapshots := madeBy(earlier, last.History)
		seen := nextSeen
		successor = last

		// If a machine's snapshots are neither restored nor within reach, its predecessor's are the next best.
		online := slices.ContainsFunc(snapshots, func(b Backup) bool { return b.Offline == "" })
		if online || last.Seen.Before(seen) {
			nextSeen = last.Seen
		}
		if c.savedSeparately(p.Backup.Source, last) {
			continue
		}
		c.noteUnrestored(ctx, p, snapshots, seen)

		// The successor may have restored the entries that last carried over, and saved them as its own.
		if last.Offline == "" {
			c.noteCarriedOver(ctx, p, last, newestElsewhere(madeBy(c.all, last.History), last))
		}
	}
}

// savedSeparately reports whether the machine that made the snapshot outer also had the given source configured, and
// completed a separate snapshot of it.
func (c *chooser) savedSeparately(source string, outer Backup) bool {
	complete := func(b Backup) bool { return b.Source == source && b.History == outer.History && !b.Incomplete }
	return outer.Source != source && outer.Lists(source) && slices.ContainsFunc(c.all, complete)
}

func madeBy(all []Backup, history string) []Backup {
	return slices.DeleteFunc(slices.Clone(all), func(b Backup) bool { return b.History != history })
}

// noteUnrestored warns about files under p.Path that were backed up on the user's previous machine but never restored
// on the new one.
//
// The slice holds the previous machine's complete snapshots, newest first. Those up to the given time are ignored,
// because the user has already restored or declined them. Of the rest, the newest is checked. If it is offline or
// unreadable, other repositories are tried too.
func (c *chooser) noteUnrestored(ctx context.Context, p Part, snapshots []Backup, seen time.Time) {
	// Files that the successor once restored do not count, because the user may have changed or deleted them since.
	known := []Backup{p.Backup}
	if i := slices.IndexFunc(snapshots, func(b Backup) bool { return b.Order().Equal(seen) }); i >= 0 {
		known = append(known, snapshots[i])
	}

	tried := make(map[Lookup]bool)
	for _, b := range snapshots {
		sameTree := func(k Backup) bool { return k.Root.Subtree == b.Root.Subtree }
		if !b.Order().After(seen) || slices.ContainsFunc(known, sameTree) {
			return
		}
		if tried[b.Repo] {
			continue
		}
		tried[b.Repo] = true

		files, err := c.countOnlyIn(ctx, p, b, known)
		if err != nil {
			c.gaps = append(c.gaps, Unreadable(b, err))
			continue
		}
		if files == 0 {
			return
		}

		what := human.Count(files, "file")
		if b.Source != p.Backup.Source {
			what += " in " + p.Backup.Source
		}
		g := newGap(report.Newer, "A backup of your previous machine%s has %s that you have not restored.",
			b.offlineSuffix(), what)
		g.Path = p.Path
		if Within(c.Path, b.Covers()) {
			g.Path = b.Covers() // only a restore of the whole source ends the warning
		}
		g.Other = b
		c.gaps = append(c.gaps, g)
		if b.Offline == "" {
			return
		}
	}
}

// countOnlyIn counts the file versions under p.Path that exist in b but in none of the other snapshots. A version
// counts even if a newer one exists, because the newer one may just be a default file from a fresh installation.
func (c *chooser) countOnlyIn(ctx context.Context, p Part, b Backup, known []Backup) (int, error) {
	theirs, err := readState(ctx, b, p.Path)
	if err != nil {
		return 0, err
	}
	maps.DeleteFunc(theirs.files, func(path string, v version) bool { return !c.expectsFile(p, path, v.size) })

	for _, k := range known {
		// Whatever cannot be read counts as missing, which errs towards a report.
		ours, _ := readState(ctx, k, p.Path)
		maps.DeleteFunc(theirs.files, func(path string, v version) bool {
			own, has := ours.files[path]
			return has && own.size == v.size && IsCopiedTime(v.modified, own.modified)
		})
	}
	return len(theirs.files), nil
}
