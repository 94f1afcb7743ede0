package history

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
func (h *History) inspect(ctx context.Context, p Part) policy.Inspection {
	// If the record is unreadable, a dismissed alert is merely reported again.
	var local change.Record
	if h.ofThisMachine() {
		local, _ = h.Machine.Journal().Read(p.Backup.Source)
	}

	return policy.Inspect(ctx, p.chosen, policy.Source{
		Dismissed: local.Accepted,
		Chosen:    p.Repo().Tree(p.Backup),
		Complete:  func() []change.Tree { return h.trees(withoutOfflineCopies(h.backups()), p.Backup.Source) },
		Name:      config.FolderName,
		Cached:    func(t change.Tree) bool { return h.holder(t.Snapshot).Away },
		Excluded: func(previous *snapshot.Snapshot) func(string, int64) bool {
			return h.leftOutOf(ctx, previous, p.Backup)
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
	Offline  bool // its target does not answer
	report.Gap
}

// suggest proposes restoring p from an earlier snapshot if the chosen one looks wrong.
func (h *History) suggest(p Part, o RestoreOptions) (s Suggestion, ok bool) {
	loss, ok := p.check.Suspicious()
	if !ok {
		return s, false
	}
	return Suggestion{Snapshot: loss.Before, Offline: h.holder(loss.Before).Away, Gap: h.withRemedy(loss, p, o)}, true
}

// lesserFindings reports files that had already been deleted when the restored snapshots were made. It skips the
// folders that [History.suggest] already warns about.
//
// A large deletion normally produces only a note. But a user who names a folder and no time probably wants deleted
// files back. That user gets a warning that the restore is incomplete (a gap) in three cases. At least half of the
// files were deleted; or the snapshot was made mid-deletion; or the folder shrank and the restore writes nothing.
func (h *History) lesserFindings(parts []Part, o RestoreOptions, writes bool) (gaps, notes []report.Gap) {
	searching := !o.Unnamed && o.At.IsZero() && h.from.Until == ""
	for _, p := range parts {
		c := p.check
		if c.Err != nil {
			notes = append(notes,
				unreadable("Some earlier backups could not be checked for deleted or encrypted files", c.Err))
		}
		if note, ok := c.FalseAlarm(); ok {
			notes = append(notes, note)
		}
		if _, suggested := h.suggest(p, o); suggested {
			continue
		}

		files := c.Deleted.Visible
		shrunk := files.Deleted > files.Added
		half := files.Deleted > 1 && 2*files.Deleted >= files.Total && p.Path == o.Path
		switch {
		case searching && (half || (shrunk && !writes)):
			gaps = append(gaps, h.deletedGap(c.Deleted, p, o))
		case searching && c.LastHour.Visible.Deleted > 0:
			gaps = append(gaps, h.deletedGap(c.LastHour, p, o))
		case c.Deleted.ManyDeleted():
			notes = append(notes, h.deletedGap(c.Deleted, p, o))
		}
	}
	return gaps, notes
}

// deletedGap warns that the snapshot chosen for p lacks files because they had been deleted earlier.
func (h *History) deletedGap(found change.Finding, p Part, o RestoreOptions) report.Gap {
	return h.withRemedy(p.check.Deletion(found), p, o)
}

// withRemedy returns the gap of loss, with the command that restores p's folder from the snapshot before the loss.
func (h *History) withRemedy(loss policy.Loss, p Part, o RestoreOptions) report.Gap {
	goal, mode := "get them back", action.RestoreMissing
	switch {
	case loss.Kind == report.Ransomware:
		goal, mode = "rewind to it", action.RestoreExact
	case loss.Single:
		goal = "get it back"
	}

	restore := h.restoreFrom(mode, o, p.Path, loss.Before.ID)
	if in := h.holder(loss.Before); in.Away {
		loss.Hint = advice.Do(fmt.Sprintf("Connect %q, then %s", in.Target.Name, goal), restore).Say(report.StayUnplugged)
	} else {
		loss.Hint = h.addTargetFirst(loss.Before, advice.Do("To "+goal, restore))
	}
	return loss.Gap
}

// alertGaps warns if the snapshot being restored may be affected by an open ransomware alert. This supplements the
// restore's own ransomware check, which misses single files, small folders and attacks confined to hidden directories.
func (h *History) alertGaps(p Part, o RestoreOptions) []report.Gap {
	warn := func(g report.Gap, id string) []report.Gap {
		restore := h.restoreFrom(action.RestoreBackup, o, p.Path, id)
		g.Hint = advice.Do("To restore that one", restore)
		for _, b := range h.backups() {
			if b.ID == id && b.Offline != "" {
				g.Hint = advice.Do(fmt.Sprintf("Connect %q, then restore that one", b.Offline), restore).Say(report.StayUnplugged)
			}
		}
		return []report.Gap{g}
	}

	// This machine's alert also covers the snapshots that were made before the attack was noticed.
	if h.ofThisMachine() {
		for _, alert := range h.Machine.Alerts() {
			if alert.Source == p.Backup.Source && !h.predates(p.Backup, alert) {
				return warn(alert.Caution(), alert.Before.ID)
			}
		}
	}

	switch loss, ok := p.check.Alerted(); {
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
func (h *History) predates(s *snapshot.Snapshot, alert change.Alert) bool {
	return !s.Order().After(alert.Before.Order) || h.isLastClean(s, alert)
}

// isLastClean reports whether snapshot s has the same contents as the last snapshot before the alert's attack.
func (h *History) isLastClean(s *snapshot.Snapshot, alert change.Alert) bool {
	hasSameFiles := func(b choose.Backup) bool { return b.ID == alert.Before.ID && b.Root.Subtree == s.Root.Subtree }
	return slices.ContainsFunc(h.backups(), hasSameFiles)
}

// closeAlerts closes a source's ransomware alert if the restore has returned the whole source to its state before the
// attack. Only an exact, in-place restore qualifies. It reports whether it has closed any.
func (h *History) closeAlerts(parts []Part, o RestoreOptions, done Restored) (closed bool, err error) {
	if !o.rewinds() || done.lacksLater || done.retryMayHelp() || !h.ofThisMachine() {
		return false, nil
	}

	m := h.Machine
	for _, alert := range m.Alerts() {
		rewinds := func(p Part) bool {
			whole := p.Backup.Source == alert.Source && p.Inside == "/" && len(p.missingDisks) == 0

			// A file that an older snapshot lacks may have been saved later, and would still be encrypted.
			complete := len(done.Failed) == 0 || h.isLastClean(p.Backup, alert)
			return whole && complete && h.predates(p.Backup, alert) && !p.check.Encrypted.LooksEncrypted()
		}
		if !slices.ContainsFunc(parts, rewinds) {
			continue
		}
		if err := m.Journal().Rewound(alert.Source, LastRestore(m)); err != nil {
			return closed, fmt.Errorf("closing the ransomware alert: %w", err)
		}
		closed = true
	}
	return closed, nil
}

// closeDeletions ends the warning about each mass deletion whose folder has been restored in place from the last
// snapshot before it.
func (h *History) closeDeletions(parts []Part, o RestoreOptions, done Restored) error {
	withheld := done.Before != nil && done.Before.Withheld.Count > 0
	if o.To != "" || withheld || done.lacksLater || done.retryMayHelp() || !h.ofThisMachine() {
		return nil
	}

	for _, event := range h.Machine.Deletions() {
		restores := func(p Part) bool {
			return p.Backup.ID == event.Before.ID && choose.Within(p.Path, localPath(event.Path)) && len(p.missingDisks) == 0
		}
		if !slices.ContainsFunc(parts, restores) {
			continue
		}
		if err := h.Machine.Journal().Restored(event, LastRestore(h.Machine)); err != nil {
			return fmt.Errorf("ending the warning about deleted files: %w", err)
		}
	}
	return nil
}
