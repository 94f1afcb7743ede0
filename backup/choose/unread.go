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
	"coffer/internal/subpath"
)

// checkUnread reports the paths in p that its backup did not read, as the snapshot lists them, and whether others
// changed while it ran.
func (c *chooser) checkUnread(ctx context.Context, p Selection) {
	if n := p.Backup.ChangedMeanwhile; n > 0 && p.Entry.Dir() {
		c.notes = append(c.notes, report.BusyBucketNote(p.Backup.Source, n))
	}
	if u, unread := p.Backup.UnreadAt(p.Name); unread {
		c.checkUnreadSelection(ctx, p, u)
	}
	for _, u := range p.Backup.Unread {
		if u.Path != p.Name && subpath.Within(p.Name, u.Path) && !p.Skips(u.Path, true) {
			c.checkUnreadPath(ctx, p.Backup, u)
		}
	}
}

// checkUnreadSelection reports the entry u, which covers all of p.
func (c *chooser) checkUnreadSelection(ctx context.Context, p Selection, u snapshot.Unread) {
	if u.Path == "/" && u.Reason == snapshot.Interrupted {
		c.checkInterrupted(ctx, p, u)
		return
	}

	// The flags of a single file say whether it is among the paths that u stands for.
	if !p.Entry.Dir() && u.Reason != snapshot.Omitted && (u.Partial || u.Missing) {
		if !p.Entry.Changed {
			return
		}
		u.Missing = false
	}
	u.Path = p.Name
	c.checkUnreadPath(ctx, p.Backup, u)
}

// checkInterrupted reports that p comes from an interrupted backup. That is only a note for a single file, because even a
// checkpoint contains only whole files.
func (c *chooser) checkInterrupted(ctx context.Context, p Selection, u snapshot.Unread) {
	changes := "the latest changes"
	if !u.Time.IsZero() {
		changes = "changes made since " + when(u.Time)
	}
	g := newGap(report.Unfinished, "This backup of %s was interrupted, so it may lack %s.", p.Backup.Source, changes)
	g.Time = u.Time

	switch {
	case c.unfinished(p.Backup):
		c.checkUnfinished(ctx, p)
	case p.Entry.Dir():
		c.gaps = append(c.gaps, g)
	case !c.onlyExplicit:
		c.notes = append(c.notes, g.Gap)
	}
}

