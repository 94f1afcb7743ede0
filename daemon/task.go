package daemon

import (
	"context"
	"errors"
	"slices"
	"time"

	"go.uber.org/zap"

	"coffer/daemon/internal/upkeep"
	"coffer/internal/advice"
	"coffer/internal/disk"
	"coffer/internal/problem"
	"coffer/machine"
	"coffer/upstream"
)

const (
	// taskStartDelay is how long tasks wait after a start and after sleep, so that backups go first.
	taskStartDelay = 5 * time.Minute

	// parityInterval is how long the objects of small backups and of the S3 gateway may wait for their parity.
	parityInterval = time.Hour
)

// taskRecord is the persisted state of a task.
type taskRecord struct {
	Due       time.Duration   `json:"due"`            // on the clock
	From      uint32          `json:"from,omitempty"` // where the next new subset starts
	Damaged   []upkeep.Subset `json:"damaged,omitempty"`
	Rechecked bool            `json:"again,omitempty"` // the last run checked a damaged subset again
	LastRun   time.Time       `json:"last_run,omitzero"`
	LastOK    time.Time       `json:"last_ok,omitzero"`
	Result    string          `json:"result,omitempty"` // of the last success

	Dumps problem.List `json:"dump_tests,omitempty"` // of the last success

	failureRecord // with damage, until a check finds none
}

// shouldRecheck reports whether the next run should recheck a subset of the data that was found damaged. While damage is
// known, runs alternate between rechecking it and checking new subsets.
func (r *taskRecord) shouldRecheck() bool { return len(r.Damaged) > 0 && !r.Rechecked }

// next returns the range of data that the task should check next. It either revisits a damaged range or continues where
// the task left off. In the latter case the range has zero Width, and the task decides how much to read.
func (r *taskRecord) next() upkeep.Subset {
	if r.shouldRecheck() {
		return r.Damaged[0]
	}
	return upkeep.Subset{From: r.From}
}

// Values for the second argument of [taskRecord.recordSubset].
const (
	subsetIntact  = true
	subsetDamaged = false
)

// recordSubset records the result of checking a range of data; intact is false if it had damage. This replaces earlier
// damage reports for the range. The task's position advances past the range, unless this was a recheck.
func (r *taskRecord) recordSubset(subset upkeep.Subset, intact bool) {
	r.Rechecked = r.shouldRecheck()
	if !r.Rechecked {
		r.From = subset.End()
	}

	r.Damaged = slices.DeleteFunc(slices.Clone(r.Damaged), subset.Covers)
	if !intact {
		r.Damaged = append(r.Damaged, subset)
	}
}

// tasks returns the target's maintenance tasks, or nil if t is only a temporary duplicate added for a key rotation.
func (t *target) tasks() []upkeep.Task {
	if t.isSecondary() {
		return nil
	}
	return upkeep.For(t.config.Name, t.daemon.current.Load().tasks)
}

// record returns the persisted state of a task on this target. As a side effect, it schedules the first run of a new
// task, and brings the next run forward if the configured interval has been shortened.
func (t *target) record(task upkeep.Task) (r taskRecord) {
	t.daemon.state.read(func(c *stateFile) {
		all := c.target(t.config.Name).Tasks
		now := t.daemon.clock()

		var known bool
		r, known = all[task.Name]
		if !known {
			// A new target is checked soon.
			r.Due = now + jitter(task.Interval/10, 2)
		}

		// Cap the wait at the interval plus the 10% jitter.
		r.Due = min(r.Due, now+task.Interval+task.Interval/10)
		all[task.Name] = r
	})
	return r
}

// delayTasks postpones the target's maintenance tasks so that backups run first. It is called at startup, after the
// machine wakes from sleep, and when a disk is plugged in.
func (t *target) delayTasks() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.tasksNotBefore = t.daemon.clock() + jitter(taskStartDelay, 2)

	// After the disk has been plugged in again, the user must learn again that a waiting task does not need it.
	t.waitsForLock = false
}

// runTasks runs the tasks that are due, one at a time, until ctx is done.
func (t *target) runTasks(ctx context.Context) {
	protectedAt := t.daemon.clock()
	for {
		select {
		case <-ctx.Done():
			return
		case <-time.After(pollInterval):
		}
		if due := t.dueTasks(0); len(due) > 0 && !t.tasksDelayed() {
			t.runFirst(ctx, due)
		}
		if now := t.daemon.clock(); now-protectedAt >= parityInterval {
			protectedAt = now
			t.writeParity(ctx)
		}
	}
}

