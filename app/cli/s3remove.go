package cli

import (
	"context"

	"github.com/spf13/cobra"

	"coffer/app/gateway"
	"coffer/app/space"
	"coffer/machine"
)

func (c *cli) s3RemoveCommand() *cobra.Command {
	var o gateway.RemoveOptions
	cmd := &cobra.Command{
		Use:   "remove NAME",
		Short: "Delete a bucket with its objects",
		Long: `Delete the bucket NAME with all its objects and their versions, and stop backing it up. The command
asks whether to revoke the access keys that are limited to this bucket, and whether to delete its
backups. With --yes, it revokes these keys and keeps the backups.`,
		Example: "  coffer s3 remove photos\n  coffer s3 remove build-cache --yes --delete-backups",
		Args:    argCount(1, 1),
		RunE: c.withWritableMachine(func(ctx context.Context, m *machine.Machine, args []string) error {
			return space.RemoveBucket(ctx, c.session, m, args[0], o)
		}),
	}
	cmd.Flags().BoolVar(&o.KeepKeys, "keep-keys", false, "keep the access keys that are limited to this bucket")
	cmd.Flags().BoolVar(&o.DeleteBackups, "delete-backups", false, "also delete the bucket's backups from all targets")
	cmd.Flags().BoolVar(&o.IgnoreLocks, "ignore-locks", false, "also delete the versions that Object Lock protects")
	cmd.Flags().BoolVar(&o.Yes, "yes", false, "do not ask for confirmation")
	return cmd
}
