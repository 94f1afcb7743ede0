package catalog

import (
	"cmp"
	"context"
	"errors"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"coffer/backup/report"
	"coffer/backup/snapshot"
	"coffer/internal/config"
)

// ChangeSet describes one backup, and the files that differ from the previous one.
type ChangeSet struct {
	Time     time.Time `json:"time"`
	Since    time.Time `json:"since,omitzero"` // time of the previous backup
	Folder   string    `json:"folder"`
	Name     string    `json:"name,omitempty"` // a name from the user; such a backup is always kept
	ID       string    `json:"id"`
	Files    int64     `json:"files"`
	Bytes    int64     `json:"bytes"`
	Uploaded int64     `json:"sent"` // bytes that this backup added to the target
	Added    []string  `json:"added"`
	Changed  []string  `json:"changed"`
	Deleted  []string  `json:"deleted"`
	Moved    []string  `json:"moved"`    // their old paths; the new ones are among the added
	Excluded []string  `json:"excluded"` // the previous backup has them, but the settings of this one exclude them

	// Only [Listing.Changes] sets these fields.
	StillDeleted []string `json:"-"` // deleted paths that no later backup contains; a folder stands for its content
	PreviousID   string   `json:"-"` // ID of the previous backup
}

// add records the change x in c's list of added, deleted, moved, excluded or changed files. name is the path to display.
func (c *ChangeSet) add(name string, x snapshot.Change) {
	isDir := x.New != nil && x.New.Dir()
	wasDir := x.Old != nil && x.Old.Dir()
	// A directory is listed only if it has replaced a file, or a file has replaced it.
	if x.Kind != "type" && (isDir || wasDir) {
		return
	}
	if emptied := x.Kind == "content" && x.Old.Size > 0 && x.New.Size == 0; emptied {
		x.Kind = "removed"
	}
	switch x.Kind {
	case "added":
		c.Added = append(c.Added, name)
	case "removed":
		c.Deleted = append(c.Deleted, name)
	case kindMoved:
		c.Moved = append(c.Moved, name)
	case kindExcluded:
		c.Excluded = append(c.Excluded, name)
	case "content", "type":
		c.Changed = append(c.Changed, name)
	}
}

// Changes lists the snapshots that changed anything below a local path, newest first. It omits snapshots made after
// the given time, unless that time is zero. In a folder's first snapshot, every file counts as added. For an offline
// target, the list ends at the first snapshot that is not cached.
func (l *Listing) Changes(ctx context.Context, path string, until time.Time) (all []ChangeSet, err error) {
	addedLater := make(map[string]bool) // paths that a later backup adds
	existed := snapshot.AsOf(l.Snapshots, until)
	for i, s := range l.newestFirst(ctx, path) {
		inside, ok := pathIn(s, path)
		if !ok || !existed(s) {
			continue
		}

		c := Summarize(s)
		before := l.previous(i)
		top := LocalDir(s)
		hasOtherKey := func(b *snapshot.Snapshot) bool { return b.Source == s.Source && l.repoOf[b] != l.repoOf[s] }
		if before == nil && slices.ContainsFunc(l.Snapshots[:i], hasOtherKey) {
			continue // the first backup with a new key repeats the files
		}

		err := l.diff(ctx, before, s, inside, func(x snapshot.Change) error {
			// A removed path is gone unless a later backup adds it again. Of a removed folder, only the top is listed.
			whole := filepath.Join(top, x.Path)
			n := len(c.StillDeleted)
			insideGone := n > 0 && strings.HasPrefix(whole, c.StillDeleted[n-1]+string(filepath.Separator))
			if x.Old == nil {
				addedLater[whole] = true
			} else if x.Kind == "removed" && !addedLater[whole] && !insideGone {
				c.StillDeleted = append(c.StillDeleted, whole)
				c.Since = before.Time
				c.PreviousID = before.ID
			}

			name, err := filepath.Rel(path, whole)
			if name == "." {
				name = filepath.Base(path)
			}
			c.add(name, x)
			return err
		})
		if l.isCacheMiss(err) {
			break
		}
		if err != nil {
			return all, err
		}

		if len(c.Added)+len(c.Changed)+len(c.Deleted)+len(c.Moved)+len(c.Excluded) > 0 {
			all = append(all, c)
		}
	}
	return all, nil
}

