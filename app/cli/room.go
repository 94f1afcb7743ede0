package cli

import (
	"context"

	"github.com/spf13/cobra"

	"coffer/app/space"
	"coffer/machine"
)

func (c *cli) roomCommand() *cobra.Command {
	return &cobra.Command{
		Use:   "room [TARGET]",
		Short: "Free up space on a target",
		Long: `Show the ways to get more space on a target. Those that lose nothing come first: aborting
unfinished uploads to the S3 gateway, deleting expired backups, and moving to a bigger disk. You
can also delete hourly or old backups, those of a replaced computer, or a large file or folder.
For those, coffer shows which files the target can then no longer restore, and asks.

If the target is full, coffer says how much space is missing, offers to exclude what did not fit,
and marks the choices that may not be enough.

When run without a terminal, it only prints the command for each choice.`,
		Example: "  coffer room",
		Args:    argCount(0, 1),
		RunE: c.withWritableMachine(func(ctx context.Context, m *machine.Machine, args []string) error {
			target := ""
			if len(args) > 0 {
				target = args[0]
			}
			return c.emitResult(space.MakeRoom(ctx, c.session, m, target))
		}),
	}
}

func (c *cli) purgeCommand() *cobra.Command {
	var o space.PurgeOptions
	cmd := &cobra.Command{
		Use:   "purge PATH",
		Short: "Remove a file or folder from all backups",
		Long: `Permanently remove a file or folder from all backups of this computer, and free the
space. Purge shows what is lost and asks first, and does not touch the files on this computer. It
exits with status 3 if an offline or locked target may still hold the path, or if the same content
still restores under a name that no longer exists, as after a move.

The affected backups get new IDs and count as stored now, so "coffer recover --as-of" with
an earlier time finds them only in a versioned bucket. Purge is not a secure erase: a disk can
keep the encrypted data of deleted files until it is overwritten.`,
		Example: "  coffer purge ~/Videos/raw --dry-run\n  coffer purge ~/Videos/raw --exclude",
		Args:    argCount(1, 1),
		RunE: c.withWritableMachine(func(ctx context.Context, m *machine.Machine, args []string) error {
			return space.Purge(ctx, c.session, m, args[0], o)
		}),
	}
	cmd.Flags().StringVar(&o.Target, "target", "", "remove it only from this target")
	cmd.Flags().BoolVar(&o.Exclude, "exclude", false, "also exclude it from future backups")
	cmd.Flags().BoolVarP(&o.DryRun, "dry-run", "n", false, "show what would be removed without changing anything")
	cmd.Flags().BoolVar(&o.Yes, "yes", false, "do not ask for confirmation")
	return cmd
}
