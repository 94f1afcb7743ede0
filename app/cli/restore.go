package cli

import (
	"context"
	"io"

	"github.com/spf13/cobra"

	"coffer/app/op"
	"coffer/app/restore"
	"coffer/backup/report"
	"coffer/internal/config"
	"coffer/internal/human"
	"coffer/machine"
	"coffer/machine/catalog"
)

type restoreFlags struct {
	from     fromFlags
	options  catalog.RestoreOptions
	dryRun   bool
	undo     bool
	previous bool
	yes      bool
}

func (c *cli) restoreCommand() *cobra.Command {
	var f restoreFlags
	cmd := &cobra.Command{
		Use:   "restore PATH... | --undo",
		Short: "Restore files to their original location or another folder",
		Long: `Restore files and folders from the newest backup that contains them. In a name, * matches any
text. To undo a change to a file, use --previous to get the version before your current one, and
repeat the command to go further back. The newest backup of a folder lacks the files that were
deleted before it, which "coffer find FOLDER" lists.

To undo a deletion, use --missing, which restores only files that no longer exist. To recover
from ransomware, use --exact, which returns the whole folder to its state at the time given with
--at, after checking that there is enough space and that the files are not in use. You can
preview either with --dry-run.

Existing files that differ are moved to a folder named "Replaced" rather than overwritten, and
--undo reverses the last restore. With --exact, those that do not look encrypted go to a folder
named "Later work" instead, along with other versions that were saved since that time.

In a bucket, such as /s3/photos, only --at, --previous and --exact replace objects. They back up
the bucket first, and print the command that goes back to that backup in place of --undo.

Exits with status 3 if files may be missing or outdated (the lines marked "!" explain why), or
16 if they are missing or outdated because a backup is damaged.`,
		Example: `  coffer restore ~/Recipes/cake.md --previous
  coffer restore ~/Recipes/cake.md --at yesterday
  coffer restore ~/Photos/2024 --to ~/Desktop
  coffer restore ~/Photos --at yesterday --missing
  coffer restore ~ --at 14:00 --exact --dry-run
  coffer restore /dumps/shop.sql --to - | psql shop`,
		Args: cobra.ArbitraryArgs,
		RunE: func(cmd *cobra.Command, args []string) error {
			restore := func(ctx context.Context, m *machine.Machine, args []string) error {
				return c.restore(ctx, m, args, &f)
			}
			if c.json && f.options.To == "-" {
				return refuseJSON("--to -")
			}
			if f.options.To == "-" && (f.dryRun || f.options.Missing) {
				return op.Usagef("--dry-run and --missing need a folder after --to")
			}
			if f.undo {
				// A read-only session keeps no record to undo.
				return c.withMachine(restore)(cmd, args)
			}
			return c.withMachineOrReadOnly(&f.from, restore)(cmd, args)
		},
	}
	f.from.add(cmd)
	addReadOnlyFlags(cmd, &f.from)

	fl := cmd.Flags()
	fl.StringVar(&f.options.To, "to", "",
		"restore into `DIR` instead of the original location (- for standard output)")
	fl.BoolVar(&f.options.Exact, "exact", false, "also move away files that the backup does not contain")
	fl.BoolVar(&f.options.Missing, "missing", false, "restore only files that no longer exist or were cut to zero bytes")
	fl.BoolVar(&f.options.Force, "force", false,
		"ignore low space, open files and an unmounted disk at PATH; with --undo: ignore its safety checks")
	fl.BoolVar(&f.options.MakeRoom, "make-room", false,
		"with --exact: if space is short, delete encrypted files that the backups also have")
	fl.BoolVarP(&f.dryRun, "dry-run", "n", false, "show what would change without changing anything")
	fl.BoolVar(&f.options.Discard, "discard", false,
		"do not keep replaced files, for example on a full disk")
	fl.BoolVarP(&f.yes, "yes", "y", false, "with --exact and --discard: do not ask before deleting files")
	fl.BoolVar(&f.undo, "undo", false, "undo the last restore")
	fl.BoolVar(&f.previous, "previous", false, "restore the version of a file before the current one")
	cmd.MarkFlagsMutuallyExclusive("previous", "at")
	cmd.MarkFlagsMutuallyExclusive("previous", "undo")
	cmd.MarkFlagsMutuallyExclusive("missing", "exact")
	cmd.MarkFlagsMutuallyExclusive("missing", "discard")
	cmd.MarkFlagsMutuallyExclusive("dry-run", "undo")
	return cmd
}

func (c *cli) restore(ctx context.Context, m *machine.Machine, paths []string, f *restoreFlags) (err error) {
	if f.undo {
		return c.emitResult(restore.Undo(c.session, m, f.options.Force))
	}
	if f.options.MakeRoom && !f.options.Exact {
		return op.Usagef("--make-room needs --exact")
	}
	if len(paths) == 0 {
		all := "For everything: coffer restore"
		for _, f := range m.Settings.Folders {
			// The output of a command was never on a disk.
			if len(f.Command) == 0 {
				all += " " + op.ShellPath(f.Path)
			}
		}
		if m.ReadOnly != nil {
			all += m.ReadOnly.Options.String()
		}
		return withHint(op.Usagef("which file or folder?"), all)
	}

	if f.options.At, err = f.from.until(); err != nil {
		return err
	}

	q := restore.Request{Paths: paths, From: f.from.Query, Options: f.options, Yes: f.yes}
	if f.previous {
		if q, err = restore.SelectPrevious(ctx, c.session, m, q); err != nil {
			return err
		}
	}

	switch {
	case f.options.To == "-":
		return c.printFiles(ctx, m, q)
	case f.dryRun:
		return c.emitResult(restore.Preview(ctx, c.session, m, q))
	}
	return c.emitResult(restore.Run(ctx, c.session, m, q))
}

// printFiles writes the contents of the requested files to standard output. It warns if they may be outdated or
// incomplete, but prints no success message.
func (c *cli) printFiles(ctx context.Context, m *machine.Machine, q restore.Request) error {
	cat, paths, err := restore.ResolvePaths(ctx, c.session, m, q)
	if err != nil {
		return err
	}

	o := q.Options
	var gaps []report.Gap
	for _, o.Path = range paths {
		plan, err := cat.Plan(ctx, o)
		if err != nil {
			return restore.ExplainNotBackedUp(ctx, cat, o.Path, o.At, err)
		}

		err = c.printFile(ctx, plan.Entries[0])
		if err != nil {
			return err
		}
		for _, note := range plan.Notes {
			c.note("! %s", human.Line(note.Text))
		}
		gaps = append(gaps, plan.Gaps...)
	}
	return c.session.ReportGaps(gaps)
}

// printFile writes the content of one file to standard output.
func (c *cli) printFile(ctx context.Context, p catalog.PlanEntry) error {
	if p.Entry.Type != "file" {
		return op.Usagef("%s is a folder; only a file can be printed", config.FolderName(p.Path))
	}
	if err := p.CheckStandalone(ctx); err != nil {
		return err
	}

	r, err := p.Repo().ReadFile(ctx, p.Snapshot, p.SnapshotPath)
	if err != nil {
		return err
	}
	if p.Entry.Changed {
		c.note("! %s", human.Line(report.UnstableNotes(p.Path)[0].Text))
	}
	_, err = io.Copy(c.out, r)
	return err
}
