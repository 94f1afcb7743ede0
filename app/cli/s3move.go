package cli

import (
	"context"

	"github.com/spf13/cobra"

	"coffer/app/gateway"
	"coffer/app/op"
	"coffer/daemon/service/endpoint"
	"coffer/machine"
)

func (c *cli) s3MoveCommand() *cobra.Command {
	var q endpoint.MoveRequest
	cmd := &cobra.Command{
		Use:   "move [TARGET]",
		Short: "Move the objects to another target or key",
		Long: `Copy all objects and their versions to TARGET, encrypting them with your newest key. Without
TARGET, they are re-encrypted on their current target. You need space for both sets, because the
originals are deleted only after the copies are verified and the gateway has switched over.

Clients can keep reading during the move, but writes fail with a retryable error and unfinished
uploads are aborted. The move runs in the service and resumes after a restart.

The command also converts objects that coffer 1.0.0-rc.1 has stored.`,
		Example: "  coffer s3 move\n  coffer s3 move nas",
		Args:    argCount(0, 1),
		RunE: c.withWritableMachine(func(ctx context.Context, m *machine.Machine, args []string) error {
			if len(args) == 0 {
				return gateway.MoveObjects(ctx, c.session, m, q)
			}
			if q.Cancel {
				return op.Usagef("--cancel takes no target")
			}

			t, err := m.Target(args[0])
			if err != nil {
				return err
			}
			q.Target = t.Name
			return gateway.MoveObjects(ctx, c.session, m, q)
		}),
	}
	cmd.Flags().BoolVar(&q.Cancel, "cancel", false, "cancel an unfinished move and delete its copies")
	return cmd
}
