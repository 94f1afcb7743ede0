package daemon

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"coffer/internal/action"
	"coffer/internal/advice"
	"coffer/internal/human"
	"coffer/internal/problem"
	"coffer/upstream/open"
)

// Headline is a one-sentence summary of all backups, shared by the CLI, the web UI and systemd.
type Headline struct {
	State  string      `json:"state"`            // "ok", "busy", "waiting", "paused", "problem" or "empty"
	Text   string      `json:"text"`             // such as "Everything is backed up"
	Detail string      `json:"detail,omitempty"` // such as "2 minutes ago"
	Hint   advice.Hint `json:"hint,omitempty"`   // what to do
	Done   float64     `json:"done,omitempty"`   // share of a running backup that is done, from 0 to 1
}

// String returns the sentence, on one line.
func (h Headline) String() string {
	return human.Line(strings.TrimSuffix(h.Text+", "+h.Detail, ", ") + ".")
}

// Symbol returns the mark in front of the headline: ✓ done, ↻ busy, ○ waiting, ‖ paused,
// ! needs attention.
func (h Headline) Symbol() string {
	signs := map[string]string{"ok": "✓", "busy": "↻", "waiting": "○", "paused": "‖", "problem": "!", "empty": "○"}
	return signs[h.State]
}

// Level says how safe the files are. Its number is the value of the metric coffer_verdict.
type Level int

// The levels of a [Headline].
const (
	Good    Level = iota // nothing is missing
	Pending              // changes are due, or a target has failed for less than an hour
	Bad                  // the user must act
)

// Level returns the level corresponding to the headline's state.
func (h Headline) Level() Level {
	switch h.State {
	case "ok":
		return Good
	case "problem":
		return Bad
	}
	return Pending
}

// headlineDelay is how long an automatic backup must run before the headline mentions it.
const headlineDelay = 5 * time.Second

// Verdict summarizes the state of a machine's backups as a pure function of st. The CLI's output and exit status, the
// web UI, the metrics and the monitor pings are all derived from it.
func Verdict(st *Status) Headline {
	for _, p := range st.Problems {
		if p.Severity == problem.Error {
			return Headline{State: "problem", Text: strings.TrimSuffix(p.Text, "."), Hint: p.Hint}
		}
	}
	if len(st.Folders) == 0 || len(st.Targets) == 0 {
		return Headline{State: "empty", Text: "Nothing is backed up yet",
			Hint: advice.Do("Choose a folder", action.AddFolder)}
	}
	if st.Paused {
		h := Headline{State: "paused", Text: "Paused", Hint: advice.Do("Resume", action.Resume)}
		if !st.PausedUntil.IsZero() {
			h.Text = "Paused until " + human.Until(st.PausedUntil, st.now)
		}
		if hasUnsavedChanges(st) {
			h.Detail = unsavedText
		}
		return h
	}
	if h, busy := busyHeadline(st, st.now); busy {
		return h
	}
	return idleHeadline(st, st.now)
}

// unsavedText is for changes that no backup is about to save.
const unsavedText = "your latest changes are not backed up"

// hasUnsavedChanges reports whether a folder has changes that no target has received.
func hasUnsavedChanges(st *Status) bool {
	hasAll := func(b *BackupStatus, _ bool, _ time.Time) bool { return b.Changed.IsZero() }
	return slices.ContainsFunc(st.Folders, func(f FolderStatus) bool {
		_, saved := savedAt(st, f.Name, st.now, hasAll)
		return !saved && !f.Missing
	})
}

// forFolder returns the status without the backups and problems of other folders.
func (st Status) forFolder(f FolderStatus) *Status {
	st.Folders = []FolderStatus{f}
	st.Problems = slices.DeleteFunc(slices.Clone(st.Problems), func(p problem.Problem) bool {
		return p.Folder != "" && p.Folder != f.Name
	})

	st.Targets = slices.Clone(st.Targets)
	for i, t := range st.Targets {
		st.Targets[i].Backups = slices.DeleteFunc(slices.Clone(t.Backups), func(b BackupStatus) bool {
			return b.Folder != f.Name
		})
	}
	return &st
}

// busyHeadline returns a status line for the running backup that will finish last, or false if there is none. It
// ignores routine automatic backups that have only just started.
func busyHeadline(st *Status, now time.Time) (h Headline, busy bool) {
	longest := time.Duration(-1)
	for _, t := range st.Targets {
		for _, b := range t.Backups {
			awaited := b.manual || b.Saved.IsZero()
			tooShort := !awaited && now.Sub(b.startedAt) < headlineDelay
			if b.State != "running" || tooShort {
				continue
			}
			if one, left := progressHeadline(b, now); left > longest {
				longest, h = left, one
			}
		}
	}
	return h, longest >= 0
}

