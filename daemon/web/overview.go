package web

import (
	"context"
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
	First    daemon.Problem // the problem in the headline
	Others   []daemon.Problem
	Tomorrow time.Duration // until tomorrow morning
	CanEject bool          // on other systems than Linux, people eject on their desktop
}

// overview shows the first view.
func (w *Web) overview(rw http.ResponseWriter, r *http.Request) error {
	st := w.c.Service.Status()
	b := overviewBody{Status: st, Others: st.Rest(), Tomorrow: untilMorning(calendar.Now()), CanEject: runtime.GOOS == "linux"}
	for _, f := range checkup.SameDisks(w.c.Machine()) { // not a problem of the service, because the user would be reminded of it
		b.Others = append(b.Others, daemon.Problem{Minor: true, Text: human.Sentence(f.Text), Hint: f.Fix})
	}
	if h := &b.Headline; h.State == "problem" { // the reason gets a line of its own
		b.First = st.Problems[0]
		h.Text, h.Detail, _ = strings.Cut(h.Text, ": ")
		h.Detail = human.Sentence(h.Detail)
	}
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
	for _, t := range o.Targets {
		for _, b := range t.Backups {
			if b.Folder == folder && b.Reason == "schedule" && (next.IsZero() || b.Next.Before(next)) {
				next = b.Next
			}
		}
	}
	return next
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
