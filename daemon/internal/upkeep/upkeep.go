// Package upkeep implements the periodic maintenance of a target: applying the retention policy, pruning unused data,
// checking integrity and running restore tests.
//
// The daemon runs the [Tasks] for each target. Every task can be interrupted and rerun at any time, even while other
// machines are maintaining the same target.
package upkeep

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"go.uber.org/zap"

	"coffer/backup/maintenance"
	"coffer/backup/report"
	"coffer/backup/snapshot"
	"coffer/internal/action"
	"coffer/internal/advice"
	"coffer/internal/config"
	"coffer/internal/errhint"
	"coffer/internal/human"
	"coffer/internal/problem"
	"coffer/machine"
)

// Task is a periodic maintenance task, such as a check, which runs separately for each target.
type Task struct {
	Name     string        // unique
	Interval time.Duration // plus or minus a tenth

	// Targets names the targets that have this task. If it is nil, all do.
	Targets []string

	// TryLock acquires the maintenance lock without waiting; see [machine.Machine.TryLockMaintenance]. It is nil if the task
	// does not need the lock.
	TryLock func(target string) (*machine.MaintenanceLock, error)

	// Run examines one subset of a target's data, choosing the width itself if subset has none. The result identifies the
	// subset even when the error is a [DamageError]. lock comes from [Task.Lock].
	Run func(ctx context.Context, lock *machine.MaintenanceLock, target string, subset Subset) (Result, error)
}

// Lock acquires the lock that t needs in order to run on the target, or returns [machine.ErrMaintenanceBusy]. The result is
// nil if t needs none.
func (t Task) Lock(target string) (*machine.MaintenanceLock, error) {
	if t.TryLock == nil {
		return nil, nil
	}
	return t.TryLock(target)
}

// For returns those of the tasks that the named target has.
func For(target string, all []Task) []Task {
	return slices.DeleteFunc(slices.Clone(all), func(t Task) bool { return t.Targets != nil && !slices.Contains(t.Targets, target) })
}

// Check is the name of the task that reads the stored data back.
const Check = "check"

// Subset is a share of a target's data. Damage keeps being reported until a later run finds the same subset intact.
type Subset = maintenance.Subset

// Result describes one run of a task.
type Result struct {
	Text   string // one line; empty if there was nothing to examine
	Subset Subset // the subset examined; everything if it has no Width

	// Dumps says for each database dump whether a restore test could load it.
	Dumps problem.List

	// Cooldown is how long the download budget takes to recover from this run.
	Cooldown time.Duration
}

// DamageError is the error returned by a task that ran successfully but found damaged backups.
type DamageError struct{ Err error }

func (d DamageError) Error() string { return d.Err.Error() }

func (d DamageError) Unwrap() error { return d.Err }

// runner runs the tasks of a machine.
type runner struct {
	*config.Settings
	log     *zap.Logger
	objects machine.EndpointObjects  // may be nil
	lock    *machine.MaintenanceLock // nil in a task that does not need it
}

// repoFunc is the work of a task in one repository.
type repoFunc func(ctx context.Context, repo *machine.Repository) (result string, err error)

// targetFunc is the work of a task in all repositories of a target.
type targetFunc func(r runner, ctx context.Context, t *machine.Target, repos []*machine.Repository, subset Subset) (Result, error)

// Tasks returns the enabled tasks, in the order in which they run when all are due.
func Tasks(m *machine.Machine) (all []Task) {
	// add registers a task whose Run calls do with the target's writable repositories. An interval of zero or less
	// disables the task.
	add := func(task Task, interval config.Interval, do targetFunc) {
		task.Interval = time.Duration(interval)
		task.Run = func(ctx context.Context, lock *machine.MaintenanceLock, target string, subset Subset) (Result, error) {
			t, err := m.Target(target)
			if err != nil {
				return Result{}, err
			}
			repos, err := t.Repositories().Writable(ctx)
			if err != nil {
				return Result{}, t.Explain(err)
			}
			return do(runner{m.Settings, m.Log.Named("upkeep"), m.Objects, lock}, ctx, t, repos, subset)
		}
		if interval > 0 {
			all = append(all, task)
		}
	}

	lockFor := func(what string) func(string) (*machine.MaintenanceLock, error) {
		return func(target string) (*machine.MaintenanceLock, error) {
			return m.TryLockMaintenance(fmt.Sprintf("%s of %q", what, target))
		}
	}

	var locked []string
	for _, t := range m.Targets() {
		if t.Lock.Mode != "" {
			locked = append(locked, t.Name)
		}
	}

	intervals := m.Settings.Maintenance
	add(Task{Name: "prune", TryLock: lockFor("a prune")}, intervals.Prune, thenParity(runner.pruneTarget))
	if len(locked) > 0 {
		add(Task{Name: "renew_locks", Targets: locked}, renewalInterval, runner.renewLocks)
	}
	add(Task{Name: Check, TryLock: lockFor("a check")}, intervals.Check, thenParity(runner.checkSubset))
	add(Task{Name: "restore_test"}, intervals.RestoreTest, runner.testTarget)
	return all
}

// renewalInterval is how often object locks are read, and renewed if they are due.
const renewalInterval = config.Interval(24 * time.Hour)

