package daemon

import (
	"context"
	"errors"
	"maps"
	"slices"
	"syscall"
	"time"

	"go.uber.org/zap"

	"coffer/backup/report"
	"coffer/backup/snapshot"
	"coffer/internal/disk"
	"coffer/machine"
	"coffer/upstream"
)

// backupRun is one uninterrupted run of a backup. A backup that is preempted by another folder continues in a later
// run. Each run is either a full scan or a partial scan of the touched paths.
type backupRun struct {
	startedAt    time.Time
	clock        time.Duration // [Daemon.clock] when it began
	manual       bool
	limited      bool // the target is known to be full, so the backup saves only what fits
	changes      changeQueue
	touched      []string // nil: the backup scans the whole folder
	requests     []request
	cancel       context.CancelCauseFunc
	stop         chan struct{}    // closed: write a checkpoint and stop
	stopReason   error            // reason to stop; nil: the backup continues
	changedPaths []string         // paths that changed since the last call of job.takeChangedPaths
	progress     *report.Progress // nil: the backup reads no files yet
	progressAt   time.Time        // when progress last changed
}

// checkpointTimeout is how long a backup may take to write a checkpoint before it is cancelled.
const checkpointTimeout = time.Minute

// halt asks the backup to write a checkpoint and stop, and cancels it after limit. If no checkpoint is possible,
// because the target is offline or no files have been read yet, it cancels immediately.
func (r *backupRun) halt(why error, limit time.Duration) {
	if r.stopReason != nil {
		return
	}
	r.stopReason = why
	close(r.stop)
	if errors.Is(why, disk.ErrNotMounted) || r.progress == nil {
		r.cancel(why)
		return
	}
	time.AfterFunc(limit, func() { r.cancel(why) })
}

// backup runs a single backup: it waits for a slot on the target, saves the folder, records and publishes the result,
// and answers pending requests.
func (j *job) backup(ctx context.Context) {
	// Mark the disk as in use even while waiting for a slot.
	done := j.target.primary().startWork()
	defer done()

	j.mu.Lock()
	long := j.preempted
	j.mu.Unlock()
	release, ok := j.target.acquireSlot(ctx, long)
	if !ok {
		return
	}
	defer release()

	if wait, _ := j.due(time.Now()); wait > 0 {
		return // paused or unplugged meanwhile
	}

	full := j.needsScan(time.Now())
	if full && j.folder.watches() {
		j.folder.watcher.sync()
	}

	// Cancelling ctx calls stop instead of aborting the backup, which leaves time for a checkpoint.
	run, cancel := context.WithCancelCause(upstream.LongTask(context.WithoutCancel(ctx)))
	defer cancel(nil)
	activeRun := j.startRun(cancel, full)
	unregister := context.AfterFunc(ctx, func() { j.stop(errStopping) })
	defer unregister()

	j.daemon.log.Info("backup started", zap.String("folder", j.folder.config.Name),
		zap.String("target", j.target.config.Name))
	j.daemon.events.publish(Event{Kind: Started, Folder: j.folder.config.Name, Target: j.target.config.Name})
	snapshot, report, err := j.save(run, activeRun)

	// Tell the target and the other jobs what this backup has found out.
	if errors.Is(err, upstream.ErrUnavailable) || errors.Is(err, upstream.ErrDamaged) || errors.Is(err, syscall.EROFS) {
		j.target.suspectDataLoss()
	}
	if report.LostPacks > 0 {
		j.target.handleDataLoss(activeRun.manual)
	}
	if errors.Is(err, disk.ErrNotMounted) {
		j.target.markOffline() // before the next backup is planned
	}
	if err == nil && !j.folder.watchesBucket() { // the gateway tells every job about every change
		j.shareChangedPaths(activeRun)
	}

	e := j.finishRun(activeRun, snapshot, report, err)
	j.daemon.events.publish(e)
	j.daemon.recheck.send()
	if activeRun.stopReason == errPreempted && e.Kind == Stopped {
		return // the next run finishes this backup and answers the requests
	}
	for _, r := range activeRun.requests {
		r.done <- e
	}
}

// shareChangedPaths passes the changed paths that the backup r discovered to the folder's other jobs, one per target. Otherwise
// those jobs could write newer snapshots with stale files, and a restore would prefer them.
//
// The paths normally wait for each job's next backup. If r was a full scan, a job may have begun a partial backup while
// r ran. Such a job is made to back up again, since its snapshot is already stale.
func (j *job) shareChangedPaths(r *backupRun) {
	j.mu.Lock()
	paths := j.changes.withoutPendingSince(j.baseline.Changed, r.startedAt)
	j.mu.Unlock()
	if len(paths) == 0 {
		return
	}

	for _, other := range j.daemon.current.Load().jobs {
		if other.folder != j.folder || other == j {
			continue
		}

		other.mu.Lock()
		other.changes.addExtraPaths(paths)

		// The other job has overtaken this full scan if it started a partial one in the meantime.
		overtaken := r.touched == nil && other.partialAt.After(r.startedAt)
		other.mu.Unlock()
		if overtaken {
			// The newest snapshot lacks these changes, so trigger another backup.
			other.changed(dirListingPath(j.folder.config.Path), directory, 0)
		}
	}
}

