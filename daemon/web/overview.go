package web

import (
	"context"
	"fmt"
	"net/http"
	"runtime"
	"strings"
	"time"

	"coffer/daemon"
	"coffer/internal/calendar"
	"coffer/internal/human"
	"coffer/machine/checkup"
)

type overviewBody struct {
	daemon.Status
	Rest     []daemon.Problem // problems, except the one in the headline
	Targets  []targetRow
	Tomorrow string // time until tomorrow morning
}

type targetRow struct {
	Name, Icon, Kind, Room, State string
	Tone                          string // "", "ok" or "bad"
	Fill                          int    // percent of the disk that is used; -1: unknown
	Eject                         bool
}

// pageHeadline shortens the title of a problem. On the page, the reason has a line of its own, and a button says what
// to do.
func pageHeadline(h daemon.Headline) daemon.Headline {
	what, why, long := strings.Cut(h.Text, ": ")
	switch {
	case h.State != "problem" || !long:
	case h.Cause == "access":
		h.Text, h.Detail = fmt.Sprintf("%q refuses the access key", h.Target), what+"."
	default:
		h.Text, h.Detail = what, human.Sentence(why)
	}
	return h
}

// overview shows the first view.
func (w *Web) overview(rw http.ResponseWriter, r *http.Request) error {
	now := time.Now()
	st := w.c.Service.Status()
	b := overviewBody{Status: st, Tomorrow: untilMorning(calendar.Now()).String()}
	for _, p := range st.Problems {
		if p.Minor || st.Headline.State != "problem" || len(b.Rest) > 0 || p.Target != st.Headline.Target {
			b.Rest = append(b.Rest, p)
		}
	}
	for _, f := range checkup.SameDisks(w.c.Machine()) { // not a problem of the service, because the user would be reminded of it
		b.Rest = append(b.Rest, daemon.Problem{Minor: true, Text: human.Sentence(f.Text), Hint: f.Fix})
	}
	for _, t := range st.Targets {
		b.Targets = append(b.Targets, describeTarget(t, now))
	}
	b.Headline = pageHeadline(st.Headline)
	w.render(rw, http.StatusOK, "overview", page{Title: "Overview", View: "/", Live: true, Done: doneText(r), Body: b})
	return nil
}

// untilMorning returns the time until six o'clock tomorrow.
func untilMorning(now time.Time) time.Duration {
	return calendar.At(calendar.Day(now).AddDate(0, 0, 1), 6*time.Hour, now.Location()).Sub(now).Round(time.Minute)
}

// Scheduled returns when the schedule starts the next backup of a folder. It returns the zero time if there is no
// schedule.
func (o overviewBody) Scheduled(folder string) (next time.Time) {
	for _, t := range o.Status.Targets {
		for _, b := range t.Backups {
			if b.Folder == folder && b.Reason == "schedule" && (next.IsZero() || b.Next.Before(next)) {
				next = b.Next
			}
		}
	}
	return next
}

func describeTarget(t daemon.TargetStatus, now time.Time) targetRow {
	row := targetRow{Name: t.Name, Kind: t.Kind, Icon: "cloud", Fill: -1}
	if t.NewKey != "" {
		row.Kind += "; new key: " + t.NewKey
	}
	if t.Size > 0 {
		row.Icon, row.Room = "disk", human.Of(t.Free, t.Size)+" free"
		row.Fill = int(100 * (t.Size - t.Free) / t.Size)
	} else if t.Used > 0 {
		row.Room = human.Size(t.Used) + " used"
	}
	failed := false
	for _, b := range t.Backups {
		failed = failed || b.Failures > 0
	}
	switch disk := !t.Seen.IsZero(); {
	case t.Mount != "":
		row.State = "Not mounted"
	case !t.Here && !disk:
		row.State = "Folder is missing"
	case !t.Here:
		row.State = "Not here since " + human.When(t.Seen, now)
	case t.Busy && disk:
		row.State = "Keep it plugged in"
	case t.Busy:
		row.State = "Backing up"
	case failed:
		row.State, row.Tone = "Needs attention", "bad"
	case t.SafeToRemove:
		row.State, row.Tone, row.Eject = "Safe to remove", "ok", runtime.GOOS == "linux" // elsewhere, people eject on their desktop
	case t.Saved.IsZero():
		row.State = "No backup yet"
	default:
		row.State = human.Ago(t.Saved, now)
	}
	return row
}

// messages are the texts above a view after a redirect. The address contains the key of the text.
var messages = map[string]string{
	"comments": "Your settings are saved. The version with your comments is now in a file next to them that ends with .comments.",
	"saved":    "Your settings are saved.", "folder": "The folder is backed up from now on.", "stopped": "The folder is no longer backed up. Its backups stay.",
	"target": "The first backup to the new target starts now.", "removed": "The target is no longer used. Its backups stay.",
	"ejected": "You can unplug the disk.", "told": "A test message was sent.", "undone": "The restore is undone.",
}

func doneText(r *http.Request) string { return messages[r.FormValue("done")] }

func (w *Web) done(rw http.ResponseWriter, r *http.Request, view, key string) error {
	to, _ := link(view, "done", key)
	http.Redirect(rw, r, to, http.StatusSeeOther)
	return nil
}

// startTime is how long the page waits for a backup to begin.
const startTime = time.Second

// backUp starts a backup. The backup continues after the request has ended.
func (w *Web) backUp(rw http.ResponseWriter, r *http.Request) error {
	ctx, cancel := context.WithTimeout(r.Context(), startTime)
	defer cancel()
	if _, err := w.c.Service.Backup(ctx, daemon.BackupRequest{}, func(daemon.Event) { cancel() }); err != nil && ctx.Err() == nil {
		return err
	}
	return w.done(rw, r, "/", "")
}

func (w *Web) pause(rw http.ResponseWriter, r *http.Request) error {
	length, err := time.ParseDuration(r.PostFormValue("for"))
	if err != nil || length < 0 {
		return &problem{http.StatusBadRequest, "The page sent no time.", ""}
	}
	w.c.Service.Pause(length)
	return w.done(rw, r, "/", "")
}

func (w *Web) resume(rw http.ResponseWriter, r *http.Request) error {
	w.c.Service.Resume()
	return w.done(rw, r, "/", "")
}

func (w *Web) eject(rw http.ResponseWriter, r *http.Request) error {
	if err := w.c.Service.Eject(r.Context(), r.PostFormValue("target")); err != nil {
		return &problem{http.StatusConflict, "The disk is still in use.", "Close the programs that use it, or eject it on your desktop."}
	}
	return w.done(rw, r, "/", "ejected")
}
