package restore

import (
	"context"
	"errors"
	"fmt"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"coffer/app/op"
	"coffer/app/sources"
	"coffer/backup/report"
	"coffer/backup/snapshot"
	"coffer/internal/action"
	"coffer/internal/advice"
	"coffer/internal/ask"
	"coffer/internal/config"
	"coffer/internal/disk"
	"coffer/internal/errhint"
	"coffer/internal/human"
	"coffer/machine"
	"coffer/machine/catalog"
	"coffer/upstream"
)

// RestoreResult is the output of "restore --json".
type RestoreResult struct {
	op.Outcome
	Restored []catalog.RestoreResult `json:"restored"`
	Undone   []string                `json:"undone,omitempty"` // only with --undo: the files that are back

	// Only with --dry-run; then restored is empty.
	Previews []catalog.Preview `json:"previews,omitempty"`
}

// Request says what to restore, from which backups, and where to.
type Request struct {
	Paths []string // may be relative, and may have a "*" in the file name
	From  catalog.Query

	// Options apply to each path. Their Path, Command, More and Progress are ignored.
	Options catalog.RestoreOptions

	Yes bool // do not ask before an exact restore discards files
}

// Run restores the requested paths as a single undoable operation, and reports the result for each. If a path
// fails, the others are still restored unless a target has gone offline, and the result then accompanies the error.
func Run(ctx context.Context, s *op.Session, m *machine.Machine, q Request) (*RestoreResult, error) {
	defer trackUndo(s, m)()
	cat, paths, err := ResolvePaths(ctx, s, m, q)
	if err != nil {
		return nil, err
	}

	if q.Options.Exact && q.Options.Discard && !q.Yes {
		if err := confirmDiscard(ctx, s, cat, paths, q.Options); err != nil {
			return nil, err
		}
	}

	var items []Item
	for _, path := range paths {
		items = append(items, Item{Path: path, At: q.Options.At})
	}
	return restoreItems(ctx, s, cat, items, q.Options)
}

// confirmDiscard lists the files that an exact restore of paths would delete, and fails unless the user agrees.
func confirmDiscard(ctx context.Context, s *op.Session, cat *catalog.Catalog, paths []string, o catalog.RestoreOptions) error {
	o.To = op.Absolute(o.To)
	files := 0
	for _, o.Path = range paths {
		p, err := cat.Preview(ctx, o)
		if err != nil {
			return ExplainNotBackedUp(ctx, cat, o.Path, o.At, err)
		}

		files += p.Differing.Count + p.Extra.Count
		if p.Differing.Count > 0 {
			s.Say("--discard deletes %s in %s:", human.Count(p.Differing.Count, "changed file"), config.FolderName(p.Path))
			reportFileSet(s, "delete", p.Differing)
		}
		if p.Extra.Count > 0 {
			s.Say("If space is short, --discard deletes up to %s that the backup lacks:", human.Count(p.Extra.Count, "file"))
			reportFileSet(s, "may delete", p.Extra)
		}
		if p.Intact.Count > 0 {
			s.Say("Among them, %s probably not encrypted, and may be your work:", human.IsOrAre(p.Intact.Count, "file"))
			reportFileSet(s, "intact", p.Intact)
		}
	}

	switch {
	case files == 0:
		return nil
	case !s.Interactive:
		return op.ErrNeedsConfirmation
	}
	sure, err := s.ConfirmRisky(ctx, "Delete them", "Change nothing", "Delete these files?\nThey may be in no backup, and you cannot undo this.")
	if err == nil && !sure {
		return op.ErrDeclined
	}
	return err
}

// Item is a file or folder to restore.
type Item struct {
	Path string    // absolute
	At   time.Time // see [catalog.RestoreOptions.At]

	Missing bool // like [catalog.RestoreOptions.Missing], but only for this item
}

// trackUndo returns a function to call after a restore, so that a later undo cannot mistake an earlier restore for it.
func trackUndo(s *op.Session, m *machine.Machine) func() {
	finish := catalog.TrackUndo(m)
	return func() {
		if err := finish(); err != nil {
			s.Warn("An undo would reverse an earlier restore instead of this one: %v", err)
		}
	}
}

