package catalog

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"coffer/backup/choose"
	"coffer/backup/report"
	"coffer/backup/snapshot"
	"coffer/internal/action"
	"coffer/internal/advice"
	"coffer/internal/config"
	"coffer/internal/errhint"
	"coffer/internal/human"
	"coffer/machine"
	"coffer/upstream"
	"coffer/upstream/s3"
)

// This file finds out what the result of a restore lacks, and what the user can do about it. findings.go and damage.go
// have the checks for ransomware, mass deletions and damage.

// addGaps adds warnings to a restore's result that explain why it may be incomplete. The preflight comes from
// [Catalog.selectFiles] and may be nil.
func (cat *Catalog) addGaps(ctx context.Context, done *RestoreResult, plan Plan, before *preflight, o RestoreOptions) {
	if o.Missing || o.Exact {
		done.Comparison = &before.Preview
	}

	var skipped []report.Gap
	if o.Missing {
		// No entry may have been written.
		done.Path, done.Time = before.Path, before.Time
		done.Failed = append(done.Failed, before.failed...)
		skipped = cat.missingGaps(before, plan, o)
	}
	done.Gaps = slices.Concat(plan.Gaps, done.Gaps, cat.failedGaps(ctx, plan.Entries, o, *done), skipped)
}

// FailedGaps returns a warning for each file that a restore failed to write. Files that are damaged in the backup are
// combined into a single warning, which comes first, because one bad sector can affect thousands of files.
func FailedGaps(failed []report.FileError) []report.Gap {
	var gaps []report.Gap
	if damaged := damagedOnly(failed); len(damaged) > 0 {
		gaps = append(gaps, damageGap(damaged))
	}

	for _, f := range failed {
		gap := report.Gap{Kind: report.NotWritten, Text: fmt.Sprintf("%s: %s", config.FolderName(f.Path), f.Err)}
		switch f.Cause {
		case report.CauseDamaged:
			continue
		case report.CauseNeverSaved:
			gap.Kind = report.NeverSaved
		case report.CauseNewer:
			gap.Kind = report.NewerFormat
			gap.Hint = report.UpdateHint
		case report.CauseArchived:
			gap.Text = fmt.Sprintf("%s: %v", config.FolderName(f.Path), upstream.ErrArchived)
			gap.Hint = advice.Say(upstream.ArchivedHint)
		}
		gaps = append(gaps, gap)
	}
	return gaps
}

// hiddenSnapshotGaps warns that a snapshot newer than s may exist on a target that is damaged or offline.
func (cat *Catalog) hiddenSnapshotGaps(s *snapshot.Snapshot, o RestoreOptions) []report.Gap {
	var gaps []report.Gap
	for _, problem := range cat.listErrors {
		if cat.mayHide(problem, s) {
			gaps = append(gaps, unreadableGap("There may have been a newer backup", problem))
		}
	}

	// An offline target may have a later backup in two cases. Either this machine has written one that the cache lacks,
	// or s is from an earlier machine, and this machine has never listed the target.
	inherited := !cat.listingOf(s).Repo(s).HasOwnID(s)
	for _, t := range cat.offline {
		if !t.hasUncachedAfter(s) && (!inherited || t.listed) {
			continue
		}
		gap := cat.withHint(choose.Offline(t.name), o)
		if err := cat.offlineErrors[t.name]; errors.Is(err, upstream.ErrNoLogin) {
			gap = LoginGap(t.name, err)
		} else if cat.Machine.ReadOnly == nil {
			gap.Hint = gap.Hint.Then(machine.GoneHint(t.name))
		}
		gaps = append(gaps, gap)
	}
	return gaps
}

// LoginGap warns that the named target may have newer backups. err is the [upstream.ErrNoLogin] that prevented its listing.
func LoginGap(target string, err error) report.Gap {
	gap := report.Gap{Kind: report.Offline, Text: fmt.Sprintf("There may be a newer backup: %v.", err), Hint: errhint.Of(err)}
	if errors.Is(err, s3.ErrNoAccessKey) {
		gap.Kind = report.NoAccessKey
		gap.Text = fmt.Sprintf("The access key of %q is not known, and it may have newer backups.", target)
	}
	return gap
}

var checkHint = advice.Do("See what is damaged", action.Check)

// unreadableGap builds the warning for a backup that is damaged or needs a newer version of coffer. The message starts
// with the effect on the user, followed by the error.
func unreadableGap(effect string, problem error) report.Gap {
	text := fmt.Sprintf("%s: %v.", effect, problem)
	if errors.Is(problem, report.ErrVersion) {
		return report.Gap{Kind: report.NewerFormat, Text: text, Hint: report.UpdateHint}
	}
	return report.Gap{Kind: report.Damage, Text: text, Hint: checkHint}
}

// ListingGaps returns a warning for each target with damaged or missing snapshots, because files in those snapshots do
// not appear in search results.
func (cat *Catalog) ListingGaps() []report.Gap {
	var gaps []report.Gap
	for _, problem := range cat.listErrors {
		gaps = append(gaps, unreadableGap("Files and versions may be missing from this list", problem))
	}
	return gaps
}

