package machine

import (
	"context"
	"errors"
	"fmt"

	"go.uber.org/zap"

	"coffer/backup"
	"coffer/backup/maintenance"
	"coffer/backup/report"
	"coffer/backup/snapshot"
	"coffer/internal/config"
	"coffer/internal/human"
	"coffer/upstream"
)

// freeSpaceSlack is how much space a full target may have beyond what a failed backup could write, since that fails as soon
// as one pack does not fit. This bound also holds for quotas, which the reported free space ignores.
const freeSpaceSlack = 32 << 20

// saveWhatFits is [Target.save] for a target that may be full. If space runs out, it applies the retention policy and
// tries again. As a last resort it omits files, and returns [backup.ErrOmitted].
func saveWhatFits(
	ctx context.Context, t *Target, repo *backup.Repo, f config.Folder, o backup.BackupOptions,
) (s *snapshot.Snapshot, r report.Report, err error) {
	// The caller sets Limited if it knows that a complete backup does not fit.
	for attempt := 1; !o.LimitSpace; attempt++ {
		s, r, err = t.save(ctx, repo, f, o)
		if !errors.Is(err, upstream.ErrFull) {
			return s, r, err
		}

		// The prune also removes what the failed attempt has written, which is no gain.
		freed, reclaimErr := reclaim(ctx, t)
		if reclaimErr != nil {
			t.Machine.Log.Warn("could not free space", zap.String("target", t.Name), zap.Error(reclaimErr))
		}
		o.LimitSpace = attempt > 1 || freed <= r.Uploaded
		if o.LimitSpace && len(f.Command) > 0 {
			return s, r, err
		}
	}

	free, err := t.backend.Free(ctx)
	if err != nil {
		return nil, r, fmt.Errorf("checking free space: %w", err)
	}
	o.FreeSpace = min(free, r.Uploaded+freeSpaceSlack)
	return t.save(ctx, repo, f, o)
}

// reclaim applies the retention policy and prunes without the usual waiting period. It does nothing while a ransomware
// alert is open or the maintenance lock is held, nor in a versioned bucket, where deleting frees no space.
func reclaim(ctx context.Context, t *Target) (freed int64, err error) {
	m := t.Machine
	if len(m.Alerts()) > 0 {
		return 0, nil
	}
	if versioned, err := KeepsVersions(ctx, t.Target); err == nil && versioned {
		return 0, nil
	}
	lock, err := m.TryLockMaintenance("the clean-up of a full target")
	if errors.Is(err, ErrMaintenanceBusy) {
		return 0, nil
	}
	if err != nil {
		return 0, err
	}
	defer lock.Release()

	repos, failed := t.Repositories().Writable(ctx)
	for _, repo := range repos {
		_, forgetErr := lock.Expire(ctx, repo)
		pruned, pruneErr := lock.Prune(ctx, repo, maintenance.PruneOptions{Immediate: true})
		freed += pruned.RemovedBytes - pruned.Uploaded
		failed = errors.Join(failed, forgetErr, pruneErr)
	}
	return freed, failed
}

// omittedFiles summarizes the files that did not fit, as in "~/a.mp4 and 2 other files".
func omittedFiles(r *report.Report) string {
	var paths []string
	for _, f := range r.Failed {
		if f.Cause == report.CauseNoRoom {
			paths = append(paths, f.Path)
		}
	}

	switch {
	case len(paths) == 0, len(r.Failed) >= report.MaxListed:
		return "many files"
	case len(paths) == 1:
		return config.FolderName(paths[0])
	}
	return config.FolderName(paths[0]) + " and " + human.Count(len(paths)-1, "other file")
}
