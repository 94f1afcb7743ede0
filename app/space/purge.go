package space

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"coffer/app/op"
	"coffer/app/targets"
	"coffer/backup/maintenance"
	"coffer/backup/osfs"
	"coffer/backup/report"
	"coffer/backup/snapshot"
	"coffer/internal/action"
	"coffer/internal/advice"
	"coffer/internal/ask"
	"coffer/internal/config"
	"coffer/internal/errhint"
	"coffer/internal/human"
	"coffer/internal/ignore"
	"coffer/internal/subpath"
	"coffer/machine"
	"coffer/machine/catalog"
	"coffer/machine/room"
	"coffer/upstream"
)

// PurgeOptions are the flags of "purge".
type PurgeOptions struct {
	Target  string // empty: all targets
	Exclude bool   // also exclude the path from future backups
	DryRun  bool   // only show what would be removed
	Yes     bool

	confirmed  bool  // the caller has shown the losses, and the user has agreed
	forRoom    bool  // the user wants space, and does not mind if the content stays under other names
	freedBytes int64 // about how many bytes the purge frees; 0 if unknown
}

// Purge removes a file or folder from all snapshots made by this machine or by the machines that it replaced, and
// frees the space. The result is reported as incomplete if any target may still hold the data afterwards.
func Purge(ctx context.Context, s *op.Session, m *machine.Machine, path string, o PurgeOptions) error {
	if path == "" {
		return op.Usagef("which file or folder?")
	}
	path = op.Absolute(path)
	name := config.FolderName(path)
	if source := room.SourceIn(m, path); source != "" {
		return errhint.Do(op.Usagef("this would delete all backups of %s", source),
			"If you want that, first stop backing it up", action.RemoveFolder.For(source))
	}
	selected, err := targets.Select(m, o.Target)
	if err != nil {
		return err
	}

	if err := requireNoAlert(m); err != nil {
		return err
	}

	s.ShowStatus("Looking through your backups")
	found, gaps := search(ctx, selected, path)
	holders, where := found.holders, found.where
	if len(holders) == 0 && len(gaps) == 0 {
		return fmt.Errorf("%s: %w", name, catalog.ErrNotBackedUp)
	}
	if len(holders) == 0 {
		return s.ReportOutcome("", "Nothing was removed.", gaps)
	}
	if o.DryRun {
		return previewPurge(ctx, s, holders, path, where, gaps, o)
	}
	if err := confirmPurge(ctx, s, holders, path, where, &o); err != nil {
		return err
	}

	// An alert may have been raised while the question was open.
	if err := requireNoAlert(m); err != nil {
		return err
	}

	// The exclusion comes first, or the service would save the path again in the meantime.
	ask.DisableBack(ctx)
	if o.Exclude {
		if err := excludePath(ctx, s, m, path); err != nil {
			return err
		}
	} else if willBeBackedUp(ctx, m, path) {
		s.Warn("%s is still %s, so the next backup will save it again.", name, placeOf(m, path))
	}

	err = purgeInTurn(ctx, s, m, selected, path, o)
	if errors.Is(err, context.Canceled) {
		s.Tell(ask.Warning, name+" is not removed everywhere yet.", advice.Say("Repeat the removal to finish it."))
	}
	return err
}

// purgeInTurn runs [purge] once the running backups to the selected targets have ended and the maintenance lock is free.
func purgeInTurn(ctx context.Context, s *op.Session, m *machine.Machine, selected []*machine.Target, path string, o PurgeOptions) error {
	// A running backup may have read the path before it was excluded or deleted.
	if err := s.AwaitBackups(ctx, selected...); err != nil {
		return err
	}
	lock, err := s.LockMaintenance(ctx, m, "a purge")
	if err != nil {
		return err
	}
	defer lock.Release()
	return purge(ctx, s, lock, path, o)
}

