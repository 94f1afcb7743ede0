package daemon

import (
	"fmt"
	"path"
	"runtime"
	"slices"
	"strings"
	"time"

	"coffer/backup/report"
	"coffer/internal/action"
	"coffer/internal/advice"
	"coffer/internal/config"
	"coffer/internal/human"
	"coffer/internal/ignore"
	"coffer/internal/problem"
	"coffer/machine"
	"coffer/upstream/open"
)

// The grace periods say how long a failure may last before the user is notified.
const (
	problemCheckInterval = time.Minute

	failingGrace        = time.Hour           // a target may fail for this time before anybody is notified
	offlineGrace        = 7 * 24 * time.Hour  // a disk may be unplugged for this time,
	offlineGraceIfSaved = 30 * 24 * time.Hour // or for this time, if another target is up to date or has a later backup
	archiveGrace        = 45 * 24 * time.Hour // the disk of a folder may be unplugged for this time, so once a month is enough
	noBackupGrace       = 3 * 24 * time.Hour  // a target may get no backups for this time
	stuckGrace          = 24 * time.Hour      // a backup may make no progress for this time, as with a huge file
	growthGrace         = time.Hour           // a problem that grows is announced again after this time
	busyGrace           = 24 * time.Hour      // the backup of a busy database may have this age
)

// problems returns the list of problems, given the status st. It leaves their Since fields unset.
func (d *Daemon) problems(st *Status) problem.List {
	others := d.config.Problems()
	if err := d.state.lastWriteError(); err != nil {
		others = append(others, problem.Problem{
			Kind:       problem.State,
			Severity:   problem.Warning,
			Text:       "The service cannot write its state: " + err.Error(),
			Anonymized: "the service cannot write its state",
			Hint:       advice.Say("Free space on the disk with " + d.Machine().Settings.StateDir),
		})
	}
	return allProblems(st, others)
}

// allProblems merges the problems that the results of backups and tasks reveal with the others, and ranks them.
func allProblems(st *Status, others problem.List) problem.List {
	// The backups of a folder that awaits approval fail for that reason alone, which is on the list already.
	for _, p := range others {
		if p.Kind == problem.Unapproved {
			st = withoutBackupsOf(st, p.Folder)
		}
	}

	var found problem.List
	for _, p := range scheduleProblems(st, st.now.Round(0)) {
		// Both the task that found damage and the repository record it.
		same := func(other problem.Problem) bool { return other.Kind == p.Kind && other.Target == p.Target }
		if p.Kind == problem.Damage && slices.ContainsFunc(others, same) {
			continue
		}

		if p.ID == awayID && slices.ContainsFunc(others, isAttack) {
			p.Hint = advice.Say("Leave it unplugged until this computer is clean.")
		}

		// A failure without a known cause may be an outage.
		p.Transient = p.Cause == "" && p.Kind != problem.Dump
		found = append(found, p)
	}
	return append(found, others...).Ranked()
}

// awayID identifies the problem of a disk that has been unplugged for too long.
const awayID = "away"

func isAttack(p problem.Problem) bool {
	return p.Kind == problem.Ransomware && p.Severity == problem.Error
}

// withoutBackupsOf returns a copy of st in which the targets have no record of the folder.
func withoutBackupsOf(st *Status, folder string) *Status {
	without := *st
	without.Targets = slices.Clone(st.Targets)
	for i := range without.Targets {
		t := &without.Targets[i]
		t.Backups = slices.DeleteFunc(slices.Clone(t.Backups), func(b BackupStatus) bool { return b.Folder == folder })
	}
	return &without
}

// scheduleProblems returns the problems that the results of backups and tasks reveal.
func scheduleProblems(st *Status, now time.Time) (found problem.List) {
	for _, t := range st.Targets {
		p, behind := targetProblem(st, &t, now)
		if behind {
			found = append(found, p)
		}
		found = append(found, taskProblems(&t, behind)...)
	}
	for _, f := range st.Folders {
		found = append(found, folderProblems(st, &f, now)...)
	}

	untested, _ := st.DumpTests().Split()
	for _, p := range untested {
		p.Anonymized = "a database dump could not be tested"
		p.Once = true
		found = append(found, p)
	}
	return append(found, watchProblem(st.Folders)...)
}

