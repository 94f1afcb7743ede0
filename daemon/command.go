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

// commands tracks a folder's Before and After commands. Because backups of the folder to different targets may
// overlap, Before runs when the first one starts and After when the last one ends.
type commands struct {
	mu sync.Mutex // held while a command runs

	// users is the number of running backups of the folder.
	users int
}

func (f *folder) hasCommands() bool { return f.config.Before != "" || f.config.After != "" }

// prepare runs the folder's pre-backup command. The caller must call finish when its backup ends, to run the
// post-backup command. Concurrent backups share both commands: the first to start runs one, and the last to finish runs
// the other.
func (f *folder) prepare(ctx context.Context) (finish func(), err error) {
	if err := f.config.CheckApproved(); err != nil {
		return nil, err
	}
	if !f.hasCommands() {
		return func() {}, nil
	}

	c := &f.commands
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.users == 0 {
		// Persist the After command first, so that it still runs on restart if the service is killed.
		f.daemon.state.change(func(c *contents) { c.PendingCommands[f.config.Name] = pendingCommand{f.config.After, f.config.User} })
		if f.config.Before != "" {
			err = f.daemon.config.shell(ctx, f.config.User, f.config.Before)
		}

		// Before may have partly succeeded, so run After anyway.
		if err != nil {
			f.after()
			return nil, errhint.Advise(fmt.Errorf("the command before the backup failed: %w", err),
				advice.Do(`Check the setting "before"`, action.EditSettings))
		}
	}

	c.users++
	return func() {
		c.mu.Lock()
		defer c.mu.Unlock()
		c.users--
		if c.users == 0 {
			f.after()
		}
	}, nil
}

// after runs the After command and records any failure for the status. The caller must hold commands.mu.
func (f *folder) after() {
	fault := f.daemon.runAfterCommand(f.config.Name, pendingCommand{f.config.After, f.config.User})
	f.mu.Lock()
	f.afterError = fault
	f.mu.Unlock()
}

// pendingCommand is a pending After command, which must run even if the service is killed during the backup.
type pendingCommand struct {
	After string `json:"after"`
	User  string `json:"user,omitempty"`
}

// runAfterCommand runs a folder's post-backup command, even during shutdown. It returns the error message, or "" on
// success. Either way, the command is no longer recorded as pending.
func (d *Daemon) runAfterCommand(folder string, o pendingCommand) (fault string) {
	if o.After != "" {
		if err := d.config.shell(context.WithoutCancel(d.ctx), o.User, o.After); err != nil {
			d.log.Error("the command after the backup failed", zap.String("folder", folder), zap.Error(err))
			fault = brief(err)
		}
	}
	d.state.change(func(c *contents) { delete(c.PendingCommands, folder) })
	return fault
}

// runPending starts a goroutine that runs the post-backup (After) commands that were still pending when the service
// was last killed. Such a command may have to restart a program that the pre-backup command stopped.
// [folder.awaitPending] waits for the results.
func (d *Daemon) runPending() {
	all := maps.Clone(d.state.contents.PendingCommands) // no other goroutine runs yet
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
	fault, wasPending := f.daemon.pendingErrors.LoadAndDelete(f.config.Name)

	// If the command is no longer configured, no later backup could clear the problem.
	if !wasPending || f.config.After == "" {
		return
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	f.afterError = fault.(string)
}
