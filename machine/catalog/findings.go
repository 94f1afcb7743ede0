package catalog

import (
	"context"
	"fmt"
	"slices"

	"coffer/backup/change"
	"coffer/backup/choose"
	"coffer/backup/policy"
	"coffer/backup/report"
	"coffer/backup/snapshot"
	"coffer/internal/action"
	"coffer/internal/advice"
	"coffer/internal/config"
)

// inspect compares the snapshot chosen for p with earlier ones; see [policy.Inspect].
func (cat *Catalog) inspect(ctx context.Context, p PlanEntry) policy.Inspection {
	// If the record is unreadable, a dismissed alert is merely reported again.
	var local change.Record
	if cat.ofThisMachine() {
		local, _ = cat.Machine.Journal().Read(p.Snapshot.Source)
	}

	return policy.Inspect(ctx, p.selection, policy.Source{
		Dismissed: local.DismissedOrder,
		Chosen:    p.Repo().Tree(p.Snapshot),
		Complete:  func() []change.Tree { return cat.trees(withoutOfflineCopies(cat.candidates()), p.Snapshot.Source) },
		Name:      config.FolderName,
		Cached:    func(t change.Tree) bool { return cat.listingOf(t.Snapshot).Offline },
		Excluded: func(previous *snapshot.Snapshot) func(string, int64) bool {
			return cat.excludedBetween(ctx, previous, p.Snapshot)
		},
	})
}

// withoutOfflineCopies filters out redundant snapshots on offline targets. Such a snapshot is redundant if a
// connected target has a complete snapshot with identical contents.
func withoutOfflineCopies(backups []choose.Backup) []choose.Backup {
	connected := make(map[[32]byte]bool)
	for _, b := range backups {
		if b.Offline == "" && !b.Incomplete {
			connected[b.Root.Subtree] = true
		}
	}
	return slices.DeleteFunc(backups,
		func(b choose.Backup) bool { return b.Offline != "" && connected[b.Root.Subtree] })
}

// Suggestion is an earlier snapshot with files that the chosen one lacks. After an attack, the user probably wants it instead
// of the chosen one, and after a deletion at most in addition.
type Suggestion struct {
	policy.Loss
	Offline bool // the target of that snapshot is offline
}

// addFindings adds the notes and suggestions that follow from the inspection of p to the plan. It returns the gaps.
func (cat *Catalog) addFindings(plan *Plan, p PlanEntry, o RestoreOptions) []report.Gap {
	found := p.inspection
	if found.Err != nil {
		plan.Notes = append(plan.Notes, unreadableGap("Some earlier backups could not be checked for deleted or encrypted files", found.Err))
	}
	if note, ok := found.DismissedNote(); ok {
		plan.Notes = append(plan.Notes, note)
	}

	suggest := func(loss policy.Loss) report.Gap {
		loss.Gap = cat.withRemedy(loss, p, o)
		plan.Suggestions = append(plan.Suggestions, Suggestion{Loss: loss, Offline: cat.listingOf(loss.Before).Offline})
		return loss.Gap
	}
	if loss, ok := found.Encryption(); ok {
		return append([]report.Gap{suggest(loss)}, cat.hiddenSnapshotGaps(loss.Before, o)...)
	}

	// A large deletion is only a note, unless most visible files are gone. A user who names a folder and no time probably
	// wants deleted files back, so then the folder may be small, or its snapshot may have been made during the deletion.
	gaps := cat.alertGaps(p, o)
	searching := !o.Recovery && !cat.namesTime(o)
	visible := found.Deleted.Visible
	half := visible.Deleted > 1 && 2*visible.Deleted >= visible.Total && p.Path == o.Path
	switch {
	case found.Deleted.MostVisibleDeleted(), searching && half:
		return slices.Insert(gaps, 0, suggest(found.Deletion(found.Deleted)))
	case searching && found.DeletedLastHour.Visible.Deleted > 0:
		return slices.Insert(gaps, 0, suggest(found.Deletion(found.DeletedLastHour)))
	case found.Deleted.ManyDeleted():
		plan.Notes = append(plan.Notes, suggest(found.Deletion(found.Deleted)))
	}
	return gaps
}

// connectWhenClean introduces a restore from an offline target after an attack, which may still be under way.
const connectWhenClean = "Connect %q once this computer is clean, then %s"

