package app

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"

	"coffer/backup/change"
	"coffer/backup/report"
	"coffer/internal/action"
	"coffer/internal/advice"
	"coffer/machine/catalog"
)

// RestoreSummary is the combined result of restoring several items.
type RestoreSummary struct {
	// Total has the counts, gaps, notes and folders of all items, and the other fields of the first.
	Total catalog.RestoreResult

	Failed    int  // files and items that were not restored
	Differing int  // files that differ from the backup, and that a restore of missing files has left alone
	Changed   bool // something was written or moved

	UndoID string      // identifies the restore as in [catalog.LastRestore]; "" if there is nothing to undo
	Next   advice.Hint // what the user should do now, if anything
}

// RestoreItems restores the items from cat as a single undoable operation. The Path, At, Command, More and Progress of o are
// ignored.
//
// If an item fails, the others are still restored unless a target has gone offline. The failure of one of several
// items is reported as a gap. Gaps are not an error.
func (a *App) RestoreItems(
	ctx context.Context, cat *catalog.Catalog, items []RestoreItem, o catalog.RestoreOptions,
) (s RestoreSummary, err error) {
	earlier := catalog.LastRestore(cat.Machine)
	finish := a.trackUndo(cat.Machine)
	all, err := a.restoreItems(ctx, cat, items, o)
	finish()

	_, failures := SplitGaps(err)
	err = errors.Join(failures...)
	if all == nil {
		return s, err
	}

	r := sumRestores(all.Restored)
	if len(items) > 1 {
		r.Gaps, err = all.Gaps, nil
	}
	s = RestoreSummary{Total: r, Failed: len(r.Failed) + len(items) - len(all.Restored), Next: hintAfterRestore(r)}
	if r.Comparison != nil && !o.Exact {
		s.Differing = r.Comparison.Differing.Count
	}

	s.Changed = slices.ContainsFunc(all.Restored, func(one catalog.RestoreResult) bool { return one.Changed() })

	// If this restore has changed nothing, a new record is that of another one. A restore that continues an interrupted
	// one adds to its record, so the ID stays the same.
	if latest := catalog.LastRestore(cat.Machine); s.Changed && (latest != earlier || r.NoUndo == "") {
		s.UndoID = latest
	}
	return s, err
}

// hintAfterRestore returns what the user should do after the restore r, or nil.
func hintAfterRestore(r catalog.RestoreResult) advice.Hint {
	if !r.Reminder {
		return nil
	}
	return advice.Do(change.ReplaceKeyAdvice, action.ReplaceKey).
		Do("The backups from the attack are kept until you dismiss the reminder in the status", action.ShowStatus)
}

// sumRestores returns [RestoreSummary.Total] for at least one restore.
func sumRestores(all []catalog.RestoreResult) catalog.RestoreResult {
	sum := all[0]
	sum.KeptIn = maps.Clone(sum.KeptIn)
	for _, r := range all[1:] {
		sum.Files += r.Files
		sum.Identical += r.Identical
		sum.Overlaid = sum.Overlaid || r.Overlaid
		sum.KeptIn.Add(r.KeptIn)
		sum.NoUndo = cmp.Or(sum.NoUndo, r.NoUndo)
		sum.Failed = append(sum.Failed, r.Failed...)
		sum.Notes = append(sum.Notes, r.Notes...)
		sum.LaterWork.Files += r.LaterWork.Files
		sum.LaterWork.Folders = slices.Compact(slices.Concat(sum.LaterWork.Folders, r.LaterWork.Folders))
		if r.Comparison != nil {
			both := *cmp.Or(sum.Comparison, new(catalog.Preview))
			both.Missing.Count += r.Comparison.Missing.Count
			both.Differing.Count += r.Comparison.Differing.Count
			sum.Comparison = &both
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