// Summary describes every snapshot, newest first. If a directory in one of them is unreadable, the result is
// incomplete and l.Err is set.
func (l *Listing) Summary(ctx context.Context) ([]ChangeSet, error) {
	all := make([]ChangeSet, len(l.Snapshots))
	g, ctx := errgroup.WithContext(ctx)
	g.SetLimit(runtime.GOMAXPROCS(0))
	// Damage in one backup must not stop the others, so it is collected apart from the errors.
	damage := make([]error, len(all))
	for i := range l.newestFirst(ctx, "") {
		g.Go(func() (err error) {
			all[len(all)-1-i], err = l.changeSet(ctx, i, func(path string) string {
				return strings.TrimPrefix(path, "/")
			})
			if report.IsLost(err) || errors.Is(err, report.ErrVersion) {
				damage[i] = err
				err = nil
			}
			return err
		})
	}
	err := g.Wait()
	l.Err = cmp.Or(l.Err, cmp.Or(damage...))
	return all, err
}

// ChangesAt describes the changes in the snapshot of folder that is dated at the given time or soonest after, on any target.
// Changed files are listed by their local paths. It returns [ErrNotBackedUp] if there is no such snapshot.
func (cat *Catalog) ChangesAt(ctx context.Context, folder string, at time.Time) (ChangeSet, error) {
	var in *Listing
	found := 0
	for _, one := range cat.listings {
		for i, s := range one.Snapshots {
			if s.Source == folder && !s.Time.Before(at) && (in == nil || s.Time.Before(in.Snapshots[found].Time)) {
				in = one
				found = i
			}
		}
	}
	if in == nil {
		return ChangeSet{}, ErrNotBackedUp
	}
	top := LocalDir(in.Snapshots[found])
	return in.changeSet(ctx, found, func(path string) string { return config.FolderName(filepath.Join(top, path)) })
}

// changeSet describes the ith snapshot in l: its statistics, and the files that changed since the previous snapshot. It
// lists no files for a folder's first snapshot. The callback converts each path for display.
func (l *Listing) changeSet(ctx context.Context, i int, name func(string) string) (ChangeSet, error) {
	s := l.Snapshots[i]
	before := l.previous(i)
	c := Summarize(s)
	if before == nil {
		return c, nil
	}
	c.Since = before.Time
	err := l.diff(ctx, before, s, "/", func(x snapshot.Change) error {
		c.add(name(x.Path), x)
		return nil
	})
	return c, err
}

// previous returns the latest snapshot before l.Snapshots[i] that has the same source and repository (see
// [Listing.comparable]), or nil if there is none.
func (l *Listing) previous(i int) *snapshot.Snapshot {
	for _, b := range slices.Backward(l.Snapshots[:i]) {
		if l.comparable(b, l.Snapshots[i]) {
			return b
		}
	}
	return nil
}

// comparable reports whether it makes sense to diff snapshots a and b. They must have the same source and repository,
// and the source must not have changed between a folder and a file.
func (l *Listing) comparable(a, b *snapshot.Snapshot) bool {
	return a.Source == b.Source && a.File() == b.File() && l.repoOf[a] == l.repoOf[b]
}

// Summarize returns the statistics of a snapshot, without the lists of changed files.
func Summarize(s *snapshot.Snapshot) ChangeSet {
	return ChangeSet{Time: s.Time, Folder: s.Source, Name: strings.Join(s.Tags, ", "), ID: s.ID, Files: s.Stats.Files,
		Bytes: s.Stats.Bytes, Uploaded: s.Stats.Uploaded}
}
