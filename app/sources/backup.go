package sources

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"coffer/app/op"
	"coffer/backup"
	"coffer/backup/report"
	"coffer/backup/snapshot"
	"coffer/daemon"
	"coffer/daemon/service"
	"coffer/internal/action"
	"coffer/internal/advice"
	"coffer/internal/ask"
	"coffer/internal/config"
	"coffer/internal/disk"
	"coffer/internal/errhint"
	"coffer/internal/human"
	"coffer/internal/problem"
	"coffer/machine"
	"coffer/machine/checkup"
	"coffer/upstream"
)

// BackupFolderResult is the result of backing up one folder to one target.
type BackupFolderResult struct {
	Folder string         `json:"folder"`
	Target string         `json:"target,omitempty"` // empty: all targets
	Backup string         `json:"backup,omitempty"` // ID of the backup
	Took   time.Duration  `json:"took"`             // ns
	Error  string         `json:"error,omitempty"`
	Report *report.Report `json:"report,omitempty"`

	Err error `json:"-"` // Error with its hint
}

// BackupResult is the output of "backup --json".
type BackupResult struct {
	op.Outcome
	Backups []BackupFolderResult `json:"backups"`

	Previews []BackupPreview `json:"previews,omitempty"` // only with --dry-run
}

// Backup backs up the folders selected by paths, or all folders, and reports the results.
func Backup(
	ctx context.Context, s *op.Session, m *machine.Machine, paths []string, q daemon.BackupRequest,
) (*BackupResult, error) {
	folders, err := Select(m.Settings, paths)
	if err != nil {
		return nil, err
	}

	// Naming a path confirms that the output of its command may be much smaller than last time.
	q.AllowShrunk = len(paths) > 0

	results, err := RunBackups(ctx, s, m, folders, q)
	if err != nil {
		return nil, err
	}

	result, err := reportBackups(s, append(results, failedAfterHooks(ctx, m, folders)...))
	tellOpenProblems(s, m, folders)

	// Without the service, nothing else notices that a disk was plugged in.
	for _, t := range m.Targets() {
		if text := t.RestorePrograms().Check(); text != "" {
			s.Warn("%s", text)
		}
	}
	return result, err
}

// RunBackups backs up folders and shows the progress, but leaves the results to the caller. It delegates to the service if
// that is running, and otherwise does the work in this process.
func RunBackups(
	ctx context.Context, s *op.Session, m *machine.Machine, folders []config.Folder, q daemon.BackupRequest,
) ([]BackupFolderResult, error) {
	results, err := backupInService(ctx, s, m.Settings, folders, q)
	if errors.Is(err, service.ErrNotRunning) {
		return backupInProcess(ctx, s, m, folders, q)
	}
	return results, err
}

// failedAfterHooks returns a failure for each of the folders whose "after" command has failed in the service, which may have
// left a server stopped. The service runs that command once for all targets, so it is in none of their results.
func failedAfterHooks(ctx context.Context, m *machine.Machine, folders []config.Folder) (failures []BackupFolderResult) {
	folders = slices.DeleteFunc(slices.Clone(folders), func(f config.Folder) bool { return f.After == "" })
	if len(folders) == 0 {
		return nil
	}

	status, err := service.NewClient(m.Settings.Control).Status(ctx)
	if err != nil && !errors.Is(err, service.ErrNotRunning) {
		return []BackupFolderResult{{Folder: folders[0].Name, Error: err.Error(), Err: err}}
	}
	for _, p := range status.Problems {
		backedUp := slices.ContainsFunc(folders, func(f config.Folder) bool { return f.Name == p.Folder })
		if p.Kind == problem.CommandFailed && backedUp {
			failures = append(failures, BackupFolderResult{Folder: p.Folder, Error: p.Text, Err: errhint.Advise(errors.New(p.Text), p.Hint)})
		}
	}
	return failures
}

