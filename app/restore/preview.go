package restore

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"coffer/app/op"
	"coffer/backup/report"
	"coffer/internal/action"
	"coffer/internal/advice"
	"coffer/internal/config"
	"coffer/internal/errhint"
	"coffer/internal/human"
	"coffer/machine"
	"coffer/machine/catalog"
)

// Preview lists what [Run] would change. It marks the outcome as incomplete if the restore would miss
// files, or would be blocked by a lack of space or by files in use.
func Preview(ctx context.Context, s *op.Session, m *machine.Machine, q Request) (*RestoreResult, error) {
	cat, paths, err := ResolvePaths(ctx, s, m, q)
	if err != nil {
		return nil, err
	}
	o := q.Options
	o.To = op.Absolute(o.To)

	var all []catalog.Preview
	var gaps []report.Gap
	for _, o.Path = range paths {
		p, err := cat.Preview(ctx, o)
		if err != nil {
			return nil, ExplainNotBackedUp(ctx, cat, o.Path, o.At, err)
		}

		reportPreview(s, p, o)
		s.TellNotices(p.Notes)
		all = append(all, p)
		gaps = append(gaps, p.Gaps...)
		gaps = append(gaps, obstacleGaps(p.Obstacles)...)
	}

	s.Say("This was a dry run, so nothing was changed.")
	return &RestoreResult{Outcome: op.OutcomeOf(gaps), Previews: all}, s.ReportGaps(gaps)
}

// reportPreview lists the files that the restore o would change, followed by their totals.
func reportPreview(s *op.Session, p catalog.Preview, o catalog.RestoreOptions) {
	if p.Time.IsZero() {
		// The path is a system folder of another machine, as a gap explains.
		return
	}

	s.Say("%s, as of %s:", config.FolderName(p.Path), op.FormatTime(p.Time))
	reportFileSet(s, "write", p.Missing)
	if p.OnlyAdds {
		reportFileSet(s, "not restored", p.Skipped)
		s.Say("%s would be written, %s.", human.Count(p.Missing.Count, "missing file"), human.Size(p.Missing.Bytes))
		if o.Missing {
			reportDiffering(s, p.Differing)
		}
		return
	}

	reportFileSet(s, "write", p.Skipped)
	reportFileSet(s, "replace", p.Differing)
	if p.Bucket {
		reportFileSet(s, "delete", p.Extra)
		s.Say("%s would be added, %d replaced and %d deleted.", human.Count(p.Missing.Count, "object"), p.Differing.Count, p.Extra.Count)
		if p.Differing.Count+p.Extra.Count > 0 {
			s.Say("The bucket would be backed up first.")
		}
		return
	}
	reportFileSet(s, "move away", p.Extra)
	s.Say("%s would be written and %d replaced, %s.", human.Count(p.Missing.Count+p.Skipped.Count, "missing file"),
		p.Differing.Count, human.Size(p.Missing.Bytes+p.Skipped.Bytes+p.Differing.Bytes))
	if o.Exact {
		s.Say("%s would move away.", human.Count(p.Extra.Count, "other file"))
	}
	if p.LaterWork.Count > 0 {
		s.Say("Later versions of %s would be put in a separate folder.", human.Count(p.LaterWork.Count, "file"))
	}
}

// reportFileSet lists the first files of a set, each after the action that applies to it.
func reportFileSet(s *op.Session, action string, set catalog.FileSet) {
	for _, path := range set.Paths[:min(len(set.Paths), op.MaxListed)] {
		s.Detail("%-12s  %s", action, config.FolderName(path))
	}
	if more := set.Count - op.MaxListed; more > 0 {
		s.Detail("%-12s  ... and %d more", action, more)
	}
}

// reportDiffering tells the user how many files differ from the backup but are not overwritten by "restore --missing".
func reportDiffering(s *op.Session, set catalog.FileSet) {
	if set.Count > 0 {
		s.Detail("%s different from the backup. --missing replaces nothing; --exact does.",
			human.IsOrAre(set.Count, "existing file"))
	}
}

// missingSummary returns the two possible final messages of "restore --missing": one for a complete restore and one for
// an incomplete restore.
func missingSummary(name string, r catalog.RestoreResult) (done, partly string) {
	written := r.Comparison.Missing.Count
	switch {
	case written == 0:
		return fmt.Sprintf("No file that %s had %s is missing.", name, op.FormatTime(r.Time)), "Nothing was restored."
	case len(r.Failed) > 0, r.Bucket != nil && r.Written() < int64(written):
		return "", fmt.Sprintf("Not all missing files of %s are back, as of %s.", name, op.FormatTime(r.Time))
	}
	back := fmt.Sprintf("%s back in %s, as of %s", human.IsOrAre(written, "missing file"), name, op.FormatTime(r.Time))
	return back + ".", back + ", but:"
}

// obstacleGaps describes what blocks a restore (too little space or files in use) and how to resolve it.
func obstacleGaps(o catalog.Obstacles) []report.Gap {
	var gaps []report.Gap
	for _, s := range o.Shortages {
		gaps = append(gaps, report.Gap{Kind: report.Blocked, Text: s.String(), Hint: shortageHint(s)})
	}
	for _, u := range o.InUse {
		gaps = append(gaps, report.Gap{
			Kind: report.Blocked,
			Text: fmt.Sprintf("%s has %s open.", u.Program, u.File),
			Hint: advice.Say("Close it first."),
		})
	}
	return gaps
}

// shortageHint says how to get past a lack of space, starting with what loses nothing.
func shortageHint(s catalog.Shortage) advice.Hint {
	switch {
	case s.MakeRoomHelps():
		return advice.Say("Add --make-room to delete encrypted files that the backups also have, instead of keeping them twice.")
	case s.DiscardHelps():
		return advice.Say("Free some space, or restore to another disk with --to. " +
			"You can also add --discard, but that deletes replaced files which may be in no backup.")
	}
	return advice.Say("Free some space, or restore to another disk with --to.")
}

// explainBlocked adds a hint to a [catalog.BlockedError], listing what blocks the restore. It returns other errors
// unchanged. makeRoom is the same rewind with --make-room, or the zero action if it cannot be named.
func explainBlocked(err error, makeRoom action.Action) error {
	blocked, ok := errors.AsType[*catalog.BlockedError](err)
	if !ok {
		return err
	}

	var hint advice.Hint
	remains := func(s catalog.Shortage) bool { return !s.MakeRoomHelps() }
	if len(blocked.InUse) == 0 && !makeRoom.IsZero() && !slices.ContainsFunc(blocked.Shortages, remains) {
		for _, s := range blocked.Shortages {
			hint = hint.Say(s.String())
		}
		return errhint.Advise(err, hint.Do("To delete encrypted files that the backups also have, instead of keeping them twice", makeRoom))
	}

	for _, g := range obstacleGaps(blocked.Obstacles) {
		hint = hint.Say(g.Text + " " + g.Hint.Line())
	}
	return errhint.Advise(err, hint.Say("To start anyway, add --force."))
}
