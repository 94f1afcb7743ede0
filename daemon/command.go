package daemon

import (
	"context"
	"maps"

	"go.uber.org/zap"

	"coffer/internal/action"
	"coffer/internal/errhint"
)

// runBefore runs the folder's Before command. It persists the After command first, so that this still runs on restart if the
// service is killed.
func (f *folder) runBefore(ctx context.Context) error {
	f.daemon.state.update(func(c *stateFile) { c.PendingCommands[f.config.Name] = pendingCommand{f.config.After, f.config.User} })
	if f.config.Before == "" {
		return nil
	}
	if err := f.daemon.config.shell(ctx, f.daemon.Machine().Settings.StateDir, f.config.User, f.config.Before); err != nil {
		return errhint.Do(err, `Check the setting "before"`, action.EditSettings)
	}
	return nil
}

// runAfter runs the folder's After command. It returns no error, because the status shows a failure as a problem of its own,
// and the backup must not be repeated for it.
func (f *folder) runAfter(context.Context) error {
	failure := f.daemon.runAfterCommand(f.config.Name, pendingCommand{f.config.After, f.config.User})
	f.mu.Lock()
	defer f.mu.Unlock()
	f.afterError = failure
	return nil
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
