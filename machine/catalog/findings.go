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

// Suggestion is an earlier snapshot that the user probably wants instead of the chosen one.
type Suggestion struct {
	Snapshot *snapshot.Snapshot
	Offline  bool // its target is offline
	report.Gap
}

// suggest proposes restoring p from an earlier snapshot if the chosen one looks wrong.
func (cat *Catalog) suggest(p PlanEntry, o RestoreOptions) (s Suggestion, ok bool) {
	loss, ok := p.inspection.Suspicious()
	if !ok {
		return s, false
	}
	return Suggestion{Snapshot: loss.Before, Offline: cat.listingOf(loss.Before).Offline, Gap: cat.withRemedy(loss, p, o)}, true
}

// deletionFindings reports files that had already been deleted when the restored snapshots were made. It skips the
// folders that [Catalog.suggest] already warns about.
//
// A large deletion normally produces only a note. But a user who names a folder and no time probably wants deleted
// files back. That user gets a warning that the restore is incomplete (a gap) in three cases. At least half of the
// files were deleted; or the snapshot was made mid-deletion; or the folder shrank and the restore writes nothing.
func (cat *Catalog) deletionFindings(entries []PlanEntry, o RestoreOptions, writes bool) (gaps, notes []report.Gap) {
	searching := !o.ImplicitPath && o.At.IsZero() && cat.query.UntilID == ""
	for _, p := range entries {
		c := p.inspection
		if c.Err != nil {
			notes = append(notes,
				unreadableGap("Some earlier backups could not be checked for deleted or encrypted files", c.Err))
		}
		if note, ok := c.DismissedNote(); ok {
			notes = append(notes, note)
		}
		if _, suggested := cat.suggest(p, o); suggested {
			continue
		}

		files := c.Deleted.Visible
		shrunk := files.Deleted > files.Added
		half := files.Deleted > 1 && 2*files.Deleted >= files.Total && p.Path == o.Path
		switch {
		case searching && (half || (shrunk && !writes)):
			gaps = append(gaps, cat.deletedGap(c.Deleted, p, o))
		case searching && c.DeletedLastHour.Visible.Deleted > 0:
			gaps = append(gaps, cat.deletedGap(c.DeletedLastHour, p, o))
		case c.Deleted.ManyDeleted():
			notes = append(notes, cat.deletedGap(c.Deleted, p, o))
		}
	}
	return gaps, notes
}

// deletedGap warns that the snapshot chosen for p lacks files because they had been deleted earlier.
func (cat *Catalog) deletedGap(found change.Finding, p PlanEntry, o RestoreOptions) report.Gap {
	return cat.withRemedy(p.inspection.Deletion(found), p, o)
}

// withRemedy returns the gap of loss, with the command that restores p's folder from the snapshot before the loss.
func (cat *Catalog) withRemedy(loss policy.Loss, p PlanEntry, o RestoreOptions) report.Gap {
	goal, mode := "get them back", action.RestoreMissing
	switch {
	case loss.Kind == report.Ransomware:
		goal, mode = "rewind to it", action.RestoreExact
	case loss.SingleFile:
		goal = "get it back"
	}

	restore := cat.restoreAction(mode, o, p.Path, loss.Before.ID)
	if in := cat.listingOf(loss.Before); in.Offline {
		loss.Hint = advice.Do(fmt.Sprintf("Connect %q, then %s", in.Target.Name, goal), restore).Say(report.KeepUnpluggedAdvice)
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
				g.Hint = advice.Do(fmt.Sprintf("Connect %q, then restore that one", b.Offline), restore).Say(report.KeepUnpluggedAdvice)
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

// closeAlerts closes a source's ransomware alert if the restore has returned the whole source to its state before the
// attack. Only an exact, in-place restore qualifies. It reports whether it has closed any.
func (cat *Catalog) closeAlerts(plan Plan, o RestoreOptions, done RestoreResult) (closed bool, err error) {
	if !o.rewinds() || plan.lacksCopy || done.lacksLaterWork || done.retryMayHelp() || !cat.ofThisMachine() {
		return false, nil
	}

	m := cat.Machine
	for _, alert := range m.Alerts() {
		rewinds := func(p PlanEntry) bool {
			whole := p.Snapshot.Source == alert.Source && p.SnapshotPath == "/" && len(p.missingDisks) == 0

			// A file that an older snapshot lacks may have been saved later, and would still be encrypted.
			complete := len(done.Failed) == 0 || cat.isLastClean(p.Snapshot, alert)
			return whole && complete && cat.predates(p.Snapshot, alert) && !p.inspection.Encrypted.LooksEncrypted()
		}
		if !slices.ContainsFunc(plan.Entries, rewinds) {
			continue
		}
		if err := m.Journal().MarkRewound(alert.Source, LastRestore(m)); err != nil {
			return closed, fmt.Errorf("closing the ransomware alert: %w", err)
		}
		closed = true
	}
	return closed, nil
}

// closeDeletions ends the warning about each mass deletion whose folder has been restored in place from the last
// snapshot before it.
func (cat *Catalog) closeDeletions(entries []PlanEntry, o RestoreOptions, done RestoreResult) error {
	skipped := o.Missing && done.Comparison != nil && done.Comparison.Skipped.Count > 0
	if o.To != "" || skipped || done.lacksLaterWork || done.retryMayHelp() || !cat.ofThisMachine() {
		return nil
	}

	for _, event := range cat.Machine.Deletions() {
		restores := func(p PlanEntry) bool {
			return p.Snapshot.ID == event.Before.ID && choose.Within(p.Path, localPath(event.Path)) && len(p.missingDisks) == 0
		}
		if !slices.ContainsFunc(entries, restores) {
			continue
		}
		if err := cat.Machine.Journal().MarkRestored(event, LastRestore(cat.Machine)); err != nil {
			return fmt.Errorf("ending the warning about deleted files: %w", err)
		}
	}
	return nil
}
