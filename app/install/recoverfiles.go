package install

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"time"

	"coffer/app/op"
	"coffer/app/restore"
	"coffer/backup/osfs"
	"coffer/backup/report"
	"coffer/internal/action"
	"coffer/internal/advice"
	"coffer/internal/ask"
	"coffer/internal/config"
	"coffer/internal/human"
	"coffer/machine"
	"coffer/machine/apps"
	"coffer/machine/catalog"
	"coffer/machine/recovery"
)

// recoveredFiles is the result of [recoveryRun.restoreFolders].
type recoveredFiles struct {
	postponed   bool           // the user wants no files now
	folders     int            // number of folders that were restored, perhaps with gaps
	incomplete  bool           // files or whole folders could not be restored
	afterAttack bool           // the user has chosen a backup from before ransomware, so no alert will advise them
	replaced    map[string]int // number of files that were moved away, by their new folder
	gaps        []report.Gap
	notes       []report.Gap
	caveats     restore.Caveats
}

// restoreFolders restores all folders to their original locations, unless the user postpones that. For buckets and
// command output, it only prints instructions. If a folder fails, it records the failure in the result and continues. It
// stops early only on cancellation or an offline target, after which the recovery can be rerun.
func (r *recoveryRun) restoreFolders(ctx context.Context, s *op.Session, plan *recovery.Plan, trusted trust) (recoveredFiles, error) {
	m := plan.Machine
	from := trusted.query(plan)
	cat, err := catalog.Open(ctx, m, from)
	if err != nil {
		return recoveredFiles{}, err
	}
	if r.NoFiles {
		return recoveredFiles{postponed: true}, cat.InheritAlerts()
	}

	// Only the date tells the user that they have plugged in an outdated disk.
	files, bytes, last := cat.Primary.Totals()
	contents := fmt.Sprintf("The backup has %s (%s), last saved %s.",
		human.Count(files, "file"), human.Size(bytes), op.FormatTime(last))
	var offers map[string]earlierBackup
	if r.mayPrompt {
		if offers = earlierBackups(ctx, cat); len(offers) > 0 {
			contents = fmt.Sprintf("The newest backup, from %s, lacks files that earlier ones have. "+
				"You can get those too in the next step.", op.FormatTime(last))
		}
		yes, err := s.Confirm(ctx, "Put my files back", "Do it later", "Put your files back now?\n"+contents+
			` Nothing here is deleted. If a different file is in the way, coffer moves it to the folder "Replaced".`)
		if err != nil {
			return recoveredFiles{}, err
		}
		if !yes {
			return recoveredFiles{postponed: true}, cat.InheritAlerts()
		}
	} else {
		s.Note("%s", contents)
	}

	times, additions, err := askAboutEarlierBackups(ctx, s, cat, offers)
	if err != nil {
		return recoveredFiles{}, err
	}

	restored := recoveredFiles{afterAttack: len(times) > 0, replaced: make(map[string]int)}
	for _, folder := range m.Settings.Folders {
		if folder.OnDisk() {
			err = restoreFolder(ctx, s, cat, catalog.RestoreOptions{Path: folder.Path, At: times[folder.Name]}, additions, &restored)
		} else {
			err = suggestManualRestore(ctx, s, cat, folder, &restored)
		}

		if err := restored.recordFailure(ctx, folder.Path, err); err != nil {
			return restored, err
		}
	}

	for _, deleted := range additions {
		err := addDeletedFiles(ctx, s, m, from, deleted, &restored)
		if err := restored.recordFailure(ctx, deleted.Folder, err); err != nil {
			return restored, err
		}
	}
	return restored, nil
}

// recordFailure records err, which may be nil, as the result of restoring path. It returns an error if the recovery has to
// stop.
func (r *recoveredFiles) recordFailure(ctx context.Context, path string, err error) error {
	cause, _ := op.Explain(err)
	switch {
	case ctx.Err() != nil:
		// The user may have stopped the restore after this folder was complete.
		return ctx.Err()
	case cause == op.Temporary:
		return err
	case err != nil:
		r.gaps = append(r.gaps, notRestoredGap(path, err))
		r.incomplete = true
	}
	return nil
}

