package machine

import (
	"context"
	"errors"
	"fmt"

	"go.uber.org/zap"

	"coffer/backup"
	"coffer/backup/maintenance"
	"coffer/backup/report"
	"coffer/internal/config"
	"coffer/internal/human"
)

// freeSpaceSlack is how much space a full target may have beyond what a failed backup could write, since that fails as soon
// as one pack does not fit. This bound also holds for quotas, which the reported free space ignores.
const freeSpaceSlack = 32 << 20

// roomMaker decides how a backup continues when the target is full. It tries once more after applying the retention policy, and
// then omits files.
type roomMaker struct {
	target   *Target
	canOmit  bool  // the source consists of files
	omitting bool  // the next attempt saves only what fits
	failures int   // attempts that did not fit
	uploaded int64 // by the last of them
}

// makeRoom frees space after an attempt that failed when it had uploaded so many bytes. It reports whether another attempt can
// do better.
func (rm *roomMaker) makeRoom(ctx context.Context, uploaded int64) (again bool) {
	if rm.omitting {
		return false
	}
	rm.failures++
	rm.uploaded = uploaded

	freed, err := reclaim(ctx, rm.target)
	if err != nil {
		rm.target.Machine.Log.Warn("could not free space", zap.String("target", rm.target.Name), zap.Error(err))
	}

	// The prune also removes what the failed attempt has written, which is no gain.
	rm.omitting = rm.failures > 1 || freed <= uploaded
	return !rm.omitting || rm.canOmit
}

// limit restricts the next attempt to the free space, if it has to omit files.
func (rm *roomMaker) limit(ctx context.Context, o *backup.Output) error {
	if !rm.omitting {
		return nil
	}
	free, err := rm.target.backend.Free(ctx)
	if err != nil {
		return fmt.Errorf("checking free space: %w", err)
	}
	o.LimitSpace = true
	o.FreeSpace = min(free, rm.uploaded+freeSpaceSlack)
	return nil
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
