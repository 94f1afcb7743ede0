package main

import (
	"context"
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	"coffer/backup"
	"coffer/backup/change"
	"coffer/backup/choose"
	"coffer/backup/policy"
	"coffer/backup/snapshot"
)

// earlierState is the last backup of a folder before many of its files were deleted or encrypted.
type earlierState struct {
	*snapshot.Snapshot
	repo   *backup.Repo
	folder int    // the folder's index in [diskContents.saved]
	text   string // what has happened
}

// findEarlier checks the folder c.saved[i] for ransomware and mass deletion, and records the snapshots
// from before them in c.earlier. backups holds the trusted backups of its machine, oldest first.
func (c *diskContents) findEarlier(ctx context.Context, i int, backups []choose.Backup) {
	s := c.saved[i]
	repos := make(map[*snapshot.Snapshot]*backup.Repo)
	var complete []change.Tree
	for _, b := range backups {
		if b.Source == s.Source && !b.Incomplete && !b.SingleFile {
			repos[b.Snapshot] = repoOf(b)
			complete = append(complete, repoOf(b).Tree(b.Snapshot))
		}
	}

	found := policy.Inspect(ctx, s.selection, policy.Source{
		Chosen:   s.repo.Tree(s.Snapshot),
		Complete: func() []change.Tree { return complete },
		Name:     func(path string) string { return filepath.Join(s.Source, strings.TrimPrefix(path, s.selection.Path)) },
	})
	if found.Err != nil {
		c.addGap(fmt.Sprintf("Some earlier backups of %s cannot be read: %v.", s.Source, found.Err))
	}

	if note, ok := found.DismissedNote(); ok {
		c.notes = append(c.notes, note.Text)
	}

	var losses []policy.Loss
	if loss, ok := found.Encryption(); ok {
		losses = append(losses, loss)
	} else if found.Deleted.MostlyDeleted() {
		losses = append(losses, found.Deletion(found.Deleted))
	}
	if loss, ok := found.StoredAlert(); ok {
		losses = append(losses, loss)
	}
	for _, loss := range losses {
		known := slices.IndexFunc(c.earlier, func(e earlierState) bool { return e.folder == i && e.Snapshot == loss.Before })
		switch {
		case loss.Before == nil:
			c.addGap(loss.Text)
		case known >= 0:
			c.earlier[known].text += " " + loss.Text
		default:
			c.earlier = append(c.earlier, earlierState{Snapshot: loss.Before, repo: repos[loss.Before], folder: i, text: loss.Text})
		}
	}
}
