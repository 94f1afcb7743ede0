package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"coffer/backup/ignore"
	"coffer/internal/config"
	"coffer/internal/human"
	"coffer/machine"
	"coffer/machine/apps"
	"coffer/machine/setup"
)

type addFlags struct {
	as string
	f  config.Folder
}

func (a *app) addCommand() *cobra.Command {
	var f addFlags
	cmd := &cobra.Command{
		Use:   "add PATH | --as PATH -- COMMAND",
		Short: "Back up another folder, or a command's output",
		Long: `Add backs up another folder or file from now on.

It also saves what the apps in the folder store: the volumes of Docker projects, and a dump of
each running PostgreSQL, MariaDB or MySQL server. Add the folder again to find new ones.

With --as, it backs up what a command prints, such as a database dump. The output appears
in the backups as the file --as PATH. If the command fails, prints nothing or prints only the
beginning of a dump, the last version stays, and "coffer status" says why. A command may take
an hour.`,
		Example: `  coffer add /srv/photos
  coffer add --as /dumps/shop.sql --user postgres --schedule 02:30 -- pg_dump shop
  coffer add /srv/wiki --schedule 03:00 --before 'systemctl stop wiki' --after 'systemctl start wiki'`,
		Args: cobra.ArbitraryArgs,
		RunE: a.on(func(ctx context.Context, m *machine.Machine, args []string) error { return a.add(ctx, m, args, &f) }),
	}
	fl := cmd.Flags()
	fl.StringVar(&f.as, "as", "", "back up the output of a command as this `PATH`")
	fl.StringArrayVar(&f.f.Schedule, "schedule", nil, "back up at this `TIME` only, as 02:30 or 'Mon..Fri 20:15'; repeat for several")
	fl.StringVar(&f.f.Before, "before", "", "run this shell `COMMAND` first; the default of --schedule is then 03:00")
	fl.StringVar(&f.f.After, "after", "", "run this shell `COMMAND` afterwards")
	fl.StringVar(&f.f.User, "user", "", "run the commands as this `USER`; only for root")
	fl.StringArrayVar(&f.f.Exclude, "skip", nil, "leave out files that match this `PATTERN`; repeat for several")
	return cmd
}

// added is the output of "add" with --json.
type added struct {
	Folder string    `json:"folder"`
	Next   time.Time `json:"next,omitzero"`  // absent if backups follow changes
	Apps   []string  `json:"apps,omitempty"` // dumps and further folders of the apps in Folder
}

func (a *app) add(ctx context.Context, m *machine.Machine, args []string, f *addFlags) error {
	folder := f.f
	switch {
	case f.as != "" && len(args) > 0:
		folder.Path, folder.Command = absolute(f.as), args
	case f.as != "" || len(args) == 0:
		return hint(usagef("what should be backed up?"), "coffer add PATH, or coffer add --as PATH -- COMMAND")
	case len(args) > 1:
		return usagef("unexpected argument %q: add takes one path", args[1])
	default:
		known, err := setup.NewFolder(absolute(args[0]))
		if err != nil {
			return explainMissing(err)
		}
		folder.Path, folder.Exclude, folder.ExcludeCaches = known.Path, append(known.Exclude, f.f.Exclude...), known.ExcludeCaches
		if err := m.Settings.Apart(absolute(args[0])); err != nil {
			return err
		}
	}
	alone := *m.Settings
	alone.Folders = []config.Folder{folder}
	complete, err := alone.Completed("/")
	if err != nil { // before the commands run, which may take an hour
		return wrongArgument(err)
	}
	used := complete.Folders[0]
	all, done := alone.Folders, []string(nil)
	if len(folder.Command) == 0 && folder.Before == "" { // otherwise, the user looks after the apps
		all, done = a.withApps(ctx, m, folder)
	}
	all = slices.DeleteFunc(all, func(f config.Folder) bool { _, err := folderAt(m.Settings, f.Path); return err == nil })
	if len(all) == 0 {
		return hint(usagef("%s is backed up already", folder.Path), "coffer status")
	}
	if len(folder.Command) > 0 {
		size, took, err := apps.TryCommand(ctx, folder)
		if err != nil {
			return err
		}
		a.printText("✓ Tried it: %s in %s.", human.Size(size), took.Round(time.Second))
	}
	if err := config.Add(a.configFile, &config.User{Folders: all}); err != nil {
		return err
	}
	answer := added{Folder: used.Name, Next: setup.NextRun(used, time.Now())}
	if all[0].Path == folder.Path {
		a.noteOverlap(m.Settings, used)
		if answer.Next.IsZero() {
			a.printText("✓ %s is backed up from now on.", answer.Folder)
		} else {
			a.printText("✓ Next: %s. To try it now: coffer backup %s", shownTime(answer.Next), shellPath(used.Path))
		}
		all = all[1:]
	}
	for _, f := range all {
		answer.Apps = append(answer.Apps, f.Path)
	}
	for _, text := range done {
		a.printText("%s", text)
	}
	return errors.Join(a.applied(ctx, m.Settings), a.answer(answer))
}