// checkUnreadPath reports one path that the backup b did not read. That is a gap if b has nothing there, or if a later
// version is known to have existed, and otherwise a note.
func (c *chooser) checkUnreadPath(ctx context.Context, b Backup, u snapshot.Unread) {
	g := Gap{Gap: describeUnread(b, u), Path: filepath.Join(b.LocalDir, u.Path)}
	g.Paths = []string{g.Path}

	// Whoever names a snapshot wants its copy, however old. If it has none, they still need to know where one is.
	var later []PathCopy
	switch {
	case !c.onlyExplicit:
		later = NewerCopies(ctx, b, u, c.all)
	case u.Missing && u.Reason != snapshot.Omitted && c.Earlier != nil:
		later = NewerCopies(ctx, b, u, c.Earlier())
	}

	// A list that was too long stands for flagged entries. Other partial exceptions cannot say which files are missing.
	absent := u.Missing && (!u.Partial || (u.Reason != snapshot.NotMounted && u.Reason != snapshot.Interrupted))
	for _, r := range later {
		if r.Err != nil {
			c.gaps = append(c.gaps, Unreadable(r.Backup, r.Err))
			continue
		}

		found := g
		found.Other = r.Backup
		found.OnlyMissing = u.Missing || u.Partial || u.MaybeNewer || u.Order.IsZero() || !r.Exact
		found.Absent = absent
		has := "has a later one"
		if u.Missing && !u.Partial {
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
	case slices.ContainsFunc(later, func(r PathCopy) bool { return r.Err == nil }):
	case u.Missing && !isFlaggedUnreadable(ctx, b, u):
		c.gaps = append(c.gaps, g)
	case u.Reason == snapshot.NoRoom:
		// Only a changed file needs room, so the copy is known to be outdated.
		g.Kind = report.NeverSaved
		c.gaps = append(c.gaps, g)
	case !u.Missing:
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
	name := b.displayName(u.Path)
	why := "could not be read"
	switch u.Reason {
	case snapshot.NotMounted:
		why = "was on a disk that was not mounted"
	case snapshot.InUse:
		why = "was in use"
	case snapshot.NoRoom:
		why = "did not fit on the full target"
	case snapshot.Omitted:
		why = "leads to files that are stored elsewhere"
	case snapshot.Interrupted:
		why = "was not reached by the interrupted backup"
	}

	g := report.Gap{Kind: report.NeverSaved}
	switch {
	case u.Missing && u.Reason == snapshot.NotMounted:
		g.Kind = report.NotMounted
		g.Text = fmt.Sprintf("This backup is missing files in %s because their disk was not mounted.", name)
	case u.Missing && u.Partial:
		g.Text = fmt.Sprintf("This backup may be missing files in %s, part of which %s.", name, why)
	case u.Missing:
		g.Text = fmt.Sprintf("This backup is missing the contents of %s, which %s.", name, why)
	default:
		if u.Partial {
			name = "Part of " + name
		}
		g.Kind, g.Time = report.Outdated, u.Time
		g.Text = fmt.Sprintf("%s %s, so this backup has an earlier copy.", name, why)
		if !u.Time.IsZero() {
			from := when(u.Time)
			if u.Partial || u.MaybeNewer {
				from += " or later"
			}
			g.Text = fmt.Sprintf("%s %s, so this backup has its copy from %s.", name, why, from)
		}
	}
	return g
}

// displayName returns how a path inside b is shown to the user.
func (b Backup) displayName(name string) string {
	if b.SingleFile {
		return b.Source
	}
	return path.Join(b.Source, name)
}

func when(t time.Time) string { return human.When(t, time.Now()) }

// PathCopy is a snapshot's copy of a path that another backup did not read.
type PathCopy struct {
	Backup
	Time  time.Time // when the copy was read
	Exact bool      // otherwise, some of the copy has another date
	Err   error     // the copy could not be examined

	order time.Time
}

// copyIn returns when the copy of name in b was read. ok is false if b says that it has no copy.
func copyIn(b Backup, name string) (r PathCopy, ok bool) {
	u, _ := b.UnreadAt(name)
	olderInside := slices.ContainsFunc(b.Unread, func(inner snapshot.Unread) bool {
		return inner.Path != name && subpath.Within(name, inner.Path)
	})
	r = PathCopy{Backup: b, Time: u.Time, Exact: !u.Partial && !u.MaybeNewer && !olderInside, order: u.Order}
	if !u.Order.IsZero() {
		return r, !u.Missing || u.Partial
	}

	// An undated copy is assumed to be recent, which errs towards a warning.
	return PathCopy{Backup: b, Time: b.Time, order: b.Order()}, !u.Missing
}

// NewerCopies looks among one machine's backups for a later copy of the path u, which the backup own did not read. It
// returns the latest one that differs from own's. Copies on offline targets, and those that cannot be examined, precede it
// in the result instead of ending the search.
func NewerCopies(ctx context.Context, own Backup, u snapshot.Unread, backups []Backup) (later []PathCopy) {
	if u.Reason == snapshot.Omitted {
		return nil
	}
	since := u.Order
	if u.Missing && !u.Partial {
		since = time.Time{}
	}

	// A repository carries its best copy forward, so only the latest reading in each can matter.
	var best []PathCopy
	for _, b := range newestFirst(backups, time.Time{}) {
		r, ok := copyIn(b, u.Path)
		ownCopy := b.Repo == own.Repo && !u.Missing
		if !ok || b.Source != own.Source || b.Snapshot == own.Snapshot || ownCopy || !r.order.After(since) {
			continue
		}
		switch i := slices.IndexFunc(best, func(other PathCopy) bool { return other.Repo == b.Repo }); {
		case i < 0:
			best = append(best, r)
		case r.order.After(best[i].order):
			best[i] = r
		}
	}
	slices.SortStableFunc(best, func(a, b PathCopy) int {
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
