// Package upkeep implements the periodic maintenance of a target: applying the retention policy, pruning unused data,
// checking integrity and running restore tests.
//
// The daemon runs the [Tasks] for each target. Every task can be interrupted and rerun at any time, even while other
// machines are maintaining the same target.
package upkeep

import (
	"context"
	"errors"
	"fmt"
	"time"

	"go.uber.org/zap"

	"coffer/backup"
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

	// Run examines one subset of a target's data, choosing the width itself if subset has none. The result identifies the
	// subset even when the error is a [DamageError].
	Run func(ctx context.Context, target string, subset Subset) (Result, error)

	// TryLockMaintenance is [machine.Machine.TryLockMaintenance] if Run needs the machine-wide maintenance lock, and
	// nil otherwise.
	TryLockMaintenance func() (release func(), ok bool)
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
	log  *zap.Logger
	pins func() []snapshot.Pin

	objects machine.EndpointObjects // may be nil
}

// repoFunc is the work of a task in one repository.
type repoFunc func(ctx context.Context, repo *backup.Repo) (result string, err error)

// targetFunc is the work of a task in all repositories of a target.
type targetFunc func(ctx context.Context, t *machine.Target, repos []*machine.Repository, subset Subset) (Result, error)

// Tasks returns the enabled tasks, in the order in which they run when all are due.
func Tasks(m *machine.Machine) (all []Task) {
	// add registers a task whose Run calls do with the target's writable repositories. An interval of zero or less
	// disables the task.
	add := func(task Task, interval config.Interval, do targetFunc) {
		task.Interval = time.Duration(interval)
		task.Run = func(ctx context.Context, target string, subset Subset) (Result, error) {
			t, err := m.Target(target)
			if err != nil {
				return Result{}, err
			}
			repos, err := t.Repositories().Writable(ctx)
			if err != nil {
				return Result{}, t.Explain(err)
			}
			return do(ctx, t, repos, subset)
		}
		if interval > 0 {
			all = append(all, task)
		}
	}

	k := runner{m.Settings, m.Log.Named("upkeep"), m.Pins, m.Objects}
	add(Task{Name: "prune", TryLockMaintenance: m.TryLockMaintenance}, k.Maintenance.Prune, thenParity(k.pruneTarget))
	add(Task{Name: Check, TryLockMaintenance: m.TryLockMaintenance}, k.Maintenance.Check, thenParity(k.checkSubset))
	add(Task{Name: "restore_test"}, k.Maintenance.RestoreTest, k.testTarget)
	return all
}

// parityTimeLimit bounds how long a task adds parity to older backups, because the user may be waiting to unplug the disk.
const parityTimeLimit = 5 * time.Minute

// thenParity wraps a task function so that the target's parity data is updated after the task, even if the task
// fails.
func thenParity(do targetFunc) targetFunc {
	return func(ctx context.Context, t *machine.Target, repos []*machine.Repository, subset Subset) (Result, error) {
		stopParity := t.Parity().ProtectInBackground(ctx)
		result, err := do(ctx, t, repos, subset)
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
			result, stepErr = active(ctx, r.Repo)
		} else if others != nil {
			_, stepErr = others(ctx, r.Repo)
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

// pruneTarget expires and prunes snapshots in each of a target's repositories, unless the access key cannot delete. It
// then renews the object locks.
func (r runner) pruneTarget(
	ctx context.Context, t *machine.Target, repos []*machine.Repository, _ Subset,
) (Result, error) {
	// The MayDelete probe fails on a full target, where pruning is needed most, so ignore its error. The prune will
	// report any other cause.
	text := "no space was freed because the access key may not delete"
	var err error
	if mayDelete, probeErr := t.Immutability().MayDelete(ctx); probeErr != nil || mayDelete {
		text, err = forEachRepo(ctx, repos, r.prune, r.prune)
	}

	// Renew the locks even if the prune failed, since an attacker can make it fail.
	if _, renewErr := t.Immutability().Renew(ctx); renewErr != nil {
		err = errors.Join(err, renewErr)
	}
	return Result{Text: text}, err
}

// prune applies the retention policy and frees unused space. In the configuration, this task is called "prune".
func (r runner) prune(ctx context.Context, repo *backup.Repo) (string, error) {
	// Forget the snapshots kept by neither the retention policy nor a pin. An empty policy keeps everything.
	forgotten := 0
	keep := machine.RetentionPolicy(r.Keep)
	pins := r.pins()
	for _, folder := range r.Folders {
		if keep.Empty() {
			break
		}
		result, err := repo.Forget(ctx, snapshot.ForgetOptions{Keep: keep, Source: folder.Name, Pins: pins})
		if err != nil {
			return "", fmt.Errorf("forgetting old backups of %s: %w", folder.Name, err)
		}
		forgotten += len(result.Removed)
	}

	result, err := repo.Prune(ctx, maintenance.PruneOptions{ProtectDeleted: true})
	if errors.Is(err, maintenance.ErrDeleted) {
		// Another machine deleted some of our snapshots, and the prune spared their data. The status already reports
		// the deletion, so do not fail the task.
		return err.Error(), nil
	}
	if errors.Is(err, snapshot.ErrRollback) || errors.Is(err, snapshot.ErrBadSnapshot) {
		err = newDamageError(err, advice.Do("See what is missing", action.Check))
	}
	if err != nil {
		return "", err
	}
	return fmt.Sprintf("%s forgotten, %s freed", human.Count(forgotten, "old backup"), human.Size(result.RemovedBytes)), nil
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