// taskProblems returns the worst problem that the maintenance of t has run into. A failed task is not reported while
// the backups to t fail too, because the cause is usually the same.
func taskProblems(t *TargetStatus, backupsFail bool) problem.List {
	if x := t.damage(); x != nil {
		return problem.List{problem.Problem{
			Kind:       problem.Damage,
			Target:     t.Name,
			Anonymized: "a check found damage",
			Hint:       x.Hint,
		}.WithReason(fmt.Sprintf("Backups on %q are damaged", t.Name), x.Error)}
	}

	if slices.ContainsFunc(t.Tasks, func(x TaskStatus) bool { return x.foundNewerFormat }) {
		return problem.List{{
			Kind:       problem.NewerFormat,
			Target:     t.Name,
			Anonymized: "a target has backups from a newer coffer",
			Text:       fmt.Sprintf("%q has backups from a newer coffer, so it is not checked or cleaned up.", t.Name),
			Hint:       report.UpdateHint,
		}}
	}

	// Without maintenance, a target fills up, damage goes unnoticed and object locks expire.
	i := slices.IndexFunc(t.Tasks, func(x TaskStatus) bool { return x.Error != "" })
	if i < 0 || backupsFail {
		return nil
	}
	x := t.Tasks[i]
	return problem.List{{
		Kind:       problem.TaskFailed,
		Severity:   problem.Warning,
		Target:     t.Name,
		Anonymized: "a maintenance task failed",
		Text:       fmt.Sprintf("The task %q failed on %q: %s.", x.Name, t.Name, x.Error),
		Hint:       x.Hint.Or(advice.Do("Look for the cause", action.Check)),
		After:      noBackupGrace,
	}}
}

// targetProblem diagnoses why a target is not receiving backups. It first checks that the target is reachable, and then
// looks for failing, stuck or overdue backups. It returns the first problem found, including a grace period before the
// user is notified.
func targetProblem(st *Status, t *TargetStatus, now time.Time) (p problem.Problem, found bool) {
	p = problem.Problem{Target: t.Name, Kind: problem.Overdue, Anonymized: "a target is not receiving backups"}
	since := ""
	if !t.Saved.IsZero() {
		since = " since " + human.When(t.Saved, now)
	}

	if t.missing() {
		p.Text = fmt.Sprintf("The folder of %q is missing. Nothing has reached it%s.", t.Name, since)
		p.Hint = t.hint()
		p.After = failingGrace
		return p, true
	}

	if t.Unresponsive {
		p.Text = fmt.Sprintf("%q is offline. Nothing has reached it%s.", t.Name, since)
		p.Hint = advice.Say(open.UnresponsiveHint)
		p.After = failingGrace
		return p, true
	}

	if !t.Online {
		limit := offlineGrace
		allSaved := !slices.ContainsFunc(st.Folders, func(f FolderStatus) bool {
			_, ok := savedAt(st, f.Name, now, (*BackupStatus).upToDate)
			return !ok
		})

		// Of disks that take turns, only the one that was used last is expected back soon.
		relieved := slices.ContainsFunc(st.Targets, func(other TargetStatus) bool { return other.lastBackup().After(t.lastBackup()) })
		if allSaved || relieved {
			limit = offlineGraceIfSaved
		}

		// Use a separate ID, or the time offline would count toward the "late" problem once the disk returns.
		p.ID = awayID
		p.After = limit
		p.Text = fmt.Sprintf("%q has not been plugged in since %s.", t.Name, human.When(t.LastSeen, now))
		p.Hint = t.overdueHint()
		return p, true
	}

	for _, b := range t.Backups {
		// If other folders reach the target, folderProblems reports the failure. A full disk is an exception, because a
		// small folder may still fit on it.
		causedByFolder := b.cause == problem.CauseDump || (t.hasWorkingBackup() && b.cause != problem.CauseFull)
		if b.Failures == 0 || causedByFolder {
			continue
		}
		p.Kind = problem.Failing
		p.Cause = b.cause
		p.Hint = b.Hint
		p.After = failingGrace
		if b.cause == problem.CauseFull {
			p.Hint = b.Hint.Say(human.Sentence(b.Error))
		}
		if b.cause == problem.CauseFull || b.cause == problem.CauseReadOnly {
			p.Text = fmt.Sprintf("%q is %s%s.", t.Name, b.cause, upToDateTargetSuffix(st, now))
			return p, true
		}
		return p.WithReason(fmt.Sprintf("Nothing has reached %q%s", t.Name, since), b.Error), true
	}

	for _, b := range t.Backups {
		if b.State == "running" && now.Sub(b.progressAt) >= stuckGrace {
			p.Text = fmt.Sprintf("%q is offline. Nothing has reached it%s.", t.Name, since)
			p.Hint = advice.Say("Check its connection.")
			p.After = failingGrace
			return p, true
		}

		excused := slices.Contains([]Reason{ReasonPaused, ReasonSchedule, ReasonMissing}, b.Reason)
		if b.State == "running" || b.Failures > 0 || excused {
			continue
		}
		p.After = noBackupGrace
		if !b.Saved.IsZero() {
			p.After = failingGrace // the machine may have been off, and is catching up
		}
		if now.Sub(b.Saved) >= noBackupGrace {
			p.Text = fmt.Sprintf("Nothing has reached %q%s.", t.Name, since)
			p.Hint = advice.Do("Start a backup", action.BackUp)
			return p, true
		}
	}
	return p, false
}

