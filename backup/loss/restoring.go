package loss

import (
	"context"
	"encoding/json"
	"os"
	"slices"
	"strings"
	"time"

	"coffer/backup/tree"
	"coffer/internal/durable"
)

// This file keeps a loss open while its restore is incomplete. Decision 0222 has the reasons.

// BeginRestore notes that a restore of the lost files begins. present is the order of the backup that lacks the files.
// Until [Cache.EndRestore], the loss closes only if all these files are back, or if the user accepts it. Without Dir,
// nothing is noted.
//
// The note has a file of its own, because the service may write the state of the source at the same time.
func (c *Cache) BeginRestore(n Notice, present time.Time) error {
	orders := c.Restores(n)
	if c.Dir == "" || slices.ContainsFunc(orders, present.Equal) {
		return nil
	}

	note, err := json.Marshal(append(orders, present))
	if err != nil {
		return err
	}
	if err := durable.MkdirAll(c.Dir, 0o700); err != nil {
		return err
	}
	return durable.WriteFile(c.restoreFile(n.Source), note, 0o600)
}

// EndRestore removes the note of [Cache.BeginRestore].
func (c *Cache) EndRestore(n Notice) error {
	if c.Dir == "" {
		return nil
	}
	return os.RemoveAll(c.restoreFile(n.Source))
}

// Restores returns the orders that [Cache.BeginRestore] has noted for this loss, which may have widened since. A note
// that cannot be read counts as lost, like each file of the cache.
func (c *Cache) Restores(n Notice) (orders []time.Time) {
	if c.Dir == "" {
		return nil
	}
	note, err := os.ReadFile(c.restoreFile(n.Source))
	if err != nil || json.Unmarshal(note, &orders) != nil {
		return nil
	}

	// The note may be left from an earlier loss.
	return slices.DeleteFunc(orders, func(order time.Time) bool { return !order.After(n.From) })
}

func (c *Cache) restoreFile(source string) string { return c.file(source) + "-restore" }

// awaitsAll reports whether a few deleted files keep the loss of q open. The note of an earlier machine is gone, but
// its backups show whether it has waited for so few files.
func (j *Judgment) awaitsAll(q Query) bool {
	hasWaited := func(b Side) bool {
		ofThisLoss := b.Loss.Open() && b.Loss.To.After(q.Loss.From)
		return ofThisLoss && b.Loss.Files < minForLoss && j.fromEarlierMachine(b)
	}
	return len(q.Restores) > 0 || slices.ContainsFunc(q.Backups, hasWaited)
}

// awaitedFiles returns the entries that one of f.Restores was to bring back, also those that are back now. backups are
// as for [Query.find], and f has compared them.
func (f *finder) awaitedFiles(ctx context.Context, backups []Side, order time.Time) ([]File, error) {
	if !f.Now.Order().After(order) {
		return nil, nil
	}

	// If the backup from before the restore is not here, an earlier one stands in.
	isLater := func(b Side) bool { return b.Order().After(order) }
	backups = slices.DeleteFunc(slices.Clone(backups), isLater)
	if len(backups) == 0 {
		return nil, nil
	}

	// LeftOut applies only to the present backup.
	last := len(backups) - 1
	then := Query{Loss: f.Loss, Now: backups[last], Elsewhere: f.Elsewhere, MountsMayGo: f.MountsMayGo}
	found, err := then.find(ctx, backups[:last])
	if err != nil {
		return nil, err
	}

	// Git may have packed a ref since. Its old file would hide the new commits. Objects do no harm, and may be needed.
	used, err := f.usedRepositories(ctx, then.Now.Time)
	if err != nil {
		return nil, err
	}
	return slices.DeleteFunc(slices.Concat(found.Lost, found.Along), func(file File) bool {
		project, inside, inGit := cutGitDir(file.Path)
		return inGit && used[project] && !strings.Contains(inside, "objects/")
	}), nil
}

// usedRepositories returns the working trees in which Git has changed refs since a time. Restored files do not count,
// because they have their old times.
func (f *finder) usedRepositories(ctx context.Context, since time.Time) (map[string]bool, error) {
	used := make(map[string]bool)
	see := func(name string, e *tree.Entry) {
		project, inside, inGit := cutGitDir(name)
		hasRefs := strings.Contains(inside, "refs") && !tree.IsTemporary(e.Name)
		if inGit && hasRefs && time.Unix(e.Mtime.Sec, int64(e.Mtime.Nsec)).After(since) {
			used[project] = true
		}
	}

	// The first comparison is that with the last good backup.
	err := f.comparisons[0].eachArrival(ctx, see)
	return used, err
}

// cutGitDir splits a path around its first directory .git.
func cutGitDir(name string) (project, inside string, found bool) {
	return strings.Cut(name, "/"+gitDir+"/")
}
