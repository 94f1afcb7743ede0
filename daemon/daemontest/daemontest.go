// Package daemontest lets tests outside the daemon tree run a maintenance task immediately, bypassing its schedule.
package daemontest

import (
	"context"
	"errors"
	"fmt"

	"coffer/backup/maintenance"
	"coffer/daemon/internal/upkeep"
	"coffer/machine"
)

// RunTask runs the named maintenance task on a target: "prune", "check" or "restore_test". The
// subset argument selects the data to check. If subset.Width is zero, the task decides how much to read.
func RunTask(ctx context.Context, m *machine.Machine, name, target string, subset maintenance.Subset) (Result, error) {
	for _, task := range upkeep.Tasks(m) {
		if task.Name == name {
			return task.Run(ctx, target, subset)
		}
	}
	return Result{}, fmt.Errorf("the settings turn the task %q off", name)
}

// Result describes one run of a task.
type Result = upkeep.Result

// IsDamage reports whether err comes from a task that ran successfully but found damaged backups.
func IsDamage(err error) bool {
	return errors.As(err, new(upkeep.DamageError))
}
