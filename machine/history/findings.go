package history

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"time"

	"coffer/backup/change"
	"coffer/backup/choose"
	"coffer/backup/report"
	"coffer/backup/snapshot"
	"coffer/internal/action"
	"coffer/internal/advice"
	"coffer/internal/config"
	"coffer/internal/human"
	"coffer/upstream"
)

// deletionTime is how long deleting a folder may take. A snapshot made in that window contains only part of it.
const deletionTime = time.Hour

// check is the comparison of a folder with its states in the 30 days before its snapshot. It needs no local state, so
// it also works on a new machine.
type check struct {
	encrypted change.Finding
	deleted   change.Finding
	unmounted []change.Finding // the files of disks that were not mounted
	lastHour  change.Finding   // only if the whole folder was deleted afterwards
	err       error            // some earlier states could not be read
}

// checkPart looks for signs of ransomware and for deleted files in the folder that p restores, by comparing the
// chosen snapshot with earlier ones.
func (h *History) checkPart(ctx context.Context, p Part) (c check) {
	if !p.Entry.Dir() || p.Backup.Single {
		return c
	}
	now := p.Repo().Tree(p.Backup)
	all := h.trees(withoutOfflineCopies(h.backups()), p.Backup.Source)
	earlier := change.Window(all, now, change.Lookback)

	// Even if nothing has changed for a month, a disk may have been missing for longer.
	previous := p.Backup
	if len(earlier) > 0 {
		previous = earlier[len(earlier)-1].Snapshot
	}
	excluded := h.leftOutOf(ctx, previous, p.Backup)
	o := change.Options{
		Folder:  p.Inside,
		LeftOut: func(name string, size int64) bool { return p.Skips(name, true) || excluded(name, size) },

		// A snapshot that is missing a mounted disk is marked partial. If it is not, the user has accepted the disk's
		// absence.
		MountsMayGo: !p.Backup.Partial,
	}

	var errs [4]error
	c.encrypted, errs[0] = change.Encrypted(ctx, earlier, now, o)
	c.deleted, errs[1] = change.Deleted(ctx, earlier, now, o)
	if p.chosen.Deleted {
		c.lastHour, errs[2] = change.Deleted(ctx, change.Window(earlier, now, deletionTime), now, o)
	}

	c.unmounted, errs[3] = change.Unmounted(ctx, all, now, o)

	// Snapshots from 1.0.0-rc.1 do not record a missing disk, but the search for deletions usually comes across it.
	if len(c.unmounted) == 0 && len(c.deleted.Unreachable) > 0 {
		c.unmounted = []change.Finding{c.deleted}
	}

	// The cache need not have the old directories of an offline target.
	readsCache := slices.ContainsFunc(earlier, func(t change.Tree) bool { return h.holder(t.Snapshot).Away })
	for _, err := range errs {
		if err != nil && !(readsCache && errors.Is(err, upstream.ErrUnavailable)) {
			c.err = err
		}
	}
	return c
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

// suggest proposes restoring p from an earlier snapshot if the chosen one looks wrong. The signs are that many files
// look encrypted or most files were deleted.
func (h *History) suggest(p Part, o RestoreOptions) (s Suggestion, ok bool) {
	var found change.Finding
	switch c := p.check; {
	case c.encrypted.LooksEncrypted():
		found = c.encrypted
		s.Gap = report.Gap{
			Kind: report.Ransomware,
			Text: found.Alert(config.FolderName(p.Path)).String(),
			Hint: h.earlierHint("rewind to it", found, p, o, action.RestoreExact),
		}
	case c.deleted.MostlyDeleted():
		found = c.deleted
		s.Gap = h.deletedGap(found, p, o)
	default:
		return s, false
	}

	s.Snapshot = found.Before.Snapshot
	s.Offline = h.holder(s.Snapshot).Away
	return s, true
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
		if c.err != nil {
			notes = append(notes,
				unreadable("Some earlier backups could not be checked for deleted or encrypted files", c.err))
		}
		if _, suggested := h.suggest(p, o); suggested {
			continue
		}

		files := c.deleted.Visible
		shrunk := files.Deleted > files.Added
		half := files.Deleted > 1 && 2*files.Deleted >= files.Total && p.Path == o.Path
		switch {
		case searching && (half || (shrunk && !writes)):
			gaps = append(gaps, h.deletedGap(c.deleted, p, o))
		case searching && c.lastHour.Visible.Deleted > 0:
			gaps = append(gaps, h.deletedGap(c.lastHour, p, o))
		case c.deleted.ManyDeleted():
			notes = append(notes, h.deletedGap(c.deleted, p, o))
		}
	}
	return gaps, notes
}

// deletedGap builds a warning that the snapshot chosen for p lacks files because they had been deleted earlier. The
// warning includes a hint on how to get them back.
func (h *History) deletedGap(found change.Finding, p Part, o RestoreOptions) report.Gap {
	files := found.Deletion().Deleted
	verb, them := "were", "them"
	if files == 1 {
		verb, them = "was", "it"
	}
	return report.Gap{
		Kind: report.Deleted,
		Text: fmt.Sprintf("%s that %s had %s %s deleted.", human.Count(files, "file"), config.FolderName(p.Path),
			human.When(found.Before.Time, time.Now()), verb),
		Hint: h.earlierHint("get "+them+" back", found, p, o, action.RestoreMissing),
	}
}

