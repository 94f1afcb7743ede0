package history

import (
	"context"
	"path/filepath"
	"slices"
	"time"

	"coffer/backup/restore"
	"coffer/backup/snapshot"
)

// recordRestored records which folders from the user's previous machine have been fully restored in place. Later
// restores then stop warning about unrestored files in them. [Undo] can revert the record until the next backup.
func (h *History) recordRestored(ctx context.Context, plan Plan, o RestoreOptions, done Restored) {
	if o.To != "" || !h.ofThisMachine() || done.retryMayHelp() {
		return
	}

	for _, p := range slices.Concat(plan.Parts, plan.spared) {
		if filepath.Clean(p.Path) != p.chosen.Backup.Covers() || !p.Repo().Inherited(p.Backup) {
			continue
		}

		// A checkpoint stands only for the complete snapshot that it continues.
		seen := lastComplete(p.In.backupsIn(p.In.Repo(p.Backup)), p.Backup.Source, p.Backup.Order())
		if !o.At.IsZero() || h.from.Until != "" {
			seen = slices.MaxFunc([]time.Time{seen, h.declinedUntil(ctx, p)}, time.Time.Compare)
		}
		p.Repo().MarkRestored(p.Backup.Source, seen, restore.UndoID(undoFile(h.Machine)))
	}
}

// declinedUntil returns the time up to which the user has deliberately skipped their previous machines' snapshots.
// Picking one snapshot by time or ID counts as skipping the others. Unreachable targets are ignored, since the user
// could not see their snapshots. The result is an inclusive bound on [snapshot.Snapshot.Order].
func (h *History) declinedUntil(ctx context.Context, p Part) time.Time {
	// h may be limited to one target, or to the snapshots up to p.
	everything, err := Open(ctx, h.Machine, From{})
	if err != nil {
		// Nothing is visible, so nothing is declined.
		return time.Time{}
	}

	visible := slices.DeleteFunc(Join(everything.all).Backups, func(s *snapshot.Snapshot) bool {
		return s.Source != p.Backup.Source || !p.Repo().Inherited(s)
	})

	// A snapshot's order covers only the most recent predecessor. Declining earlier ones requires the order of the
	// takeover, which would also decline the snapshots on unreachable targets.
	takeover := p.Repo().Takeover()
	several := slices.ContainsFunc(visible, func(s *snapshot.Snapshot) bool { return s.History != p.Backup.History })
	if several && len(everything.offline)+len(everything.problems) == 0 {
		return takeover
	}
	return lastComplete(visible, p.Backup.Source, takeover)
}

// lastComplete returns the latest ordering timestamp ([snapshot.Snapshot.Order]) among the source's complete
// snapshots, ignoring those later than limit. It returns the zero time if there is none.
func lastComplete(all []*snapshot.Snapshot, source string, limit time.Time) (last time.Time) {
	for _, s := range all {
		if s.Source == source && !s.Incomplete && s.Order().After(last) && !s.Order().After(limit) {
			last = s.Order()
		}
	}
	return last
}
