package cli

import (
	"context"

	"github.com/spf13/cobra"

	"coffer/app/install"
	"coffer/machine"
)

func (c *cli) offCommand() *cobra.Command {
	var yes bool
	cmd := &cobra.Command{
		Use:   "off",
		Short: "Turn off backups and remove the key from this computer",
		Long: `Stop the service and remove the key from this computer. Existing backups are kept, and you can
resume using them by running "coffer recover" with your paper key or password. The S3 gateway stops
too, but its objects and access keys stay on its target.`,
		RunE: c.withWritableMachine(func(ctx context.Context, m *machine.Machine, _ []string) error {
			return install.Off(ctx, c.session, m, yes)
		}),
	}
	cmd.Flags().BoolVar(&yes, "yes", false, "do not ask for confirmation")
	return cmd
}