// tellOpenProblems shows the machine's problems after a backup of the given folders, for users who never look at the
// status. It leaves out those of other folders, and those that the backup's own report has covered.
func tellOpenProblems(s *op.Session, m *machine.Machine, folders []config.Folder) {
	reported := []problem.Kind{problem.Ransomware, problem.MassDeletion, problem.MissingDisk, checkup.KindSilentChange}
	s.TellProblems(slices.DeleteFunc(new(checkup.Monitor).Problems(m).Ranked(), func(p problem.Problem) bool {
		backedUp := slices.ContainsFunc(folders, func(f config.Folder) bool { return f.Name == p.Folder })
		return slices.Contains(reported, p.Kind) || (p.Folder != "" && !backedUp)
	}))
}

// backupInService asks the service to run the backups and shows their progress.
func backupInService(
	ctx context.Context, s *op.Session, cfg *config.Settings, folders []config.Folder, q daemon.BackupRequest,
) ([]BackupFolderResult, error) {
	for _, f := range folders {
		q.Folders = append(q.Folders, f.Name)
	}

	// Show one progress bar at a time, which follows the current folder until its backup ends.
	meter := s.Meter("")
	current := ""

	// If the service sends no event for a second, tell the user that this backup has to wait.
	waiting := time.AfterFunc(time.Second, func() { s.Note("Another backup is running. This one is next.") })
	defer waiting.Stop()
	events, err := service.NewClient(cfg.Control).Backup(ctx, q, func(e daemon.Event) {
		waiting.Stop()
		switch {
		case e.Kind == daemon.Progress && e.Progress != nil && (current == "" || current == e.Folder):
			if current == "" {
				current = e.Folder
				meter = s.Meter(current)
			}
			meter.Update(*e.Progress)
		case e.Folder == current && (e.Kind == daemon.Saved || e.Kind == daemon.Failed || e.Kind == daemon.Stopped):
			current = ""
		}
	})
	meter.Stop()

	if err != nil && ctx.Err() != nil {
		s.Tell(ask.Commentary, "The service will continue this backup.",
			advice.Do("To stop it", action.Pause))
	}

	var all []BackupFolderResult
	for _, e := range events {
		result := BackupFolderResult{
			Folder: e.Folder,
			Target: e.Target,
			Backup: e.Snapshot,
			Took:   e.Took,
			Error:  e.Error,
			Report: e.Report,
		}
		switch {
		case e.Kind == daemon.Stopped && e.Target != "":
			result.Err = errhint.Advise(fmt.Errorf("%s is not backed up to %q: %s", e.Folder, e.Target, e.Error), e.Hint)
		case e.Error != "":
			result.Err = errhint.Advise(errors.New(e.Error), e.Hint)
		}
		all = append(all, result)
	}
	return all, err
}

// interruptGrace is how long an interrupted backup may take to save its progress.
const interruptGrace = 30 * time.Second

