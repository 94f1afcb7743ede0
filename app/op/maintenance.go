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
	done := func() {}
	lock, err := m.LockMaintenance(ctx, what, func() { done = s.showWait(describeHolder(m)) })
	done()
	return lock, err
}

// describeHolder says which operation holds the maintenance lock of m, and how to stop it.
func describeHolder(m *machine.Machine) (text string, hint advice.Hint) {
	holder, known := m.MaintenanceHolder()
	if !known {
		return "Waiting for another operation on your backups.", nil
	}
	if holder.Service {
		hint = advice.Do("You can stop it by pausing all backups for an hour", action.Pause).Do("To resume sooner", action.Resume)
	}
	return fmt.Sprintf("Waiting for %s, which started %s.", holder, human.When(holder.Since, time.Now())), hint
}

// showWait tells the user what the operation waits for, and lets them cancel it until done is called.
func (s *Session) showWait(text string, hint advice.Hint) (done func()) {
	s.Frontend.Progress(ask.Work{What: "Waiting", Waiting: true})
	s.Tell(ask.Commentary, text, hint)
	return func() { s.Frontend.Progress(ask.Work{}) }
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
		if err := s.awaitBackup(ctx, t); err != nil {
			return err
		}
	}
	return nil
}

func (s *Session) awaitBackup(ctx context.Context, t *machine.Target) error {
	running, err := machine.BackupRunning(t)
	if !running {
		return err
	}

	done := s.showWait(fmt.Sprintf("Waiting for the backup to %q to finish.", t.Name),
		advice.Do("If the service is running it, you can stop it", action.Pause))
	defer done()
	for running {
		if !sleep.For(ctx, 100*time.Millisecond) {
			return context.Cause(ctx)
		}
		running, err = machine.BackupRunning(t)
	}
	return err
}

// ShowWaitForSave tells the user that a prune waits for a backup to save its snapshot at t, until done is called.
func (s *Session) ShowWaitForSave(t *machine.Target) (done func()) {
	return s.showWait(fmt.Sprintf("Waiting for a running backup to save its progress at %q.", t.Name), nil)
}

// ShowWaitForShare tells the user that a prune waits for the cached listings of t to expire, until done is called.
func (s *Session) ShowWaitForShare(t *machine.Target) (done func()) {
	return s.showWait(fmt.Sprintf("Waiting a few minutes, because the share %q may not show another computer's backup yet.", t.Name), nil)
}
