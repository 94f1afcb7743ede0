package choose

import (
	"context"
	"errors"
	"maps"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"coffer/backup/report"
	"coffer/backup/snapshot"
	"coffer/internal/human"
)

// A backup can have newer files than a later one in two cases. A new machine may have restored an old disk, while the
// disk with the last backup was in a drawer. And if a backup cannot read a path, it copies the entries from the
// previous backup in its own repository, which may be old.

// noteUnseen adds a gap if an earlier machine made a backup that the next machine has never compared with its files. It
// examines the last complete backup of each earlier machine, and the checkpoints after it.
func (c *chooser) noteUnseen(ctx context.Context, p Part) {
	if !p.Backup.OnDisk() {
		return
	}

	// The loop goes back in time. nextMachine is the history of the machine after b. comparedUntil is the order of the
	// last backup that this machine has compared with its files.
	nextMachine := p.Backup.History
	comparedUntil := p.Backup.Seen
	for _, b := range c.all {
		if b.Source != p.Backup.Source || !p.Backup.after(b) {
			continue
		}
		if b.History == nextMachine {
			comparedUntil = laterTime(comparedUntil, b.Seen)
			continue
		}

		// Another target may have a backup with the same files.
		isSeen := func(o Backup) bool { return !o.Order().After(comparedUntil) && o.Root.Subtree == b.Root.Subtree }
		if !slices.ContainsFunc(c.all, isSeen) && !c.isComparedCheckpoint(b) {
			const knownLater = true
			c.noteAhead(ctx, p, b, p.Path, knownLater, nil)
		}
		if !b.Incomplete {
			c.noteInheritedStale(ctx, p, b)
			nextMachine = b.History
			comparedUntil = b.Seen
		}
	}
}

// isComparedCheckpoint reports whether b is a checkpoint that a later machine has compared with its files. A machine
// does this in its first complete backup to the repository of b.
func (c *chooser) isComparedCheckpoint(b Backup) bool {
	hasCompared := func(o Backup) bool {
		isLaterMachine := o.History != b.History && o.after(b)
		return o.Repo == b.Repo && o.Source == b.Source && isLaterMachine && !o.Incomplete && o.Origin == ""
	}
	return b.Incomplete && slices.ContainsFunc(c.all, hasCompared)
}

// noteStale adds a gap if the backup of p could not read a path, and another repository has a later state of it.
func (c *chooser) noteStale(ctx context.Context, p Part) {
	others := newestElsewhere(c.all, p.Backup)
	if !p.Backup.Partial || len(others) == 0 {
		return
	}

	paths, err := stalePaths(ctx, p)
	if err != nil {
		c.gaps = append(c.gaps, Unreadable(p.Backup, err))
		return
	}
	for _, path := range paths {
		for _, b := range others {
			const knownLater = false
			before := sync.OnceValue(func() map[string]version { return c.versionsBefore(ctx, b, p.Backup, path) })
			c.noteAhead(ctx, p, b, path, knownLater, before)
		}
	}
}

// versionsBefore returns the files in path that the repository of own had when b began. It returns nil unless b has
// read path, and that repository has not read it since. If one of these backups cannot be read, nobody knows which
// version is later. Then it adds a gap, and returns nil.
func (c *chooser) versionsBefore(ctx context.Context, b, own Backup, path string) map[string]version {
	if b.Incomplete || b.History != own.History {
		return nil
	}
	stale, err := staleIn(ctx, b, path)
	if err != nil {
		c.gaps = append(c.gaps, Unreadable(b, err))
		return nil
	}
	if len(stale) > 0 {
		return nil
	}

	for _, o := range c.all {
		if o.Repo != own.Repo || o.Source != own.Source || o.after(own) {
			continue
		}

		// Backups to two targets may overlap. Then o may have read a file later than b, although it began first.
		if ended := o.Order().Add(o.End.Sub(o.Time)); b.after(o) && !ended.After(b.Order()) {
			state, err := readState(ctx, o, path)
			if err != nil {
				c.gaps = append(c.gaps, Unreadable(o, err))
				return nil
			}
			return state.files
		}

		stale, err := staleIn(ctx, o, path)
		if err != nil {
			c.gaps = append(c.gaps, Unreadable(o, err))
			return nil
		}
		if !slices.Contains(stale, path) {
			return nil
		}
	}
	return nil
}

