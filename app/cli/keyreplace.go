package cli

import (
	"context"

	"github.com/spf13/cobra"

	"coffer/app/keys"
	"coffer/machine"
)

func (c *cli) keyReplaceCommand() *cobra.Command {
	var o keys.ReplaceOptions
	cmd := &cobra.Command{
		Use:   "replace",
		Short: "Replace the key, for example after a theft",
		Long: `Generate a new key and start a new set of backups on each target. Backups with the old key
continue until the new set is complete. After that they remain readable with either key until
you delete them with "coffer forget --old-key".

A disk that has no room for a second set keeps using the old key.

The command then re-encrypts the objects of the S3 gateway, whose clients cannot write meanwhile.
With --paper-key or --password-file, it does so without asking. If that is not possible, the
gateway keeps the old key, and the status fails until "coffer s3 move" has finished.`,
		Example: `  coffer key replace
  coffer key replace --paper-key /media/anna/Stick/new.key
  coffer key replace --password-file new.password`,
		RunE: c.withWritableMachine(func(ctx context.Context, m *machine.Machine, _ []string) error {
			return c.emitResult(keys.Replace(ctx, c.session, m, o))
		}),
	}
	cmd.Flags().StringVar(&o.PaperKey, "paper-key", "", "write the new paper key to this new `FILE`")
	addPasswordFlag(cmd, &o.Password)
	addVaultFlag(cmd, &o.Password)
	return cmd
}
