package cli

import (
	"github.com/spf13/cobra"

	"coffer/app/install"
)

// addKeyFlags adds the flags that supply the key and the login, and --as-of.
func addKeyFlags(cmd *cobra.Command, o *install.RecoverOptions) {
	addLoginFlags(cmd, &o.Login)
	fl := cmd.Flags()
	fl.StringVar(&o.AsOf, "as-of", "", "after a theft: ignore backups stored after this `TIME`")
	fl.StringVar(&o.PaperKey, "paper-key", "", "read the paper key from this `FILE` (- for standard input)")
	fl.StringVar(&o.Password.Card, "card", "",
		"read your card, or only its server's new address, from this `FILE` (- for standard input)")
	addPasswordFlag(cmd, &o.Password)
}

func (c *cli) recoverCommand() *cobra.Command {
	var o install.RecoverOptions
	cmd := &cobra.Command{
		Use:   "recover",
		Short: "Recover your files and settings on a new computer",
		Long: `Restore your settings and files using your key, then resume backups on this computer. Existing
files that differ are moved to a folder named "Replaced". The operating system is left alone: in
folders such as /etc, /usr and /var, only paths that you added explicitly are restored.

The command searches all connected disks, or --target, as well as any other targets listed in
your vault or settings.

If the old computer was stolen, enter when you last had it. Backups stored after that time are
ignored, because an attacker may have tampered with their files and settings. Only one target is
used, so choose one that the attacker could not change. Commands in the settings stay off until
you approve them, even with --yes.

If the old computer ran the S3 gateway, the command asks whether to take it over, which stops the
old one. With --yes, it leaves that to "coffer s3 on".

On a computer that is already set up, the command adopts a new key from another computer, or
completes the key replacement after a theft.

Exits with status 3 if files may be missing or outdated (the lines marked "!" explain why), or
16 if a damaged backup may have contained newer files.`,
		Example: `  coffer recover
  coffer recover --card card --password-file password
  coffer recover --target /media/anna/Backup --paper-key laptop.key --yes
  coffer recover --as-of "3 December 18:00"`,
		RunE: func(cmd *cobra.Command, _ []string) error {
			return c.emitResult(install.Recover(cmd.Context(), c.session, o))
		},
	}
	fl := cmd.Flags()
	fl.StringVar(&o.Target, "target", "",
		"look for backups at this `PLACE`: a folder, https://HOST/BUCKET, sftp://HOST/PATH or rclone:REMOTE:PATH")
	fl.StringVar(&o.From, "from", "", "replace this `COMPUTER`, if there are several")
	fl.BoolVar(&o.Yes, "yes", false, "restore all files without prompting")
	fl.BoolVar(&o.NoFiles, "no-files", false, "restore only the settings")
	addKeyFlags(cmd, &o)
	return cmd
}