// parityTimeLimit bounds how long a task adds parity to older backups, because the user may be waiting to unplug the disk.
const parityTimeLimit = 5 * time.Minute

// thenParity wraps a task function so that the target's parity data is updated after the task, even if the task
// fails.
func thenParity(do targetFunc) targetFunc {
	return func(r runner, ctx context.Context, t *machine.Target, repos []*machine.Repository, subset Subset) (Result, error) {
		stopParity := t.Parity().ProtectInBackground(ctx)
		result, err := do(r, ctx, t, repos, subset)
		stopParity()
		if ctx.Err() == nil && !errors.Is(err, report.ErrVersion) {
			t.Parity().CatchUp(ctx, repos, parityTimeLimit)
		}
		return result, err
	}
}

// forEachRepo runs maintenance on a target's repositories, of which there is one per key. It calls the first callback
// on the active repository and returns its text. It calls the second, if not nil, on all the rest, which still need
// maintenance.
//
// It continues after errors. It returns the last [DamageError] error if there is one, and otherwise the first error.
func forEachRepo(ctx context.Context, repos []*machine.Repository, active, others repoFunc) (result string, err error) {
	for _, r := range repos {
		var stepErr error
		if r.Active {
			result, stepErr = active(ctx, r)
		} else if others != nil {
			_, stepErr = others(ctx, r)
		}

		// A newer format in a retired key's repository is not treated as a failure. Otherwise this subset would be
		// retried forever, and the other repositories would never advance to the next one.
		if r.Retired() && errors.Is(stepErr, report.ErrVersion) {
			result += "; the backups with an old key need a newer coffer"
			continue
		}

		// A failure in one repository must not hide damage in another.
		if err == nil || errors.As(stepErr, new(DamageError)) {
			err = stepErr
		}
	}
	return result, err
}

// pruneTarget expires and prunes snapshots in each of a target's repositories, unless the access key cannot delete.
func (r runner) pruneTarget(
	ctx context.Context, t *machine.Target, repos []*machine.Repository, _ Subset,
) (Result, error) {
	// The MayDelete probe fails on a full target, where pruning is needed most, so ignore its error. The prune will
	// report any other cause.
	if mayDelete, err := t.Immutability().MayDelete(ctx); err == nil && !mayDelete {
		return Result{Text: "no space was freed because the access key may not delete"}, nil
	}
	text, err := forEachRepo(ctx, repos, r.prune, r.prune)
	return Result{Text: text}, err
}

// prune applies the retention policy and frees unused space. In the configuration, this task is called "prune".
func (r runner) prune(ctx context.Context, repo *machine.Repository) (string, error) {
	forgotten, err := r.lock.Expire(ctx, repo)
	if err != nil {
		return "", fmt.Errorf("forgetting old backups: %w", err)
	}

	result, err := r.lock.Prune(ctx, repo, maintenance.PruneOptions{})
	switch {
	case errors.Is(err, maintenance.ErrDeleted):
		// Another machine deleted some of our snapshots, and the prune spared their data. The status already reports
		// the deletion, so do not fail the task.
		return err.Error(), nil
	case errors.Is(err, snapshot.ErrRollback), errors.Is(err, snapshot.ErrBadSnapshot):
		return "", newDamageError(err, advice.Do("See what is missing", action.Check))
	case len(result.Lost) > 0:
		return "", newDamageError(cmp.Or(err, errors.New("stored data is damaged or missing")), advice.Do("Repair it", action.Repair))
	case err != nil:
		return "", err
	}
	return fmt.Sprintf("%s forgotten, %s freed", human.Count(len(forgotten), "old backup"), human.Size(result.RemovedBytes)), nil
}

// renewLocks renews the object locks of a target. It is a task of its own so that neither the maintenance lock nor a
// failing prune, which an attacker can provoke, lets them expire.
func (r runner) renewLocks(ctx context.Context, t *machine.Target, _ []*machine.Repository, _ Subset) (Result, error) {
	until, err := t.Immutability().Renew(ctx)
	if err != nil {
		return Result{}, err
	}
	return Result{Text: "locked until " + human.Day(until, time.Now())}, nil
}

// reportDamage logs the first problems that a check found. It returns a [DamageError] if there are problems, or if earlier
// backups have disappeared.
func (r runner) reportDamage(result maintenance.CheckReport) error {
	for i, p := range result.Problems {
		if i == 100 {
			break // "coffer check" lists all
		}
		r.log.Error("damage", zap.String("object", p.Object), zap.String("error", p.Err),
			zap.Int("touches", len(p.Affected)))
	}

	switch {
	case len(result.Problems) > 0:
		err := fmt.Errorf("%s damaged or missing", isAre(len(result.Problems), "object"))
		return newDamageError(err, advice.Do("Repair them", action.Repair))
	case len(result.Rollbacks) > 0:
		err := errors.New("some earlier backups have disappeared")
		return newDamageError(err, advice.Do("Is it the right disk? To accept the loss", action.AcceptLoss))
	}
	return nil
}

func newDamageError(err error, hint advice.Hint) error {
	return DamageError{Err: errhint.Advise(err, hint)}
}

// isAre returns "1 object is" or "2 objects are".
func isAre(n int, one string) string {
	if n == 1 {
		return "1 " + one + " is"
	}
	return human.Count(n, one) + " are"
}
