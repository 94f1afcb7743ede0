package restore

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"

	"coffer/app/op"
	"coffer/backup/report"
	"coffer/internal/action"
	"coffer/internal/advice"
	"coffer/machine"
	"coffer/machine/catalog"
)

// ItemsResult is the combined result of restoring several items.
type ItemsResult struct {
	// Total has the counts, gaps, notes and folders of all items, and the other fields of the first.
	Total catalog.RestoreResult

	Failed    int  // files and items that were not restored
	Differing int  // files that differ from the backup, and that a restore of missing files has left alone
	Changed   bool // something was written or moved

	Written int64 // files

	// GoBack restores what the buckets had before, with one step for each item whose objects were replaced or deleted.
	GoBack advice.Hint

	UndoID string      // identifies the restore as in [catalog.LastRestore]; "" if there is nothing to undo
	Next   advice.Hint // what the user should do now, if anything
}

// Items restores the items from cat as a single undoable operation. The Path, At, Command, More and Progress of o are
// ignored.
//
// If an item fails, the others are still restored unless a target has gone offline. The failure of one of several
// items is reported as a gap. Gaps are not an error.
func Items(
	ctx context.Context, s *op.Session, cat *catalog.Catalog, items []Item, o catalog.RestoreOptions,
) (result ItemsResult, err error) {
	earlier := catalog.LastRestore(cat.Machine)
	finish := trackUndo(s, cat.Machine)
	all, err := restoreItems(ctx, s, cat, items, o)
	finish()

	_, failures := op.SplitGaps(err)
	err = errors.Join(failures...)
	if all == nil {
		return result, err
	}

	r := sumRestores(all.Restored)
	if len(items) > 1 {
		r.Gaps, err = all.Gaps, nil
	}
	result = ItemsResult{Total: r, Failed: len(r.Failed) + len(items) - len(all.Restored), Next: hintAfterRestore(r)}
	if r.Comparison != nil && !o.Exact {
		result.Differing = r.Comparison.Differing.Count
	}

	inBucket := false
	for _, one := range all.Restored {
		result.Changed = result.Changed || one.Changed()
		result.Written += one.Written()
		inBucket = inBucket || one.Bucket != nil
		if one.Bucket != nil && one.Bucket.SavedIn != "" {
			result.GoBack = result.GoBack.Do("To go back to it", one.Bucket.GoBack)
		}
	}

	// If this restore has changed nothing, a new record is that of another one. A restore that continues an interrupted
	// one adds to its record, so the ID stays the same.
	if latest := catalog.LastRestore(cat.Machine); result.Changed && !inBucket && (latest != earlier || r.NoUndo == "") {
		result.UndoID = latest
	}
	return result, err
}

// hintAfterRestore returns what the user should do after the restore r, or nil.
func hintAfterRestore(r catalog.RestoreResult) advice.Hint {
	if !r.Reminder {
		return nil
	}
	return advice.Do(machine.ReplaceKeyAdvice, action.ReplaceKey).
		Do("The backups from the attack are kept until you dismiss the reminder in the status", action.ShowStatus)
}

// sumRestores returns [ItemsResult.Total] for at least one restore.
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
