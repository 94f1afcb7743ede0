package cli

import (
	"github.com/spf13/cobra"

	"coffer/app/install"
	"coffer/internal/action"
)

func (c *cli) setupCommand() *cobra.Command {
	var o install.SetupOptions
	cmd := &cobra.Command{
		Use:   "setup",
		Short: "Start backing up this computer",
		Long: `Choose what to back up and where, create the recovery sheet that unlocks your backups if this
computer is lost, and start the service that backs up automatically.

Every question can also be answered with a flag, in which case the default is to back up your
home folder, or the whole computer as root. A bucket's access key is read from AWS_ACCESS_KEY_ID
and AWS_SECRET_ACCESS_KEY.

Setup offers a nightly dump of each database server in the chosen folders, which --yes accepts.
As root, it also asks about the other database servers on this computer.`,
		Example: `  coffer setup
  coffer setup --target /media/anna/Backup --paper-key /media/anna/Stick/laptop.key
  sudo coffer setup --yes --target s3://s3.example.org/web1 --paper-key /run/web1.key`,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if err := c.emitResult(install.Setup(cmd.Context(), c.session, o)); err != nil {
				return err
			}
			c.printText("  To see the status: %s", action.ShowStatus.KeepSudo())
			return nil
		},
	}
	fl := cmd.Flags()
	fl.StringVar(&o.Target, "target", "",
		"back up to this `PLACE`: a folder, https://HOST/BUCKET, sftp://HOST/PATH or rclone:REMOTE:PATH")
	fl.StringArrayVar(&o.Folders, "folder", nil, "back up this `PATH` instead of the home folder (repeatable)")
	fl.BoolVar(&o.GatewayOnly, "gateway-only", false, "back up only coffer's settings, on a server for the S3 gateway")
	cmd.MarkFlagsMutuallyExclusive("folder", "gateway-only")
	fl.StringArrayVar(&o.Schedule, "schedule", nil,
		"back up only at this `TIME`, such as 02:30 or 'Mon..Fri 20:15' (repeatable)")
	fl.BoolVar(&o.Yes, "yes", false, "run without prompting")
	addLoginFlags(cmd, &o.Login)
	addLockFlag(cmd, &o.LockDays)
	addNTFSFlag(cmd, &o.AllowNTFS)
	addProgramsFlag(cmd, &o.Programs)
	fl.StringVar(&o.PaperKey, "paper-key", "", "write the paper key to this new `FILE`, which must not be backed up")
	addPasswordFlag(cmd, &o.Password)
	addVaultFlag(cmd, &o.Password)
	return cmd
}
