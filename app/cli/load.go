package cli

import (
	"context"

	"github.com/spf13/cobra"

	"coffer/app/op"
	"coffer/app/restore"
	"coffer/machine"
)

func (c *cli) loadCommand() *cobra.Command {
	var f fromFlags
	var yes bool
	cmd := &cobra.Command{
		Use:   "load PATH",
		Short: "Load a dump into its database server",
		Long: `Replace the data in a running PostgreSQL, MariaDB or MySQL server with a dump from the backups.
PATH is either the dump or the server's folder. Stop any apps that use the server first.

Only dumps that coffer made are loaded. The server runs a dump with full rights, including any code
that a database user has stored, so inspect the dump first if you do not trust those users.

The command asks for confirmation and stops at the first error. It cannot be undone.`,
		Example: "  coffer load /var/lib/mysql.sql --at yesterday",
		Args:    argCount(1, 1),
		RunE: c.withMachineOrReadOnly(&f, func(ctx context.Context, m *machine.Machine, args []string) error {
			until, err := f.until()
			if err != nil {
				return err
			}
			return restore.LoadDump(ctx, c.session, m, op.Absolute(args[0]), f.Query, until, yes)
		}),
	}
	f.add(cmd)
	addReadOnlyFlags(cmd, &f)
	cmd.Flags().BoolVar(&yes, "yes", false, "replace the data without asking")
	return cmd
}
