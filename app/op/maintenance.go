package op

import (
	"context"
	"fmt"
	"time"

	"coffer/internal/action"
	"coffer/internal/advice"
	"coffer/internal/ask"
	"coffer/internal/human"
	"coffer/internal/sleep"
	"coffer/machine"
)

// LockMaintenance waits for the maintenance lock, and tells the user what holds it. what names the operation, as in "an
// import". The caller must ask no question until it has released the lock, because the user may have walked away.
func (s *Session) LockMaintenance(ctx context.Context, m *machine.Machine, what string) (*machine.MaintenanceLock, error) {
	return m.LockMaintenance(ctx, what, func() {
		holder, known := m.MaintenanceHolder()
		if !known {
			s.Note("Waiting for another operation on your backups.")
			return
		}

		var hint advice.Hint
		if holder.Service {
			hint = advice.Do("You can stop it by pausing all backups for an hour", action.Pause).Do("To resume sooner", action.Resume)
		}
		s.Tell(ask.Commentary, fmt.Sprintf("Waiting for %s, which started %s.", holder, human.When(holder.Since, time.Now())), hint)
	})
}

// LockTarget is like [Session.LockMaintenance], for an operation on t. It fails if the machine no longer has t.
func (s *Session) LockTarget(ctx context.Context, t *machine.Target, what string) (*machine.MaintenanceLock, error) {
	lock, err := s.LockMaintenance(ctx, t.Machine, what)
	if err != nil {
		return nil, err
	}
	if _, err := lock.Target(t); err != nil {
		lock.Release()
		return nil, err
	}
	return lock, nil
}

// AwaitBackups waits for the running backups to the given targets, which do not know of a change to the settings.
func (s *Session) AwaitBackups(ctx context.Context, targets ...*machine.Target) error {
	for _, t := range targets {
		running, err := machine.BackupRunning(t)
		if running {
			s.Tell(ask.Commentary, fmt.Sprintf("Waiting for the backup to %q to finish.", t.Name),
				advice.Do("If the service is running it, you can stop it", action.Pause))
		}
		for running {
			if !sleep.For(ctx, 100*time.Millisecond) {
				return context.Cause(ctx)
			}
			running, err = machine.BackupRunning(t)
		}
		if err != nil {
			return err
		}
	}
	return nil
}
