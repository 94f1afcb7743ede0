package app

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"time"

	"coffer/backup/report"
	"coffer/internal/action"
	"coffer/internal/advice"
	"coffer/internal/ask"
	"coffer/internal/config"
	"coffer/internal/errhint"
	"coffer/internal/human"
	"coffer/internal/problem"
	"coffer/machine"
	"coffer/machine/apps"
	"coffer/machine/setup"
)

// ErrAlreadyAdded means that [App.AddFolder] had nothing to add.
var ErrAlreadyAdded = errors.New("already backed up")

// AddOptions holds the options of [App.AddFolder]. The zero value adds a folder with the default settings.
type AddOptions struct {
	As     string
	Folder config.Folder
}

// AddFolder adds a source to the configuration. The source is either the output of a command, or a folder together
// with the databases and other applications found in it. If the folder is already backed up, only newly found
// applications are added. Applications that cannot be backed up make the result incomplete.
func (a *App) AddFolder(ctx context.Context, m *machine.Machine, args []string, f *AddOptions) error {
	folder := f.Folder
	if err := chooseSource(m.Settings, args, f.As, &folder); err != nil {
		return err
	}
	if folder.ReadFrom != "" {
		folder.ReadFrom = config.FolderName(Absolute(folder.ReadFrom))
	}

	// Check the settings before the commands run, which may take an hour.
	onlyThisFolder := *m.Settings
	onlyThisFolder.Folders = []config.Folder{folder}
	complete, err := onlyThisFolder.Completed("/")
	if err != nil {
		return asUsageError(err)
	}

	withDefaults := complete.Folders[0]

	// Collect the entries to add. With a command or --before, the user takes care of applications themselves.
	missing := onlyThisFolder.Folders
	var notes problem.List
	if len(folder.Command) == 0 && folder.Before == "" {
		missing, notes = setup.WithApps(ctx, m.Settings, folder)
	} else if _, err := lookupFolder(m.Settings, withDefaults.Path); err == nil {
		missing = nil
	}

	var gaps []report.Gap
	for _, n := range notes {
		if n.Severity != problem.Passed {
			gaps = append(gaps, report.Gap{Kind: report.Failed, Text: n.Text, Hint: n.Hint})
		}
	}
	switch {
	case len(missing) == 0 && len(gaps) > 0:
		return a.reportOutcome("", withDefaults.Name+" is already backed up, but:", gaps)
	case len(missing) == 0:
		return errhint.Do(Usagef("%s is %w", folder.Path, ErrAlreadyAdded), "", action.ShowStatus)
	}

	// Test the command first, to keep a failing one out of the configuration.
	if len(folder.Command) > 0 {
		size, took, err := apps.TryCommand(ctx, folder)
		if err != nil {
			return err
		}
		a.Done("Test run: %s in %s.", human.Size(size), took.Round(time.Second))
	}

	if err := config.Add(a.ConfigFile, &config.Settings{Folders: missing}); err != nil {
		return err
	}
	if err := a.ReloadService(ctx, m.Settings); err != nil {
		return err
	}

	// The folder itself may not be among the new entries: it was there already, or a dump has replaced it.
	if missing[0].Path == folder.Path {
		a.warnOfOverlap(m.Settings, withDefaults)
		a.tellProblems(machine.OmittedShares(append(slices.Clone(m.Settings.Folders), withDefaults)))
		added := withDefaults.Name + " will be backed up from now on."
		var tryIt advice.Hint
		if next := setup.NextRun(withDefaults, time.Now()); !next.IsZero() {
			added = "Next: " + formatTime(next) + "."
			tryIt = advice.Do("To try it now", action.BackUp.For(config.FolderName(withDefaults.Path)))
		}
		err = a.reportOutcome(added, added, gaps, tryIt...)
	} else if len(gaps) > 0 {
		err = a.ReportGaps(gaps)
	}
	for _, n := range notes {
		if n.Severity == problem.Passed {
			a.tell(ask.Done, n.Text, n.Hint)
		}
	}
	return err
}

