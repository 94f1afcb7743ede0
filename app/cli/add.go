package cli

import (
	"context"

	"github.com/spf13/cobra"

	"coffer/app/sources"
	"coffer/machine"
)

func (c *cli) addCommand() *cobra.Command {
	var o sources.AddOptions
	cmd := &cobra.Command{
		Use:   "add PATH | --as PATH -- COMMAND",
		Short: "Back up another folder or a command's output, or change its schedule",
		Long: `Add a folder or file to future backups. Network shares and cloud drives mounted inside a folder
are excluded unless you add them separately. Caches and trash are excluded from every user's
home folder.

Data that belongs to apps in the folder is included too: the volumes of Docker projects and a
dump of each running PostgreSQL, MariaDB or MySQL server. The status asks about those that
appear later. Adding "/" also adds the fixed disks in /mnt and /media.

Use --as PATH to back up the output of a command, such as a database dump, as a file at that
path. The command can run for up to an hour. If it fails, prints nothing or produces a truncated
dump, the previous version is kept and "coffer status" reports the reason.

To change the settings of a folder, add it again with the flags that should change. Use
"--schedule continuous" to back it up whenever files change, which is the default.`,
		Example: `  coffer add /srv/photos
  coffer add /srv/photos --schedule 12:30 --schedule 'Mon..Fri 20:15'
  coffer add --as /dumps/shop.sql --user postgres --schedule 02:30 -- pg_dump shop
  coffer add /srv/wiki --schedule 03:00 --before 'systemctl stop wiki' --after 'systemctl start wiki'`,
		Args: cobra.ArbitraryArgs,
		RunE: c.withMachine(func(ctx context.Context, m *machine.Machine, args []string) error {
			return sources.Add(ctx, c.session, m, args, o)
		}),
	}
	fl := cmd.Flags()
	fl.StringVar(&o.As, "as", "", "back up the output of a command as this `PATH`")
	fl.StringArrayVar(&o.Folder.Schedule, "schedule", nil,
		"back up only at this `TIME`, such as 02:30 or 'Mon..Fri 20:15' (repeatable)")
	fl.StringVar(&o.Folder.Before, "before", "",
		"run this shell `COMMAND` before each backup; --schedule then defaults to 03:00")
	fl.StringVar(&o.Folder.After, "after", "", "run this shell `COMMAND` after each backup")
	fl.StringVar(&o.Folder.ReadFrom, "read-from", "",
		"read the files from the ZFS, btrfs or LVM snapshot that --before creates at this `PATH`")
	fl.StringVar(&o.Folder.User, "user", "", "run the commands as this `USER` (requires root)")
	fl.StringArrayVar(&o.Folder.Exclude, "exclude", nil, "exclude files that match this `PATTERN` (repeatable)")
	return cmd
}

func (c *cli) removeCommand() *cobra.Command {
	return &cobra.Command{
		Use:     "remove PATH",
		Short:   "Stop backing up a folder, but keep its existing backups",
		Example: "  coffer remove /srv/photos",
		Args:    argCount(1, 1),
		RunE:    c.withMachine(c.withArgument(sources.Remove)),
	}
}