func restoreItems(
	ctx context.Context, s *op.Session, cat *catalog.Catalog, items []Item, o catalog.RestoreOptions,
) (*RestoreResult, error) {
	var paths []string
	for _, item := range items {
		paths = append(paths, item.Path)
	}
	o.To = op.Absolute(o.To)

	// Undo reverses all restores with the same Command. No path contains a zero byte.
	o.Command = strings.Join(append(paths, o.To), "\x00")
	o.SavedBuckets = new(catalog.SavedBuckets)
	o.BucketOwner = bucketOwner{session: s, machine: cat.Machine}

	// An obstacle at a later path must not stop the restore halfway.
	if o.Exact && !o.Force && len(paths) > 1 {
		if err := cat.CheckExact(ctx, paths, o); err != nil {
			return nil, explainBlocked(err, action.Action{})
		}
	}

	var all []catalog.RestoreResult
	var gaps []report.Gap
	var failures []error
	var told Caveats
	allMissing := o.Missing
	for i, item := range items {
		o.Missing = allMissing || item.Missing
		o.Path = item.Path
		o.At = item.At
		o.More = i < len(items)-1

		// Show the note even after an error, because the backups may contain only the dump.
		if o.To == "" {
			defer SuggestLoadingDumps(ctx, s, cat.Machine, cat, o.Path, o.At)
		}

		r, err := restorePath(ctx, s, cat, o)
		if err == nil {
			reportRestored(s, cat, o, r, &told)
			reportPrivateObjects(ctx, s, cat.Machine, r.Bucket)
			gaps = append(gaps, r.Gaps...)
		} else {
			reportStoppedInBucket(s, r)
			failures = append(failures, err)
		}
		if err == nil || r.Changed() || r.NoUndo != "" || r.Bucket != nil {
			all = append(all, r)
		}
		if ctx.Err() != nil || errors.Is(err, upstream.ErrUnavailable) {
			break
		}
	}

	// Each path has reported its gaps. Damage in any of them decides the cause.
	if len(gaps) > 0 {
		failures = append(failures, op.ReportedGaps(gaps))
	}
	err := errors.Join(failures...)
	if len(all) == 0 {
		return nil, err
	}
	return &RestoreResult{Outcome: op.OutcomeFromError(err), Restored: all}, err
}

// SelectPrevious returns a copy of q that restores the previous version of the requested file; see
// [catalog.Catalog.Previous]. The request must name exactly one file.
func SelectPrevious(ctx context.Context, s *op.Session, m *machine.Machine, q Request) (Request, error) {
	cat, paths, err := ResolvePaths(ctx, s, m, q)
	if err != nil {
		return q, err
	}
	if len(paths) != 1 {
		return q, op.Usagef("the previous version can be restored for only one file at a time")
	}
	if len(cat.ListingGaps()) > 0 {
		return q, errhint.Do(errors.New("some backups cannot be read, so the previous version is unknown"),
			"Choose one of the readable versions", action.Find.For(config.FolderName(paths[0])).With(cat.Options()...))
	}
	for _, name := range cat.Offline() {
		s.Warn("%q is offline and may have other versions.", name)
	}

	v, err := cat.Previous(ctx, paths[0])
	if err != nil {
		return q, ExplainNotBackedUp(ctx, cat, paths[0], time.Time{}, err)
	}
	q.Paths = paths
	q.From.UntilID = v.Snapshot.ID
	return q, nil
}

// restorePath chooses the backups for o.Path, and writes their files.
func restorePath(ctx context.Context, s *op.Session, cat *catalog.Catalog, o catalog.RestoreOptions) (catalog.RestoreResult, error) {
	meter := s.Meter(filepath.Base(o.Path))
	defer meter.Stop()
	o.Progress = meter.Update

	r, err := cat.Restore(ctx, o)
	switch {
	case errors.Is(err, report.ErrNeverSaved):
		// This is only a gap, because the other paths must still come back.
		failed := []report.FileError{report.NewFileError(o.Path, report.ErrNeverSaved)}
		return catalog.RestoreResult{Path: o.Path, Failed: failed, Gaps: catalog.FailedGaps(failed)}, nil
	case err != nil:
		return r, explainBlocked(ExplainNotBackedUp(ctx, cat, o.Path, o.At, err), makeRoomAction(ctx, cat, o))
	}
	return r, nil
}

// makeRoomAction returns the command that repeats the rewind o with --make-room, or the zero action if o is no rewind.
func makeRoomAction(ctx context.Context, cat *catalog.Catalog, o catalog.RestoreOptions) action.Action {
	if !o.Exact || o.To != "" {
		return action.Action{}
	}
	plan, err := cat.Plan(ctx, o)
	if err != nil {
		return action.Action{}
	}

	// An ID also selects the snapshots of other sources that precede it.
	last := slices.MaxFunc(plan.Entries, func(a, b catalog.PlanEntry) int { return snapshot.OldestFirst(a.Snapshot, b.Snapshot) })
	return action.RewindMakingRoom.For(config.FolderName(o.Path), last.Snapshot.ID).With(cat.Options()...)
}