// purge is the part of [Purge] that follows the confirmation. Since then, another operation may have copied the path to
// further snapshots or targets, so it searches again.
func purge(ctx context.Context, s *op.Session, lock *machine.MaintenanceLock, path string, o PurgeOptions) error {
	m, name := lock.Machine(), config.FolderName(path)
	if err := requireNoAlert(m); err != nil {
		return err
	}
	selected, err := targets.Select(m, o.Target)
	if err != nil {
		return err
	}
	found, gaps := search(ctx, selected, path)
	holders := found.holders
	if len(holders) == 0 {
		return s.ReportOutcome(name+" is no longer in your backups.", "Nothing was removed.", gaps)
	}
	others, err := duplicatePaths(ctx, holders, path)
	if err != nil {
		return err
	}

	content, err := contentOf(ctx, holders, path)
	if err != nil {
		return err
	}
	erase := maintenance.PruneOptions{Erase: true, EraseAlso: content}

	// These come first, because once the snapshots are rewritten, a repeated purge could not tell what to look for.
	for _, t := range found.others {
		gaps = append(gaps, eraseUploads(ctx, s, lock, t, name, erase)...)
	}

	defer targets.Relink(ctx, s, m)
	var purged []*machine.Target
	for _, t := range holders {
		s.ShowStatus("Removing " + name)
		pruned, err := purgeInTarget(ctx, s, lock, t, path, erase)
		if ctx.Err() != nil {
			return ctx.Err()
		}
		if err != nil {
			gaps = append(gaps, op.GapFromError(report.Failed, fmt.Errorf("%q still holds data of %s: %w", t.Name, name, err)))
			continue
		}
		gaps = append(gaps, pruned.damageGaps(t)...)
		if pruned.unerased {
			text := fmt.Sprintf("%q no longer restores %s, but may still hold some of its encrypted data.", t.Name, name)
			gaps = append(gaps, report.Gap{Kind: report.Failed, Text: text})
		}
		purged = append(purged, t)
		gaps = append(gaps, retainedVersions(ctx, t, name)...)
	}
	if len(purged) == len(holders) {
		gaps = append(gaps, reappearedGaps(ctx, selected, path)...)
	}

	gaps = append(gaps, reportDuplicatePaths(ctx, s, m, others, o)...)

	// This comes last because it starts backups.
	for _, t := range purged {
		if err := afterFreeingSpace(ctx, s, t); err != nil {
			gaps = append(gaps, op.GapFromError(report.Failed, err))
		}
	}
	return s.ReportOutcome(fmt.Sprintf("%s was removed from %s.", name, found.where), name+" is not removed everywhere yet.", gaps)
}

// previewPurge is the dry run of [Purge]. It shows the same losses as the confirmation, and reports as gaps where
// the data would remain, starting with those of the search.
func previewPurge(
	ctx context.Context, s *op.Session, holders []*machine.Target, path, where string, gaps []report.Gap, o PurgeOptions,
) error {
	m, name := holders[0].Machine, config.FolderName(path)
	others, err := duplicatePaths(ctx, holders, path)
	if err != nil {
		return err
	}
	d, err := describePurge(ctx, s, holders, path, where, o)
	if err != nil {
		return err
	}
	d.effect = "" // "This cannot be undone" would sound as if it had happened
	s.Say("%s would be removed from %s.", name, where)
	sayLines(s, d.lines())

	if o.Exclude {
		s.Say("It would be excluded from future backups.")
	} else if willBeBackedUp(ctx, m, path) {
		s.Warn("%s is still %s, so the next backup would save it again.", name, placeOf(m, path))
	}
	for _, t := range holders {
		gaps = append(gaps, retainedVersions(ctx, t, name)...)
	}
	gaps = append(gaps, reportDuplicatePaths(ctx, s, m, others, o)...)

	s.Say("This was a dry run, so nothing was changed.")
	return s.ReportGaps(gaps)
}

// duplicatePaths returns the sorted [room.OtherNames] of path on all the targets.
func duplicatePaths(ctx context.Context, selected []*machine.Target, path string) (all []string, err error) {
	for _, t := range selected {
		names, err := room.OtherNames(ctx, t, path)
		if err != nil {
			return nil, err
		}
		all = append(all, names...)
	}
	slices.Sort(all)
	return slices.Compact(all), nil
}

