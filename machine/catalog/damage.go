package catalog

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"go.uber.org/zap"

	"coffer/backup/choose"
	"coffer/backup/report"
	"coffer/backup/snapshot"
	"coffer/internal/action"
	"coffer/internal/advice"
	"coffer/internal/config"
	"coffer/internal/human"
	"coffer/internal/subpath"
)

const (
	maxDamagedListed = 5   // paths that the gap for damaged files lists, and that are looked up in other snapshots
	maxAlternatives  = 200 // snapshots that are searched for them
)

// damageGap summarizes the files and directories that a restore could not write because the backup is damaged.
func damageGap(damaged []report.FileError) report.Gap {
	var names []string
	for _, f := range damaged[:min(len(damaged), maxDamagedListed)] {
		names = append(names, config.FolderName(f.Path))
	}
	if more := len(damaged) - len(names); more > 0 {
		names = append(names, fmt.Sprintf("%d more", more))
	}

	text := fmt.Sprintf("%s is missing because the backup is damaged", names[0])
	if len(damaged) > 1 {
		text = fmt.Sprintf("%d files or folders are missing because the backup is damaged: %s", len(damaged),
			human.And(names))
	}
	cause, _, _ := strings.Cut(damaged[0].Err, ";")
	gap := report.Gap{Kind: report.Damage, Text: fmt.Sprintf("%s (%s).", text, cause), Hint: checkHint}
	for _, f := range damaged {
		gap.Paths = append(gap.Paths, f.Path)
	}
	return gap
}

func damagedOnly(failed []report.FileError) []report.FileError {
	return slices.DeleteFunc(slices.Clone(failed), func(f report.FileError) bool { return f.Cause != report.CauseDamaged })
}

// failedGaps reports the files that the restore could not write, like [FailedGaps]. If another snapshot may have intact
// copies of damaged files, it also suggests the command that restores them.
func (cat *Catalog) failedGaps(ctx context.Context, entries []PlanEntry, o RestoreOptions, done RestoreResult) []report.Gap {
	gaps := cat.gapsWithFindHints(o, done)
	damaged := damagedOnly(done.Failed)

	var paths []string
	for _, f := range damaged[:min(len(damaged), maxDamagedListed)] {
		if path, ok := originalPath(o, done, f); ok {
			paths = append(paths, path)
		}
	}
	other, ok := cat.findIntactCopy(ctx, entries, paths)
	if !ok {
		if len(paths) > 0 && len(cat.offline) > 0 {
			gaps[0].Hint = cat.offlineHint(cat.offline[0].name, o, snapshotFor(entries, paths[0]))
		}
		return gaps
	}

	command := cat.restoreAction(action.RestoreMissing, o, o.Path, other.ID)
	if len(damaged) == 1 {
		command = cat.restoreAction(action.RestoreBackup, o, paths[0], other.ID)
	}
	text := fmt.Sprintf("Try the backup of %s on %q", human.When(other.Time, time.Now()),
		cat.listingOf(other.Snapshot).Target.Name)
	gaps[0].Hint = cat.addTargetFirst(other.Snapshot, advice.Do(text, command))
	return gaps
}

// originalPath returns the path under which f was backed up, which differs from f.Path in a restore to another folder.
func originalPath(o RestoreOptions, done RestoreResult, f report.FileError) (path string, ok bool) {
	rel, err := filepath.Rel(done.Path, f.Path)
	return filepath.Join(o.Path, rel), err == nil && filepath.IsLocal(rel)
}

// gapsWithFindHints is [FailedGaps] with a pointer to "coffer find" for each file that the chosen snapshot has never saved.
// A new machine has no copy to carry forward, so only its predecessor's snapshots may have the file.
func (cat *Catalog) gapsWithFindHints(o RestoreOptions, done RestoreResult) []report.Gap {
	var others []report.FileError
	var unsaved []report.Gap
	for _, f := range done.Failed {
		path, ok := originalPath(o, done, f)
		if !ok || f.Cause != report.CauseNeverSaved {
			others = append(others, f)
			continue
		}
		gap := FailedGaps([]report.FileError{f})[0]
		gap.Hint = advice.Do("Look for it in earlier backups", action.Find.For(config.FolderName(path)).With(cat.Options()...))
		unsaved = append(unsaved, gap)
	}
	return append(FailedGaps(others), unsaved...)
}

