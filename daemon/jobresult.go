package daemon

import (
	"errors"
	"slices"
	"time"

	"go.uber.org/zap"

	"coffer/backup"
	"coffer/backup/report"
	"coffer/backup/snapshot"
	"coffer/internal/advice"
	"coffer/internal/disk"
	"coffer/internal/sleep"
	"coffer/machine"
	"coffer/upstream"
)

// finishRun records the result of a backup, schedules the next one, and returns the final event. An error counts as a
// failure unless the backup was asked to stop, its target is offline, or another process is backing up or restoring its source.
func (j *job) finishRun(run *backupRun, snapshot *snapshot.Snapshot, result report.Report, err error) Event {
	now := time.Now()
	e := Event{Time: now, Folder: j.folder.config.Name, Target: j.target.config.Name, Took: now.Sub(run.startedAt)}
	log := j.daemon.log.With(zap.String("folder", e.Folder), zap.String("target", e.Target),
		zap.Duration("took", e.Took))
	listed := err == nil && slices.Contains(j.target.store().ListedIDs(), snapshot.ID)
	earlier := j.recordOnFullTarget(err)
	var mountPoint string
	if err == nil {
		mountPoint = mountPointOf(j.folder.config.Folder)
	}

	j.mu.Lock()
	cause := run.stopReason
	isBusy := errors.Is(err, backup.ErrBusy)
	if cause == nil && (isBusy || errors.Is(err, disk.ErrNotMounted)) {
		cause = err
	}
	if isBusy {
		j.retryAt = now.Add(sleep.Backoff(minRetryDelay, maxRetryDelay, j.postponed))
		j.postponed++
	} else {
		j.postponed = 0
	}
	j.activeRun = nil
	waiting := j.changes.pendingSince(run.startedAt)

	// After an error, the changes still need a backup, and the next backup is a full scan.
	j.preempted = err != nil && cause == errPreempted
	j.limitedAt = time.Time{}
	omitted := errors.Is(err, backup.ErrOmitted)
	if omitted && j.folder.schedule == nil {
		// The changes that fit are saved, and later ones must not wait for the next complete attempt.
		j.limitedAt = now.Add(minRetryDelay)
		if nextScan := now.Add(time.Duration(j.folder.config.Scan)); nextScan.Before(j.scanAt) {
			j.scanAt = nextScan
		}
	} else if err != nil {
		j.changes.requeue(run.changes)
		j.scanAt = run.startedAt
	}

	switch {
	case err == nil:
		e.Kind = Saved
		e.Snapshot = snapshot.ID
		e.Report = &result
		j.retryAt = time.Time{}
		j.record = savedRecord(run.startedAt, snapshot, result, listed)
		j.record.Clock = new(run.clock)
		j.record.MountPoint = mountPoint

		if interval, plans := j.folder.scanInterval(now, run.touched == nil, len(result.Failed) == 0); plans {
			j.scanAt = earliest(j.scanAt, now.Add(interval))
		}

	case cause != nil:
		e.Kind = Stopped
		e.Error = cause.Error()
		if errors.Is(cause, disk.ErrNotMounted) {
			e.Hint = plugInHint
			if j.target.config.Disk == "" {
				e.Hint = machine.MissingFolderHint(j.target.config.Name, j.target.config.Address)
			}
		}

		// The backup was only preempted, so its next run will answer the requests.
		if j.preempted {
			j.requests = append(run.requests, j.requests...)
		}

	default:
		j.record.updateFrom(earlier)
		delay := j.record.add(err)
		if omitted {
			// A complete attempt fills all free space before it fails, which must not keep the disk busy.
			delay = max(delay, min(fullTargetBackoff*e.Took, maxFullTargetBackoff))
			e.Report = &result
		}
		if !omitted || !run.limited {
			j.retryAt = now.Add(delay)
		}
		e.Kind = Failed
		e.Error = j.record.Error
		e.Hint = advice.Hint(j.record.Hint)
		e.Until = j.retryAt
	}
	r := j.record
	j.mu.Unlock()

	j.daemon.metrics.ended(e)
	if e.Kind != Stopped {
		j.daemon.state.update(func(c *stateFile) { c.target(e.Target).Folders[e.Folder] = r })
	}

	switch e.Kind {
	case Saved:
		log.Info("backup saved", zap.String("snapshot", snapshot.ID), zap.Int64("uploaded", result.Uploaded),
			zap.Int("unreadable", len(result.Failed)), zap.Bool("full_scan", !j.baseline.Partial),
			zap.Int("waiting", waiting))
		if len(result.SilentlyChanged) > 0 {
			log.Warn("files changed but kept their size and timestamp", zap.Int("files", len(result.SilentlyChanged)))
		}
	case Stopped:
		log.Info("backup stopped", zap.String("reason", e.Error))
	default:
		log.Warn("backup failed", zap.Error(err), zap.Int("failures", r.Failures), zap.Time("next", e.Until))
	}
	return e
}

// updateFrom overwrites r with the given record if that record describes a newer snapshot. It preserves the failures
// recorded in r.
func (r *backupRecord) updateFrom(other backupRecord) {
	if other.Snapshot != r.Snapshot && other.Saved.After(r.Saved) {
		other.failureRecord = r.failureRecord
		*r = other
	}
}

// recordOnFullTarget looks up the folder's last complete backup after a "target is full" error. It returns the zero
// value for other errors, or if there is no such backup. The job's own record may be out of date, because commands can
// create or rewrite snapshots outside the service.
func (j *job) recordOnFullTarget(failure error) backupRecord {
	if !errors.Is(failure, upstream.ErrFull) || j.target.isSecondary() {
		return backupRecord{}
	}

	to := j.target.store()
	last := to.LastComplete(j.daemon.ctx, j.folder.config.Folder)
	if last == nil || !slices.Contains(to.ListedIDs(), last.ID) {
		return backupRecord{}
	}
	return backupRecord{Saved: last.Time, Snapshot: last.ID, Listed: true, Files: last.Stats.Files, Bytes: last.Stats.Bytes}
}

// savedRecord summarizes a successful backup for the state file. The last argument says whether the target's cached
// snapshot list includes the new snapshot.
func savedRecord(start time.Time, saved *snapshot.Snapshot, result report.Report, listed bool) backupRecord {
	r := backupRecord{
		// Round removes the monotonic time, so that job.due notices when a wall clock that was ahead is corrected.
		Saved:    start.Round(0),
		Snapshot: saved.ID,
		Listed:   listed,
		Files:    saved.Stats.Files,
		Bytes:    saved.Stats.Bytes,
		InCloud:  result.InCloud,
		Used:     result.Used,
	}

	for _, f := range result.Failed {
		// A missing disk is a problem of its own.
		if f.Cause != report.CauseNotMounted {
			r.Unreadable++
		}
		if f.Cause == report.CauseInUse {
			r.InUse++
		}
	}

	// Among the constantly changing databases, remember the one whose last consistent copy is oldest.
	if len(result.Busy) > 0 {
		r.Busy = slices.MinFunc(result.Busy, func(a, b report.BusyDatabase) int { return a.Version.Compare(b.Version) })
	}
	return r
}