// progressHeadline describes a running backup, as in "Backing up: 12 of 84 GB, 24 minutes left". It also returns the
// estimated time remaining, or 0 if there is no estimate.
func progressHeadline(b BackupStatus, now time.Time) (h Headline, left time.Duration) {
	p := b.Progress
	if p == nil || p.AllBytes == 0 {
		return Headline{State: "busy", Text: "Backing up " + human.Folder(b.Folder)}, 0
	}
	h = Headline{State: "busy", Text: "Backing up: " + human.SizeFraction(p.Bytes, p.AllBytes)}

	if !p.Counted || p.Bytes <= 0 {
		return h, 0
	}
	h.Done = float64(p.Bytes) / float64(p.AllBytes)

	// An estimate needs some seconds of progress.
	if now.Sub(b.startedAt) < 2*headlineDelay {
		return h, 0
	}
	left = time.Duration(float64(now.Sub(b.startedAt)) * (1 - h.Done) / h.Done)
	if p.Speed > 0 {
		left = time.Duration(float64(p.AllBytes-p.Bytes) / float64(p.Speed) * float64(time.Second))
	}
	h.Detail = human.Roughly(left) + " left"
	return h, left
}

// idleHeadline returns the headline for an idle service. It reports success if every folder is up to date on at
// least one target, no target is failing, and no file was skipped because another program had it locked.
func idleHeadline(st *Status, now time.Time) Headline {
	var oldest time.Time // among the newest backups of each folder
	var unplugged []string
	inUse := 0
	for _, f := range st.Folders {
		if f.Unplugged {
			unplugged = append(unplugged, f.Name)
			continue
		}
		at, ok := savedAt(st, f.Name, now, (*BackupStatus).surelyUpToDate)
		if !ok {
			return waitingHeadline(st, f.Name, now)
		}
		if oldest.IsZero() || at.Before(oldest) {
			oldest = at
		}
		inUse += f.inUse
	}
	if h, failing := failingHeadline(st); failing {
		return h
	}

	if inUse > 0 {
		text := fmt.Sprintf("Waiting for %s in use by other programs", human.Count(inUse, "file"))
		return Headline{State: "waiting", Text: text,
			Hint: advice.Say("coffer saves such files after you close their programs.")}
	}

	// An archive disk is away for weeks, during which a monitor must keep hearing about the other folders.
	h := Headline{State: "ok", Text: "Everything is backed up", Detail: human.Ago(oldest, now)}
	if len(unplugged) > 0 {
		away := fmt.Sprintf("disk of %s is not plugged in", human.And(unplugged))
		if len(unplugged) == len(st.Folders) {
			return Headline{State: "waiting", Text: "The " + away, Hint: plugInSourceHint}
		}
		h.Text = "Everything that is plugged in is backed up"
		h.Detail += "; the " + away
	}
	if i := slices.IndexFunc(st.Targets, func(t TargetStatus) bool { return !t.hasAnyBackup() }); i >= 0 {
		// After a recovery, it has the backups of the old machine, so do not call it empty.
		t := &st.Targets[i]
		h.Detail += fmt.Sprintf("; %q is waiting for its first backup from this computer", t.Name)
		if !t.Online {
			h.Hint = t.overdueHint()
		}
	}
	return h
}

var unreachableHint = advice.Say("Check the network, and that its server is running. coffer keeps trying.")

// failureHint says why the last backup failed, and what to do about it.
func (b *BackupStatus) failureHint() advice.Hint {
	return advice.Say(human.Sentence("the last backup failed: " + b.Error)).Then(b.Hint)
}

// failingHeadline describes the first failing target. An unplugged disk does not count as failing.
func failingHeadline(st *Status) (h Headline, failing bool) {
	for _, t := range st.Targets {
		if t.missing() {
			return Headline{
				State: "waiting",
				Text:  fmt.Sprintf("The folder of %q is missing", t.Name),
				Hint:  t.hint(),
			}, true
		}
		if t.Unresponsive {
			return Headline{
				State: "waiting",
				Text:  fmt.Sprintf("%q is offline", t.Name),
				Hint:  advice.Say(open.UnresponsiveHint),
			}, true
		}
		if t.unreachable {
			return Headline{State: "waiting", Text: fmt.Sprintf("%q is offline", t.Name), Hint: unreachableHint}, true
		}
		for _, b := range t.Backups {
			if t.Online && b.Failures > 0 {
				text := fmt.Sprintf("%s is waiting for %q", human.Folder(b.Folder), t.Name)
				return Headline{State: "waiting", Text: text, Hint: b.failureHint()}, true
			}
		}
	}
	return h, false
}