// backupInProcess backs up each folder to each target without the service, and records the results for the
// status. Failed backups are included in the results; an error is returned only if ctx is done.
func backupInProcess(
	ctx context.Context, s *op.Session, m *machine.Machine, folders []config.Folder, q daemon.BackupRequest,
) ([]BackupFolderResult, error) {
	// This process does not see exclusions that are added from now on, so a purge has to wait for all of its backups.
	for _, t := range m.Targets() {
		defer machine.MarkBackupRunning(t)()
	}
	folders = withCurrentExclusions(m, folders)

	type saveFunc func(context.Context, config.Folder, machine.BackupOptions) (*snapshot.Snapshot, report.Report, error)
	var all []BackupFolderResult

	// run saves all folders to one target, and adds the results to all. name is the target's name in these results.
	run := func(t *machine.Target, name string, save saveFunc) {
		for _, f := range folders {
			o := m.BackupOptions(f)
			q.Apply(f, &o)
			started := time.Now()
			meter := s.Meter(f.Name)
			o.Progress = meter.Update
			o.StopTimeout = interruptGrace
			snap, report, err := save(ctx, f, o)
			meter.Stop()
			if ctx.Err() != nil {
				return
			}
			if name == t.Name {
				recordBackup(s, daemon.Attempt{Target: t, Folder: f, StartedAt: started, Snapshot: snap, Report: report, Err: t.Explain(err)})
			}
			if errors.Is(err, disk.ErrNotMounted) {
				err = fmt.Errorf("%s is not backed up to %q: %w", f.Name, name, t.UnpluggedError())
			} else if errors.Is(err, upstream.ErrNoLogin) {
				err = t.Explain(err)
			}

			result := BackupFolderResult{Folder: f.Name, Target: name, Took: time.Since(started), Err: err}
			if err != nil {
				result.Error = err.Error()
			} else {
				result.Backup = snap.ID
				result.Report = &report
			}
			if errors.Is(err, backup.ErrOmitted) {
				result.Report = &report
			}
			all = append(all, result)
		}
	}

	for _, t := range sharesLast(m.Targets()) {
		run(t, t.Name, t.Backup)
	}

	// After a key rotation, the first backups with the new key run last, because they may take days.
	for _, t := range m.Targets() {
		offline := func(result BackupFolderResult) bool {
			return result.Target == t.Name && errors.Is(result.Err, upstream.ErrUnavailable)
		}
		if t.BackupKeys().Rotating() && !slices.ContainsFunc(all, offline) {
			run(t, machine.NewKeyName(t.Name), t.BackupWithNewKey)
		}
	}
	return all, ctx.Err()
}

// withCurrentExclusions gives the folders their exclusions from the settings file, to which a purge may have added since m was
// opened. If the file cannot be read now, the backup goes ahead with those that it has.
func withCurrentExclusions(m *machine.Machine, folders []config.Folder) []config.Folder {
	current, err := config.Load(m.File)
	if err != nil {
		return folders
	}

	folders = slices.Clone(folders)
	for i, f := range folders {
		if j := slices.IndexFunc(current.Folders, func(c config.Folder) bool { return c.Name == f.Name }); j >= 0 {
			folders[i].Exclude = current.Folders[j].Exclude
		}
	}
	return folders
}

// recordBackup saves the outcome of a backup for the status. The backup itself is unaffected if that fails.
func recordBackup(s *op.Session, attempt daemon.Attempt) {
	if err := daemon.RecordBackup(attempt); err != nil {
		s.Note("The status will not know of this backup: %v.", err)
	}
}

// sharesLast moves the targets on network shares to the end, so that a hung share does not delay the others.
func sharesLast(targets []*machine.Target) []*machine.Target {
	var first, last []*machine.Target
	for _, t := range targets {
		if t.Kind() == "folder" && config.OnShare(t.Path) {
			last = append(last, t)
		} else {
			first = append(first, t)
		}
	}
	return append(first, last...)
}

// reportBackups shows the result of each backup, followed by their warnings without duplicates. It returns the error
// of the first failed backup. If none failed but some lack files, it returns an error that marks the result as
// incomplete.
func reportBackups(s *op.Session, results []BackupFolderResult) (*BackupResult, error) {
	var failed, incomplete error
	var warnings, notes []ask.Message
	var all, notices []report.Gap
	for i, r := range results {
		// Only a backup that has omitted files for lack of space has both an error and a report.
		if r.Err != nil && r.Report != nil {
			gaps := append([]report.Gap{{Kind: report.Failed, Text: human.Sentence(r.Error), Hint: machine.FullHint(r.Target)}},
				backupGaps(r.Report)...)
			all = append(all, gaps...)
			notices = append(notices, r.Report.Notices...)
			incomplete = cmp.Or(s.ReportOutcome("", fmt.Sprintf("%s is partly backed up to %q.", r.Folder, r.Target), gaps), incomplete)
			continue
		}
		if r.Err != nil {
			// The first error is returned and printed at the end. Only the later ones are printed here.
			if failed != nil {
				s.TellError(r.Err)
			}
			failed = cmp.Or(failed, r.Err)
			all = append(all, report.Gap{Kind: report.Failed, Text: human.Sentence(r.Error), Hint: machine.HintOf(r.Err)})
			continue
		}
		if r.Report == nil {
			continue
		}

		warnings = append(warnings, backupWarnings(r.Report)...)
		notes = append(notes, backupNotes(r.Report)...)
		notices = append(notices, r.Report.Notices...)
		if n := r.Report.ChangedMeanwhile; n > 0 {
			notices = append(notices, report.BusyBucketNote(r.Folder, n))
		}
		gaps := backupGaps(r.Report)
		all = append(all, gaps...)

		// A folder's gaps repeat for each target, so list them only for the last.
		repeated := func(later BackupFolderResult) bool {
			return later.Report != nil && slices.EqualFunc(backupGaps(later.Report), gaps, report.Gap.Equal)
		}
		if len(gaps) > 0 && slices.ContainsFunc(results[i+1:], repeated) {
			s.Say("%s", r.summary())
			continue
		}
		incomplete = cmp.Or(s.ReportOutcome(r.summary(), r.summary(), gaps), incomplete)
	}

	// Each target reports the same paths.
	s.TellNotices(notices)
	op.TellEach(s, ask.Distinct(warnings), s.Frontend.Tell)
	op.TellEach(s, ask.Distinct(notes), s.Frontend.Tell)
	return &BackupResult{Outcome: op.OutcomeOf(all), Backups: results}, cmp.Or(failed, incomplete)
}