// writeParity writes Reed-Solomon parity for the objects that the service has added to the target. If there are no such
// objects, it does not access the target, so an idle disk can stay asleep.
func (t *target) writeParity(ctx context.Context) {
	if t.isSecondary() || t.store().Unprotected() == 0 || !t.isOnline() || t.pauseLeft() != 0 {
		return
	}
	done := t.startUse()
	defer done()
	t.store().Protect(ctx)
}

// tasksDelayed reports whether maintenance tasks must still wait for the delay set by [target.delayTasks], which lets
// backups run first. On a removable disk, the delay ends as soon as the backups finish, because the user is waiting
// to unplug the disk.
func (t *target) tasksDelayed() bool {
	t.mu.Lock()
	early := t.daemon.clock() < t.tasksNotBefore
	t.mu.Unlock()
	return early && (t.config.Disk == "" || t.backupDue(0))
}

// dueTasks returns the tasks that are due within the given duration. There are none if the target is offline, or if backups
// are paused or on hold.
func (t *target) dueTasks(within time.Duration) []upkeep.Task {
	due := slices.DeleteFunc(t.tasks(), func(task upkeep.Task) bool { return t.record(task).Due > t.daemon.clock()+within })
	if len(due) == 0 || !t.isOnline() || t.pauseLeft() != 0 || t.holdReason() != "" {
		return nil
	}
	return due
}

// runFirst runs the first of the due tasks that does not have to wait for the maintenance lock. The others stay due, however
// long that takes, because they could lose backups without it.
func (t *target) runFirst(ctx context.Context, due []upkeep.Task) {
	for _, task := range due {
		lock, err := task.Lock(t.config.Name)
		busy := errors.Is(err, machine.ErrMaintenanceBusy)
		if task.TryLock != nil {
			t.setWaitsForLock(task, busy)
		}
		if busy {
			continue
		}

		t.runTask(ctx, task, func(ctx context.Context, subset upkeep.Subset) (upkeep.Result, error) {
			if err != nil {
				return upkeep.Result{}, err
			}
			defer lock.Release()
			return task.Run(ctx, lock, t.config.Name, subset)
		})
		return
	}
}

// runTask runs a task by calling run, records the result and schedules the next run.
func (t *target) runTask(ctx context.Context, task upkeep.Task, run func(context.Context, upkeep.Subset) (upkeep.Result, error)) {
	done := t.startWork()
	defer done()

	r := t.record(task)
	ctx, cancel := context.WithCancelCause(upstream.LongTask(ctx))
	defer cancel(nil)
	t.setTask(task.Name, cancel)

	log := t.daemon.log.With(zap.String("task", task.Name), zap.String("target", t.config.Name))
	log.Info("task started")
	start := time.Now()
	result, err := run(ctx, r.next())
	t.setTask("", nil)
	if errors.Is(err, disk.ErrNotMounted) {
		t.markOffline()
		cancel(err)
	}

	e := Event{Kind: TaskDone, Task: task.Name, Target: t.config.Name, Result: result.Text, Took: time.Since(start)}
	now := time.Now().Round(0)
	wait := jitter(task.Interval, 10)
	switch {
	case err == nil:
		r.recordSubset(result.Subset, subsetIntact)
		r.LastRun = now
		r.LastOK = now
		r.Result = result.Text
		r.Dumps = result.Dumps
		if len(r.Damaged) == 0 {
			r.failureRecord = failureRecord{}
		}

		for _, dump := range result.Dumps {
			e.Result += "\n" + dump.Text
		}
		log.Info("task done", zap.String("result", e.Result), zap.Duration("took", e.Took))
	case ctx.Err() != nil: // it stays due
		e.Kind, e.Error = TaskStopped, context.Cause(ctx).Error()
		log.Info("task stopped", zap.String("reason", e.Error))
	default:
		before := r.failureRecord
		retryDelay := r.add(err)
		r.LastRun = now
		e.Kind = TaskFailed
		e.Error = r.Error
		e.Hint = advice.Hint(r.Hint)
		if r.FoundDamage {
			// The task completed and found damage, so it keeps its regular interval.
			r.recordSubset(result.Subset, subsetDamaged)
		} else {
			// Retry early, but not before the download budget has recovered from this run.
			wait = max(retryDelay, result.Cooldown)
		}

		// Keep reporting earlier damage, because a check that fails repairs nothing.
		if before.FoundDamage && !r.FoundDamage {
			before.Failures = r.Failures
			r.failureRecord = before
		}
		log.Warn("task failed", zap.Error(err), zap.String("hint", e.Hint.Line()))
	}

	if e.Kind != TaskStopped {
		r.Due = t.daemon.clock() + wait
		t.daemon.state.update(func(c *stateFile) { c.target(t.config.Name).Tasks[task.Name] = r })
	}
	t.daemon.metrics.ended(e)
	t.daemon.events.publish(e)
}

