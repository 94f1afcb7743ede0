package main

import (
	"context"
	"fmt"
	"path"
	"slices"
	"time"

	"coffer/backup"
	"coffer/backup/change"
	"coffer/backup/choose"
	"coffer/backup/report"
	"coffer/backup/snapshot"
	"coffer/internal/human"
)

// earlierState is the last backup of a folder before many of its files were deleted, encrypted or unmounted.
type earlierState struct {
	*snapshot.Snapshot
	repo *backup.Repo
	of   savedFolder
	text string // what has happened
}

// findEarlier checks the folders to be restored for ransomware, mass deletion and missing disks. For each affected
// folder, it records the last good snapshot in c.earlier. The arguments must cover every snapshot on the backup disk,
// whichever key encrypts it.
func (c *contents) findEarlier(ctx context.Context, all []change.Tree, repos map[*snapshot.Snapshot]*backup.Repo) {
	slices.SortFunc(all, func(a, b change.Tree) int { return snapshot.OldestFirst(a.Snapshot, b.Snapshot) })
	for _, s := range c.saved {
		now := s.repo.Tree(s.Snapshot)
		lineage := slices.DeleteFunc(slices.Clone(all), func(t change.Tree) bool { return !s.Continues(t.Snapshot) })
		earlier := change.Window(lineage, now, change.Lookback)
		o := change.Options{
			LeftOut:     func(name string, _ int64) bool { return s.part.Skips(name, true) },
			MountsMayGo: len(s.Unmounted) == 0,
		}

		found, err := change.Encrypted(ctx, earlier, now, o)
		what := human.Count(found.Encrypted, "file") + " were encrypted, perhaps by ransomware,"
		if !found.LooksEncrypted() {
			found, err = change.Deleted(ctx, earlier, now, o)
			what = human.Count(found.Deletion().Deleted, "file") + " disappeared"
		}
		if err == nil && !found.LooksEncrypted() && !found.MostlyDeleted() {
			found, err = withMissingDisks(ctx, lineage, now, o)
			what = "A disk has been missing"
		}
		if err != nil {
			c.addGap(report.Damage, fmt.Sprintf("Some earlier backups of %s cannot be read: %v.", s.Source, err))
		}
		for _, dir := range s.Unmounted {
			if !found.HasUnreachable(dir) && !s.part.Skips(dir, true) {
				c.addGap(report.NotMounted, fmt.Sprintf(
					"The backup is missing files in %s because their disk was not mounted.", path.Join(s.Source, dir)))
			}
		}
		if found.LooksEncrypted() || found.MostlyDeleted() || len(found.Unreachable) > 0 {
			before := found.Before.Snapshot
			text := fmt.Sprintf("%s in %s since %s.", what, s.Source, human.When(before.Time, time.Now()))
			c.earlier = append(c.earlier, earlierState{Snapshot: before, repo: repos[before], of: s, text: text})
		}
	}
}

// withMissingDisks returns the snapshot with the files of the first missing disk, and lists all the missing disks
// whose latest copy is in it.
func withMissingDisks(ctx context.Context, all []change.Tree, now change.Tree, o change.Options) (change.Finding, error) {
	disks, err := change.Unmounted(ctx, all, now, o)
	if len(disks) == 0 {
		return change.Finding{}, err
	}

	found := disks[0]
	for _, other := range disks[1:] {
		if other.Before.Snapshot == found.Before.Snapshot {
			found.Unreachable = append(found.Unreachable, other.Unreachable...)
		}
	}
	return found, err
}

func (c *contents) addGap(kind report.GapKind, text string) {
	c.gaps = append(c.gaps, choose.Gap{Gap: report.Gap{Kind: kind, Text: text}})
}
