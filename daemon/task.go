package daemon

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"time"

	"go.uber.org/zap"

	"coffer/internal/disk"
	"coffer/upstream/retry"
)

// Task is regular work at a target, for example a check. Each target runs its own tasks.
type Task struct {
	Name  string        // unique
	Every time.Duration // plus or minus a tenth

	// Parts is the number of rounds that together check everything. 0: each round checks everything. Damage is
	// reported until a later check of the same part finds none.
	Parts int

	// Run does one round and describes the result in a line. round counts the completed
	// rounds. A round that was interrupted runs again.
	Run func(ctx context.Context, target string, round int) (result string, err error)
}

// taskSettle is how long tasks wait after a start and after sleep, so that backups go first.
const taskSettle = 5 * time.Minute

// taskRecord is the part of the state file about one task.
type taskRecord struct {
	Left    time.Duration `json:"left"` // from contents.Clock until the task is due
	Round   int           `json:"round,omitempty"`
	Bad     []int         `json:"bad,omitempty"`   // rounds that found damage, one for each damaged part
	Again   bool          `json:"again,omitempty"` // the last run checked a damaged part again
	LastRun time.Time     `json:"last_run,omitzero"`
	LastOK  time.Time     `json:"last_ok,omitzero"`
	Result  string        `json:"result,omitempty"` // of the last success

	failed // with damage, until a check finds none

	at time.Duration // when the task is due, as time since the machine started
}

// next returns the round to run. It alternates between damaged parts and new rounds.
func (r *taskRecord) next() int {
	if len(r.Bad) > 0 && !r.Again {
		return r.Bad[0]
	}
	return r.Round
}

// reached records the end of a round. well means that the round found no damage.
func (r *taskRecord) reached(t Task, round int, well bool) {
	parts := max(t.Parts, 1)
	r.Bad = slices.DeleteFunc(slices.Clone(r.Bad), func(b int) bool { return b%parts == round%parts })
	if !well {
		r.Bad = append(r.Bad, round)
	}
	if r.Again = round != r.Round; !r.Again {
		r.Round++
	}
}

// taskScheduler runs the tasks of one target, one at a time. It uses the time since the machine started, because a
// user may set the clock.
type taskScheduler struct {
	d *Daemon
	t *target

	mu      sync.Mutex // never held during slow calls
	tasks   []Task
	records map[string]taskRecord
	settled time.Duration // no task starts earlier
	running string
	cancel  context.CancelCauseFunc
}

func newTaskScheduler(t *target) *taskScheduler {
	u := &taskScheduler{d: t.d, t: t, records: make(map[string]taskRecord)}
	now := t.d.c.clocks()
	t.d.state.read(func(c *contents) {
		for name, r := range c.target(t.c.Name).Tasks {
			r.at = now.Up + r.Left - now.since(c.Clock)
			u.records[name] = r
		}
	})
	u.settled = now.Up + jitter(taskSettle, 2)
	return u
}

// reload replaces the tasks. A running task continues.
func (u *taskScheduler) reload(tasks []Task) {
	now := u.d.c.clocks().Up
	u.mu.Lock()
	u.tasks = tasks
	for _, t := range tasks {
		r, known := u.records[t.Name]
		switch {
		case !known: // check a new target soon
			r.at = now + jitter(t.Every/10, 2)
		case r.at > now+t.Every+t.Every/10:
			r.at = now + jitter(t.Every, 10)
		}
		u.records[t.Name] = r
	}
	u.mu.Unlock()
}

// stamp returns the records for the state file, with the time that is left until each task.
func (u *taskScheduler) stamp(now clockReading) map[string]taskRecord {
	u.mu.Lock()
	defer u.mu.Unlock()
	for name, r := range u.records {
		r.Left = r.at - now.Up
		u.records[name] = r
	}
	return maps.Clone(u.records)
}

// settle delays the tasks after the machine slept or a disk was plugged in, so that backups go first.
func (u *taskScheduler) settle() {
	now := u.d.c.clocks().Up
	u.mu.Lock()
	u.settled = now + jitter(taskSettle, 2)
	u.mu.Unlock()
}

// stop interrupts the running task.
func (u *taskScheduler) stop(why error) {
	u.mu.Lock()
	if u.cancel != nil {
		u.cancel(why)
	}
	u.mu.Unlock()
}

// run runs the tasks that are due, until ctx is done.
func (u *taskScheduler) run(ctx context.Context) {
	tick := time.NewTicker(lookEvery)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
			if t, due := u.due(0); due && !u.waits() {
				u.do(ctx, t)
			}
		}
	}
}

