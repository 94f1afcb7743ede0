package main

import (
	"context"
	"fmt"

	"coffer/backup"
	"coffer/backup/choose"
	"coffer/backup/loss"
	"coffer/backup/report"
	"coffer/backup/snapshot"
)

// lostFiles contains the files of an open loss. A loss means that many files of a folder were deleted or encrypted. It
// is open until the files are back, or the owner has accepted it.
type lostFiles struct {
	of    savedFolder
	text  string // what has happened
	found loss.Found
	repos map[*snapshot.Snapshot]*backup.Repo
}

// findLost adds the open losses of the saved folders to c. all are the backups on the disk, with all keys.
func (c *contents) findLost(ctx context.Context, all []loss.Side, repos map[*snapshot.Snapshot]*backup.Repo) {
	for _, s := range c.saved {
		// Collect the backups of this folder from this machine and its predecessors.
		q := loss.Query{Now: s.repo.Side(s.Snapshot)}
		var snapshots []*snapshot.Snapshot
		for _, b := range all {
			if b.Source == s.Source && s.Continues(b.Snapshot) {
				q.Backups = append(q.Backups, b)
				snapshots = append(snapshots, b.Snapshot)
			}
		}

		notice := loss.NoticeOf(s.Source, snapshots)
		if !notice.Open() {
			continue
		}

		q.Loss = notice.Loss
		found, err := loss.Find(ctx, q)
		switch {
		case err != nil:
			c.addGap(report.Damage, fmt.Sprintf("%s Not all of them can be found: %v.", notice.Text(), err))
		case !found.Complete:
			c.addGap(loss.GapKind, notice.Text()+" This disk may not have all of them.")
		}
		if len(found.Lost) > 0 {
			c.lost = append(c.lost, lostFiles{of: s, text: notice.About(found).Text(), found: found, repos: repos})
		}
	}
}

func (c *contents) addGap(kind, text string) {
	c.gaps = append(c.gaps, choose.Gap{Gap: report.Gap{Kind: kind, Text: text}})
}