// reportDuplicatePaths tells the user under which paths the purged content still restores. A purge never removes them by
// itself, because only the user knows whether a path is an earlier name of a secret or a copy that they want to keep.
// The paths that no longer exist are easy to overlook, so they make the purge incomplete.
func reportDuplicatePaths(ctx context.Context, s *op.Session, m *machine.Machine, paths []string, o PurgeOptions) []report.Gap {
	const shown = 5
	var existing, gone []string
	var missingDisks []string
	for _, f := range m.Settings.Folders {
		missingDisks = append(missingDisks, m.MissingDisks(f)...)
	}
	missing, err := m.MissingPaths(ctx, paths...)
	if err != nil {
		s.Warn("coffer cannot tell which objects are still in their buckets: %v", err)
	}
	for _, path := range paths {
		unplugged := slices.ContainsFunc(missingDisks, func(disk string) bool { return subpath.Contains(disk, path) })
		if o.forRoom || unplugged || !missing[path] {
			existing = append(existing, path)
		} else {
			gone = append(gone, path)
		}
	}
	describe := func(paths []string) string {
		files := room.Files{Count: len(paths), Examples: paths[:min(len(paths), shown)]}
		return human.Count(files.Count, "file") + ": " + files.ListExamples()
	}

	if len(existing) > 0 {
		s.Warn("The same content is still backed up in %s", describe(existing))
	}
	if len(gone) == 0 {
		return nil
	}

	gap := report.Gap{
		Kind: report.Failed,
		Text: "The same content still restores under names that are not on this computer now, for " + describe(gone),
		Hint: advice.Say("These may be its last copies, so leave them unless the content itself must be gone."),
	}
	for _, path := range gone[:min(len(gone), shown)] {
		purge := action.Purge.For(config.FolderName(path))
		if o.Target != "" {
			purge = purge.With(action.Target(o.Target))
		}
		gap.Hint = gap.Hint.Do("If it must", purge)
	}
	return []report.Gap{gap}
}

// reappearedGaps checks whether a backup saved path again while the path was being purged. It searches the targets once
// more, and returns warnings unless the path is gone from all of them.
func reappearedGaps(ctx context.Context, selected []*machine.Target, path string) []report.Gap {
	found, gaps := search(ctx, selected, path)
	name := config.FolderName(path)
	for _, t := range found.holders {
		gaps = append(gaps, report.Gap{
			Kind: report.Failed,
			Text: fmt.Sprintf("A backup saved %s to %q while it was being removed.", name, t.Name),
			Hint: advice.Do("Remove it again, and exclude it from future backups", action.Purge.For(name).With(action.Target(t.Name))),
		})
	}
	return gaps
}

// searchResult says which targets have a path in their snapshots.
type searchResult struct {
	holders []*machine.Target
	where   string            // a summary of the holders for the user, such as `3 backups on "Disk"`
	others  []*machine.Target // those that were searched in vain
}

// search looks for path in the snapshots of the targets. Those that cannot be searched are reported in gaps.
func search(ctx context.Context, selected []*machine.Target, path string) (found searchResult, gaps []report.Gap) {
	name := config.FolderName(path)
	var counts []string
	for _, t := range selected {
		n, err := countOccurrences(ctx, t, path)
		switch {
		case errors.Is(err, upstream.ErrUnavailable):
			gaps = append(gaps, report.Gap{
				Kind: report.Offline,
				Text: fmt.Sprintf("%q %s, and may still hold %s.", t.Name, op.OfflineReason(t), name),
				Hint: advice.Say("Connect it and repeat the removal."),
			})
		case err != nil:
			gaps = append(gaps, op.GapFromError(report.NotRead, fmt.Errorf("%q may still hold %s: %w", t.Name, name, err)))
		case n > 0:
			found.holders = append(found.holders, t)
			counts = append(counts, fmt.Sprintf("%s on %q", human.Count(n, "backup"), t.Name))
			found.where = human.And(counts)
		default:
			found.others = append(found.others, t)
		}
	}
	return found, gaps
}