// summary returns a one-line description of a successful backup: its folder, size and changed files.
func (r BackupFolderResult) summary() string {
	to := ""
	if r.Target != "" {
		to = fmt.Sprintf(" to %q", r.Target)
	}
	rep := r.Report
	return fmt.Sprintf("%s is backed up%s: %s, %s. %s new or changed.",
		r.Folder, to, human.Count(rep.Files, "file"), human.Size(rep.Bytes), human.Count(rep.New+rep.Changed, "file"))
}

// backupGaps returns the files that a backup could not read.
func backupGaps(r *report.Report) (gaps []report.Gap) {
	for _, f := range r.Failed {
		gaps = append(gaps, report.Gap{Kind: report.NotRead, Text: config.FolderName(f.Path) + ": " + f.Err, Hint: UnreadableHint(f)})
	}
	return gaps
}

// UnreadableHint returns what the user can do about a path that a backup could not read. It is empty for most causes.
func UnreadableHint(f report.FileError) advice.Hint {
	if f.Cause == report.CauseNotMounted {
		return machine.MissingDiskHint(config.FolderName(f.Path))
	}
	return nil
}

// backupWarnings returns the warnings that do not make a backup incomplete: data lost on the target, files that changed
// without a new size or timestamp, busy databases and unreadable attributes.
func backupWarnings(r *report.Report) (notes []ask.Message) {
	warn := func(text string) { notes = append(notes, ask.Message{Tone: ask.Warning, Text: text}) }

	if r.LostPacks > 0 {
		notes = append(notes, ask.Message{
			Tone: ask.Warning,
			Text: "The target has lost data.",
			Hint: advice.Do("This backup has saved your files again, but older ones may be damaged", action.Repair),
		})
	}
	for _, path := range r.SilentlyChanged {
		warn(config.FolderName(path) + " changed but kept its size and timestamp. The new content was saved.")
	}
	for _, b := range r.Busy {
		has := "Its copy in the backup may be damaged."
		if !b.Version.IsZero() {
			has = "The backup has its version from " + op.FormatTime(b.Version) + "."
		}
		warn(config.FolderName(b.Path) + " is constantly changing. " + has)
	}
	return append(notes, op.FileWarnings(r.Warnings)...)
}

// backupNotes lists what a backup deliberately excluded.
func backupNotes(r *report.Report) (notes []ask.Message) {
	add := func(text string) { notes = append(notes, ask.Message{Tone: ask.Commentary, Text: text}) }

	for _, path := range r.Excluded {
		add("Newly excluded: " + config.FolderName(path))
	}
	if r.InCloud > 0 {
		add("Only in the cloud, so not backed up: " + human.Count(r.InCloud, "file"))
	}
	return notes
}
