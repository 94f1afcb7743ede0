// Package daemontest lets tests outside the daemon tree run a maintenance task immediately, bypassing its schedule.
package daemontest

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"coffer/backup/maintenance"
	"coffer/daemon/internal/upkeep"
	"coffer/machine"
)

// RunTask runs the named maintenance task, such as "prune", on a target. The subset argument selects the data to check. If
// subset.Width is zero, the task decides how much to read. It returns [machine.ErrMaintenanceBusy] where the service would
// leave the task due.
func RunTask(ctx context.Context, m *machine.Machine, name, target string, subset maintenance.Subset) (Result, error) {
	tasks := upkeep.For(target, upkeep.Tasks(m))
	i := slices.IndexFunc(tasks, func(task upkeep.Task) bool { return task.Name == name })
	if i < 0 {
		return Result{}, fmt.Errorf("the settings turn the task %q off", name)
	}

	lock, err := tasks[i].Lock(target)
	if err != nil {
		return Result{}, err
	}
	defer lock.Release()
	return tasks[i].Run(ctx, lock, target, subset)
}

// TaskNames returns the names of all tasks of m.
func TaskNames(m *machine.Machine) (names []string) {
	for _, task := range upkeep.Tasks(m) {
		names = append(names, task.Name)
	}
	return names
}

// Result describes one run of a task.
type Result = upkeep.Result

// IsDamage reports whether err comes from a task that ran successfully but found damaged backups.
func IsDamage(err error) bool {
	return errors.As(err, new(upkeep.DamageError))
}