// MarkIntact clears the periodic check's damage report for the named target. Call it after a manual check has found all
// data intact.
func (d *Daemon) MarkIntact(name string) {
	if find(d.current.Load().targets, func(t *target) bool { return t.config.Name == name }) != nil {
		d.state.update(func(c *stateFile) { c.target(name).clearDamage(d.clock()) })
	}
}

// clearDamage clears the periodic check's damage report, and reports whether any task had found damage. Other tasks
// that found some become due now instead, since they test more than integrity, such as whether a database dump loads.
func (t *targetRecord) clearDamage(now time.Duration) (found bool) {
	for task, r := range t.Tasks {
		found = found || r.FoundDamage
		switch {
		case r.FoundDamage && task == upkeep.Check:
			r.Damaged = nil
			r.failureRecord = failureRecord{}
		case r.FoundDamage:
			r.Due = now
		}
		t.Tasks[task] = r
	}
	return found
}

// setWaitsForLock records whether a due task has found the maintenance lock held.
func (t *target) setWaitsForLock(task upkeep.Task, waits bool) {
	t.mu.Lock()
	started := waits && !t.waitsForLock
	t.waitsForLock = waits
	t.mu.Unlock()

	if started {
		t.daemon.log.Info("task waiting for the lock", zap.String("task", task.Name), zap.String("target", t.config.Name))

		// A waiting task does not need the disk. This empty use makes [target.endUse] tell the user that they can
		// unplug it.
		done := t.startUse()
		done()
	}
}

// expectsTask reports whether a task can start within the given duration.
func (t *target) expectsTask(within time.Duration) bool {
	t.mu.Lock()
	waits := t.waitsForLock
	t.mu.Unlock()
	return slices.ContainsFunc(t.dueTasks(within), func(task upkeep.Task) bool { return !waits || task.TryLock == nil })
}

func (t *target) setTask(name string, cancel context.CancelCauseFunc) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.task, t.cancelTask = name, cancel
}

// TaskStatus is the state of a task at a target.
type TaskStatus struct {
	Name    string      `json:"name"`
	Running bool        `json:"running"`
	Next    time.Time   `json:"next,omitzero"`
	LastRun time.Time   `json:"last_run,omitzero"`
	LastOK  time.Time   `json:"last_ok,omitzero"`
	Result  string      `json:"result,omitempty"` // of the last success
	Error   string      `json:"error,omitempty"`  // of the last run, if it failed
	Hint    advice.Hint `json:"hint,omitempty"`

	// Dumps says for each database dump whether the last successful restore test could load it.
	Dumps problem.List `json:"dumps,omitempty"`

	foundDamage      bool
	foundNewerFormat bool // the target has backups from a newer coffer
}

func (t *target) taskStatus() []TaskStatus {
	t.mu.Lock()
	running, settled := t.task, t.tasksNotBefore
	t.mu.Unlock()

	all := []TaskStatus{}
	for _, task := range t.tasks() {
		r := t.record(task)
		s := r.status(task.Name)
		s.Running = running == task.Name
		if !s.Running {
			s.Next = time.Now().Round(0).Add(max(max(r.Due, settled)-t.daemon.clock(), 0))
		}
		all = append(all, s)
	}
	return all
}

// status describes the recorded runs of the named task.
func (r taskRecord) status(task string) TaskStatus {
	return TaskStatus{
		Name:             task,
		LastRun:          r.LastRun,
		LastOK:           r.LastOK,
		Result:           r.Result,
		Dumps:            r.Dumps,
		Error:            r.Error,
		Hint:             advice.Hint(r.Hint),
		foundDamage:      r.FoundDamage,
		foundNewerFormat: r.Cause == problem.CauseNewer,
	}
}