// waits reports whether tasks must still let backups go first. On a disk, they follow the backups at once, because the
// user waits to unplug it.
func (u *taskScheduler) waits() bool {
	now := u.d.c.clocks().Up
	u.mu.Lock()
	early := now < u.settled
	u.mu.Unlock()
	return early && (u.t.c.Disk == "" || u.t.backsUp(0))
}

// due returns the first task that is due within a time.
func (u *taskScheduler) due(within time.Duration) (next Task, due bool) {
	if u.d.pauseLeft() > 0 || !u.t.isHere() || u.t.hold() != "" {
		return next, false
	}
	now := u.d.c.clocks().Up
	u.mu.Lock()
	defer u.mu.Unlock()
	for _, t := range u.tasks {
		if u.records[t.Name].at <= now+within {
			return t, true
		}
	}
	return next, false
}

func (u *taskScheduler) do(ctx context.Context, t Task) {
	defer u.t.work()()
	run, cancel := context.WithCancelCause(retry.Long(ctx))
	defer cancel(nil)
	u.mu.Lock()
	u.running, u.cancel = t.Name, cancel
	r := u.records[t.Name]
	u.mu.Unlock()
	round := r.next()
	log := u.d.log.With(zap.String("task", t.Name), zap.String("target", u.t.c.Name))
	log.Info("task began")
	began := time.Now()
	result, err := t.Run(run, u.t.c.Name, round)
	took := time.Since(began)
	if errors.Is(err, disk.ErrAway) {
		u.t.found(false)
	}
	cause := context.Cause(run)
	if cause == nil && errors.Is(err, disk.ErrAway) {
		cause = err
	}
	e := u.end(t, round, result, err, cause)
	e.Took = took
	u.d.state.save()
	switch e.Kind {
	case TaskDone:
		log.Info("task done", zap.String("result", result), zap.Duration("took", took))
	case TaskStopped:
		log.Info("task stopped", zap.String("reason", e.Error))
	default:
		log.Warn("task failed", zap.Error(err), zap.String("hint", e.Hint))
	}
	u.d.metrics.ended(e)
	u.d.events.publish(e)
}

// end records the result and decides when the task runs next. cause is the reason for an interruption; nil: there was
// none.
func (u *taskScheduler) end(t Task, round int, result string, err, cause error) Event {
	now, up := time.Now().Round(0), u.d.c.clocks().Up
	e := Event{Kind: TaskDone, Task: t.Name, Target: u.t.c.Name, Result: result}
	u.mu.Lock()
	defer u.mu.Unlock()
	u.running, u.cancel = "", nil
	r := u.records[t.Name]
	switch {
	case err != nil && cause != nil:
		e.Kind, e.Error = TaskStopped, cause.Error()
		r.at = max(r.at, up+jitter(firstRetry, 4))
	case err == nil:
		r.reached(t, round, true)
		r.LastRun, r.LastOK, r.Result = now, now, result
		if len(r.Bad) == 0 {
			r.failed = failed{}
		}
		r.at = up + jitter(t.Every, 10)
	default:
		r.LastRun, r.at = now, up+r.add(err)
		if r.Found {
			r.reached(t, round, false)
			r.at = up + jitter(t.Every, 10)
		}
		e.Kind, e.Error, e.Hint = TaskFailed, r.Error, r.Hint
	}
	u.records[t.Name] = r
	return e
}

// TaskStatus is the state of a task at a target.
type TaskStatus struct {
	Name    string    `json:"name"`
	Running bool      `json:"running"`
	Next    time.Time `json:"next,omitzero"`
	LastRun time.Time `json:"last_run,omitzero"`
	LastOK  time.Time `json:"last_ok,omitzero"`
	Result  string    `json:"result,omitempty"` // of the last success
	Error   string    `json:"error,omitempty"`  // of the last run, if it failed
	Hint    string    `json:"hint,omitempty"`

	found bool
}

func (u *taskScheduler) status() []TaskStatus {
	now, up := time.Now().Round(0), u.d.c.clocks().Up
	u.mu.Lock()
	defer u.mu.Unlock()
	all := []TaskStatus{}
	for _, t := range u.tasks {
		r := u.records[t.Name]
		s := TaskStatus{Name: t.Name, Running: u.running == t.Name, LastRun: r.LastRun, LastOK: r.LastOK, Result: r.Result,
			Error: r.Error, Hint: r.Hint, found: r.Found}
		if !s.Running {
			s.Next = now.Add(max(r.at, u.settled, up) - up)
		}
		all = append(all, s)
	}
	return all
}
