package sources

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"time"

	"coffer/app/op"
	"coffer/backup/report"
	"coffer/daemon/service/endpoint"
	"coffer/internal/action"
	"coffer/internal/advice"
	"coffer/internal/ask"
	"coffer/internal/calendar"
	"coffer/internal/config"
	"coffer/internal/errhint"
	"coffer/internal/human"
	"coffer/internal/ignore"
	"coffer/internal/problem"
	"coffer/machine"
	"coffer/machine/apps"
	"coffer/machine/coverage"
	"coffer/machine/setup"
)

// ErrAlreadyAdded means that [Add] had nothing to add.
var ErrAlreadyAdded = errors.New("already backed up")

// AddOptions holds the options of [Add]. The zero value adds a folder with the default settings.
type AddOptions struct {
	As string

	// Folder supplies Schedule, Before, After, ReadFrom, User and Exclude. Schedule may be [Continuous].
	Folder config.Folder
}

// Continuous is the schedule that a user enters to get a backup whenever files change. It is never stored.
const Continuous = "continuous"

// StoredSchedule converts the schedule that a user has entered to the form in which the settings have it. inherited is
// the schedule that applies if there is none.
func StoredSchedule(entered, inherited []string) ([]string, error) {
	switch {
	case !slices.Contains(entered, Continuous):
		if _, err := calendar.Parse(entered); err != nil {
			return nil, op.UsageError{Err: err}
		}
		return entered, nil
	case len(entered) > 1:
		return nil, op.Usagef("a schedule is either %q or a list of times", Continuous)
	case len(inherited) > 0:
		// Only an empty list overrides the inherited schedule.
		return []string{}, nil
	}
	return nil, nil
}

// applyTo sets the given options in folder, and leaves its other settings as they are. Patterns are added.
func (o AddOptions) applyTo(folder *config.Folder, settings *config.Settings) (err error) {
	given := o.Folder
	folder.Before = cmp.Or(given.Before, folder.Before)
	folder.After = cmp.Or(given.After, folder.After)
	folder.User = cmp.Or(given.User, folder.User)
	if given.ReadFrom != "" {
		folder.ReadFrom = config.FolderName(op.Absolute(given.ReadFrom))
	}
	for _, pattern := range given.Exclude {
		if !slices.Contains(folder.Exclude, pattern) {
			folder.Exclude = append(slices.Clip(folder.Exclude), pattern)
		}
	}

	if len(given.Schedule) == 0 {
		return nil
	}
	if slices.Contains(given.Schedule, Continuous) && (folder.Before != "" || folder.After != "") {
		return errhint.With(op.Usagef("a folder with --before or --after needs a schedule, or they would run after each change"),
			"To drop these commands, remove the folder and add it again.")
	}
	folder.Schedule, err = StoredSchedule(given.Schedule, settings.Schedule)
	return err
}

// readPatterns replaces the exclusions that the user has typed with the patterns for folder; see [patternReader].
func (o *AddOptions) readPatterns(ctx context.Context, s *op.Session, folder config.Folder) error {
	reader := newPatternReader([]config.Folder{folder}, op.Absolute("."))
	reader.withBuckets = true
	edits, err := addPatterns(ctx, s, reader, o.Folder.Exclude)
	o.Folder.Exclude = edits[folder.Name].add
	return err
}

// isZero reports whether no option is given.
func (o AddOptions) isZero() bool { return reflect.ValueOf(o).IsZero() }