// contentOf returns the chunks that path has in any snapshot on the given targets.
func contentOf(ctx context.Context, holders []*machine.Target, path string) (snapshot.ChunkSet, error) {
	content := make(snapshot.ChunkSet)
	for _, t := range holders {
		repos, err := t.Repositories().All(ctx)
		if err != nil {
			return nil, err
		}
		for _, repo := range repos {
			found, err := room.Find(ctx, repo, path)
			if err != nil {
				return nil, err
			}
			for _, o := range found {
				if err := repo.AddContent(ctx, content, o.Snapshot, o.Name); err != nil {
					return nil, repo.Explain(err)
				}
			}
		}
	}
	return content, nil
}

// eraseUploads erases the content of the path called name from t, where no snapshot has it. An interrupted copy or backup
// leaves such data behind, and a user who wants a file gone may well have interrupted one for that reason.
func eraseUploads(
	ctx context.Context, s *op.Session, lock *machine.MaintenanceLock, t *machine.Target, name string, o maintenance.PruneOptions,
) (gaps []report.Gap) {
	failed := func(err error) []report.Gap {
		return append(gaps, op.GapFromError(report.Failed, fmt.Errorf("%q may hold encrypted data of %s: %w", t.Name, name, err)))
	}
	repos, err := t.Repositories().Writable(ctx)
	if err != nil {
		return failed(err)
	}

	for _, repo := range repos {
		has, err := repo.HasUnneeded(ctx, o.EraseAlso)
		if err != nil {
			return failed(err)
		}
		if !has {
			continue
		}

		pruned, err := pruneNow(ctx, s, lock, t, []*machine.Repository{repo}, o)
		if err == nil && pruned.unerased {
			err = errors.New("an interrupted upload cannot be erased yet")
		}
		if err != nil {
			return failed(err)
		}
		gaps = append(gaps, retainedVersions(ctx, t, name)...)
	}
	return gaps
}

func countOccurrences(ctx context.Context, t *machine.Target, path string) (n int, err error) {
	repos, err := t.Repositories().All(ctx)
	if err != nil {
		return 0, err
	}
	for _, repo := range repos {
		found, err := room.Find(ctx, repo, path)
		if err != nil {
			return 0, err
		}
		n += len(found)

		// An interrupted purge has to be repeatable until the data is gone.
		lingers, err := room.InDeletedSnapshots(ctx, repo, path)
		if err != nil {
			return 0, err
		}
		if lingers && !repo.ReadOnly && !repo.ListsLate() {
			n = max(n, 1)
		}
	}
	return n, nil
}

// confirmPurge shows what each target loses with path, and asks for confirmation unless o.Yes is set. If the next backup
// would save path again, it first offers to exclude path and stores the answer in o.Exclude.
func confirmPurge(ctx context.Context, s *op.Session, holders []*machine.Target, path, where string, o *PurgeOptions) (err error) {
	if o.confirmed {
		return nil
	}

	name := config.FolderName(path)
	if s.Interactive && !o.Yes && !o.Exclude && willBeBackedUp(ctx, holders[0].Machine, path) {
		o.Exclude, err = s.ConfirmRisky(ctx, "Exclude it from now on", "Keep backing it up", fmt.Sprintf("Exclude %s from future backups, too?\n"+
			"This applies to all your backups. Otherwise, the next backup will save it again.", human.Line(name)))
		if err != nil {
			return err
		}
	}

	d, err := describePurge(ctx, s, holders, path, where, *o)
	if err != nil {
		return err
	}
	return confirmDeletion(ctx, s, o.Yes, d)
}

// describePurge works out what each of the holders loses with path.
func describePurge(ctx context.Context, s *op.Session, holders []*machine.Target, path, where string, o PurgeOptions) (deletion, error) {
	d := deletion{
		title:    fmt.Sprintf("Remove %s from %s?", config.FolderName(path), where),
		rewrites: true,
		effect:   "This cannot be undone.",
	}
	if o.forRoom && !o.Exclude && willBeBackedUp(ctx, holders[0].Machine, path) {
		d.notes = []string{"You keep backing it up, so the next backup will fill this space again."}
	}
	if o.freedBytes > 0 {
		d.effect = fmt.Sprintf("This frees about %s. It cannot be undone.", human.Size(o.freedBytes))
	}
	s.ShowStatus("Working out what you would lose")
	for _, t := range holders {
		loss, err := room.AssessLoss(ctx, t, room.Deletion{Path: path})
		if err != nil {
			return d, err
		}
		d.losses = append(d.losses, targetLoss{t.Name, loss})
	}
	return d, nil
}