// noteOverlap warns if a new folder contains another one, or is inside another one. Both are backed up, because their
// settings may exclude different files.
func (a *app) noteOverlap(u *config.User, folder config.Folder) {
	for _, f := range u.Folders {
		if len(folder.Command)+len(f.Command) > 0 || f.Bucket != "" {
			continue
		}
		inner, outer := folder.Path, f.Path
		_, in := config.Within(outer, inner)
		if !in {
			inner, outer = outer, inner
			_, in = config.Within(outer, inner)
		}
		if in {
			a.note("! %s is in %s, which is backed up, too. If one backup is enough: coffer remove %s", config.FolderName(inner), config.FolderName(outer), shellPath(inner))
		}
	}
}

func (a *app) removeCommand() *cobra.Command {
	return &cobra.Command{
		Use:     "remove PATH",
		Short:   "Stop backing up a folder; its backups stay",
		Example: "  coffer remove /srv/photos",
		Args:    arguments(1, 1),
		RunE:    a.on(func(ctx context.Context, m *machine.Machine, args []string) error { return a.remove(ctx, m, args[0]) }),
	}
}

func (a *app) remove(ctx context.Context, m *machine.Machine, path string) error {
	f, err := folderAt(m.Settings, path)
	if err != nil {
		return err
	}
	if err := config.Remove(a.configFile, "folder", f.Name); err != nil {
		return err
	}
	a.printText("✓ %s is no longer backed up. Its backups stay.", f.Name)
	return errors.Join(a.applied(ctx, m.Settings), a.answer(added{Folder: f.Name}))
}

func (a *app) skipCommand() *cobra.Command {
	var folder string
	var again bool
	cmd := &cobra.Command{
		Use:   "skip [PATTERN]...",
		Short: "Leave files out, or show which files are left out and which are largest",
		Long: `Skip leaves out files that match a PATTERN, as in .gitignore: "*.iso" anywhere, "/scratch"
at the top of a folder, "node_modules/" for folders. Existing backups keep these files.
Snapper's .snapshots and read-only btrfs snapshots are always left out.

Without a PATTERN, it shows what is left out.`,
		Example: "  coffer skip\n  coffer skip '*.iso' node_modules/\n  coffer skip --undo '*.iso'",
		Args:    cobra.ArbitraryArgs,
		RunE: a.on(func(ctx context.Context, m *machine.Machine, args []string) error {
			return a.skip(ctx, m, args, folder, again)
		}),
	}
	cmd.Flags().StringVar(&folder, "folder", "", "only in the folder at this `PATH`")
	cmd.Flags().BoolVar(&again, "undo", false, "back up files that match these patterns again")
	return cmd
}

