package web

import (
	"net/http"
	"slices"
	"time"

	"coffer/app/dismiss"
	"coffer/backup/change"
	"coffer/daemon"
	"coffer/internal/advice"
	"coffer/internal/subpath"
	"coffer/machine"
)

// openWarnings are the ransomware alerts and mass deletions that a restore may have answered. coffer does not try to tell
// whether it has, so the user can dismiss them.
type openWarnings struct {
	Alerts    []change.Alert
	Deletions []change.Deletion
}

// warningsAbout returns the open warnings about the path p of this machine, or about the folders above or inside it.
func warningsAbout(m *machine.Machine, p backupPath) openWarnings {
	unrelated := func(name string) bool {
		other := backupPath{Path: name}.absolute()
		return p.Machine != "" || !(subpath.Contains(other, p.absolute()) || subpath.Contains(p.absolute(), other))
	}
	return openWarnings{
		Alerts:    slices.DeleteFunc(m.Alerts(), func(a change.Alert) bool { return unrelated(a.Source) }),
		Deletions: slices.DeleteFunc(m.Deletions(), func(d change.Deletion) bool { return unrelated(d.Path) }),
	}
}

// dismissLink returns the address of the form that dismisses a, but no later alert of its source.
func dismissLink(a change.Alert) string { return link("/dismiss", "raised", a.Time) }

// dismiss closes the ransomware alert of a source, because the user has encrypted the files on purpose or has them back.
func (w *Web) dismiss(r *http.Request) error {
	m := w.config.Machine()
	source := r.FormValue("source")
	alerts := m.Alerts()
	i := slices.IndexFunc(alerts, func(a change.Alert) bool { return a.Source == source })
	if i < 0 {
		return &pageError{http.StatusConflict, "This folder has no open alert.", nil}
	}
	if raised, err := time.Parse(time.RFC3339Nano, r.FormValue("raised")); err == nil && !raised.Equal(alerts[i].Time) {
		return &pageError{http.StatusConflict, "This folder has a newer alert, which was not dismissed.", advice.Say("The overview shows it.")}
	}

	if _, err := dismiss.Alert(m, source); err != nil {
		return err
	}
	w.config.Publish(daemon.Event{Kind: daemon.Alerted, Result: "The ransomware alert for " + displayPath(source) + " was dismissed"})
	return nil
}

// dismissDeletion ends the warning about the mass deletion that followed the snapshot in the form field "before".
func (w *Web) dismissDeletion(r *http.Request) error {
	m := w.config.Machine()
	for _, d := range m.Deletions() {
		if d.Before.ID != r.FormValue("before") {
			continue
		}
		if err := dismiss.Deletion(m, d); err != nil {
			return err
		}
		w.config.Publish(daemon.Event{Kind: daemon.Alerted, Result: "The alert about the deletion in " + displayPath(d.Path) + " was dismissed"})
	}
	return nil
}

// dismissReminder ends the reminder of the source in the form field "path", so that the backups from the attack can expire.
func (w *Web) dismissReminder(r *http.Request) error {
	source := r.FormValue("path")
	existed, err := dismiss.Reminder(w.config.Machine(), source)
	if err != nil {
		return err
	}
	if !existed {
		return &pageError{http.StatusConflict, "This folder has no reminder.", nil}
	}
	w.config.Publish(daemon.Event{Kind: daemon.Alerted, Result: "The reminder for " + displayPath(source) + " was dismissed"})
	return nil
}
