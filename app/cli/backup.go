package cli

import (
	"context"

	"github.com/spf13/cobra"

	"coffer/app/sources"
	"coffer/daemon"
	"coffer/machine"
)

func (c *cli) backupCommand() *cobra.Command {
	var q daemon.BackupRequest
	var dryRun bool
	cmd := &cobra.Command{
		Use:   "backup [PATH]...",
		Short: "Back up now",
		Long: `Back up all folders, or only those that contain a PATH or are inside it. If a command's output
has shrunk sharply, it is saved only when you specify its PATH.

Because some programs modify a file without changing its size or timestamps, each backup also
rereads a few files that look unchanged. Use --reread to read all of them.

With --quiet, which is useful in cron jobs, only warnings and errors are printed.

Exits with status 3 if some files could not be read but everything else was saved. Warnings
about mass deletion or ransomware do not affect the exit status.`,
		Example: "  coffer backup\n  coffer backup ~/Documents --keep before-upgrade",
		Args:    cobra.ArbitraryArgs,
		RunE: c.withWritableMachine(func(ctx context.Context, m *machine.Machine, args []string) error {
			if dryRun {
				return c.emitResult(sources.PreviewBackup(ctx, c.session, m, args))
			}
			return c.emitResult(sources.Backup(ctx, c.session, m, args, q))
		}),
	}
	cmd.Flags().BoolVar(&q.Reread, "reread", false, "read all files, even if they look unchanged")
	cmd.Flags().StringVar(&q.Keep, "keep", "", "give this backup a `NAME` and keep it permanently")
	cmd.Flags().BoolVarP(&dryRun, "dry-run", "n", false, "list new and changed files without saving anything or running commands")
	cmd.MarkFlagsMutuallyExclusive("dry-run", "reread")
	return cmd
}