// earlierBackup is a snapshot that a recovery offers instead of a folder's newest one, or in addition to it.
type earlierBackup struct {
	catalog.Suggestion
	newest time.Time // of the folder's newest snapshot
}

// earlierBackups returns what a recovery has to offer, by folder name.
func earlierBackups(ctx context.Context, cat *catalog.Catalog) map[string]earlierBackup {
	offers := make(map[string]earlierBackup)
	for _, folder := range cat.Machine.Settings.Folders {
		if s, newest := suggestionFor(ctx, cat, folder, time.Time{}); s.Before != nil {
			offers[folder.Name] = earlierBackup{s, newest}
		}
	}
	return offers
}

// askAboutEarlierBackups offers an earlier snapshot instead of each one that looks encrypted, and offers to add the files of
// each large deletion. It returns the chosen times by folder name, and the deletions to add.
func askAboutEarlierBackups(
	ctx context.Context, s *op.Session, cat *catalog.Catalog, offers map[string]earlierBackup,
) (times map[string]time.Time, additions []catalog.Suggestion, err error) {
	times = make(map[string]time.Time)
	for _, folder := range cat.Machine.Settings.Folders {
		offer, newest := offers[folder.Name].Suggestion, offers[folder.Name].newest
		if offer.Kind == report.Ransomware {
			earlier := suggested(ask.Choice{Value: "earlier", Name: "The one from before that", Detail: op.FormatTime(offer.Before.Time)})
			chosen, err := s.Pick(ctx, fmt.Sprintf("Which backup of %s do you want?", folder.Name), human.Line(offer.Text),
				earlier, ask.Choice{Value: "newest", Name: "The newest one", Detail: op.FormatTime(newest)})
			if err != nil {
				return nil, nil, err
			}
			if chosen == earlier.Value {
				times[folder.Name] = offer.Before.Time
				offer, _ = suggestionFor(ctx, cat, folder, offer.Before.Time)
			}
		}
		if offer.Kind != report.Deleted {
			continue
		}

		add, err := s.Confirm(ctx, "Add them", "Leave them out", fmt.Sprintf("Add the files that were deleted from %s?\n"+
			"%s Files that you have moved then come back under their old names too. "+
			"Your other files come back in their newest versions either way.",
			human.Line(config.FolderName(offer.Folder)), human.Line(offer.Text)))
		if err != nil {
			return nil, nil, err
		}
		if add {
			additions = append(additions, offer)
		}
	}
	return times, additions, nil
}

// suggestionFor returns the reachable snapshot that a recovery of folder as of at would suggest, or the zero value, and the
// time of the snapshot that it would restore. The restore itself reports errors, and suggestions that need another target.
func suggestionFor(ctx context.Context, cat *catalog.Catalog, folder config.Folder, at time.Time) (catalog.Suggestion, time.Time) {
	plan, err := cat.Plan(ctx, catalog.RestoreOptions{Path: folder.Path, At: at, Recovery: true})
	for _, s := range plan.Suggestions {
		if err == nil && folder.OnDisk() && s.Before.Source == folder.Name && !s.Offline {
			return s, plan.Entries[0].Time
		}
	}
	return catalog.Suggestion{}, time.Time{}
}

// addDeletedFiles restores the missing files of a deletion.
func addDeletedFiles(
	ctx context.Context, s *op.Session, m *machine.Machine, from catalog.Query, deleted catalog.Suggestion, restored *recoveredFiles,
) error {
	from.UntilID = deleted.Before.ID
	cat, err := catalog.Open(ctx, m, from)
	if err != nil {
		return err
	}
	return restoreFolder(ctx, s, cat, catalog.RestoreOptions{Path: deleted.Folder, Missing: true}, nil, restored)
}