// upToDateTargetSuffix returns a reassuring suffix for an error message, such as `; "USB" has everything`, which names a healthy
// target where all folders are up to date. It returns "" if there is no such target.
func upToDateTargetSuffix(st *Status, now time.Time) string {
	for _, t := range st.Targets {
		if t.UpToDate(now) {
			return fmt.Sprintf("; %q has everything", t.Name)
		}
	}
	return ""
}

// UpToDate reports whether the target has a current backup of every folder, and no known damage.
func (t TargetStatus) UpToDate(now time.Time) bool {
	behind := slices.ContainsFunc(t.Backups, func(b BackupStatus) bool { return !b.surelyUpToDate(t.Responds(), now) })
	return !behind && !t.missing() && t.damage() == nil
}

// hasWorkingBackup reports whether at least one folder's latest backup to this target succeeded. In that case, failures of other
// folders are blamed on those folders rather than on the target.
func (t *TargetStatus) hasWorkingBackup() bool {
	return slices.ContainsFunc(t.Backups, func(b BackupStatus) bool { return b.Failures == 0 && !b.Saved.IsZero() })
}

// lastBackup returns the time of the target's latest backup of any folder.
func (t *TargetStatus) lastBackup() (last time.Time) {
	for _, b := range t.Backups {
		if b.Saved.After(last) {
			last = b.Saved
		}
	}
	return last
}

// damage returns the first task that has found damage, or nil.
func (t *TargetStatus) damage() *TaskStatus {
	if i := slices.IndexFunc(t.Tasks, func(x TaskStatus) bool { return x.foundDamage }); i >= 0 {
		return &t.Tasks[i]
	}
	return nil
}

var plugInSourceHint = advice.Say("Plug it in to back it up again.")

// missingProblem returns the problem for a folder that does not exist.
func missingProblem(f *FolderStatus, now time.Time) problem.Problem {
	// An archive on an external disk is unplugged most of the time.
	if f.Unplugged {
		return problem.Problem{
			ID:         "unplugged",
			Kind:       problem.MissingFolder,
			Folder:     f.Name,
			After:      archiveGrace,
			Anonymized: "the disk of a folder has not been plugged in for a long time",
			Text:       fmt.Sprintf("The disk of %s is not plugged in. Its last backup is from %s.", f.Name, human.When(f.Saved, now)),
			Hint: plugInSourceHint.Do("If the disk is lost, get its files back", action.Restore.For(f.Path).With(action.To("DIR"))).
				Do("If you no longer need it", action.RemoveFolder.For(f.Path)),
		}
	}

	return problem.Problem{
		Kind:       problem.MissingFolder,
		Folder:     f.Name,
		Cause:      problem.CauseMissing,
		After:      failingGrace,
		Anonymized: "a folder is missing",
		Text:       human.Folder(f.Name) + " is missing on this computer.",
		Hint:       machine.MissingSourceHint(f.Path),
	}
}