// withRemedy returns the gap of loss, with the command that restores p's folder from the snapshot before the loss. In a
// recovery, the user has named no folder, so the command is for the one that has lost files.
func (cat *Catalog) withRemedy(loss policy.Loss, p PlanEntry, o RestoreOptions) report.Gap {
	folder := p.Path
	if o.Recovery {
		folder = loss.Folder
	}

	goal, mode := "get them back", action.RestoreMissing
	connect := "Connect %q, then %s"
	switch {
	case loss.Kind == report.Ransomware:
		goal, mode = "rewind to it", action.RestoreExact
		connect = connectWhenClean
	case loss.SingleFile:
		goal = "get it back"
	}

	restore := cat.restoreAction(mode, o, folder, loss.Before.ID)
	if in := cat.listingOf(loss.Before); in.Offline {
		loss.Hint = advice.Do(fmt.Sprintf(connect, in.Target.Name, goal), restore)
	} else {
		loss.Hint = cat.addTargetFirst(loss.Before, advice.Do("To "+goal, restore))
	}
	return loss.Gap
}

// alertGaps warns if the snapshot being restored may be affected by an open ransomware alert. This supplements the
// restore's own ransomware check, which misses single files, small folders and attacks confined to hidden directories.
func (cat *Catalog) alertGaps(p PlanEntry, o RestoreOptions) []report.Gap {
	warn := func(g report.Gap, id string) []report.Gap {
		restore := cat.restoreAction(action.RestoreBackup, o, p.Path, id)
		g.Hint = advice.Do("To restore that one", restore)
		for _, b := range cat.candidates() {
			if b.ID == id && b.Offline != "" {
				g.Hint = advice.Do(fmt.Sprintf(connectWhenClean, b.Offline, "restore that one"), restore)
			}
		}
		return []report.Gap{g}
	}

	// This machine's alert also covers the snapshots that were made before the attack was noticed.
	if cat.ofThisMachine() {
		for _, alert := range cat.Machine.Alerts() {
			if alert.Source == p.Snapshot.Source && !cat.predates(p.Snapshot, alert) {
				return warn(alert.RestoreWarning(), alert.Before.ID)
			}
		}
	}

	switch loss, ok := p.inspection.StoredAlert(); {
	case !ok:
		return nil
	case loss.Before == nil:
		loss.Hint = advice.Say("Look for that one at another target.")
		return []report.Gap{loss.Gap}
	default:
		return warn(loss.Gap, loss.Before.ID)
	}
}

// predates reports whether snapshot s holds the files from before the attack that raised the alert. A later snapshot
// also counts if its contents match the last clean one. This is common when several targets are backed up in turn.
func (cat *Catalog) predates(s *snapshot.Snapshot, alert change.Alert) bool {
	return !s.Order().After(alert.Before.Order) || cat.isLastClean(s, alert)
}

// isLastClean reports whether snapshot s has the same contents as the last snapshot before the alert's attack.
func (cat *Catalog) isLastClean(s *snapshot.Snapshot, alert change.Alert) bool {
	hasSameFiles := func(b choose.Backup) bool { return b.ID == alert.Before.ID && b.Root.Subtree == s.Root.Subtree }
	return slices.ContainsFunc(cat.candidates(), hasSameFiles)
}

// markRewound turns the ransomware alert of each source that the restore has rewound to before its attack into a reminder,
// and reports whether there was one. It does not matter whether the rewind was complete, since the reminder keeps holding the
// snapshots of the attack. Undoing the restore with the given ID opens the alerts again.
func (cat *Catalog) markRewound(plan Plan, o RestoreOptions, undoID string) (marked bool, err error) {
	if !o.rewinds() || !cat.ofThisMachine() {
		return false, nil
	}

	m := cat.Machine
	for _, alert := range m.Alerts() {
		rewinds := func(p PlanEntry) bool {
			return p.Snapshot.Source == alert.Source && p.SnapshotPath == "/" && cat.predates(p.Snapshot, alert)
		}
		if !slices.ContainsFunc(plan.Entries, rewinds) {
			continue
		}
		if err := m.Journal().MarkRewound(alert.Source, undoID); err != nil {
			return marked, fmt.Errorf("recording the rewind: %w", err)
		}
		marked = true
	}
	return marked, nil
}
