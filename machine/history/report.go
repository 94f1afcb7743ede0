package history

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"coffer/backup"
	"coffer/backup/choose"
	"coffer/backup/report"
	"coffer/backup/snapshot"
	"coffer/internal/action"
	"coffer/internal/advice"
	"coffer/internal/config"
	"coffer/upstream"
)

// This file finds out what the result of a restore lacks, and what the user can do about it. findings.go and damage.go
// have the checks for ransomware, mass deletions and damage.

// addGaps adds warnings to a restore's result that explain why it may be incomplete. The survey comes from
// [History.selectFiles] and may be nil.
func (h *History) addGaps(ctx context.Context, done *Restored, plan Plan, before *survey, o RestoreOptions) {
	if o.Missing || o.Exact {
		done.Before = &before.Preview
	}

	var withheld []report.Gap
	if o.Missing {
		// No part may have been written.
		done.Path, done.Time = before.Path, before.Time
		done.Failed = append(done.Failed, before.failed...)
		withheld = h.missingGaps(before, plan.Parts, o)
	}
	done.Gaps = slices.Concat(plan.Gaps, done.Gaps, h.failedGaps(ctx, plan.Parts, o, *done), withheld)
}

// addFindings adds warnings and notes to a restore's result. They mention files that had already been deleted when
// the restored snapshots were made, and data that was repaired from parity.
func (h *History) addFindings(done *Restored, plan Plan, o RestoreOptions) {
	gaps, notes := h.lesserFindings(plan.Parts, o, done.Same < done.Files)
	done.Gaps = append(gaps, done.Gaps...)
	done.Notes = slices.Concat(plan.Notes, done.Notes, notes, h.repairNotes(h.opened))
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

// unseenGaps warns that a snapshot newer than s may exist on a target that is damaged or offline.
func (h *History) unseenGaps(s *snapshot.Snapshot, o RestoreOptions) []report.Gap {
	var gaps []report.Gap
	for _, problem := range h.problems {
		if h.mayHide(problem, s) {
			gaps = append(gaps, unreadable("There may have been a newer backup", problem))
		}
	}

	// An offline target may have a later backup in two cases. Either this machine has written one that the cache lacks,
	// or s is from an earlier machine, and this machine has never listed the target.
	inherited := !h.holder(s).Repo(s).Made(s)
	for _, t := range h.offline {
		uncached := slices.ContainsFunc(t.repos, func(r *backup.Repo) bool { return r.Uncached(s) })
		if uncached || (inherited && !t.listed) {
			gaps = append(gaps, h.withHint(choose.Silent(t.name), o))
		}
	}
	return gaps
}

var checkHint = advice.Do("See what is damaged", action.Check)

// unreadable builds the warning for a backup that is damaged or needs a newer version of coffer. The message starts
// with the effect on the user, followed by the error.
func unreadable(effect string, problem error) report.Gap {
	text := fmt.Sprintf("%s: %v.", effect, problem)
	if errors.Is(problem, report.ErrVersion) {
		return report.Gap{Kind: report.NewerFormat, Text: text, Hint: report.UpdateHint}
	}
	return report.Gap{Kind: report.Damage, Text: text, Hint: checkHint}
}

// Unlisted returns a warning for each target with damaged or missing snapshots, because files in those snapshots do
// not appear in search results.
func (h *History) Unlisted() []report.Gap {
	var gaps []report.Gap
	for _, problem := range h.problems {
		gaps = append(gaps, unreadable("Files and versions may be missing from this list", problem))
	}
	return gaps
}

// withHint adds a suggested remedy to g, based on the restore options o.
func (h *History) withHint(g choose.Gap, o RestoreOptions) report.Gap {
	goal, mode := "Get them", action.RestoreBackup
	if g.OnlyMissing {
		goal, mode = "Get the missing files", action.RestoreMissing
	}

	switch {
	case g.Other.Offline != "":
		g.Hint = advice.Do("Connect it, then "+strings.ToLower(goal), h.restoreFrom(mode, o, g.Path, g.Other.Snapshot.ID)).
			Say(report.StayUnplugged)
	case g.Other.Snapshot != nil && (g.Kind == report.Newer || g.OnlyMissing):
		g.Hint = advice.Do(goal, h.restoreFrom(mode, o, g.Path, g.Other.Snapshot.ID))
	case g.Other.Snapshot != nil:
		g.Hint = advice.Do("Another backup has some of them", h.restoreFrom(mode, o, g.Path, g.Other.Snapshot.ID))
	case g.Kind == report.Offline:
		g.Hint = advice.Say("Connect it to see which files it has.").Say(report.StayUnplugged)
	case g.Kind == report.NotMounted:
		g.Hint = advice.Say("Look for them on that disk, or at a target that has older backups.")
	case g.Kind == report.Damage:
		g.Hint = checkHint
	case g.Kind == report.NewerFormat:
		g.Hint = report.UpdateHint
	}

	g.Hint = h.addTargetFirst(g.Other.Snapshot, g.Hint)
	return g.Gap
}

// addTargetFirst prepends an "add the target again" step to a restore hint if snapshot s is on a target that will not
// be configured. The suggested restore command could not find s otherwise.
func (h *History) addTargetFirst(s *snapshot.Snapshot, hint advice.Hint) advice.Hint {
	for _, in := range h.all {
		if in.repoOf[s] != nil && slices.Contains(h.from.Unused, in.Target.Name) {
			hint = advice.Do(fmt.Sprintf("First add %q again", in.Target.Name), action.AddTarget).Then(hint)
		}
	}
	return hint
}

// restoreFrom fills in the command template a to suggest restoring path from the snapshot with the given ID. The
// command uses the same destination and the same machine's backups as the current restore.
func (h *History) restoreFrom(a action.Action, o RestoreOptions, path, id string) action.Action {
	a = a.For(config.FolderName(path), id)
	if o.To != "" {
		a = a.With(action.To(config.FolderName(o.folderFor(path))))
	}
	return a.With(h.Options()...)
}

// Options returns the options, such as --from, that a suggested command needs in order to read the same backups as h.
func (h *History) Options() (options action.Options) {
	if visit := h.Machine.Visit; visit != nil {
		options = slices.Clone(visit.Options)
	}
	if h.from.Host != "" {
		options = append(options, action.From(h.from.Host))
	}
	return options
}
