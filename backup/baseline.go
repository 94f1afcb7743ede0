package backup

import (
	"context"
	"maps"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"weak"

	"go.uber.org/zap"

	"coffer/backup/internal/scan"
	"coffer/backup/internal/store"
	"coffer/backup/report"
	"coffer/backup/snapshot"
)

// Baseline remembers the last backup of a source to a target, so that the next backup can do a partial scan of just
// [Request.Touched]. The resulting snapshot still describes the whole source. The zero value is an empty
// baseline. Only one backup may use a Baseline at a time.
type Baseline struct {
	Partial bool     // the last backup scanned only the touched paths
	Changed []string // absolute paths that the last backup found changed; each includes all paths below it

	snapshot   string // ID; empty: the next backup scans everything
	store      weak.Pointer[store.Store]
	packLosses int            // [store.Store.LossCount] before the scan
	filter     scan.Selection // the rules that chose the files
	problems   report.Report  // what is wrong with the files
	coverage   scan.Coverage
}

// touchedPaths returns the paths to rescan, or nil if a full scan is needed. All other paths are copied from the parent
// snapshot. That is safe only if the parent matches the [Baseline], no stored data has been lost since, and the rules
// for selecting files are unchanged.
func (r *run) touchedPaths() []string {
	b := r.options.Baseline
	if b == nil || r.options.Touched == nil || r.options.RereadAll {
		return nil
	}

	// Untouched directories are not read, so the repository must still have all their data.
	sameParent := r.parent != nil && r.parent.ID == b.snapshot && !r.parent.SingleFile
	nothingLost := b.store.Value() == r.repo.Store && b.packLosses == r.packLosses && r.publisher.LostPacks == 0
	if !sameParent || !nothingLost || !reflect.DeepEqual(b.filter, r.options.filterRules()) {
		return nil
	}

	// The user may have given up a disk, or a backup to another target may have found one.
	if !slices.Equal(r.mounts, r.parent.Mounts) {
		return nil
	}

	// The result must be non-nil even if nothing was touched. A path outside the source forces a full scan.
	paths := []string{}
	for _, path := range r.options.Touched {
		if r.options.Files == nil {
			path = filepath.ToSlash(path)
		}
		if !strings.HasPrefix(path, strings.TrimSuffix(r.options.Path, "/")+"/") {
			return nil
		}
		paths = append(paths, path)
	}

	// Retry files that were locked last time, since unlocking a file produces no event.
	for _, f := range b.problems.Failed {
		if f.Cause == report.CauseInUse {
			paths = append(paths, f.Path)
		}
	}
	return paths
}

// filterRules returns the selection without the open source, which differs in each backup and holds its listing.
func (o *Input) filterRules() scan.Selection {
	rules := o.Selection
	rules.Files = nil
	return rules
}

// findChanges records in r which paths have changed since the parent snapshot. If only some paths were scanned, it also
// extends res to cover the whole source, or returns [scan.ErrNeedsFullScan] if it cannot.
func (r *run) findChanges(ctx context.Context, res *scan.Result) error {
	// Until more is known, the whole source counts as changed.
	r.changed = []string{r.options.Path}
	if r.options.Baseline == nil || r.parent == nil || res.SingleFile {
		return nil
	}

	// The comparison could load all of a huge directory, only to repeat what an object store has reported itself.
	partial := r.touched != nil
	if r.options.ObjectStore && !partial {
		return nil
	}

	difference, err := res.Diff(ctx, &r.parent.Root, partial)
	if err != nil {
		r.repo.Log.Warn("cannot list the changes since the last backup", zap.Error(err))
	} else {
		r.changed = difference.Paths
	}
	if !partial {
		return nil
	}

	// A change to a hard-linked file affects its other names too, but they get no events.
	if err != nil || difference.Linked {
		return scan.ErrNeedsFullScan
	}
	r.addUntouched(res, difference.Totals)
	return nil
}

// addUntouched extends the result of a partial scan with the statistics, owners and problems of the paths it skipped.
// delta is the change in the totals since the parent snapshot.
func (r *run) addUntouched(res *scan.Result, delta report.Statistics) {
	rep := &res.Report
	addTotals(&rep.Statistics, r.parent.Stats, delta)
	rep.Unchanged = max(rep.Files-rep.New-rep.Changed, 0)

	res.Users = merged(r.parent.Users, res.Users)
	res.Groups = merged(r.parent.Groups, res.Groups)

	// Problems from the last backup still apply to paths that this scan did not examine.
	res.Coverage = r.options.Baseline.coverage.Update(res.Coverage, r.options.Path, r.touched)
	examined := scan.Visits(r.options.Path, r.touched)
	examinedFile := func(f report.FileError) bool { return examined(f.Path) }
	found := &r.options.Baseline.problems
	kept := report.Report{
		Failed:   slices.DeleteFunc(slices.Clone(found.Failed), examinedFile),
		Warnings: slices.DeleteFunc(slices.Clone(found.Warnings), examinedFile),
		Busy:     slices.DeleteFunc(slices.Clone(found.Busy), func(b report.BusyDatabase) bool { return examined(b.Path) }),
	}
	stillPartial := r.parent.Partial && len(kept.Warnings)+len(kept.Busy) > 0
	res.Partial = res.Partial || stillPartial || len(kept.Failed) > 0

	kept.AddErrors(rep)
	rep.Failed = kept.Failed
	rep.Warnings = kept.Warnings
	rep.Busy = kept.Busy
	rep.InCloud = max(rep.InCloud, found.InCloud)
}

// merged returns the union of two maps, with newer taking precedence.
func merged(older, newer map[uint32]string) map[uint32]string {
	all := make(map[uint32]string, len(older))
	maps.Copy(all, older)
	maps.Copy(all, newer)
	return all
}

// updateBaseline records the result of this backup in the caller's [Baseline], so that the next backup can scan only
// the changed paths. If this backup failed (err is not nil), the next one does a full scan.
func (r *run) updateBaseline(s *snapshot.Snapshot, rep *report.Report, err error) {
	b := r.options.Baseline
	if b == nil {
		return
	}

	*b = Baseline{Partial: r.touched != nil, Changed: r.changed}

	// A partial scan inherits the problems of untouched files from these lists, so they must not be truncated.
	listsAll := max(len(rep.Failed), len(rep.Warnings)) < report.MaxListed
	if err != nil || !listsAll {
		return
	}

	b.snapshot = s.ID
	b.coverage = r.coverage
	b.store = weak.Make(r.repo.Store)
	b.packLosses = r.packLosses
	b.filter = r.options.filterRules()
	b.problems = report.Report{Failed: rep.Failed, Warnings: rep.Warnings, Busy: rep.Busy, InCloud: rep.InCloud}
}
