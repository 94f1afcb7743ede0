package cli

import (
	"context"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"coffer/app"
	"coffer/app/op"
	"coffer/internal/notify"
	"coffer/machine"
)

func (c *cli) notifyCommand() *cobra.Command {
	var file string
	cmd := group("notify", "Set up and test notifications and monitoring pings")
	cmd.Long = `Each subcommand asks for a URL, sends a test notification and saves the URL if the test
succeeds. To set up email or remove a URL, use "coffer config edit".`
	cmd.Args = withoutAddress(unknownCommand)

	for _, r := range notify.Receivers {
		cmd.AddCommand(&cobra.Command{
			Use:   r.Name,
			Short: "Send notifications to " + r.Example,
			Args:  withoutAddress(argCount(0, 0)),
			RunE: c.withWritableMachine(func(ctx context.Context, m *machine.Machine, _ []string) error {
				return app.AddReceiver(ctx, c.session, m, r, file)
			}),
		})
	}
	cmd.AddCommand(&cobra.Command{
		Use:   "ping [FOLDER]",
		Short: "Ping a monitoring service after successful backups",
		Long: `Ping a monitor such as healthchecks.io, which alerts you when the pings stop, for example
because this computer has failed. The service sends a ping after a backup if all folders are up
to date, and appends /fail to the URL when anything needs attention. With FOLDER, the monitor
covers only that folder.`,
		Args: withoutAddress(argCount(0, 1)),
		RunE: c.withWritableMachine(func(ctx context.Context, m *machine.Machine, args []string) error {
			return app.AddPing(ctx, c.session, m, firstArg(args), file)
		}),
	})

	for _, sub := range cmd.Commands() {
		sub.Flags().StringVar(&file, "url-file", "", "read the URL from this `FILE` (- for standard input)")
	}
	return cmd
}

// withoutAddress wraps an argument validator so that URLs are rejected before the validator runs. Notification URLs
// are secrets, and the validator's error message would print them.
func withoutAddress(check cobra.PositionalArgs) cobra.PositionalArgs {
	return func(cmd *cobra.Command, args []string) error {
		if slices.ContainsFunc(args, func(arg string) bool { return strings.Contains(arg, "://") }) {
			return withHint(op.Usagef("the address is a secret, and other users can see a command line"),
				"Run the command without it, and you will be prompted for it. Scripts can use --url-file.")
		}
		return check(cmd, args)
	}
}
