package daemon

import (
	"cmp"
	"fmt"
	"strings"
	"time"

	"coffer/internal/human"
)

// Headline is one sentence about all backups. The command, the page and systemd show the same words.
type Headline struct {
	State  string  `json:"state"`            // "ok", "busy", "waiting", "paused", "problem" or "empty"
	Text   string  `json:"text"`             // such as "Everything is backed up"
	Detail string  `json:"detail,omitempty"` // such as "2 minutes ago"
	Hint   string  `json:"hint,omitempty"`   // what to do
	Target string  `json:"target,omitempty"` // the target that the text is about
	Cause  string  `json:"cause,omitempty"`  // of a problem: "access", "full" or "read-only"
	Done   float64 `json:"done,omitempty"`   // share of a running backup that is done, from 0 to 1
}

// String returns the sentence.
func (h Headline) String() string {
	if h.Detail != "" {
		return h.Text + ", " + h.Detail + "."
	}
	return h.Text + "."
}

// Sign returns the mark in front of the headline: ✓ done, ↻ busy, ○ waiting, ‖ paused,
// ! needs attention.
func (h Headline) Sign() string {
	return map[string]string{"ok": "✓", "busy": "↻", "waiting": "○", "paused": "‖", "problem": "!", "empty": "○"}[h.State]
}

// shortTurn is how long a backup runs before the headline mentions it, unless a person asked for the backup.
const shortTurn = 5 * time.Second

func headline(st *Status, now time.Time) Headline {
	switch {
	case len(st.Folders) == 0 || len(st.Targets) == 0:
		return Headline{State: "empty", Text: "Nothing is backed up yet", Hint: "Choose a folder: coffer add PATH"}
	}
	for _, p := range st.Problems {
		if !p.Minor {
			return Headline{State: "problem", Text: strings.TrimSuffix(p.Text, "."), Hint: p.Hint, Target: p.Target, Cause: p.Cause}
		}
	}
	if st.Paused {
		h := Headline{State: "paused", Text: "Paused", Hint: "Resume: coffer pause off"}
		if !st.PausedUntil.IsZero() {
			h.Text = "Paused until " + human.Until(st.PausedUntil, now)
		}
		return h
	}
	if h, busy := busyHeadline(st, now); busy {
		return h
	}
	return restingHeadline(st, now)
}

// busyHeadline describes the running backup with the most time left.
func busyHeadline(st *Status, now time.Time) (h Headline, busy bool) {
	longest := time.Duration(-1)
	for _, t := range st.Targets {
		for _, b := range t.Backups {
			if b.State != "running" || !b.byHand && now.Sub(b.began) < shortTurn {
				continue
			}
			one, left := progressHeadline(b, now)
			if left > longest {
				longest, h = left, one
				h.State, h.Target = "busy", t.Name
			}
		}
	}
	return h, longest >= 0
}

// progressHeadline returns, for example, "Backing up: 12 of 84 GB, 24 minutes left".
func progressHeadline(b BackupStatus, now time.Time) (h Headline, left time.Duration) {
	p := b.Progress
	if p == nil || p.AllBytes == 0 {
		return Headline{Text: "Backing up " + b.Folder}, 0
	}
	h = Headline{Text: "Backing up: " + human.Of(p.Bytes, p.AllBytes)}
	if !p.Counted || p.Bytes <= 0 || now.Sub(b.began) < 2*shortTurn {
		return h, 0
	}
	h.Done = float64(p.Bytes) / float64(p.AllBytes)
	left = time.Duration(float64(now.Sub(b.began)) * (1 - h.Done) / h.Done)
	h.Detail = human.Roughly(left) + " left"
	return h, left
}

// restingHeadline describes a service that is not backing up.
func restingHeadline(st *Status, now time.Time) Headline {
	var oldest time.Time // among the newest backups of each folder
	unreadable := 0
	for _, f := range st.Folders {
		at, ok := savedAt(st, f.Name, now)
		if !ok {
			return waitingHeadline(st, f.Name, now)
		}
		if oldest.IsZero() || at.Before(oldest) {
			oldest = at
		}
		unreadable += f.Unreadable
	}
	h := Headline{State: "ok", Text: "Everything is backed up", Detail: human.Ago(oldest, now)}
	if unreadable > 0 {
		h.Detail += ", except " + human.Count(unreadable, "file") + " that cannot be read"
	}
	return h
}

// savedAt returns the time of the folder's newest backup at a target where the folder is up to date. ok is false if
// there is no such target.
func savedAt(st *Status, folder string, now time.Time) (at time.Time, ok bool) {
	for _, t := range st.Targets {
		if !t.Here && t.Seen.IsZero() {
			continue // the folder of the target is missing, perhaps with its backups
		}
		for _, b := range t.Backups {
			if b.Folder == folder && b.upToDate(t.Here, now) && b.Saved.After(at) {
				at, ok = b.Saved, true
			}
		}
	}
	return at, ok
}

// upToDate returns whether the folder is saved, except for changes of the last minutes.
func (b *BackupStatus) upToDate(here bool, now time.Time) bool {
	switch {
	case b.Saved.IsZero() || b.Failures > 0:
		return false
	case !here:
		return b.Waiting == 0 && b.Changed.IsZero()
	}
	return b.Changed.IsZero() || now.Sub(b.Changed) < b.patience || b.Reason == "schedule"
}

// waitingHeadline says what the folder waits for.
func waitingHeadline(st *Status, folder string, now time.Time) Headline {
	var next time.Time
	failed := ""
	var away *TargetStatus
	for i, t := range st.Targets {
		for _, b := range t.Backups {
			switch {
			case b.Folder != folder:
			case !t.Here && (away == nil || t.Seen.After(away.Seen)):
				away = &st.Targets[i]
			case !b.Next.IsZero() && (next.IsZero() || b.Next.Before(next)):
				next = b.Next
				if failed = ""; b.Error != "" {
					failed = "The last one failed: " + b.Error
				}
			}
		}
	}
	switch {
	case !next.IsZero() && next.Sub(now) < time.Minute:
		return Headline{State: "waiting", Text: "A backup starts in a moment", Hint: failed}
	case !next.IsZero():
		return Headline{State: "waiting", Text: "The next backup is at " + human.Until(next, now), Hint: cmp.Or(failed, "Start it now: coffer backup")}
	case away != nil && away.Seen.IsZero():
		return Headline{State: "waiting", Text: fmt.Sprintf("The folder of %q is missing", away.Name), Hint: away.hint(), Target: away.Name}
	case away != nil:
		h := Headline{State: "waiting", Target: away.Name, Hint: away.hint()}
		h.Text = fmt.Sprintf("%s waiting for %q", filesWaiting(away), away.Name)
		if away.Mount != "" {
			h.Detail = "which is not mounted"
		} else {
			h.Detail = "not plugged in since " + human.When(away.Seen, now)
		}
		return h
	case st.Hold != "":
		return Headline{State: "waiting", Text: "Backups wait: " + st.Hold, Hint: "Start one now: coffer backup"}
	}
	return Headline{State: "waiting", Text: "A backup starts in a moment"}
}

// filesWaiting returns, for example, "14 files are".
func filesWaiting(t *TargetStatus) string {
	sum := 0
	for _, b := range t.Backups {
		if b.Waiting < 0 {
			return "Changes are"
		}
		sum += b.Waiting
	}
	switch sum {
	case 0:
		return "Changes are"
	case 1:
		return "1 file is"
	}
	return fmt.Sprintf("%d files are", sum)
}
