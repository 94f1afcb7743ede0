package daemon

import (
	"context"
	"fmt"
	"maps"
	"sync"

	"go.uber.org/zap"

	"coffer/internal/action"
	"coffer/internal/advice"
	"coffer/internal/errhint"
)

// backupHooks tracks a folder's Before and After commands. Because backups of the folder to different targets may
// overlap, Before runs when the first one starts and After when the last one ends.
type backupHooks struct {
	mu sync.Mutex // held while a command runs

	// running is the number of running backups of the folder.
	running int
}

func (f *folder) hasCommands() bool { return f.config.Before != "" || f.config.After != "" }

// runBefore runs the folder's pre-backup command. The caller must call finish when its backup ends, to run the
// post-backup command. Concurrent backups share both commands: the first to start runs one, and the last to finish runs
// the other.
func (f *folder) runBefore(ctx context.Context) (finish func(), err error) {
	if err := f.config.CheckApproved(); err != nil {
		return nil, err
	}
	if !f.hasCommands() {
		return func() {}, nil
	}

	c := &f.hooks
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.running == 0 {
		// Persist the After command first, so that it still runs on restart if the service is killed.
		f.daemon.state.update(func(c *stateFile) { c.PendingCommands[f.config.Name] = pendingCommand{f.config.After, f.config.User} })
		if f.config.Before != "" {
			err = f.daemon.config.shell(ctx, f.daemon.Machine().Settings.StateDir, f.config.User, f.config.Before)
		}

		// Before may have partly succeeded, so run After anyway.
		if err != nil {
			f.runAfter()
			return nil, errhint.Advise(fmt.Errorf("the command before the backup failed: %w", err),
				advice.Do(`Check the setting "before"`, action.EditSettings))
		}
	}

	c.running++
	return func() {
		c.mu.Lock()
		defer c.mu.Unlock()
		c.running--
		if c.running == 0 {
			f.runAfter()
		}
	}, nil
}

// runAfter runs the After command and records any failure for the status. The caller must hold commands.mu.
func (f *folder) runAfter() {
	failure := f.daemon.runAfterCommand(f.config.Name, pendingCommand{f.config.After, f.config.User})
	f.mu.Lock()
	f.afterError = failure
	f.mu.Unlock()
}

// pendingCommand is a pending After command, which must run even if the service is killed during the backup.
type pendingCommand struct {
	After string `json:"after"`
	User  string `json:"user,omitempty"`
}

// runAfterCommand runs a folder's post-backup command, even during shutdown. It returns the error message, or "" on
// success. Either way, the command is no longer recorded as pending.
func (d *Daemon) runAfterCommand(folder string, o pendingCommand) (failure string) {
	if o.After != "" {
		if err := d.config.shell(context.WithoutCancel(d.ctx), d.Machine().Settings.StateDir, o.User, o.After); err != nil {
			d.log.Error("the command after the backup failed", zap.String("folder", folder), zap.Error(err))
			failure = truncateError(err)
		}
	}
	d.state.update(func(c *stateFile) { delete(c.PendingCommands, folder) })
	return failure
}

// runPending starts a goroutine that runs the post-backup (After) commands that were still pending when the service
// was last killed. Such a command may have to restart a program that the pre-backup command stopped.
// [folder.awaitPending] waits for the results.
func (d *Daemon) runPending() {
	all := maps.Clone(d.state.data.PendingCommands) // no other goroutine runs yet
	d.group.Go(func() error {
		defer close(d.pendingDone)
		for folder, o := range all {
			d.pendingErrors.Store(folder, d.runAfterCommand(folder, o))
		}
		return nil
	})
}

// awaitPending waits for the post-backup commands left over from the service's previous run (see
// [Daemon.runPending]). If this folder's command failed, it records the error for the status.
func (f *folder) awaitPending() {
	<-f.daemon.pendingDone
	failure, wasPending := f.daemon.pendingErrors.LoadAndDelete(f.config.Name)

	// If the command is no longer configured, no later backup could clear the problem.
	if !wasPending || f.config.After == "" {
		return
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	f.afterError = failure.(string)
}