// folderProblems returns the problems caused by a folder itself rather than by its targets.
func folderProblems(st *Status, f *FolderStatus, now time.Time) (all problem.List) {
	if f.Missing {
		return problem.List{missingProblem(f, now)}
	}

	for _, t := range st.Targets {
		i := slices.IndexFunc(t.Backups, func(b BackupStatus) bool {
			return b.Folder == f.Name && b.Failures > 0 && b.cause != problem.CauseFull
		})
		if i < 0 {
			continue
		}

		// A failed dump remains a problem even after the disk is unplugged.
		b := t.Backups[i]
		_, savedElsewhere := savedAt(st, f.Name, now, (*BackupStatus).upToDate)
		dumpFailed := b.cause == problem.CauseDump && (t.Online || !savedElsewhere)
		failsAlone := t.Online && !t.Unresponsive && t.hasWorkingBackup()
		if !dumpFailed && !failsAlone {
			continue
		}

		summary := human.Folder(f.Name) + " is not backed up"
		if !f.Saved.IsZero() {
			summary = fmt.Sprintf("%s has not been backed up since %s", human.Folder(f.Name), human.When(f.Saved, now))
		}
		p := problem.Problem{
			Kind:       problem.Failing,
			Folder:     f.Name,
			Anonymized: "a folder is not backed up",
			Hint:       b.Hint,
			Cause:      b.cause,
		}.WithReason(summary, b.Error)
		if dumpFailed {
			p.Hint = b.Hint.Or(advice.Do("Try it again", action.BackUp.For(f.Name)))
		} else {
			p.After = failingGrace
		}
		all = append(all, p)
		break
	}

	if f.afterError != "" {
		all = append(all, problem.Problem{
			Kind:       problem.CommandFailed,
			Folder:     f.Name,
			Anonymized: "the command after a backup failed",
			Hint:       advice.Do(`Run it by hand. It is in the setting "after"`, action.EditSettings),
		}.WithReason(fmt.Sprintf("The command after the backup of %s failed", human.Folder(f.Name)), f.afterError))
	}
	if f.Unreadable > 0 {
		p := problem.Problem{
			Kind:       problem.Unreadable,
			Folder:     f.Name,
			Anonymized: "files cannot be read",
			Text:       fmt.Sprintf("%s in %s cannot be read.", human.Count(f.Unreadable, "file"), human.Folder(f.Name)),
			Hint: advice.Do("Close the programs that use them, make them readable, or exclude them. To list them",
				action.ListUnreadable.For(f.Name)),
		}

		if f.settings.Bucket != "" {
			p.Hint = advice.Do("The S3 gateway may have lost these objects. To list them", action.CheckQuickly)
		}

		// A locked file is saved when its program ends, so the user need not act.
		if f.inUse == f.Unreadable {
			p.Severity = problem.Warning
		}
		all = append(all, p)
	}
	if f.busy.Path != "" && now.Sub(f.busy.Version) > busyGrace {
		all = append(all, busyProblem(f, now))
	}
	return all
}

// busyProblem returns the problem for a database that keeps changing during backups, so that no recent copy is known
// to be consistent.
func busyProblem(f *FolderStatus, now time.Time) problem.Problem {
	p := problem.Problem{
		Kind:       problem.Busy,
		Folder:     f.Name,
		Anonymized: "a database is constantly changing",
		After:      failingGrace,
		Text:       config.FolderName(f.busy.Path) + " is constantly changing. Its copy in the backup may be damaged.",
		Hint: advice.Do(`Stop its app for a moment each night. Set "before" and "after" for this folder`,
			action.EditSettings),
	}
	if !f.busy.Version.IsZero() {
		p.Text = fmt.Sprintf("%s is constantly changing. Its last consistent backup is from %s.",
			config.FolderName(f.busy.Path), human.When(f.busy.Version, now))
	}

	// If the database is in a subfolder, suggest a separate backup of it. Then the app stops only for this backup.
	if dir := path.Dir(f.busy.Path); len(dir) > len(f.Path) && runtime.GOOS == "linux" {
		separate := action.AddWithHooks.For(dir, "systemctl stop APP", "systemctl start APP")
		exclude := action.ExcludeIn.For(f.Path, ignore.Literal(f.Path, strings.TrimPrefix(dir[len(f.Path):], "/")))
		p.Hint = advice.Do("Stop its app for a moment each night", separate).Do("Then", exclude)
	}
	return p
}

// watchProblem returns at most one problem, covering all folders that cannot be fully watched for changes. They are
// reported together because they usually share a cause. Missing folders are skipped, since they are reported
// separately.
func watchProblem(folders []FolderStatus) problem.List {
	folders = slices.DeleteFunc(slices.Clone(folders), func(f FolderStatus) bool {
		incomplete := f.Watch.Mode == "limited" || f.Watch.Mode == "failed"
		return f.Missing || !incomplete
	})
	if len(folders) == 0 {
		return nil
	}

	names, w := folders[0].Name, folders[0].Watch
	if more := len(folders) - 1; more > 0 {
		names += " and " + human.Count(more, "other folder")
	}
	return problem.List{{
		Kind:       problem.Watch,
		Severity:   problem.Warning,
		Anonymized: "a folder is not watched completely",
		Text:       fmt.Sprintf("Changes in %s are found once an hour: %s.", names, w.Error),
		Hint:       w.Hint,
	}}
}
