package cli

import (
	"context"

	"github.com/spf13/cobra"

	"coffer/app/dismiss"
	"coffer/machine"
)

func (c *cli) dismissCommand() *cobra.Command {
	var reminder, disk, unrestored, both, omitted, cloudOnly, database, yes bool
	cmd := &cobra.Command{
		Use:   "dismiss [PATH]...",
		Short: "Dismiss a ransomware alert or a warning about missing files",
		Long: `Dismiss the ransomware alert for all folders, or for those at PATH, if you encrypted the files
yourself. While an alert is open, the status reports a problem and no backups expire. A rewind
turns the alert into a reminder, which keeps the backups from the attack until you dismiss it too.
With --reminder, only reminders are dismissed, even if a new alert has been raised meanwhile.

Use --missing-disk to give up the disk that was mounted at PATH. Its files then count as deleted,
and the backups that contain them expire as usual.

After a recovery, use --unrestored once you need nothing more from the backup of your previous
computer that the status reports. If that computer stays in use, --both-in-use ends such reports
permanently and stops this computer from pinging its monitor.

Use --not-backed-up to accept that the disks, shares, Docker volumes, symlinks or encrypted folders
at or below PATH are not backed up, or --cloud-only to accept that some files in PATH exist only
in OneDrive or iCloud. Use --live-database to copy the files of a running database server instead
of saving a dump. These choices are saved in the settings.`,
		Example: "  coffer dismiss\n  coffer dismiss --not-backed-up ~/Videos",
		Args: func(cmd *cobra.Command, args []string) error {
			switch {
			case disk || omitted || cloudOnly || database:
				return argCount(1, 1)(cmd, args)
			case both:
				return argCount(0, 0)(cmd, args)
			}
			return nil
		},
		RunE: c.withWritableMachine(func(ctx context.Context, m *machine.Machine, paths []string) error {
			switch {
			case disk:
				return c.emitResult(dismiss.MissingDisk(ctx, c.session, m, paths[0], yes))
			case unrestored:
				return c.emitResult(dismiss.Unrestored(ctx, c.session, m, paths))
			case both:
				return c.emitResult(dismiss.BothInUse(ctx, c.session, m))
			case database:
				return c.emitResult(dismiss.LiveDatabase(ctx, c.session, m, paths[0]))
			case omitted || cloudOnly:
				return c.emitResult(dismiss.Omission(ctx, c.session, m, paths[0], cloudOnly))
			}
			return c.emitResult(dismiss.Alerts(c.session, m, paths, reminder))
		}),
	}

	cmd.Flags().BoolVar(&reminder, "reminder", false, "dismiss the reminder after a rewind, but no alert")
	cmd.Flags().BoolVar(&disk, "missing-disk", false, "stop waiting for a disk that is gone permanently")
	cmd.Flags().BoolVar(&unrestored, "unrestored", false, "stop reporting a previous computer's backup")
	cmd.Flags().BoolVar(&both, "both-in-use", false, "accept that the previous computer keeps making backups")
	cmd.Flags().BoolVarP(&yes, "yes", "y", false, "do not ask before giving up a disk")
	cmd.Flags().BoolVar(&omitted, "not-backed-up", false, "accept that a disk, share, volume or linked folder is not backed up")
	cmd.Flags().BoolVar(&database, "live-database", false, "copy the files of a running database server without a dump")
	cmd.Flags().BoolVar(&cloudOnly, "cloud-only", false, "accept that cloud-only files are not backed up")
	cmd.MarkFlagsMutuallyExclusive("reminder", "missing-disk", "unrestored", "both-in-use", "not-backed-up", "cloud-only", "live-database")
	return cmd
}
