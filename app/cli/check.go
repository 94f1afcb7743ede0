package cli

import (
	"context"

	"github.com/spf13/cobra"

	"coffer/app/targets"
	"coffer/machine"
)

func (c *cli) checkCommand() *cobra.Command {
	var o targets.CheckOptions
	cmd := &cobra.Command{
		Use:   "check",
		Short: "Verify backups and repair damage",
		Long: `Read and verify all backups on each target, along with the objects of the S3 gateway. On disks
and folders, bad sectors are repaired from parity data even without --repair. The service also
checks backups automatically, a portion at a time.

Exits with status 16 if damage was found, or 3 if something could not be checked, such as an
unplugged disk.`,
		Example: "  coffer check\n  coffer check --target Backup --repair",
		RunE: c.withWritableMachine(func(ctx context.Context, m *machine.Machine, _ []string) error {
			return c.emitResult(targets.Check(ctx, c.session, m, o))
		}),
	}

	fl := cmd.Flags()
	fl.StringVar(&o.Target, "target", "", "check only this `TARGET`")
	fl.BoolVar(&o.Quick, "quick", false, "check that all data is present without reading file contents")
	fl.BoolVar(&o.Repair, "repair", false, "repair damaged data using your other targets")
	fl.BoolVar(&o.GiveUp, "give-up", false,
		"with --repair: abandon files, backups and S3 objects that no target has, and foreign S3 files")
	fl.BoolVar(&o.Accept, "accept", false,
		"accept that backups are missing, for example after a disk was replaced or another computer deleted them")
	return cmd
}
