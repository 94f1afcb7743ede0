package choose

import (
	"context"
	"path/filepath"
	"slices"
	"time"

	"coffer/backup/snapshot"
	"coffer/internal/subpath"
)

// Lookup reads the directories of the backups in one repository. [snapshot.Browser] documents the methods.
type Lookup interface {
	Stat(ctx context.Context, s *snapshot.Snapshot, name string) (snapshot.Entry, error)
	Walk(ctx context.Context, s *snapshot.Snapshot, name string, fn func(name string, e snapshot.Entry) error) error
}

// Backup is a snapshot of one machine, at any target and with any key.
type Backup struct {
	*snapshot.Snapshot
	LocalDir string // the path of its top directory on the machine that restores it
	Repo     Lookup // equal for all backups of one repository
	Offline  string // if not empty, the name of its unreachable target; Repo then reads from the cache
}

// LocalPath returns the local path of the folder or file that b backs up.
func (b Backup) LocalPath() string { return filepath.Join(b.LocalDir, b.File()) }

// SnapshotPath converts a local path to a slash-rooted path in b. ok is false if b does not cover the path. A single-file
// snapshot covers neither its parent folder nor its siblings.
func (b Backup) SnapshotPath(path string) (name string, ok bool) {
	name, ok = relativeName(b.LocalDir, path)
	if !ok || (b.SingleFile && name != "/"+b.File()) {
		return "", false
	}
	return name, true
}

// relativeName returns path relative to dir, with a leading slash.
func relativeName(dir, path string) (name string, ok bool) {
	rel, ok := subpath.Rel(dir, path)
	if !ok {
		return "", false
	}
	if rel == "." {
		return "/", true
	}
	return "/" + rel, true
}

// after reports whether b was started after other.
func (b Backup) after(other Backup) bool { return snapshot.OldestFirst(b.Snapshot, other.Snapshot) > 0 }

// readAfter reports whether b has looked at a local path after other was started.
func (b Backup) readAfter(other Backup, path string) bool {
	name, _ := b.SnapshotPath(path)
	u, unread := b.UnreadAt(name)
	return b.after(other) && (!unread || u.Partial || u.Reason == snapshot.Omitted || !u.Order.Before(other.Order()))
}

// continues reports whether b can have inherited files from an earlier snapshot, as an unfinished backup does. Both
// must have the same repository, path and kind (folder or single file).
func (b Backup) continues(earlier Backup) bool {
	return b.Repo == earlier.Repo && b.Path == earlier.Path && b.SingleFile == earlier.SingleFile
}

// OnDisk reports whether b is a snapshot of local files rather than of a bucket or a command's output.
func (b Backup) OnDisk() bool {
	// An imported snapshot has neither Sources nor Settings, so go by its shape: command output is a single file. A
	// machine that backs up only buckets has no Sources either, but does have Settings.
	if len(b.Sources) == 0 && len(b.Settings) == 0 {
		return !b.SingleFile
	}
	return b.ListsSource(b.Source)
}

// newestFirst returns a copy of backups, sorted newest first. It omits backups made after the given time, unless that
// time is zero.
func newestFirst(backups []Backup, until time.Time) []Backup {
	var all []*snapshot.Snapshot
	for _, b := range backups {
		all = append(all, b.Snapshot)
	}
	existed := snapshot.AsOf(all, until)
	sorted := slices.DeleteFunc(slices.Clone(backups), func(b Backup) bool { return !existed(b.Snapshot) })
	slices.SortStableFunc(sorted, func(a, b Backup) int { return snapshot.OldestFirst(b.Snapshot, a.Snapshot) })
	return sorted
}

// Current returns the current snapshot of each source as of the given time, newest first. A zero time means now.
//
// Unfinished backups count too. However, one is skipped if its repository or path differs from that of the source's
// last complete backup, because it has then not inherited that backup's files.
func Current(backups []Backup, until time.Time) []Backup {
	backups = newestFirst(backups, until)
	complete := lastComplete(backups)

	var current []Backup
	found := make(map[string]bool)
	for _, b := range backups {
		last, finished := complete[b.Source]
		if found[b.Source] || (finished && !b.continues(last)) {
			continue
		}
		found[b.Source] = true
		current = append(current, b)
	}
	return current
}

// lastComplete returns the newest complete snapshot of each source. backups must be sorted newest first.
func lastComplete(backups []Backup) map[string]Backup {
	last := make(map[string]Backup)
	for _, b := range slices.Backward(backups) {
		if !b.Incomplete {
			last[b.Source] = b
		}
	}
	return last
}