// offlineHint suggests connecting an offline target and restoring from it, after a restore found damaged files in the
// given snapshot. The suggested command selects a snapshot by time, since a new machine does not know the offline
// target's snapshot IDs.
func (cat *Catalog) offlineHint(target string, o RestoreOptions, failed choose.Backup) advice.Hint {
	// The window must not reach into tomorrow, which the command would refuse.
	window := min(sameRunWindow, time.Since(failed.Time).Abs())
	at := failed.Time.Add(window).Local().Format(time.DateTime)
	command := cat.restoreAction(action.RestoreMissingAt, o, o.Path, at).With(action.Target(target))
	return advice.Do(fmt.Sprintf("Connect %q, then try its backup", target), command)
}

// findIntactCopy finds the newest snapshot that has an independent copy of at least one of the damaged paths. It ignores
// backup runs later than the damaged one. File contents are not read, so the copy may be damaged too.
func (cat *Catalog) findIntactCopy(ctx context.Context, entries []PlanEntry, paths []string) (choose.Backup, bool) {
	tried := 0
	for _, b := range slices.Backward(cat.candidates()) {
		for _, path := range paths {
			failed := snapshotFor(entries, path)
			later := b.Time.Sub(failed.Time) > sameRunWindow
			if _, inside := b.SnapshotPath(path); !inside || later || b.Offline != "" || b.Snapshot == failed.Snapshot {
				continue
			}

			tried++
			if tried > maxAlternatives*len(paths) || ctx.Err() != nil {
				return choose.Backup{}, false
			}
			if cat.mayHaveIntactCopy(ctx, b, failed, path) {
				return b, true
			}
		}
	}
	return choose.Backup{}, false
}

// snapshotFor returns the snapshot from which path is restored. If several nested folders in the restore contain path,
// the deepest one decides.
func snapshotFor(entries []PlanEntry, path string) choose.Backup {
	for _, p := range slices.Backward(entries[1:]) {
		if subpath.Contains(p.Path, path) {
			return p.selection.Backup
		}
	}
	return entries[0].selection.Backup
}

// mayHaveIntactCopy reports whether snapshot b may hold an intact copy of a path that is damaged in the failed snapshot. An
// identical version in the same repository does not count, because it shares the damaged chunks.
func (cat *Catalog) mayHaveIntactCopy(ctx context.Context, b, failed choose.Backup, path string) bool {
	stat := func(b choose.Backup) (snapshot.Entry, bool) {
		name, _ := b.SnapshotPath(path)
		e, err := b.Repo.Stat(ctx, b.Snapshot, name)
		if err == nil && e.Dir() {
			_, err = cat.Repository(b.Snapshot).List(ctx, b.Snapshot, name)
		}
		return e, err == nil && !e.Missing
	}

	e, ok := stat(b)
	if !ok || e.Dir() || b.Repo != failed.Repo {
		return ok
	}
	damaged, ok := stat(failed)
	return !ok || !sameVersion(e, damaged)
}

// repairNotes returns a note for each target on which damaged data has been repaired from parity since the given
// time.
func (cat *Catalog) repairNotes(since time.Time) (notes []report.Gap) {
	for _, in := range cat.listings {
		if in.Target.Parity().RepairedSince(since) {
			f := in.Target.Parity().Degraded()
			notes = append(notes, report.Gap{Kind: report.Degraded, Text: f.Text, Hint: f.Hint})
		}
	}
	return notes
}

// recordDamagedSnapshots records the snapshots that [Open] could not read, so that the status reports them.
func (cat *Catalog) recordDamagedSnapshots(ctx context.Context) {
	for _, in := range cat.listings {
		if !errors.Is(in.Err, snapshot.ErrBadSnapshot) {
			continue
		}
		for _, r := range in.Repos {
			if err := r.RecordDamagedSnapshots(ctx); err != nil {
				cat.Machine.Log.Warn("cannot record the damaged snapshots", zap.Error(err))
			}
		}
	}
}