// skipped is the output of "skip" with --json for one folder.
type skipped struct {
	Folder   string   `json:"folder"`
	Patterns []string `json:"patterns"`
	Files    int64    `json:"files"` // left out
	Bytes    int64    `json:"bytes"`
	Largest  []string `json:"largest"`
}

func (a *app) skip(ctx context.Context, m *machine.Machine, patterns []string, path string, again bool) error {
	folders, err := chosenFolders(m.Settings, nil)
	if err != nil {
		return err
	}
	folders = slices.DeleteFunc(slices.Clone(folders), func(f config.Folder) bool { return len(f.Command) > 0 || f.Bucket != "" })
	if path != "" {
		f, err := folderAt(m.Settings, path)
		if err != nil {
			return err
		}
		folders = []config.Folder{f}
	}
	if len(patterns) > 0 {
		if err := a.changeSkipped(folders, patterns, again); err != nil {
			return err
		}
		if err := a.applied(ctx, m.Settings); err != nil {
			return err
		}
		if m, err = a.open(); err != nil {
			return err
		}
		for i := range folders {
			if folders[i], err = folderAt(m.Settings, folders[i].Path); err != nil {
				return err
			}
		}
	}
	return a.showSkipped(ctx, m, folders)
}

// changeSkipped adds each pattern to the folders where it has an effect. With again, it removes the patterns from all
// folders.
func (a *app) changeSkipped(folders []config.Folder, patterns []string, again bool) error {
	add := make([][]string, len(folders))
	for _, p := range patterns {
		if strings.HasPrefix(p, "#") && !again {
			return hint(usagef(`"%s" would have no effect: # begins a comment`, p), "coffer skip "+human.ShellWord(`\`+p))
		}
		var useless error
		used := again
		for i, f := range folders {
			if err := checkPattern(f, p); err != nil {
				useless = err
			} else if !again {
				add[i], used = append(add[i], p), true
			}
		}
		if !used {
			return useless
		}
	}
	return config.Edit(a.configFile, func(u *config.User) {
		for i, f := range u.Folders {
			if n := slices.IndexFunc(folders, func(o config.Folder) bool { return o.Name == f.Name }); n >= 0 {
				kept := slices.DeleteFunc(f.Exclude, func(p string) bool { return slices.Contains(patterns, p) })
				u.Folders[i].Exclude = append(kept, add[n]...)
			}
		}
	})
}

// checkPattern returns an error if a new pattern would have no effect in a folder.
func checkPattern(f config.Folder, pattern string) error {
	for _, p := range ignore.Check(f.Path, append(slices.Clone(f.Exclude), pattern)) {
		if p.Pattern != pattern {
			continue
		}
		err := usagef(`"%s" would have no effect: %s`, p.Pattern, p.Why)
		if p.Instead != "" {
			return hint(err, "use "+p.Instead)
		}
		return err
	}
	return nil
}

func (a *app) showSkipped(ctx context.Context, m *machine.Machine, folders []config.Folder) error {
	all := []skipped{}
	for _, f := range folders {
		left, err := m.LeftOut(ctx, f)
		if err != nil {
			return err
		}
		s := skipped{Folder: f.Name, Patterns: f.Exclude, Files: left.Files, Bytes: left.Bytes}
		if !a.json {
			fmt.Fprintf(a.out, "%s: %s, %s are left out.\n", human.Printable(f.Name), human.Count(left.Files, "file"), human.Size(left.Bytes))
			for _, p := range f.Exclude {
				fmt.Fprintf(a.out, "  %s\n", human.Printable(p))
			}
		}
		for i, p := range left.Biggest {
			s.Largest = append(s.Largest, p.Path)
			if i == 0 && !a.json {
				fmt.Fprintln(a.out, "  Largest:")
			}
			if !a.json {
				fmt.Fprintf(a.out, "%10s  %s\n", human.Size(p.Bytes), shellPath(p.Path))
			}
		}
		all = append(all, s)
	}
	return a.answer(all)
}