// ResolvePaths opens the catalog for a restore request and resolves the requested paths. It makes them absolute and
// expands "*" wildcards against the backed-up files.
func ResolvePaths(ctx context.Context, s *op.Session, m *machine.Machine, q Request) (*catalog.Catalog, []string, error) {
	cat, err := s.OpenCatalog(ctx, m, q.From)
	if err != nil {
		return nil, nil, suggestEarlier(ctx, s, m, q, err)
	}
	paths, err := expandPaths(ctx, cat, q.Paths, q.Options.At)
	return cat, paths, err
}

// suggestEarlier adds the command for an earlier backup to err, which is why the snapshot that q names cannot be opened.
func suggestEarlier(ctx context.Context, s *op.Session, m *machine.Machine, q Request, err error) error {
	if q.From.UntilID == "" {
		return err
	}
	cat, openErr := s.OpenCatalog(ctx, m, catalog.Query{Host: q.From.Host})
	if openErr != nil {
		return err
	}

	var earlier advice.Hint
	o := q.Options
	for _, path := range q.Paths {
		o.Path = op.Absolute(path)
		earlier = earlier.Then(cat.EarlierHint(ctx, q.From.UntilID, o))
	}
	if len(earlier) == 0 {
		return err
	}

	// Waiting comes first if that may help, because the earlier backup lacks some work.
	err = fmt.Errorf("nothing was changed, because that backup is not available: %w", err)
	cause, remedy := op.Explain(err)
	if cause == op.Temporary {
		return errhint.Advise(err, remedy.Then(earlier))
	}
	return errhint.Advise(err, earlier.Then(remedy))
}

func expandPaths(ctx context.Context, cat *catalog.Catalog, paths []string, until time.Time) ([]string, error) {
	var chosen, onlyOffline []string
	for _, p := range paths {
		matches, err := expandGlob(ctx, cat, op.Absolute(p), until)
		if err != nil {
			return nil, err
		}
		chosen = append(chosen, matches...)

		more, err := expandGlobOffline(ctx, cat, op.Absolute(p), until)
		if err != nil {
			return nil, err
		}
		onlyOffline = append(onlyOffline, more...)
	}

	// The restore fails at the first file that only an offline target has, so these files come last.
	onlyOffline = slices.DeleteFunc(onlyOffline, func(p string) bool { return slices.Contains(chosen, p) })
	return append(chosen, onlyOffline...), nil
}

// expandGlob expands a "*" in the last element of path against the backups, since the shell cannot match deleted files.
// If a snapshot contains a file with that literal name, only that file is returned.
func expandGlob(ctx context.Context, cat *catalog.Catalog, path string, until time.Time) ([]string, error) {
	path = cat.Resolve(ctx, path)
	dir, name := filepath.Split(path)
	if !strings.Contains(name, "*") {
		return []string{path}, nil
	}
	if _, err := cat.At(ctx, path, until); !errors.Is(err, catalog.ErrNotBackedUp) {
		return []string{path}, err
	}

	dir = cat.Resolve(ctx, filepath.Clean(dir))
	found, err := cat.Match(ctx, name, until)
	var all []string
	for _, f := range found {
		// With a time, only the files that existed then match. Without one, deleted files match, too.
		if filepath.Dir(f.Path) == dir && (until.IsZero() || f.Deleted.IsZero()) {
			all = append(all, f.Path)
		}
	}
	if len(all) == 0 && err == nil {
		// The restore fails with a helpful error.
		return []string{path}, nil
	}
	return all, err
}

// expandGlobOffline expands a "*" in the last element of path, using the cached snapshots of offline targets.
//
// With a zero time, deleted files match too. Otherwise a file must have existed at that time. Its offline backup must
// also be newer than the reachable backups of its directory.
func expandGlobOffline(ctx context.Context, cat *catalog.Catalog, path string, until time.Time) ([]string, error) {
	dir, name := filepath.Dir(path), filepath.Base(path)
	if !strings.Contains(name, "*") {
		return nil, nil
	}

	dir = cat.Resolve(ctx, dir)
	folder, err := cat.At(ctx, dir, until)
	if err != nil && !errors.Is(err, catalog.ErrNotBackedUp) {
		return nil, err
	}

	found, err := cat.MatchOffline(ctx, name, until)
	var paths []string
	for _, f := range found {
		later := f.Deleted.IsZero() && f.Last.After(folder.Time)
		if filepath.Dir(f.Path) == dir && (until.IsZero() || later) {
			paths = append(paths, f.Path)
		}
	}
	return paths, err
}