// unmountedGaps warns of each disk whose files the snapshot chosen for p lacks because the disk was not mounted.
func (h *History) unmountedGaps(p Part, o RestoreOptions) (gaps []report.Gap) {
	for _, found := range p.check.unmounted {
		for _, missing := range found.Unreachable {
			gaps = append(gaps, report.Gap{
				Kind: report.NotMounted,
				Text: fmt.Sprintf("This backup is missing %s in %s because their disk was not mounted.",
					human.Count(missing.Files, "file"), config.FolderName(filepath.Join(Top(p.Backup), missing.Folder))),
				Hint: h.earlierHint("get them back", found, p, o, action.RestoreMissing),
			})
		}
	}

	// For these disks, no snapshot with their files could be found.
	for _, dir := range p.Backup.Unmounted {
		affected := choose.Within(p.Inside, dir) || choose.Within(dir, p.Inside)
		reported := slices.ContainsFunc(p.check.unmounted, func(f change.Finding) bool { return f.HasUnreachable(dir) })
		if !affected || !p.Entry.Dir() || p.Skips(dir, true) || reported {
			continue
		}
		gaps = append(gaps, report.Gap{
			Kind: report.NotMounted,
			Text: fmt.Sprintf("This backup is missing files in %s because their disk was not mounted.",
				config.FolderName(filepath.Join(Top(p.Backup), dir))),
			Hint: advice.Say("Look for them on that disk, or at a target that has older backups."),
		})
	}
	return gaps
}

// earlierHint suggests the command that restores p's folder from the snapshot that precedes a detected deletion or
// attack.
func (h *History) earlierHint(
	goal string, found change.Finding, p Part, o RestoreOptions, mode action.Action,
) advice.Hint {
	restore := h.restoreFrom(mode, o, p.Path, found.Before.Snapshot.ID)
	if in := h.holder(found.Before.Snapshot); in.Away {
		return advice.Do(fmt.Sprintf("Connect %q, then %s", in.Target.Name, goal), restore)
	}
	return h.addTargetFirst(found.Before.Snapshot, advice.Do("To "+goal, restore))
}

// alertGaps warns if the snapshot being restored may be affected by an open ransomware alert. This supplements the
// restore's own ransomware check, which misses single files, small folders and attacks confined to hidden directories.
func (h *History) alertGaps(p Part, o RestoreOptions) []report.Gap {
	if !h.ofThisMachine() {
		return nil
	}
	for _, alert := range h.Machine.Alerts() {
		if alert.Source != p.Backup.Source || h.predates(p.Backup, alert) {
			continue
		}
		return []report.Gap{{
			Kind: report.Ransomware,
			Text: fmt.Sprintf("This backup of %s may contain files encrypted by ransomware. "+
				"The last backup before the first sign is from %s.", alert.Source, human.When(alert.Before.Time,
				time.Now())),
			Hint: advice.Do("To restore that one", h.restoreFrom(action.RestoreBackup, o, p.Path, alert.Before.ID)),
		}}
	}
	return nil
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
// attack. Only an exact, in-place restore qualifies.
func (h *History) closeAlerts(parts []Part, o RestoreOptions, done Restored) error {
	if !o.Exact || o.To != "" || done.retryMayHelp() || !h.ofThisMachine() {
		return nil
	}

	m := h.Machine
	for _, alert := range m.Alerts() {
		rewinds := func(p Part) bool {
			whole := p.Backup.Source == alert.Source && p.Inside == "/"

			// A file that an older snapshot lacks may have been saved later, and would still be encrypted.
			complete := len(done.Failed) == 0 || h.isLastClean(p.Backup, alert)
			return whole && complete && h.predates(p.Backup, alert) && !p.check.encrypted.LooksEncrypted()
		}
		if !slices.ContainsFunc(parts, rewinds) {
			continue
		}
		if err := m.Journal().Rewound(alert.Source, LastRestore(m)); err != nil {
			return fmt.Errorf("closing the ransomware alert: %w", err)
		}
	}
	return nil
}

// closeDeletions ends the warning about each mass deletion whose folder has been restored in place from the last
// snapshot before it.
func (h *History) closeDeletions(parts []Part, o RestoreOptions, done Restored) error {
	withheld := done.Before != nil && done.Before.Withheld.Count > 0
	if o.To != "" || withheld || done.retryMayHelp() || !h.ofThisMachine() {
		return nil
	}

	for _, event := range h.Machine.Deletions() {
		restores := func(p Part) bool {
			return p.Backup.ID == event.Before.ID && choose.Within(p.Path, localPath(event.Path))
		}
		if !slices.ContainsFunc(parts, restores) {
			continue
		}
		if err := h.Machine.Journal().Restored(event); err != nil {
			return fmt.Errorf("ending the warning about deleted files: %w", err)
		}
	}
	return nil
}
