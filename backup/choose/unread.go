package choose

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path"
	"path/filepath"
	"slices"
	"time"

	"coffer/backup/report"
	"coffer/backup/snapshot"
	"coffer/internal/human"
)

// noteUnread reports the paths in p that its backup did not read, as the snapshot lists them.
func (c *chooser) noteUnread(ctx context.Context, p Part) {
	if u, unread := p.Backup.UnreadAt(p.Name); unread {
		c.noteUnreadPart(ctx, p, u)
	}
	for _, u := range p.Backup.Unread {
		if u.Path != p.Name && snapshot.Within(p.Name, u.Path) && !p.Skips(u.Path, true) {
			c.noteUnreadPath(ctx, p.Backup, u)
		}
	}
}

// noteUnreadPart reports the entry u, which covers all of p.
func (c *chooser) noteUnreadPart(ctx context.Context, p Part, u snapshot.Unread) {
	if u.Path == "/" && u.Reason == snapshot.Interrupted {
		c.noteCheckpoint(ctx, p, u)
		return
	}

	// The flags of a single file say whether it is among the paths that u stands for.
	if !p.Entry.Dir() && u.Reason != snapshot.LeftOut && (u.Partly || u.Missing) {
		if !p.Entry.Changed {
			return
		}
		u.Missing = false
	}
	u.Path = p.Name
	c.noteUnreadPath(ctx, p.Backup, u)
}

// noteCheckpoint reports that p comes from an interrupted backup. That is only a note for a single file, because even a
// checkpoint contains only whole files.
func (c *chooser) noteCheckpoint(ctx context.Context, p Part, u snapshot.Unread) {
	changes := "the latest changes"
	if !u.Time.IsZero() {
		changes = "changes made since " + when(u.Time)
	}
	g := newGap(report.Unfinished, "This backup of %s was interrupted, so it may lack %s.", p.Backup.Source, changes)
	g.Time = u.Time

	switch {
	case c.unfinished(p.Backup):
		c.noteUnfinished(ctx, p)
	case p.Entry.Dir():
		c.gaps = append(c.gaps, g)
	case !c.onlyNamed:
		c.notes = append(c.notes, g.Gap)
	}
}

// noteUnreadPath reports one path that the backup b did not read. That is a gap if b has nothing there, or if a later
// version is known to have existed, and otherwise a note.
func (c *chooser) noteUnreadPath(ctx context.Context, b Backup, u snapshot.Unread) {
	g := Gap{Gap: describeUnread(b, u), Path: filepath.Join(b.Top, u.Path)}
	g.Paths = []string{g.Path}

	var later []Reading
	if !c.onlyNamed {
		later = LaterReadings(ctx, b, u, c.all)
	}
	for _, r := range later {
		if r.Err != nil {
			c.gaps = append(c.gaps, Unreadable(r.Backup, r.Err))
			continue
		}

		found := g
		found.Other = r.Backup
		found.OnlyMissing = u.Missing || u.Partly || u.OrLater || u.Order.IsZero() || !r.Exact
		has := "has a later one"
		if u.Missing && !u.Partly {
			has = "has a copy"
		} else if found.OnlyMissing {
			has = "may have a later copy"
		}
		found.Text += fmt.Sprintf(" Another backup%s %s, from %s.", r.offlineSuffix(), has, when(r.Time))
		if found.Kind != report.NotMounted {
			found.Kind = report.Newer
		}
		c.gaps = append(c.gaps, found)
	}

	switch {
	case slices.ContainsFunc(later, func(r Reading) bool { return r.Err == nil }):
	case u.Missing && !isFlaggedUnreadable(ctx, b, u):
		c.gaps = append(c.gaps, g)
	case u.Reason == snapshot.NoRoom:
		// Only a changed file needs room, so the copy is known to be outdated.
		g.Kind = report.NeverSaved
		c.gaps = append(c.gaps, g)
	case !u.Missing && !b.Inferred:
		c.notes = append(c.notes, g.Gap)
	}
}

// isFlaggedUnreadable reports whether the entry at u.Path says all that u does, in which case the restore reports it.
func isFlaggedUnreadable(ctx context.Context, b Backup, u snapshot.Unread) bool {
	e, err := b.Repo.Stat(ctx, b.Snapshot, u.Path)
	return err == nil && e.Missing && u.Reason == snapshot.Unreadable
}