// placeOf says where the original of a path is.
func placeOf(m *machine.Machine, path string) string {
	if _, _, inBucket := m.Settings.BucketAt(path); inBucket {
		return "in its bucket"
	}
	return "on this computer"
}

func willBeBackedUp(ctx context.Context, m *machine.Machine, path string) bool {
	if f, name, inBucket := m.Settings.BucketAt(path); inBucket {
		excluded := ignore.Folder(f.Path, f.Exclude).Excludes(name[1:], false)
		if excluded || !m.Settings.BacksUpBucket(f.Bucket) {
			return false
		}
		missing, err := m.MissingPaths(ctx, path)
		return err != nil || !missing[path]
	}

	_, err := os.Lstat(path)
	return err == nil && machine.FolderContaining(m.Settings, path) != "" && !osfs.IsVaultServerAt(path)
}

// excludePath excludes path from future backups by adding a literal pattern to each configured folder that contains
// it.
func excludePath(ctx context.Context, s *op.Session, m *machine.Machine, path string) error {
	patterns := make(map[string][]string) // by folder
	for _, f := range m.Settings.Folders {
		rel, inside := config.Within(f.Path, path)
		rel = filepath.ToSlash(rel)
		if inside && !ignore.Folder(f.Path, f.Exclude).Excludes(rel, false) {
			patterns[f.Name] = []string{ignore.Literal(f.Path, rel)}
		}
	}

	err := config.Edit(s.ConfigFile, func(cfg *config.Settings) {
		for i, f := range cfg.Folders {
			cfg.Folders[i].Exclude = append(f.Exclude, patterns[f.Name]...)
		}
	})
	if err != nil {
		return fmt.Errorf("excluding %s: %w", config.FolderName(path), err)
	}

	s.Say("It is excluded from future backups.")
	return s.ReloadService(ctx, m.Settings)
}

// purgeInTarget removes path from the snapshots on t, and erases its data. Some of that may remain if t lists objects late or
// has no room to rewrite the packs that it shares with other files.
func purgeInTarget(
	ctx context.Context, s *op.Session, lock *machine.MaintenanceLock, t *machine.Target, path string, erase maintenance.PruneOptions,
) (all pruneTotals, err error) {
	repos, err := t.Repositories().All(ctx)
	if err != nil {
		return all, err
	}

	for _, repo := range repos {
		left, err := room.Find(ctx, repo, path)
		if err != nil {
			return all, err
		}
		if len(left) > 0 && repo.ReadOnly {
			return all, errors.New("some backups use a key that is read-only on this computer")
		}
		lingers, err := room.InDeletedSnapshots(ctx, repo, path)
		if err != nil {
			return all, err
		}

		// On a full target, each prune frees the space needed to rewrite the next snapshots.
		for again := len(left) > 0 || (lingers && !repo.ReadOnly); again; again = len(left) > 0 {
			done, err := lock.Purge(ctx, repo, left)
			if err != nil && (done == 0 || !errors.Is(err, upstream.ErrFull)) {
				return all, err
			}
			left = left[done:]

			more, err := pruneNow(ctx, s, lock, t, []*machine.Repository{repo}, erase)
			if err != nil && (len(left) == 0 || !errors.Is(err, upstream.ErrFull)) {
				return all, err
			}
			all.add(more)
		}
	}

	s.Say("%s", describeFreed(ctx, t, all.net()))
	return all, nil
}

// retainedVersions returns a warning if t is a versioned or locked bucket, because purged data remains there until it
// expires.
func retainedVersions(ctx context.Context, t *machine.Target, name string) []report.Gap {
	versioned, err := machine.KeepsVersions(ctx, t.Target)
	if err != nil {
		return []report.Gap{op.GapFromError(report.NotRead, fmt.Errorf("%q may keep deleted data of %s: %w", t.Name, name, err))}
	}
	if !versioned {
		return nil
	}
	text := fmt.Sprintf("%q is locked or keeps old versions, so it holds %s until they expire.", t.Name, name)
	return []report.Gap{{Kind: report.Failed, Text: text}}
}