// restoreFolder restores one folder as part of the recovery, and adds the outcome to the totals in restored. It does not
// warn of the deletions in additions, whose files the recovery adds afterwards.
func restoreFolder(
	ctx context.Context, s *op.Session, cat *catalog.Catalog, o catalog.RestoreOptions, additions []catalog.Suggestion, restored *recoveredFiles,
) error {
	meter := s.Meter(config.FolderName(o.Path))
	o.Recovery = true
	o.Command = "recover"
	o.More = true
	o.Progress = meter.Update
	r, err := cat.Restore(ctx, o)
	meter.Stop()
	if note, ok := restore.LaterWorkNote(r.LaterWork); ok {
		r.Notes = append(r.Notes, note)
	}

	for _, deleted := range additions {
		isAnswered := func(g report.Gap) bool { return g.Kind == report.Deleted && slices.Equal(g.Paths, deleted.Paths) }
		r.Gaps = slices.DeleteFunc(r.Gaps, isAnswered)
		r.Notes = slices.DeleteFunc(r.Notes, isAnswered)
	}

	// Use the result even on error, since everything but a nested source may have been written.
	restored.gaps = append(restored.gaps, r.Gaps...)
	restored.notes = append(restored.notes, r.Notes...)
	restored.incomplete = restored.incomplete || len(r.Failed) > 0
	for folder, n := range r.KeptIn {
		restored.replaced[filepath.Dir(folder)] += n
	}
	restored.caveats.Report(s, r)
	if err != nil {
		return err
	}

	restored.folders++
	return nil
}

// suggestManualRestore tells the user how to restore a source that is not a folder on disk: a bucket, a database dump or a
// command's output. It also checks whether that restore would be complete, and adds any problems to the recovery's
// results.
func suggestManualRestore(ctx context.Context, s *op.Session, cat *catalog.Catalog, folder config.Folder, restored *recoveredFiles) error {
	_, isDump := apps.ServerOf(folder)
	switch {
	case folder.Bucket != "":
		// Only the service can restore a bucket.
		s.Suggest(advice.Do(fmt.Sprintf("The bucket %q is as the S3 gateway left it. "+
			"To restore missing objects once the gateway is running", folder.Bucket), action.Restore.For(folder.Path).KeepSudo()))
	case isDump:
		restore.SuggestLoadingDumps(ctx, s, cat.Machine, cat, folder.Path, time.Time{})
	default:
		s.Suggest(advice.Do(folder.Path+" is the output of a command. To get it", action.PipeFile.For(folder.Path)))
	}

	plan, err := cat.Plan(ctx, catalog.RestoreOptions{Path: folder.Path, Recovery: true})
	restored.gaps = append(restored.gaps, plan.Gaps...)
	return err
}

// notRestoredGap describes, for the recovery's final report, why folder could not be restored and what the user can do about
// it.
func notRestoredGap(folder string, err error) report.Gap {
	path := config.FolderName(folder)
	switch cause, remedy := op.Explain(err); {
	case errors.Is(err, catalog.ErrNotBackedUp):
		return report.Gap{Kind: report.NoBackup, Text: folder + " was not restored: no backup here contains it."}
	case errors.Is(err, catalog.ErrForeignPath):
		return report.Gap{
			Kind: report.NotWritten,
			Text: folder + " was on another system.",
			Hint: advice.Do("To get it", action.Restore.For(path).With(action.To("DIR"))).
				Do("To forget it here", action.RemoveFolder.For(path)),
		}
	case errors.As(err, new(*osfs.BrokenLinkError)):
		return catalog.BrokenLinkGap(err) // equal to the gap of an enclosing folder, so it is reported only once
	case errors.Is(err, report.ErrVersion):
		return op.GapFromError(report.NewerFormat, fmt.Errorf("%s was not restored: %w", folder, err))
	case cause == op.Damaged:
		return report.Gap{Kind: report.Damage, Text: fmt.Sprintf("%s was not restored: %v", folder, err), Hint: remedy}
	}

	// For example, only root may write there.
	return report.Gap{
		Kind: report.NotWritten,
		Text: fmt.Sprintf("%s was not restored: %v", folder, err),
		Hint: advice.Do("To get it", action.Restore.For(path).With(action.To("DIR"))),
	}
}
