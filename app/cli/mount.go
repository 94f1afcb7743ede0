package cli

import (
	"context"

	"github.com/spf13/cobra"

	"coffer/app/op"
	"coffer/machine"
)

func (c *cli) mountCommand() *cobra.Command {
	var f fromFlags
	cmd := &cobra.Command{
		Use:   "mount DIR",
		Short: "Mount all backups as read-only folders",
		Long: `Mount the backups read-only at DIR, which must be empty or not exist yet. Each backup appears as
FOLDER/TIME, and the newest also as FOLDER/latest. Press Ctrl-C to unmount, and mount again to
see newer backups.

Requires /dev/fuse and, unless you are root, the fuse3 package.`,
		Example:           "  coffer mount ~/backups",
		Args:              argCount(1, 1),
		ValidArgsFunction: cobra.FixedCompletions(nil, cobra.ShellCompDirectiveFilterDirs),
		RunE: c.withMachineOrReadOnly(&f, c.withSessionGaps(func(ctx context.Context, m *machine.Machine, args []string) error {
			return c.mount(ctx, m, op.Absolute(args[0]), &f)
		})),
	}
	addFromFlags(cmd, &f.Query)
	addReadOnlyFlags(cmd, &f)
	return cmd
}
