package cli

import (
	"context"

	"github.com/spf13/cobra"

	"coffer/app/space"
	"coffer/machine"
)

func (c *cli) forgetCommand() *cobra.Command {
	var o space.ForgetOptions
	cmd := &cobra.Command{
		Use:   "forget [ID]...",
		Short: "Delete backups",
		Long: `Delete the backups with the given IDs, as shown by "coffer history". Without an ID, apply the
retention policy ([keep] in the settings), which the service also does daily.

Before it deletes a backup that the policy would keep, forget shows which files the target can
then no longer restore, and asks.

The policy always keeps the latest backup of each folder, and deletes nothing while a ransomware
alert is open. It covers only the folders in this computer's settings; use --from for any
other computer, including one that this computer replaced.

--old-key deletes backups made with an earlier key, provided that the same computer has since
backed up the folder with the new key. With --from, it deletes all of that computer's backups
that use an earlier key.

--undo without an ID recovers backups that another computer deleted.

The service reclaims the space within three days. Use --now to reclaim it immediately, except on
cloud drives and on shares that several computers use with one key. If a target is full,
"coffer room" shows what else you can delete.`,
		Example: "  coffer forget --dry-run\n  coffer forget --now",
		Args:    cobra.ArbitraryArgs,
		RunE: c.withWritableMachine(func(ctx context.Context, m *machine.Machine, args []string) error {
			return c.emitResult(space.Forget(ctx, c.session, m, args, o))
		}),
	}
	addFromFlags(cmd, &o.From)
	cmd.Flags().BoolVar(&o.FreeNow, "now", false, "reclaim the space immediately")
	cmd.Flags().BoolVar(&o.Undo, "undo", false, "recover deleted backups whose data still exists")
	cmd.Flags().BoolVarP(&o.DryRun, "dry-run", "n", false, "show what would be deleted without deleting it")
	cmd.Flags().BoolVar(&o.OldKey, "old-key", false, "delete backups superseded by those made with the new key")
	cmd.Flags().BoolVar(&o.Yes, "yes", false, "do not ask for confirmation")
	cmd.MarkFlagsMutuallyExclusive("old-key", "undo")
	cmd.MarkFlagsMutuallyExclusive("dry-run", "undo")
	return cmd
}