// Add adds a source to the configuration. The source is either the output of a command, or a folder together
// with the databases and other applications found in it. Applications that cannot be backed up make the result
// incomplete.
//
// If the source is already backed up, the options change its settings. Without options, only newly found applications
// are added.
func Add(ctx context.Context, s *op.Session, m *machine.Machine, args []string, o AddOptions) error {
	path, command, err := parseSource(args, o.As)
	if err != nil {
		return err
	}
	if known, err := Lookup(m.Settings, path); err == nil && !o.isZero() {
		if err := o.readPatterns(ctx, s, known); err != nil {
			return err
		}
		return changeFolder(ctx, s, m, known, command, o)
	}

	folder, err := New(m.Settings, path, command)
	if err != nil {
		return err
	}
	if err := o.readPatterns(ctx, s, config.Folder{Name: folder.Path, Path: path, Command: command, Exclude: folder.Exclude}); err != nil {
		return err
	}
	if err := o.applyTo(&folder, m.Settings); err != nil {
		return err
	}

	// Check the settings before the commands run, which may take an hour.
	withDefaults, err := completeFolder(m.Settings, folder)
	if err != nil {
		return err
	}

	// Collect the entries to add. With a command or --before, the user takes care of applications themselves.
	missing := []config.Folder{folder}
	var notes problem.List
	if len(folder.Command) == 0 && folder.Before == "" {
		missing, notes = setup.WithApps(ctx, m.Settings, folder)
	}

	var gaps []report.Gap
	for _, n := range notes {
		if n.Severity != problem.Passed {
			gaps = append(gaps, report.Gap{Kind: report.Failed, Text: n.Text, Hint: n.Hint})
		}
	}
	switch {
	case len(missing) == 0 && len(gaps) > 0:
		return s.ReportOutcome("", withDefaults.Name+" is already backed up, but:", gaps)
	case len(missing) == 0:
		return errhint.Do(op.Usagef("%s is %w", folder.Path, ErrAlreadyAdded), "", action.ShowStatus)
	}

	// Test the command first, to keep a failing one out of the configuration.
	if len(folder.Command) > 0 {
		if err := tryCommand(ctx, s, folder); err != nil {
			return err
		}
	}

	if err := config.Add(s.ConfigFile, &config.Settings{Folders: missing}); err != nil {
		return err
	}
	if err := s.ReloadService(ctx, m.Settings); err != nil {
		return err
	}

	// The folder itself may not be among the new entries: it was there already, or a dump has replaced it.
	if missing[0].Path == folder.Path {
		warnOfOverlap(s, m.Settings, withDefaults)
		withFolder := *m.Settings
		withFolder.Folders = append(slices.Clone(m.Settings.Folders), withDefaults)
		s.TellProblems(coverage.Problems(coverage.Shares(&withFolder)))
		added := withDefaults.Name + " will be backed up from now on."
		var tryIt advice.Hint
		if next := setup.NextRun(withDefaults, time.Now()); !next.IsZero() {
			added = "Next: " + op.FormatTime(next) + "."
			tryIt = advice.Do("To try it now", action.BackUp.For(config.FolderName(withDefaults.Path)))
		}
		err = s.ReportOutcome(added, added, gaps, tryIt...)
	} else if len(gaps) > 0 {
		err = s.ReportGaps(gaps)
	}
	for _, n := range notes {
		if n.Severity == problem.Passed {
			s.Tell(ask.Done, n.Text, n.Hint)
		}
	}
	return err
}

// changeFolder applies the options to a folder that is already backed up. command, if not nil, replaces its command.
func changeFolder(ctx context.Context, s *op.Session, m *machine.Machine, known config.Folder, command []string, o AddOptions) error {
	if command != nil && len(known.Command) == 0 {
		return errhint.Do(op.Usagef("%s is already backed up, and is not the output of a command", known.Name),
			"Choose another path, or first stop backing it up", action.RemoveFolder.For(known.Name))
	}
	change := func(folder *config.Folder) error {
		if command != nil {
			folder.Command = command
		}
		return o.applyTo(folder, m.Settings)
	}

	// Try the change on a copy, to keep a failing command out of the configuration.
	changed := known
	if err := change(&changed); err != nil {
		return err
	}
	changed, err := completeFolder(m.Settings, changed)
	if err != nil {
		return err
	}
	if len(changed.Command) > 0 && (command != nil || o.Folder.User != "") {
		if err := tryCommand(ctx, s, changed); err != nil {
			return err
		}
	}

	// known contains defaults, which must not be written, so change the folder as the file has it.
	var failed error
	err = config.Edit(s.ConfigFile, func(cfg *config.Settings) {
		i := slices.IndexFunc(cfg.Folders, func(in config.Folder) bool { return in.Name == known.Name })
		if i < 0 {
			failed = fmt.Errorf("%s was removed in the meantime", known.Name)
			return
		}
		folder := cfg.Folders[i]
		if failed = change(&folder); failed == nil {
			cfg.Folders[i] = folder
		}
	})
	if err := errors.Join(failed, err); err != nil {
		return err
	}
	if err := s.ReloadService(ctx, m.Settings); err != nil {
		return err
	}

	// Someone who reuses a path by mistake must learn that the earlier command's data is no longer backed up.
	for _, old := range replacedCommands(known, changed) {
		s.Warn("%s was already backed up, so this command is replaced and no longer runs: %s", known.Name, old)
	}

	when := "continuously"
	switch {
	case len(changed.Schedule) > 0:
		when = "at " + human.And(changed.Schedule)
	case changed.Bucket != "" && !changed.ScanOnly:
		when = "within " + human.Period(time.Duration(min(changed.MaxWait, changed.Scan))) + " of a change"
	case !changed.OnDisk() || changed.ScanOnly:
		when = "every " + strings.TrimPrefix(human.Roughly(time.Duration(changed.Scan)), "1 ")
	}
	s.Tell(ask.Success, fmt.Sprintf("The settings of %s are saved. It is backed up %s.", known.Name, when), nil)
	return nil
}

