package backup

import (
	"context"
	"slices"

	"go.uber.org/zap"

	"coffer/backup/internal/scan"
	"coffer/backup/report"
	"coffer/backup/snapshot"
	"coffer/internal/subpath"
)

// exceptions returns what is wrong with the result of a scan, except for what [change.Detector.Observe] adds.
func (r *run) exceptions(res *scan.Result) snapshot.Exceptions {
	unread := slices.Clone(res.Unread)
	succession := r.repo.Placeholder().Succession
	if res.Incomplete {
		succession = succession.ForCheckpoint(r.options.Source, r.reference)
		unread = append(unread, snapshot.Unread{Path: "/", Reason: snapshot.Interrupted, Partial: true})
	} else if r.options.Omitted != nil {
		for _, name := range r.options.Omitted(&res.Report) {
			unread = append(unread, snapshot.Unread{Path: name, Reason: snapshot.Omitted, Missing: true})
		}
	}

	// A disk stays expected unless the scan has found that its path is now excluded, empty or gone.
	mounts := slices.Clone(res.Mounts)
	for _, name := range r.mounts {
		if slices.ContainsFunc(unread, func(u snapshot.Unread) bool { return subpath.Within(u.Path, name) }) {
			mounts = append(mounts, name)
		}
	}
	slices.Sort(mounts)

	return snapshot.Exceptions{
		Unread:           snapshot.DateUnread(unread, r.reference),
		Mounts:           slices.Compact(mounts),
		Succession:       succession,
		ChangedMeanwhile: res.Report.ChangedMeanwhile,
	}
}

// countConcurrentChanges sets [report.Report.ChangedMeanwhile]. If the scan has found the same files as the last one, they
// have been stable in between, so it saves the work.
func (r *run) countConcurrentChanges(ctx context.Context, res *scan.Result) (err error) {
	if r.options.CountChanges == nil || (r.parent != nil && sameRoot(&r.parent.Root, &res.Root)) {
		return nil
	}
	res.Report.ChangedMeanwhile, err = r.options.CountChanges(ctx)
	return err
}

// loadMounts determines where the source has disks. The machine's own list decides, because the parent snapshot knows
// nothing of the disks that only other targets have seen. The parent helps out if that list is lost or outdated, but not
// if it comes from a predecessor, which may have had other disks.
func (r *run) loadMounts() {
	mounts, changed := r.detector.Mounts()
	s := r.reference
	ownFolder := r.options.Files == nil && s != nil && !s.SingleFile && (r.parent == nil || r.repo.HasOwnID(s))
	if ownFolder && s.Order().After(changed) {
		mounts = append(mounts, s.Mounts...)
	}

	slices.Sort(mounts)
	r.mounts = slices.Compact(mounts)
}

// countCheckpoint makes the statistics of the checkpoint s describe the files that it contains, rather than those that
// the scan has found so far. It compares s with the previous snapshot, so its cost depends only on the change.
func (r *run) countCheckpoint(ctx context.Context, s *snapshot.Snapshot, res *scan.Result) {
	before := r.lastCounted
	if before == nil {
		before = new(snapshot.Snapshot)
	}
	difference, err := res.Diff(ctx, &before.Root, true)
	if err != nil {
		r.repo.Log.Warn("cannot count the files of a checkpoint", zap.Error(err))
		return
	}

	addTotals(&s.Stats, before.Stats, difference.Totals)
	r.lastCounted = s
}

// addTotals sets the numbers of entries and bytes in s to the sums of those in before and delta.
func addTotals(s *report.Statistics, before, delta report.Statistics) {
	s.Files = max(before.Files+delta.Files, 0)
	s.Dirs = max(before.Dirs+delta.Dirs, 0)
	s.Others = max(before.Others+delta.Others, 0)
	s.Bytes = max(before.Bytes+delta.Bytes, 0)
}