// staleIn is [stalePaths] for a path in b. It returns no paths if b lacks path, or has never saved it.
func staleIn(ctx context.Context, b Backup, path string) ([]string, error) {
	p, err := partIn(ctx, b, path)
	if errors.Is(err, snapshot.ErrNoPath) || errors.Is(err, report.ErrNeverSaved) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	return stalePaths(ctx, p)
}

// noteInheritedStale is like noteStale, for the last backup of an earlier machine. The next machine may have restored
// the old entries of last, and saved them as its own files.
func (c *chooser) noteInheritedStale(ctx context.Context, p Part, last Backup) {
	ofSameMachine := slices.DeleteFunc(slices.Clone(c.all), func(b Backup) bool { return b.History != last.History })
	others := newestElsewhere(ofSameMachine, last)
	if !last.Partial || last.Offline != "" || len(others) == 0 {
		return
	}

	paths, err := staleIn(ctx, last, p.Path)
	if err != nil {
		c.gaps = append(c.gaps, Unreadable(last, err))
		return
	}

	// If p lacks the path, the user may have deleted it. That is a gap only if some of its files never arrived here.
	for _, path := range paths {
		_, err := partIn(ctx, p.Backup, path)
		deletedSince := errors.Is(err, snapshot.ErrNoPath)
		for _, b := range others {
			missed := c.neverArrived(ctx, b, last, path)
			if missed || !deletedSince {
				c.noteAhead(ctx, p, b, path, missed, nil)
			}
		}
	}
}

// neverArrived reports whether a file in path was left behind when the user moved to a new machine. The backup last is
// the final one of the old machine, and could not read path. The old machine has also made b, in another repository. A
// file was left behind if b has it, but neither last nor any later backup does.
//
// If b is damaged, it may have such a file. If it is offline and not in the cache, noteUnseen decides about its gap.
func (c *chooser) neverArrived(ctx context.Context, b, last Backup, path string) bool {
	missed, err := readState(ctx, b, path)
	if err != nil {
		return b.Offline == ""
	}

	// Each other backup counts as empty if it cannot be read, which is the safe side.
	kept, _ := readState(ctx, last, path)

	// Unless b shows a later state than last, only the files that last could never read are missed.
	if !missed.changed.After(kept.changed) {
		maps.DeleteFunc(missed.files, func(name string, _ version) bool { return !kept.neverSaved(name) })
	}

	// Strike out the files that last or a later backup has.
	for _, next := range c.usable {
		if len(missed.files) == 0 || last.after(next) {
			break
		}
		has, _ := readState(ctx, next, path)
		for name := range has.files {
			delete(missed.files, name)
		}
	}
	return len(missed.files) > 0
}

// newestElsewhere returns the newest backup of the source of own in each other repository. all is sorted, newest first.
func newestElsewhere(all []Backup, own Backup) (others []Backup) {
	for _, b := range all {
		listed := slices.ContainsFunc(others, func(o Backup) bool { return o.Repo == b.Repo })
		if b.Source == own.Source && b.Repo != own.Repo && !listed {
			others = append(others, b)
		}
	}
	return others
}

// stalePaths returns the outermost paths in p that its backup could not read properly. Their entries come from an
// earlier backup, have no content, or changed while they were read.
func stalePaths(ctx context.Context, p Part) (paths []string, err error) {
	// If the path itself or a directory above it is stale, all of p is old.
	for dir := p.Path; Within(p.Backup.Covers(), dir); dir = filepath.Dir(dir) {
		above, err := partIn(ctx, p.Backup, dir)
		if err != nil {
			return nil, err
		}
		if above.Entry.Changed {
			return []string{p.Path}, nil
		}
		if dir == p.Backup.Covers() {
			break
		}
	}

	// Walk visits a directory before its entries, so only the last path in the list can contain the next one.
	err = p.Backup.Repo.Walk(ctx, p.Backup.Snapshot, p.Name, func(name string, e snapshot.Entry) error {
		path := filepath.Join(p.Backup.Top, name)
		inLast := len(paths) > 0 && Within(paths[len(paths)-1], path)
		if (e.Changed || e.Missing) && !inLast {
			paths = append(paths, path)
		}
		return nil
	})
	return paths, err
}

