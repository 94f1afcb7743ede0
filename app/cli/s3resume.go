package cli

import (
	"context"

	"github.com/spf13/cobra"

	"coffer/app/dismiss"
	"coffer/machine"
)

func (c *cli) s3ResumeCommand() *cobra.Command {
	return &cobra.Command{
		Use:   "resume NAME",
		Short: "Let a bucket's lifecycle rules run again after an alert",
		Long: `A mass deletion or a ransomware alert in the bucket NAME puts its lifecycle rules on hold. Resume
them once you have checked the rules and restored what you need. This also dismisses the warning
about the deletion, so that the last backup before it can expire.`,
		Example: "  coffer s3 resume logs",
		Args:    argCount(1, 1),
		RunE: c.withWritableMachine(func(ctx context.Context, m *machine.Machine, args []string) error {
			return dismiss.ExpiryHold(ctx, c.session, m, args[0])
		}),
	}
}