// savedAt returns when the folder was last backed up to any target. Only backups accepted by the upToDate callback
// count. ok is false if there is none.
func savedAt(
	st *Status, folder string, now time.Time, upToDate func(b *BackupStatus, online bool, now time.Time) bool,
) (at time.Time, ok bool) {
	for _, t := range st.Targets {
		if t.missing() {
			continue // its backups may be gone, too
		}
		for _, b := range t.Backups {
			if b.Folder == folder && upToDate(&b, t.Online, now) && b.Saved.After(at) {
				at, ok = b.Saved, true
			}
		}
	}
	return at, ok
}

// upToDate reports whether the folder's backup is current. The first argument says whether the target is online. If it
// is not, any unsaved change makes the backup stale. If it is, normal delays are tolerated: very recent changes,
// constantly changing files and waiting for a schedule.
func (b *BackupStatus) upToDate(online bool, now time.Time) bool {
	switch {
	case b.Saved.IsZero() || b.Failures > 0:
		return false
	case !online:
		return b.Waiting == 0 && b.Changed.IsZero()
	}
	return b.Changed.IsZero() || now.Before(b.overdue) || b.Reason == ReasonSchedule
}

// surelyUpToDate is like upToDate, but returns false while a scan for changes is postponed, for example on battery
// power or while the source is busy. Files may then have changed unnoticed. That is a reason not to claim success, but not a
// reason to report a problem. The same goes for changes during a pause.
func (b *BackupStatus) surelyUpToDate(online bool, now time.Time) bool {
	scanHeld := (b.Reason == ReasonHeld || b.Reason == ReasonRetry) && b.Waiting < 0
	changesHeld := b.Reason == ReasonPaused && !b.Changed.IsZero()
	return !scanHeld && !changesHeld && b.upToDate(online, now)
}

// waitingHeadline returns a status line that says why the folder has not been backed up yet, for example because its
// disk is unplugged or the battery is low.
func waitingHeadline(st *Status, folder string, now time.Time) Headline {
	var next BackupStatus     // the first planned backup
	var offline *TargetStatus // the unplugged disk that was online last
	for _, t := range st.Targets {
		for _, b := range t.Backups {
			switch {
			case b.Folder != folder:
			case !t.Online && (offline == nil || t.LastSeen.After(offline.LastSeen)):
				offline = &t
			case !b.Next.IsZero() && (next.Next.IsZero() || b.Next.Before(next.Next)):
				next = b
			}
		}
	}

	h := Headline{State: "waiting", Text: "A backup is about to start"}
	planned := !next.Next.IsZero()
	switch {
	case next.Failures > 0:
		h.Text = strings.TrimSuffix(human.Sentence(unsavedText), ".")
		h.Detail = "the next attempt is at " + human.Until(next.Next, now)
		h.Hint = next.failureHint()
	case planned && next.Next.Sub(now) < time.Minute:
	case planned:
		h.Text = "The next backup is at " + human.Until(next.Next, now)
		h.Hint = advice.Do("Start it now", action.BackUp)
	case offline != nil && offline.missing():
		h.Text = fmt.Sprintf("The folder of %q is missing", offline.Name)
		h.Hint = offline.hint()
	case offline != nil:
		h.Text = fmt.Sprintf("%s waiting for %q", filesWaiting(offline), offline.Name)
		h.Hint = offline.hint()
		h.Detail = "which is not mounted"
		if offline.MountCommand == "" {
			h.Detail = offline.AvailabilityText() + " since " + human.When(offline.LastSeen, now)
		}
	case st.HoldReason != "":
		h.Text = "Backups on hold: " + st.HoldReason
		h.Hint = advice.Do("Start one now", action.BackUp)
	}
	return h
}

// filesWaiting returns the subject of a sentence about the changes that wait for a target, such as "14 files are". If
// their number is unknown or 0, it returns "Changes are".
func filesWaiting(t *TargetStatus) string {
	sum, unknown := 0, false
	for _, b := range t.Backups {
		sum = sum + b.Waiting
		unknown = unknown || b.Waiting < 0
	}
	switch {
	case sum == 0 || unknown:
		return "Changes are"
	case sum == 1:
		return "1 file is"
	}
	return human.Count(sum, "file") + " are"
}
