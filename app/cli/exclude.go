package cli

import (
	"context"

	"github.com/spf13/cobra"

	"coffer/app/sources"
	"coffer/machine"
)

func (c *cli) excludeCommand() *cobra.Command {
	var folder string
	var undo bool
	cmd := &cobra.Command{
		Use:   "exclude [PATTERN]...",
		Short: "Exclude files, or show the excluded and the largest files",
		Long: `Exclude files that match a PATTERN from future backups; existing backups keep them. Patterns
work as in .gitignore: "*.iso" matches anywhere, "/scratch" only at the top of a folder, and
"node_modules/" only folders. You can also give a path, such as ~/Videos/raw or /s3/BUCKET/tmp.
The name of a file that exists is taken literally, even if it contains brackets or wildcards.

Without a PATTERN, show what is excluded. Snapper's .snapshots, .zfs folders and read-only btrfs
snapshots are always excluded, except for snapshots from "btrfs receive".`,
		Example: "  coffer exclude\n  coffer exclude '*.iso' node_modules/\n  coffer exclude --undo '*.iso'",
		Args:    cobra.ArbitraryArgs,
		RunE: c.withMachine(func(ctx context.Context, m *machine.Machine, args []string) error {
			return c.emitResult(sources.Exclude(ctx, c.session, m, args, folder, undo))
		}),
	}
	cmd.Flags().StringVar(&folder, "folder", "", "apply only to the folder at this `PATH`")
	cmd.Flags().BoolVar(&undo, "undo", false, "stop excluding these patterns")
	return cmd
}
