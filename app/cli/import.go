package cli

import (
	"context"

	"github.com/spf13/cobra"

	"coffer/app/targets"
	"coffer/machine"
)

func (c *cli) importCommand() *cobra.Command {
	var passwordFile, paperKey string
	var forgotten bool
	cmd := &cobra.Command{
		Use:   "import PLACE",
		Short: "Import backups made by restic or with another key",
		Long: `Copy all backups from a restic repository, preserving their timestamps. With --paper-key, copy
coffer backups that use a different key instead. The originals are not modified, and you can
resume an interrupted import by running it again.

For restic, PLACE is what you pass to "restic --repo": a folder, or an address that starts with
local:, s3:, sftp: or rclone:. With --paper-key, it is a folder, https://HOST/BUCKET,
sftp://HOST/PATH or rclone:REMOTE:PATH.`,
		Example: "  coffer import /mnt/restic --password-file restic.password\n" +
			"  coffer import s3:s3.example.org/restic\n" +
			"  coffer import /mnt/old --paper-key old.key",
		Args: argCount(1, 1),
		RunE: c.withWritableMachine(func(ctx context.Context, m *machine.Machine, args []string) error {
			if paperKey != "" {
				return targets.ImportCoffer(ctx, c.session, m, args[0], paperKey, forgotten)
			}
			return targets.ImportRestic(ctx, c.session, m, args[0], passwordFile)
		}),
	}
	f := cmd.Flags()
	f.StringVar(&passwordFile, "password-file", "",
		"read the repository password from this `FILE` (- for standard input)")
	f.StringVar(&paperKey, "paper-key", "", "import coffer's backups with the paper key in this `FILE`")
	f.BoolVar(&forgotten, "forgotten", false,
		"with --paper-key: also copy deleted backups whose data is still there, for example after a theft")
	return cmd
}