// reportRestored reports the outcome of restoring one path.
func reportRestored(s *op.Session, cat *catalog.Catalog, o catalog.RestoreOptions, r catalog.RestoreResult, told *Caveats) {
	name := config.FolderName(r.Path)
	if o.To == "" && name != "~" {
		name = filepath.Base(r.Path)
	}
	name = human.Folder(name)

	if r.Overlaid && len(r.Gaps) == 0 {
		s.Say("%s", overlaySummary(name, r))
	} else {
		done, partly := restoredSummary(name, o, r)
		_ = s.ReportOutcome(done, partly, r.Gaps) // the caller returns the gaps of all paths
	}
	if o.Missing && r.Comparison != nil {
		reportFileSet(s, "not restored", r.Comparison.Skipped)
		reportDiffering(s, r.Comparison.Differing)
	}
	find := action.Find.For(config.FolderName(o.Path)).With(cat.Options()...)
	if !r.Overlaid && len(r.Gaps) == 0 && r.Unchanged() {
		s.Suggest(advice.Do("List older versions", find))
	}
	told.Report(s, r)
	for _, folder := range r.KeptIn.Folders() {
		if files := r.KeptIn[folder]; files == 1 && len(r.Replaced) == 1 {
			s.Detail("The file that was here is now %s", config.FolderName(r.Replaced[0].To))
		} else if files > 0 {
			s.Detail("%s now in %s", describeReplaced(files), config.FolderName(folder))
		}
	}

	reportReplacedObjects(s, r.Bucket)
	reportRewind(s, r)
	if r.Overlaid {
		s.Suggest(advice.Do("To list the files that were deleted before that backup", find))
	}

	restoredInPlace := o.To == "" && !r.Time.IsZero() && r.Bucket == nil && disk.Exists(o.Path)
	if m := cat.Machine; restoredInPlace && m.ReadOnly == nil && !isBackedUp(m.Settings, o.Path) {
		s.Tell(ask.Warning, "It is not backed up on this computer.",
			advice.Do("To change this", action.AddFolder.For(config.FolderName(o.Path))))
	}
}

// restoredSummary returns the two possible final messages of a restore: one for a complete and one for an incomplete restore.
func restoredSummary(name string, o catalog.RestoreOptions, r catalog.RestoreResult) (done, partly string) {
	if o.Missing && r.Comparison != nil {
		return missingSummary(name, r)
	}

	when := op.FormatTime(r.Time)
	switch {
	case r.Unchanged():
		done = fmt.Sprintf("%s is already as it was %s.", name, when)
	case o.To != "" && r.Files != 1:
		done = fmt.Sprintf("%s, %s, are in %s.", human.Count(r.Files, "file"), human.Size(r.Bytes), name)
	case o.To != "":
		done = fmt.Sprintf("%s is now %s, as of %s.", filepath.Base(o.Path), name, when)
	default:
		done = fmt.Sprintf("%s is back, as of %s.", name, when)
	}

	switch {
	case r.Time.IsZero():
		// Nothing was restored.
	case r.Bucket != nil && !r.Changed() && r.Identical < r.Files:
		partly = "Nothing was restored."
	case len(r.Failed) > 0, r.Bucket != nil && slices.ContainsFunc(r.Gaps, leavesObjects):
		partly = fmt.Sprintf("%s is not completely back, as of %s.", name, when)
	default:
		partly = fmt.Sprintf("%s is as it was %s, but:", name, when)
	}
	return done, partly
}

// overlaySummary states what a restore over an existing folder has written, without claiming that the folder is back.
func overlaySummary(name string, r catalog.RestoreResult) string {
	if written := r.Written(); written > 0 {
		return fmt.Sprintf("Restored %s in %s from the backup of %s.", human.Count(written, "file"), name, op.FormatTime(r.Time))
	}
	return fmt.Sprintf("No file was written, because %s has all files from the backup of %s.", name, op.FormatTime(r.Time))
}

func describeReplaced(files int) string {
	if files == 1 {
		return "1 file that was here is"
	}
	return human.Count(files, "file") + " that were here are"
}

