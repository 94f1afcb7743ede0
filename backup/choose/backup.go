package choose

import (
	"context"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"coffer/backup/snapshot"
)

// Lookup reads the directories of the backups in one repository. [snapshot.Browser] documents the methods.
type Lookup interface {
	Stat(ctx context.Context, s *snapshot.Snapshot, name string) (snapshot.Entry, error)
	Walk(ctx context.Context, s *snapshot.Snapshot, name string, fn func(name string, e snapshot.Entry) error) error
}

// Backup is a snapshot of one machine, at any target and with any key.
type Backup struct {
	*snapshot.Snapshot
	Top     string // the path of its top directory on the machine that restores it
	Repo    Lookup // equal for all backups of one repository
	Offline string // if not empty, the name of its target, which does not answer; then Repo reads a cache
}

// Covers returns the path of the folder or file that b has saved.
func (b Backup) Covers() string { return filepath.Join(b.Top, b.File()) }

// Inside converts a path of the machine to a path in b, which begins with a slash. The backup of a single file says
// nothing about the folder that contains the file, or about other files there.
func (b Backup) Inside(path string) (name string, ok bool) {
	name, ok = below(b.Top, path)
	if !ok || (b.Single && name != "/"+b.File()) {
		return "", false
	}
	return name, true
}

// Within reports whether path is dir, or is inside it. It compares only the names.
func Within(dir, path string) bool {
	_, ok := below(dir, path)
	return ok
}

// below returns path relative to dir, with a leading slash.
func below(dir, path string) (name string, ok bool) {
	rel, err := filepath.Rel(dir, path)
	rel = filepath.ToSlash(rel)

	// filepath.IsLocal would refuse some Linux names on Windows.
	if err != nil || strings.HasPrefix(rel+"/", "../") {
		return "", false
	}
	if rel == "." {
		return "/", true
	}
	return "/" + rel, true
}

// after reports whether the machine began b after other.
func (b Backup) after(other Backup) bool { return snapshot.OldestFirst(b.Snapshot, other.Snapshot) > 0 }

// continues reports whether the checkpoint b began with the files of earlier, a backup of the same source. A run builds
// only on a backup that has the same repository and path, and is of the same kind: a folder or a single file.
func (b Backup) continues(earlier Backup) bool {
	return b.Repo == earlier.Repo && b.Path == earlier.Path && b.Single == earlier.Single
}

// OnDisk reports whether b has saved files of the machine, and not a bucket or the output of a command.
func (b Backup) OnDisk() bool {
	// Sources lists the sources that are on a disk. An imported snapshot has neither this list nor settings, so only
	// its form decides: the output of a command is a single file. A machine that backs up only buckets has an empty
	// list, too, but it has settings.
	if len(b.Sources) == 0 && len(b.Settings) == 0 {
		return !b.Single
	}
	return b.Lists(b.Source)
}

// newestFirst returns a sorted copy of backups, without those after until. A zero until keeps all.
func newestFirst(backups []Backup, until time.Time) []Backup {
	sorted := slices.DeleteFunc(slices.Clone(backups), func(b Backup) bool {
		return !until.IsZero() && b.Time.After(until)
	})
	slices.SortStableFunc(sorted, func(a, b Backup) int { return snapshot.OldestFirst(b.Snapshot, a.Snapshot) })
	return sorted
}

// Present returns the present backup of each source as of until, the newest first. A zero until means now.
//
// The present backup is the newest complete one. A later checkpoint replaces it only if both have the same repository
// and path, because otherwise the checkpoint lacks files. A source without a complete backup has its newest checkpoint.
func Present(backups []Backup, until time.Time) []Backup {
	backups = newestFirst(backups, until)
	complete := lastComplete(backups)

	var present []Backup
	found := make(map[string]bool)
	for _, b := range backups {
		last, finished := complete[b.Source]
		if found[b.Source] || (finished && !b.continues(last)) {
			continue
		}
		found[b.Source] = true
		present = append(present, b)
	}
	return present
}

// lastComplete returns the newest complete backup of each source. backups is sorted, the newest first.
func lastComplete(backups []Backup) map[string]Backup {
	last := make(map[string]Backup)
	for _, b := range slices.Backward(backups) {
		if !b.Incomplete {
			last[b.Source] = b
		}
	}
	return last
}
