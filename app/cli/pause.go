package cli

import (
	"cmp"
	"context"
	"time"

	"github.com/spf13/cobra"

	"coffer/app/op"
	"coffer/daemon/service"
	"coffer/internal/action"
	"coffer/internal/errhint"
	"coffer/internal/human"
	"coffer/machine"
)

func (c *cli) pauseCommand() *cobra.Command {
	return &cobra.Command{
		Use:     "pause [DURATION | off]",
		Short:   `Pause backups, for an hour by default; "pause off" resumes them`,
		Long:    `Stop any running backup and pause new ones. Changed files are backed up when the pause ends.`,
		Example: "  coffer pause\n  coffer pause 8h\n  coffer pause off",
		Args:    argCount(0, 1),
		RunE:    c.withMachine(c.pause),
	}
}

func (c *cli) pause(ctx context.Context, m *machine.Machine, args []string) error {
	length := cmp.Or(firstArg(args), "1h")
	client := service.NewClient(m.Settings.Control)
	if length == "off" {
		if _, err := client.Resume(ctx); err != nil {
			return err
		}
		c.session.Done("Backups resumed.")
		return nil
	}

	d, err := human.ParseDuration(length)
	if err != nil {
		return op.UsageError{Err: err}
	}
	if d == 0 {
		return errhint.Do(op.Usagef("a pause must be longer than %q", length), "To end a pause", action.Resume)
	}
	st, err := client.Pause(ctx, d)
	if err != nil {
		return err
	}
	c.printText("‖ Paused until %s.", human.Until(st.PausedUntil, time.Now()))
	return nil
}