// withHint adds a suggested remedy to g, based on the restore options o.
func (cat *Catalog) withHint(g choose.Gap, o RestoreOptions) report.Gap {
	inner := o
	inner.Path = g.Path
	onMissingDisk := cat.fillsMissingDisk(inner)

	goal, mode := "Get them", action.RestoreBackup
	switch {
	case g.Absent && o.rewinds() && !onMissingDisk:
		// The rewind has left the files there alone, and they may be encrypted under their own names.
		goal, mode = "Rewind that part too", action.RestoreExact
	case g.OnlyMissing:
		goal, mode = "Get the missing files", action.RestoreMissing
	}

	switch {
	case g.Other.Snapshot != nil && onMissingDisk && !cat.fillsMissingDisk(o):
		// This restore skips the disk, which may only be unplugged.
		if g.Other.Offline != "" {
			goal = fmt.Sprintf("Connect %q, then %s", g.Other.Offline, strings.ToLower(goal))
		}
		g.Hint = advice.Say(mountAdvice).
			Do("If it is gone, "+strings.ToLower(goal[:1])+goal[1:], cat.restoreAction(mode, inner, g.Path, g.Other.Snapshot.ID))
	case g.Other.Offline != "":
		g.Hint = advice.Do("Connect it, then "+strings.ToLower(goal), cat.restoreAction(mode, o, g.Path, g.Other.Snapshot.ID))
	case g.Other.Snapshot != nil && (g.Kind == report.Newer || g.OnlyMissing):
		g.Hint = advice.Do(goal, cat.restoreAction(mode, o, g.Path, g.Other.Snapshot.ID))
	case g.Other.Snapshot != nil:
		g.Hint = advice.Do("Another backup has some of them", cat.restoreAction(mode, o, g.Path, g.Other.Snapshot.ID))
	case g.Kind == report.Offline:
		g.Hint = advice.Say("Connect it to see which files it has.")
	case g.Kind == report.NotMounted:
		g.Hint = advice.Say("Look for them on that disk, or at a target that has older backups.")
	case g.Kind == report.Damage:
		g.Hint = checkHint
	case g.Kind == report.NewerFormat:
		g.Hint = report.UpdateHint
	}

	g.Hint = cat.addTargetFirst(g.Other.Snapshot, g.Hint)
	return g.Gap
}

// addTargetFirst prepends an "add the target again" step to a restore hint if snapshot s is on a target that will not
// be configured. The suggested restore command could not find s otherwise.
func (cat *Catalog) addTargetFirst(s *snapshot.Snapshot, hint advice.Hint) advice.Hint {
	for _, in := range cat.listings {
		if in.repoOf[s] != nil && slices.Contains(cat.query.UnusedTargets, in.Target.Name) {
			hint = advice.Do(fmt.Sprintf("First add %q again", in.Target.Name), action.AddTarget).Then(hint)
		}
	}
	return hint
}

// restoreAction fills in the command template a to suggest restoring path from the snapshot with the given ID. The
// command uses the same destination and the same machine's backups as the current restore.
func (cat *Catalog) restoreAction(a action.Action, o RestoreOptions, path, id string) action.Action {
	a = a.For(config.FolderName(path), id)
	if (a.Is(action.RestoreMissing) || a.Is(action.RestoreMissingAt)) && cat.fillsMissingDisk(o) {
		a = a.With(action.Force)
	}
	if o.To != "" {
		a = a.With(action.To(config.FolderName(o.folderFor(path))))
	}
	return a.With(cat.Options()...)
}

// EarlierHint suggests repeating the restore o with the newest complete snapshot that is reachable, trusted and earlier than
// the one whose ID starts with id. cat must not be limited to that ID. The hint is nil if there is no such snapshot, or if
// this machine knows nothing about the ID.
//
// Advice names a snapshot rather than a time, which could silently go weeks too far. This is the way out when that snapshot
// is lost.
func (cat *Catalog) EarlierHint(ctx context.Context, id string, o RestoreOptions) advice.Hint {
	source, order := cat.describeID(ctx, id)
	mode := action.RestoreBackup
	if o.Exact {
		mode = action.RestoreExact
	} else if o.Missing {
		mode = action.RestoreMissing
	}

	for _, b := range slices.Backward(cat.candidates()) {
		if b.Source == source && !b.Order().After(order) && !strings.HasPrefix(b.ID, id) && b.Offline == "" && !b.Incomplete {
			text := fmt.Sprintf("If that backup is lost, use the earlier one from %s", human.When(b.Time, time.Now()))
			return advice.Do(text, cat.restoreAction(mode, o, o.Path, b.ID))
		}
	}
	return nil
}

// describeID returns the source and order of the snapshot whose ID starts with id, according to this machine's warnings or
// its cache. The source is empty if neither knows it.
func (cat *Catalog) describeID(ctx context.Context, id string) (source string, order time.Time) {
	alerts := cat.Machine.Alerts()
	for _, reminder := range cat.Machine.Reminders() {
		alerts = append(alerts, reminder.Alert)
	}
	for _, a := range alerts {
		if strings.HasPrefix(a.Before.ID, id) {
			return a.Source, a.Before.Order
		}
	}
	for _, d := range cat.Machine.Deletions() {
		if strings.HasPrefix(d.Before.ID, id) {
			return d.Source, d.Before.Order
		}
	}
	for _, s := range CachedSnapshots(ctx, cat.Machine, Query{Host: cat.query.Host}) {
		if strings.HasPrefix(s.ID, id) {
			return s.Source, s.Order()
		}
	}
	return "", order
}

// Options returns the options, such as --from, that a suggested command needs in order to read the same backups as cat.
func (cat *Catalog) Options() (options action.Options) {
	if session := cat.Machine.ReadOnly; session != nil {
		options = slices.Clone(session.Options)
	}
	if cat.query.Host != "" {
		options = append(options, action.From(cat.query.Host))
	}
	return options
}