// needsScan reports whether a backup that begins now must scan the whole folder.
func (j *job) needsScan(now time.Time) bool {
	j.mu.Lock()
	defer j.mu.Unlock()

	planned := len(j.requests) > 0 || j.folder.schedule != nil || !j.scanAt.After(now)
	return planned || !j.limitedAt.IsZero() || j.changes.needsScan()
}

// startRun registers a new running backup and hands it the changes to save. A full scan takes all pending changes and
// requests, while a partial scan takes only the paths chosen by [changeQueue.take].
func (j *job) startRun(cancel context.CancelCauseFunc, full bool) *backupRun {
	now := time.Now()
	j.mu.Lock()
	defer j.mu.Unlock()

	saving, extraPaths := j.changes.take(now, full)
	r := &backupRun{startedAt: now, progressAt: now, changes: saving, cancel: cancel, stop: make(chan struct{})}
	r.clock = j.daemon.clock()
	j.activeRun = r
	if !full {
		j.partialAt = now

		// touched must not be nil even if it is empty, because nil means a full scan.
		r.touched = slices.AppendSeq(append([]string{}, extraPaths...), maps.Keys(saving.pending))
		return r
	}

	r.requests = j.requests
	r.manual = len(j.requests) > 0
	r.limited = !r.manual && !j.limitedAt.IsZero() && now.Before(j.retryAt)
	j.requests = nil

	// job.finishRun schedules the next scan, unless scanSoon requests an earlier one first.
	j.scanAt = now.Add(never)
	return r
}

// save performs run between the folder's Before and After commands.
func (j *job) save(ctx context.Context, run *backupRun) (s *snapshot.Snapshot, r report.Report, err error) {
	to, f := j.target.store(), j.folder.config.Folder
	if _, err := to.Open(ctx); err != nil { // the commands of the folder must not run for an offline target
		return nil, r, to.Explain(err)
	}
	if err := f.CheckApproved(); err != nil {
		return nil, r, err
	}
	backUp := to.Backup
	if j.target.isSecondary() {
		backUp = to.BackupWithNewKey
	}

	err = j.folder.hooks.Around(ctx, func() (err error) {
		// Check the target for lost data, so that a successful "coffer backup" means the same with or without the
		// service.
		if run.manual {
			j.target.suspectDataLoss()
		}
		s, r, err = backUp(ctx, f, j.options(run))

		// Write parity now if the user is waiting and may unplug the disk afterwards. Other backups get theirs within the
		// hour.
		if err == nil && (run.manual || j.target.primary().justPluggedIn()) {
			to.Protect(ctx)
		}

		// Key rotation may now require adding or removing the target's secondary entry.
		if j.target.isSecondary() || to.Rotating() {
			j.daemon.syncRotationTargets() // now, before the user is told that a disk can be unplugged
		}
		return to.Explain(err)
	})
	return s, r, err
}

// options returns the options for run.
func (j *job) options(run *backupRun) machine.BackupOptions {
	o := machine.BackupOptions{
		Input:           j.folder.config.Input,
		KnownFull:       run.limited,
		SkipUnchanged:   true,
		Touched:         run.touched,
		Baseline:        &j.baseline,
		Changed:         j.takeChangedPaths,
		LossSuspectedAt: j.target.lastSuspicion(),
		Stop:            run.stop,
		Progress:        j.progress,
	}
	if j.folder.watchesBucket() && run.touched != nil {
		o.CountChanges = func(context.Context) (int64, error) { return j.changedMeanwhile(), nil }
	}
	for _, r := range run.requests {
		r.Apply(j.folder.config.Folder, &o)
	}
	return o
}

// takeChangedPaths returns the paths that have changed during the running backup since the previous call. A long
// backup polls this method so that it can save newly changed files first.
func (j *job) takeChangedPaths() []string {
	j.mu.Lock()
	defer j.mu.Unlock()
	if j.activeRun == nil {
		return nil
	}
	paths := j.activeRun.changedPaths
	j.activeRun.changedPaths = nil
	return paths
}

// progress records and publishes the progress of the running backup.
func (j *job) progress(p report.Progress) {
	j.mu.Lock()
	if r := j.activeRun; r != nil {
		if r.progress == nil || *r.progress != p {
			r.progressAt = time.Now()
		}
		r.progress = &p
	}
	j.mu.Unlock()
	j.daemon.events.publish(Event{
		Kind:     Progress,
		Folder:   j.folder.config.Name,
		Target:   j.target.config.Name,
		Progress: &p,
	})
}