// reportRewind reports what a rewind has done besides restoring its snapshot.
func reportRewind(s *op.Session, r catalog.RestoreResult) {
	if set := r.Deleted.Saved; set.Count > 0 {
		s.Warn("To make room, coffer deleted %s (%s) instead of keeping them in Replaced. Your backups have them until they expire.",
			human.Count(set.Count, "file"), human.Size(set.Bytes))
	}
	if set := r.Deleted.Unsaved; set.Count > 0 {
		s.Warn("To make room, coffer deleted %s (%s) that may be in no backup.", human.Count(set.Count, "file"), human.Size(set.Bytes))
	}

	if note, ok := LaterWorkNote(r.LaterWork); ok {
		s.Detail("%s", note.Text)
		s.Detail("%s", note.Hint)
	}
	if next := hintAfterRestore(r); next != nil {
		s.Suggest(next)
	}
}

// isBackedUp reports whether path is a configured folder or exists inside one.
func isBackedUp(cfg *config.Settings, path string) bool {
	_, err := sources.Lookup(cfg, path)
	_, inside := sources.Enclosing(cfg, path)
	return err == nil || inside
}

// Caveats reports the caveats of the restores of one operation. The zero value is ready for use.
type Caveats struct {
	owners []report.NewOwner // the changes of ownership that have been reported
}

// Report reports the caveats of a restore: owners, permissions and names that this system could not store,
// programs that still have a replaced file open, and whether undo is unavailable.
func (c *Caveats) Report(s *op.Session, r catalog.RestoreResult) {
	s.TellNotices(r.Notes)
	if r.NoUndo != "" {
		s.Warn("This restore cannot be undone: %s", r.NoUndo)
	}
	op.TellEach(s, r.InUse, func(u catalog.InUse) {
		s.Warn("%s still uses %s. Close it now, because it is using the replaced file.", u.Program, u.File)
	})
	if r.Unowned {
		s.Suggest(advice.Say("Owners and permissions are not restored, because Windows does not have them."))
	}
	c.reportNewOwners(s, r.NewOwners)
	op.TellEach(s, op.FileWarnings(r.Warnings), s.Frontend.Tell)

	op.TellEach(s, r.Renamed, func(x report.Rename) {
		dir, name := path.Split(x.Path)
		s.Warn(`"%s" in %s is now called %s, because the disk does not allow its name.`, name,
			config.FolderName(filepath.Clean(dir)), x.Name)
	})
}

// reportNewOwners reports each ownership change once, even if the command restores several folders.
func (c *Caveats) reportNewOwners(s *op.Session, all []report.NewOwner) {
	isNamed := func(o report.NewOwner) bool { return slices.Contains(c.owners, o) }
	op.TellEach(s, slices.DeleteFunc(slices.Clone(all), isNamed), func(o report.NewOwner) {
		s.Detail("%s", o)
		c.owners = append(c.owners, o)
	})
}

// Undo reverses the last restore. Files that cannot be put back are listed and make the result incomplete. If
// the last restore left nothing to undo, Undo fails unless force is true, in which case it reverses the
// previous restore. force also skips [catalog.CheckUndo].
func Undo(s *op.Session, m *machine.Machine, force bool) (*RestoreResult, error) {
	if err := catalog.CheckBucketUndo(m); err != nil && !force {
		// Its hint would also skip the other check.
		return nil, errors.Join(err, catalog.CheckUndo(m))
	}
	if restored, stale := catalog.StaleUndo(m); stale && !force {
		// The hint below would also skip this check, so the user has to see its result first.
		if err := catalog.CheckUndo(m); err != nil {
			return nil, err
		}
		return nil, errhint.Do(errors.New("the last restore changed no files or could not be recorded"),
			"To undo the earlier restore or recovery from "+op.FormatTime(restored), action.ForceUndo)
	}

	back, stay, err := catalog.Undo(m, force)
	if err != nil {
		return nil, err
	}

	done := "The last restore was undone."
	if len(back) > 0 {
		done = fmt.Sprintf("The last restore was undone: %s back.", human.IsOrAre(len(back), "file"))
	}
	partly := fmt.Sprintf("Only part of the last restore was undone: %s back.", human.IsOrAre(len(back), "file"))
	gaps := catalog.FailedGaps(stay)
	return &RestoreResult{Outcome: op.OutcomeOf(gaps), Undone: back}, s.ReportOutcome(done, partly, gaps)
}

// LaterWorkNote says where the later work is, if there is any.
func LaterWorkNote(later catalog.LaterWork) (note report.Gap, ok bool) {
	var folders []string
	for _, dir := range later.Folders {
		folders = append(folders, config.FolderName(dir))
	}
	return report.Gap{
		Kind: report.LaterWork,
		Text: fmt.Sprintf("Later versions of %s are now in %s", human.Count(later.Files, "file"), human.And(folders)),
		Hint: advice.Say("Look there for the work that you did since. Open no programs from there."),
	}, later.Files > 0
}
