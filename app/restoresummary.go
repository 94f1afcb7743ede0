package app

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"

	"coffer/backup/report"
	"coffer/internal/action"
	"coffer/internal/advice"
	"coffer/machine/history"
)

// RestoreSummary is the combined result of restoring several items.
type RestoreSummary struct {
	// Total has the counts, gaps, notes and folders of all items, and the other fields of the first.
	Total history.Restored

	Failed  int  // files and items that were not restored
	Spared  int  // files that differ from the backup, and that a restore of missing files has left alone
	Changed bool // something was written or moved

	UndoID string      // identifies the restore as in [history.LastRestore]; "" if there is nothing to undo
	Next   advice.Hint // what the user should do now, if anything
}

// RestoreItems restores the items from h as a single undoable operation. The Path, At, Command, More and Progress of o are
// ignored.
//
// If an item fails, the others are still restored unless a target has become unreachable. The failure of one of several
// items is reported as a gap. Gaps are not an error.
func (a *App) RestoreItems(
	ctx context.Context, h *history.History, items []RestoreItem, o history.RestoreOptions,
) (s RestoreSummary, err error) {
	earlier := history.LastRestore(h.Machine)
	finish := a.trackUndo(h.Machine)
	all, err := a.restoreItems(ctx, h, items, o)
	finish()

	_, failures := SplitGaps(err)
	err = errors.Join(failures...)
	if all == nil {
		return s, err
	}

	r := sumOf(all.Restored)
	if len(items) > 1 {
		r.Gaps, err = all.Gaps, nil
	}
	s = RestoreSummary{Total: r, Failed: len(r.Failed) + len(items) - len(all.Restored), Next: nextAfter(r)}
	if r.Before != nil && !o.Exact {
		s.Spared = r.Before.Differing.Count
	}

	// An empty folder counts only among the missing entries.
	s.Changed = r.Files > r.Same || len(r.KeptIn) > 0 || r.Later.Files > 0 || (r.Before != nil && r.Before.Missing.Count > 0)

	// If this restore has changed nothing, a new record is that of another one. A restore that continues an interrupted
	// one adds to its record, so the ID stays the same.
	if latest := history.LastRestore(h.Machine); s.Changed && (latest != earlier || r.NoUndo == "") {
		s.UndoID = latest
	}
	return s, err
}

// nextAfter returns what the user should do after the restore r, or nil.
func nextAfter(r history.Restored) advice.Hint {
	if !r.ClosedAlert {
		return nil
	}
	return advice.Do("The malware may have copied your backup key, so replace it", action.ReplaceKey)
}

// sumOf returns [RestoreSummary.Total] for at least one restore.
func sumOf(all []history.Restored) history.Restored {
	sum := all[0]
	sum.KeptIn = maps.Clone(sum.KeptIn)
	for _, r := range all[1:] {
		sum.Files += r.Files
		sum.Same += r.Same
		sum.KeptIn.Add(r.KeptIn)
		sum.NoUndo = cmp.Or(sum.NoUndo, r.NoUndo)
		sum.Failed = append(sum.Failed, r.Failed...)
		sum.Notes = append(sum.Notes, r.Notes...)
		sum.Later.Files += r.Later.Files
		sum.Later.Folders = slices.Compact(slices.Concat(sum.Later.Folders, r.Later.Folders))
		if r.Before != nil {
			both := *cmp.Or(sum.Before, new(history.Preview))
			both.Missing.Count += r.Before.Missing.Count
			both.Differing.Count += r.Before.Differing.Count
			sum.Before = &both
		}
		for _, owner := range r.NewOwners {
			if !slices.Contains(sum.NewOwners, owner) {
				sum.NewOwners = append(sum.NewOwners, owner)
			}
		}
	}
	sum.Notes = report.Distinct(sum.Notes)
	return sum
}