// replacedCommands returns the shell lines of old that changed has replaced.
func replacedCommands(old, changed config.Folder) (lines []string) {
	if !slices.Equal(old.Command, changed.Command) {
		var words []string
		for _, word := range old.Command {
			words = append(words, human.ShellWord(word))
		}
		lines = append(lines, strings.Join(words, " "))
	}
	if old.Before != "" && old.Before != changed.Before {
		lines = append(lines, old.Before)
	}
	if old.After != "" && old.After != changed.After {
		lines = append(lines, old.After)
	}
	return lines
}

// completeFolder validates folder, and returns it with the defaults that it would have in settings.
func completeFolder(settings *config.Settings, folder config.Folder) (config.Folder, error) {
	onlyThisFolder := *settings
	onlyThisFolder.Folders = []config.Folder{folder}
	complete, err := onlyThisFolder.Completed("/")
	if err != nil {
		return folder, op.AsUsageError(err)
	}
	return complete.Folders[0], nil
}

// tryCommand runs the command of folder once, and discards its output.
func tryCommand(ctx context.Context, s *op.Session, folder config.Folder) error {
	if err := folder.CheckApproved(); err != nil {
		return err
	}
	size, took, err := apps.TryCommand(ctx, folder)
	if err != nil {
		return err
	}
	s.Done("Test run: %s in %s.", human.Size(size), took.Round(time.Second))
	return nil
}

// parseSource interprets the arguments of "coffer add", and returns an absolute path. Normally args holds a single
// path. If the --as flag gives the path, args is instead a command, whose output is backed up there.
func parseSource(args []string, as string) (path string, command []string, err error) {
	switch {
	case as != "" && len(args) > 0:
		return op.Absolute(as), args, nil
	case as != "" || len(args) == 0:
		return "", nil, errhint.Advise(op.Usagef("what should be backed up?"),
			advice.Do("", action.AddFolder).Do("Or", action.AddCommand))
	case len(args) > 1:
		return "", nil, op.Usagef("unexpected argument %q: add takes one path", args[1])
	}
	return op.Absolute(args[0]), nil, nil
}

// New returns the default settings for the folder at path or, if command is not nil, for its output.
func New(settings *config.Settings, path string, command []string) (config.Folder, error) {
	if command != nil {
		return config.Folder{Path: config.FolderName(path), Command: command}, nil
	}
	if f, _, inBucket := settings.BucketAt(path); inBucket && settings.BacksUpBucket(f.Bucket) {
		return config.Folder{}, errhint.Do(op.Usagef("%s is %w", f.Name, ErrAlreadyAdded), "", action.ShowStatus)
	} else if inBucket {
		return config.Folder{}, errhint.Do(op.Usagef("%s is in the S3 gateway", path), "To back up its bucket", action.BackUpBucket.For(f.Bucket))
	}

	folder, err := setup.NewFolder(path)
	if err != nil {
		return folder, err
	}
	return folder, settings.CheckNotOwnDir(path)
}

// warnOfOverlap warns if a new folder overlaps a configured one, so that files would be backed up twice. Overlap is
// allowed because the two may exclude different files. A network share or an excluded directory inside a folder does
// not count, since that folder's backup does not enter it.
func warnOfOverlap(s *op.Session, cfg *config.Settings, folder config.Folder) {
	// warn reports whether inner is in outer, even if it prints nothing.
	warn := func(inner, outer config.Folder) bool {
		rel, in := config.Within(outer.Path, inner.Path)
		onShare := slices.ContainsFunc(config.Shares{}.Below(outer.Path), func(share string) bool {
			_, on := config.Within(share, inner.Path)
			return on
		})
		if in && !onShare && !ignore.Folder(outer.Path, outer.Exclude).Excludes(rel, true) {
			s.Tell(ask.Warning, fmt.Sprintf("%s is in %s, which is also backed up.", inner.Name, outer.Name),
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

// Remove removes a folder from the configuration. Its snapshots are kept.
func Remove(ctx context.Context, s *op.Session, m *machine.Machine, path string) error {
	f, err := Lookup(m.Settings, path)
	if err != nil {
		return err
	}
	if f.Bucket != "" {
		if err := endpoint.BeginBackupChoice(m.Settings, f.Bucket); err != nil {
			return err
		}
	}
	alerts := m.Alerts()
	if err := config.Remove(s.ConfigFile, "folder", f.Name); err != nil {
		return err
	}

	if err := s.ReloadService(ctx, m.Settings); err != nil {
		return err
	}
	s.Tell(ask.Success, f.Name+" is no longer backed up. Its backups are kept.", nil)

	// The status covers only the folders in the settings, so this is the last chance to mention an alert.
	for _, alert := range alerts {
		if alert.Source == f.Name {
			s.Tell(ask.Warning, "Its ransomware alert is closed, so older backups can expire again.",
				advice.Do("To rewind it", action.RestoreExact.For(config.FolderName(f.Path), alert.Before.ID)))
		}
	}
	if f.Bucket != "" {
		return StoreBucketChoice(ctx, s, m, f.Bucket)
	}
	return nil
}
