package web

import (
	"cmp"
	"net/http"
	"slices"
	"time"

	"coffer/backup/change"
	"coffer/daemon"
	"coffer/internal/action"
	"coffer/internal/advice"
	"coffer/internal/problem"
)

// remedy is the advice for a problem, laid out as numbered steps. The button of the first step that has one is the
// page's primary button.
type remedy struct {
	Steps  []step
	Asides advice.Hint // alternatives and cautions, which are not numbered
}

// step is one numbered instruction.
type step struct {
	Title, Text string
	Button      *button
}

// remedyFor lays out the advice for p. The most common causes have steps of their own, because a hint that the service
// has read from its state file has lost its actions, and would show terminal commands.
func (w *Web) remedyFor(p problem.Problem, targets []daemon.TargetStatus) (r remedy) {
	retry := step{Title: "Try again", Text: "coffer also tries again by itself.", Button: &button{Text: "Try again", Post: "/backup"}}
	switch {
	case p.Kind == problem.Sheet:
		r.Steps = []step{
			{"Print the sheet", "You need it to get your files back on a new computer.", w.flowNamed("key print")},
			{Title: "Keep it somewhere safe", Text: "Put it away from this computer, with your important papers."},
		}
	case p.Cause == problem.CauseAccess:
		r.Steps = []step{
			{"Enter a new access key", "You can create one on the website of your storage provider.", w.flowNamed("target edit")},
			{Title: "Wait for the next backup", Text: "It starts by itself."},
		}
	case p.Cause == problem.CauseFull:
		r.Steps = []step{
			{"Make room", "See what takes the space, and choose what to give up. Nothing is deleted without asking.", w.flowNamed("room")},
			{Title: "Wait for the next backup", Text: "It starts by itself, and saves what did not fit."},
		}
		r.Asides = advice.Do("Do you have a larger disk?", action.MoveTarget)
	case p.Cause == problem.CauseMissing:
		r.Steps = []step{{"Get the folder back", "If it is on another disk, plug that disk in instead.",
			&button{Text: "Get it back", Link: filesLink(p.Folder)}}}
		r.Asides = advice.Do("Do you no longer need it?", action.RemoveFolder)
	case p.Kind == problem.Unreadable:
		r.Steps = []step{
			{"See which files they are", "Close the programs that use them, make them readable, or exclude them.",
				&button{Text: "See which", Link: "/activity"}},
			retry,
		}
	default:
		r = w.remedyFrom(p.Hint)
		retries := []problem.Kind{problem.Overdue, problem.Failing, problem.CommandFailed, problem.Busy, problem.NewerFormat}
		offered := slices.ContainsFunc(r.Steps, func(s step) bool { return s.Button != nil && s.Button.Post == "/backup" })
		unplugged := slices.ContainsFunc(targets, func(t daemon.TargetStatus) bool {
			return t.Name == p.Target && !t.Online && !t.LastSeen.IsZero()
		})
		if slices.Contains(retries, p.Kind) && !offered && !unplugged {
			r.Steps = append(r.Steps, retry)
		}
	}
	return r
}

// remedyFrom makes the first step of a hint the thing to do. The others become asides, because they may apply only under
// a condition, such as a dead disk, and so must never have the primary button.
func (w *Web) remedyFrom(hint advice.Hint) remedy {
	if len(hint) == 0 {
		return remedy{}
	}

	first := step{Text: hint[0].Text}
	if !hint[0].Action.IsZero() {
		first.Button = new(w.buttonFor(hint[0].Action))
		first.Text = cmp.Or(first.Text, first.Button.Text)
	}
	return remedy{Steps: []step{first}, Asides: hint[1:]}
}

// Suggested returns the index of the step with the primary button, or -1.
func (r remedy) Suggested() int {
	return slices.IndexFunc(r.Steps, func(s step) bool { return s.Button != nil })
}

// attack is the view of the open ransomware alerts.
type attack struct {
	Alerts    []change.Alert
	Files     int
	Before    time.Time             // of the oldest backup that the alerts go back to
	Disks     bool                  // some backups are on a removable disk
	Connected []daemon.TargetStatus // the disks that are still plugged in
	Cleaned   bool                  // the user has said so since the latest alert began
	Bars      []column              // the latest backups of the first alert's folder, oldest first
}

// column is a rectangle of a chart, in the units of its SVG element.
type column struct {
	X, Y, Height float64
	Marked       bool
}

func (w *Web) attackOf(alerts []change.Alert, st daemon.Status) *attack {
	if len(alerts) == 0 {
		return nil
	}

	a := &attack{Alerts: alerts, Before: alerts[0].Before.Time, Bars: changesChart(alerts[0], w.config.Activity())}
	cleaned := w.cleanedAt.Load()
	a.Cleaned = cleaned != nil && !slices.ContainsFunc(alerts, func(x change.Alert) bool { return x.Time.After(*cleaned) })
	for _, alert := range alerts {
		a.Files += alert.Files
		if alert.Before.Time.Before(a.Before) {
			a.Before = alert.Before.Time
		}
	}
	for _, t := range st.Targets {
		a.Disks = a.Disks || isDisk(t)
		if isDisk(t) && t.Online {
			a.Connected = append(a.Connected, t)
		}
	}
	return a
}

// confirmCleaned records that the user has had the machine cleaned, and leads to the preview for the alert in the form
// field "source". From then on, the overview no longer asks to eject the disk, which the user now has to plug in.
func (w *Web) confirmCleaned(rw http.ResponseWriter, r *http.Request) error {
	next := "/"
	for _, a := range w.config.Machine().Alerts() {
		if a.Source == r.FormValue("source") {
			w.cleanedAt.Store(new(time.Now()))
			next = rewindLink(a.Source, a.Before.ID)
		}
	}
	w.redirect(rw, r, next)
	return nil
}

// changesChart draws how many files each of the latest backups has saved, and marks those since the attack began. It
// returns nil if there are too few for a chart. events must be sorted with the newest first.
func changesChart(alert change.Alert, events []daemon.Event) (bars []column) {
	const fewest, most, right, pitch, floor, tallest = 6, 27, 290, 11, 132, 104

	var counts []float64
	for _, e := range events {
		if e.Kind != daemon.Saved || e.Folder != alert.Source || e.Report == nil || len(bars) == most {
			continue
		}
		counts = append(counts, float64(e.Report.New+e.Report.Changed))
		bars = append(bars, column{X: float64(right - pitch*len(bars)), Marked: !e.Time.Before(alert.Time)})
	}
	if len(bars) < fewest {
		return nil
	}

	for i, n := range counts {
		bars[i].Height = max(4, tallest*n/max(1, slices.Max(counts)))
		bars[i].Y = floor - bars[i].Height
	}
	return bars
}