// describeUnread returns the kind, text and time of the report on u.
func describeUnread(b Backup, u snapshot.Unread) report.Gap {
	name := b.nameOf(u.Path)
	why := "could not be read"
	switch u.Reason {
	case snapshot.NotMounted:
		why = "was on a disk that was not mounted"
	case snapshot.InUse:
		why = "was in use"
	case snapshot.NoRoom:
		why = "did not fit on the full target"
	case snapshot.LeftOut:
		why = "leads to files that are stored elsewhere"
	case snapshot.Interrupted:
		why = "was not reached by the interrupted backup"
	}

	g := report.Gap{Kind: report.NeverSaved}
	switch {
	case u.Missing && u.Reason == snapshot.NotMounted:
		g.Kind = report.NotMounted
		g.Text = fmt.Sprintf("This backup is missing files in %s because their disk was not mounted.", name)
	case u.Missing && u.Partly:
		g.Text = fmt.Sprintf("This backup may be missing files in %s, part of which %s.", name, why)
	case u.Missing:
		g.Text = fmt.Sprintf("This backup is missing the contents of %s, which %s.", name, why)
	default:
		if u.Partly {
			name = "Part of " + name
		}
		g.Kind, g.Time = report.Outdated, u.Time
		g.Text = fmt.Sprintf("%s %s, so this backup has an earlier copy.", name, why)
		if !u.Time.IsZero() {
			from := when(u.Time)
			if u.Partly || u.OrLater {
				from += " or later"
			}
			g.Text = fmt.Sprintf("%s %s, so this backup has its copy from %s.", name, why, from)
		}
	}
	return g
}

// nameOf returns how a path inside b is shown to the user.
func (b Backup) nameOf(name string) string {
	if b.Single {
		return b.Source
	}
	return path.Join(b.Source, name)
}

func when(t time.Time) string { return human.When(t, time.Now()) }

// Reading is a snapshot's copy of a path that another backup did not read.
type Reading struct {
	Backup
	Time  time.Time // when the copy was read
	Exact bool      // otherwise, some of the copy has another date
	Err   error     // the copy could not be examined

	order time.Time
}

// readingIn returns when the copy of name in b was read. ok is false if b says that it has no copy.
func readingIn(b Backup, name string) (r Reading, ok bool) {
	u, _ := b.UnreadAt(name)
	olderInside := slices.ContainsFunc(b.Unread, func(inner snapshot.Unread) bool {
		return inner.Path != name && snapshot.Within(name, inner.Path)
	})
	r = Reading{Backup: b, Time: u.Time, Exact: !u.Partly && !u.OrLater && !olderInside, order: u.Order}
	if !u.Order.IsZero() {
		return r, !u.Missing || u.Partly
	}

	// An undated copy is assumed to be recent, which errs towards a warning.
	return Reading{Backup: b, Time: b.Time, order: b.Order()}, !u.Missing || (u.Partly && b.Inferred)
}

// LaterReadings looks among one machine's backups for a later copy of the path u, which the backup own did not read. It
// returns the latest one that differs from own's. Copies on offline targets, and those that cannot be examined, precede it
// in the result instead of ending the search.
func LaterReadings(ctx context.Context, own Backup, u snapshot.Unread, backups []Backup) (later []Reading) {
	if u.Reason == snapshot.LeftOut {
		return nil
	}
	since := u.Order
	if u.Missing && !u.Partly {
		since = time.Time{}
	}

	// A repository carries its best copy forward, so only the latest reading in each can matter.
	var best []Reading
	for _, b := range newestFirst(backups, time.Time{}) {
		r, ok := readingIn(b, u.Path)
		ownCopy := b.Repo == own.Repo && (!u.Missing || (own.Inferred && u.Partly))
		if !ok || b.Source != own.Source || b.Snapshot == own.Snapshot || ownCopy || !r.order.After(since) {
			continue
		}
		switch i := slices.IndexFunc(best, func(other Reading) bool { return other.Repo == b.Repo }); {
		case i < 0:
			best = append(best, r)
		case r.order.After(best[i].order):
			best[i] = r
		}
	}
	slices.SortStableFunc(best, func(a, b Reading) int {
		return cmp.Or(b.order.Compare(a.order), cmp.Compare(a.Offline, b.Offline))
	})

	for _, r := range best {
		has, differs, err := compareAt(ctx, own, r.Backup, u.Path)
		r.Err = err
		switch {
		case err == nil && !has:
		case err == nil && !differs:
			return later
		case err == nil && r.Offline == "":
			return append(later, r)
		default:
			later = append(later, r)
		}
	}
	return later
}

// compareAt reports whether other has anything at name, and whether that differs from what own has. Content under different
// keys always differs.
func compareAt(ctx context.Context, own, other Backup, name string) (has, differs bool, err error) {
	theirs, err := other.Repo.Stat(ctx, other.Snapshot, name)
	if errors.Is(err, snapshot.ErrNoPath) || theirs.Missing || (theirs.Dir() && theirs.Count == 0) {
		return false, false, nil
	}
	if err != nil {
		return false, false, err
	}

	// Whatever own lacks or cannot show counts as different.
	ours, err := own.Repo.Stat(ctx, own.Snapshot, name)
	same := err == nil && !ours.Missing && ours.Target == theirs.Target && slices.Equal(ours.Content, theirs.Content)
	return true, !same, nil
}