// noteAhead adds a gap if b has files in path that p lacks, or has in an older version.
//
// The user may have deleted a file that only b has. So such a file counts only if p could not read it, or if b shows a
// later state of path: either the caller knows this (knownLater), or b has the most recent change.
//
// A later version may have an earlier time, for example because the clock was set back. So a different version in b
// also counts if p still has the version from before b. The function before returns the result of
// [chooser.versionsBefore], and may be nil. It reads many backups, so it is called only for a file that differs.
func (c *chooser) noteAhead(
	ctx context.Context, p Part, b Backup, path string, knownLater bool, before func() map[string]version,
) {
	theirs, err := readState(ctx, b, path)
	if err != nil {
		c.gaps = append(c.gaps, Unreadable(b, err))
		return
	}
	ours, err := readState(ctx, p.Backup, path)
	if err != nil {
		c.gaps = append(c.gaps, Unreadable(p.Backup, err))
		return
	}

	isLater := knownLater || theirs.changed.After(ours.changed)
	files := 0
	for path, version := range theirs.files {
		own, has := ours.files[path]
		newer := has && version.modified.Sub(own.modified) > coarseTime
		differs := has && !own.resembles(version)
		if differs && !newer && before != nil && c.expectsFile(p, path, version.size) {
			old, had := before()[path]
			newer = had && own.resembles(old)
		}

		missing := !has && (isLater || ours.neverSaved(path))
		if (newer || missing) && c.expectsFile(p, path, version.size) {
			files++
		}
	}
	if files == 0 {
		return
	}

	g := newGap(Newer, "Another backup%s has newer versions of %s.", b.offlineSuffix(), human.Count(files, "file"))
	g.Path = path
	g.Other = b
	c.gaps = append(c.gaps, g)
}

// resembles reports whether two versions have the same size and time.
func (v version) resembles(other version) bool {
	return v.size == other.size && v.modified.Sub(other.modified).Abs() <= coarseTime
}

// pathState is what a backup has at or below a path.
type pathState struct {
	files   map[string]version // by path
	changed time.Time          // the latest time of a file or directory
	unsaved []string           // the paths that existed, but have no content
}

// neverSaved reports whether the backup lacks a file because it could not read the file, or a directory above it.
func (s pathState) neverSaved(file string) bool {
	return slices.ContainsFunc(s.unsaved, func(path string) bool { return Within(path, file) })
}

// readState lists the files that b has at or below path. It returns an empty state if b lacks path.
func readState(ctx context.Context, b Backup, path string) (pathState, error) {
	s := pathState{files: make(map[string]version)}
	top, err := partIn(ctx, b, path)
	switch {
	case errors.Is(err, snapshot.ErrNoPath):
		return s, nil
	case errors.Is(err, report.ErrNeverSaved):
		s.unsaved = []string{path}
		return s, nil
	case err != nil:
		return s, err
	}

	err = b.Repo.Walk(ctx, b.Snapshot, top.Name, func(name string, e snapshot.Entry) error {
		// A camera with a wrong clock must not hide all real changes.
		if e.ModTime.Before(b.End.Add(coarseTime)) {
			s.changed = laterTime(s.changed, e.ModTime)
		}

		path := filepath.Join(b.Top, name)
		switch {
		case e.Missing:
			s.unsaved = append(s.unsaved, path)
		case e.Type == "file":
			s.files[path] = version{size: e.Size, modified: e.ModTime}
		}
		return nil
	})
	return s, err
}

func laterTime(a, b time.Time) time.Time {
	if b.After(a) {
		return b
	}
	return a
}
