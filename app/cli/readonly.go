package cli

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"

	"github.com/spf13/cobra"

	"coffer/app/install"
	"coffer/app/op"
	"coffer/app/targets"
	"coffer/internal/action"
	"coffer/machine"
	"coffer/upstream/open"
)

// readOnlyHelp ends the help of each command that uses [cli.withMachineOrReadOnly].
const readOnlyHelp = `

On a computer that is not set up, this command asks for the key, like "coffer recover", and
--target takes a folder or URL. It changes no backups and leaves no key or settings behind.`

// addReadOnlyFlags adds the flags for reading backups on a machine where coffer is not set up.
func addReadOnlyFlags(cmd *cobra.Command, f *fromFlags) {
	addKeyFlags(cmd, &f.readOnly)
	cmd.Long += readOnlyHelp
}

// withMachineOrReadOnly returns a cobra handler that runs the given command with this machine's settings and key,
// like [cli.withMachine]. If coffer is not set up on this machine, the handler instead locates and unlocks the backups as "coffer
// recover" would, and runs the command in a temporary read-only session.
func (c *cli) withMachineOrReadOnly(from *fromFlags, do command) func(*cobra.Command, []string) error {
	return func(cmd *cobra.Command, args []string) error {
		o := &from.readOnly
		hasFlags := o.HasKey() || o.AsOf != "" || o.Login != targets.Login{}
		if _, err := os.Lstat(c.session.ConfigFile); !errors.Is(err, fs.ErrNotExist) {
			if hasFlags {
				err := op.Usagef("--ca-file, --iam, --paper-key, --card, --password-file and --as-of are for a computer that is not set up")
				return withHint(err, "To let this computer read the backups of another key: coffer recover --paper-key FILE")
			}
			return c.withMachine(do)(cmd, args)
		}

		if !hasFlags && from.Target == "" {
			if err := c.announceReadOnly(cmd.CommandPath()); err != nil {
				return err
			}
		}

		// The session sees only the chosen backups, so the filters are not needed afterwards.
		o.Target = from.Target
		o.From = from.Host
		from.Target = ""
		from.Host = ""

		// The command lists the same snapshots as the search has just done.
		ctx := open.WithMemo(cmd.Context())
		return c.runReadOnly(ctx, action.Shell(cmd.CommandPath()), *o, func(m *machine.Machine) error { return do(ctx, m, args) })
	}
}

// announceReadOnly tells the user that coffer is not set up on this machine and will open the backups read-only. It returns
// an error instead if the CLI cannot prompt for the key, or if another local user has set coffer up.
func (c *cli) announceReadOnly(command string) error {
	if err := c.session.CheckAccount(); err != nil {
		return err
	}
	if !c.session.Interactive {
		return withHint(c.session.ExplainSettings(fs.ErrNotExist), fmt.Sprintf(
			"To only read your backups, add --target PLACE and --paper-key FILE, or see: %s --help\n"+
				"To replace a lost computer: coffer recover\nTo start new backups: coffer setup", command))
	}

	c.note("This computer is not set up, so coffer only reads your backups and forgets the key afterwards.")
	c.note("  To replace a lost computer instead: coffer recover\n")
	return nil
}

// runReadOnly opens backups in a temporary read-only session, runs the callback, and ends the session. The options, or
// the user's answers to prompts, select the backups and supply the key.
func (c *cli) runReadOnly(ctx context.Context, command action.Action, o install.RecoverOptions, do func(*machine.Machine) error) error {
	m, err := install.StartReadOnly(ctx, c.session, command, o)
	if err != nil {
		return err
	}

	err = do(m)
	if failed := install.EndReadOnly(m); failed != nil {
		return errors.Join(err, failed)
	}
	return err
}

// withSessionGaps wraps a command so that it first warns if the opened backups may be incomplete. This applies only to
// temporary read-only sessions. The warnings set the exit status, unless the command fails or is interrupted. Restores
// print these warnings themselves and need no wrapper.
func (c *cli) withSessionGaps(do command) command {
	return func(ctx context.Context, m *machine.Machine, args []string) error {
		if m.ReadOnly == nil || len(m.ReadOnly.Gaps) == 0 {
			return do(ctx, m, args)
		}

		incomplete := c.session.ReportGaps(m.ReadOnly.Gaps)
		if err := do(ctx, m, args); err != nil || ctx.Err() != nil {
			return err
		}
		return incomplete
	}
}