// chooseSource fills in folder from the arguments of "coffer add". Normally args holds a single path. If the --as
// flag gives a name, args is instead a command, whose output is backed up under that name.
func chooseSource(settings *config.Settings, args []string, as string, folder *config.Folder) error {
	switch {
	case as != "" && len(args) > 0:
		folder.Path = config.FolderName(Absolute(as))
		folder.Command = args
		return nil
	case as != "" || len(args) == 0:
		return errhint.Advise(Usagef("what should be backed up?"),
			advice.Do("", action.AddFolder).Do("Or", action.AddCommand))
	case len(args) > 1:
		return Usagef("unexpected argument %q: add takes one path", args[1])
	}

	path := Absolute(args[0])
	defaults, err := setup.NewFolder(path)
	if err != nil {
		return err
	}
	folder.Path = defaults.Path
	folder.Exclude = append(defaults.Exclude, folder.Exclude...)
	folder.ExcludeCaches = defaults.ExcludeCaches
	return settings.CheckNotOwnDir(path)
}

// warnOfOverlap warns if a new folder overlaps a configured one, so that files would be backed up twice. Overlap is
// allowed because the two may exclude different files. A network share mounted inside a folder does not count, since
// that folder's backup does not enter it.
func (a *App) warnOfOverlap(cfg *config.Settings, folder config.Folder) {
	// warn reports whether inner is in outer, even if it prints nothing.
	warn := func(inner, outer config.Folder) bool {
		_, in := config.Within(outer.Path, inner.Path)
		onShare := slices.ContainsFunc(config.Shares{}.Below(outer.Path), func(share string) bool {
			_, on := config.Within(share, inner.Path)
			return on
		})
		if in && !onShare {
			a.tell(ask.Warning, fmt.Sprintf("%s is in %s, which is also backed up.", inner.Name, outer.Name),
				advice.Do("If one backup is enough", action.RemoveFolder.For(config.FolderName(inner.Path))))
		}
		return in
	}

	for _, f := range cfg.Folders {
		if f.OnDisk() && folder.OnDisk() && !warn(folder, f) {
			warn(f, folder)
		}
	}
}

// RemoveFolder removes a folder from the configuration. Its snapshots are kept.
func (a *App) RemoveFolder(ctx context.Context, m *machine.Machine, path string) error {
	f, err := lookupFolder(m.Settings, path)
	if err != nil {
		return err
	}
	alerts := m.Alerts()
	if err := config.Remove(a.ConfigFile, "folder", f.Name); err != nil {
		return err
	}

	if err := a.ReloadService(ctx, m.Settings); err != nil {
		return err
	}
	a.tell(ask.Success, f.Name+" is no longer backed up. Its backups are kept.", nil)

	// The status covers only the folders in the settings, so this is the last chance to mention an alert.
	for _, alert := range alerts {
		if alert.Source == f.Name {
			a.tell(ask.Warning, "Its ransomware alert is closed, so older backups can expire again.",
				advice.Do("To rewind it", action.RestoreExact.For(config.FolderName(f.Path), alert.Before.ID)))
		}
	}
	return nil
}

// enclosingFolder returns the innermost configured folder that contains path. ok is false if there is none or path does
// not exist.
func enclosingFolder(cfg *config.Settings, path string) (around config.Folder, ok bool) {
	if _, err := os.Lstat(path); err != nil {
		return around, false
	}

	for _, f := range cfg.Folders {
		if _, in := config.Within(f.Path, path); in && f.OnDisk() && len(f.Path) > len(around.Path) {
			around, ok = f, true
		}
	}
	return around, ok
}

// lookupFolder returns the configured folder with the given name or path.
func lookupFolder(cfg *config.Settings, path string) (config.Folder, error) {
	i := slices.IndexFunc(cfg.Folders, func(f config.Folder) bool { return f.Name == path || f.Path == Absolute(path) })
	if i < 0 {
		return config.Folder{}, errhint.Do(Usagef(`"%s" is not in the list of folders`, path), "",
			action.ShowFullStatus)
	}
	return cfg.Folders[i], nil
}
