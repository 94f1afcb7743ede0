package machine

import (
	"context"
	"errors"
	"fmt"

	"go.uber.org/zap"

	"coffer/backup/maintenance"
	"coffer/backup/report"
	"coffer/internal/config"
	"coffer/internal/human"
	"coffer/upstream"
)

// freeSpaceSlack is how much space a full target may have beyond what a failed backup could write, since that fails as soon
// as one pack does not fit. This bound also holds for quotas, which the reported free space ignores.
const freeSpaceSlack = 32 << 20

// makeRoomAndRetry continues a backup whose first attempt has failed with err because the target is full. It tries once more if the
// retention policy frees space, and then omits files.
func (b *backupRun) makeRoomAndRetry(ctx context.Context, err error) error {
	if b.makeRoom(ctx) {
		if err = b.save(ctx); !errors.Is(err, upstream.ErrFull) {
			return err
		}
		b.makeRoom(ctx) // removes what this attempt has written
	}

	if len(b.folder.Command) > 0 {
		return err // its output cannot be saved in part
	}
	return b.saveWhatFits(ctx)
}

// makeRoom frees space, and reports whether that has gained more than what the last attempt has written.
func (b *backupRun) makeRoom(ctx context.Context) (gained bool) {
	freed, err := reclaim(ctx, b.target)
	if err != nil {
		b.target.Machine.Log.Warn("could not free space", zap.String("target", b.target.Name), zap.Error(err))
	}
	return freed > b.report.Uploaded
}

// saveWhatFits is like [backupRun.save], but omits the files for which there is no space.
func (b *backupRun) saveWhatFits(ctx context.Context) error {
	free, err := b.target.backend.Free(ctx)
	if err != nil {
		return fmt.Errorf("checking free space: %w", err)
	}
	b.options.FreeSpace = new(min(free, b.report.Uploaded+freeSpaceSlack))
	return b.save(ctx)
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
