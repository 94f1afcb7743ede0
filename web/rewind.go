package web

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"time"

	"coffer/backup/change"
	"coffer/backup/choose"
	"coffer/backup/report"
	"coffer/backup/snapshot"
	"coffer/daemon"
	"coffer/internal/advice"
	"coffer/internal/config"
	"coffer/machine"
	"coffer/machine/history"
)

// rewindView shows the timeline of a folder, and what going back to one of its backups would change.
type rewindView struct {
	Folder    backupPath // to restore: Source, or a folder inside it
	Source    string     // the configured folder whose changes the chart shows
	Sources   []string
	Days      []chartDay
	Incidents []history.Incident
	Unknown   bool       // some backups could not be compared
	Undoable  *rewindRun // the last rewind, if it can be undone

	// The other fields are set if a backup is chosen.
	Backup   *snapshot.Snapshot
	Backups  []backupRow
	Incident *history.Incident // the incident that follows Backup
	Preview  *history.Preview
	Problem  *pageError // why there is no preview
}

// rewindLink returns the URL that previews rolling folder back to the snapshot with the given ID. The link uses an ID
// because a time would silently select an earlier snapshot once the intended one has expired.
func rewindLink(folder, id string) string { return link("/rewind", "path", folder, "backup", id) }

var errExpired = &pageError{http.StatusGone, "This backup no longer exists.", advice.Say("Choose another time.")}

// rewindable returns the configured sources that are folders on a disk.
func rewindable(m *machine.Machine) []config.Folder {
	return slices.DeleteFunc(slices.Clone(m.Settings.Folders), func(f config.Folder) bool {
		return f.Bucket != "" || len(f.Command) > 0
	})
}

// rewindFolder returns the folder that the request asks to roll back. The second result names the closest configured
// backup folder that contains it.
//
// Without a "path" form field, it picks a folder with a ransomware alert, or else the first configured folder.
func (w *Web) rewindFolder(r *http.Request) (folder backupPath, source string, err error) {
	m := w.config.Machine()
	sources := rewindable(m)
	if folder, err = parseBackupPath(r.Form); err != nil {
		return folder, "", err
	}
	if alerts := m.Alerts(); folder.Path == "" && len(alerts) > 0 {
		folder = folder.To(alerts[0].Source)
	} else if folder.Path == "" && len(sources) > 0 {
		folder = folder.To(sources[0].Name)
	}

	var innermost config.Folder
	for _, f := range sources {
		if _, inside := config.Within(f.Path, folder.absolute()); inside && len(f.Path) > len(innermost.Path) {
			innermost = f
		}
	}
	if innermost.Name == "" || folder.Machine != "" {
		return folder, "", &pageError{http.StatusNotFound, "Only a folder that this computer backs up can be rewound.",
			nil}
	}
	return folder, innermost.Name, nil
}

// rewind shows the timeline of a folder's backups, and previews rolling the folder back to the snapshot in the
// "backup" form field. During a ransomware alert, that field defaults to the last snapshot before the attack. The
// request has no time limit, because the preview examines every file in the folder.
func (w *Web) rewind(r *http.Request) (page, error) {
	ctx := r.Context()
	m := w.config.Machine()
	var v rewindView
	p := page{Name: "rewind", Title: "Rewind", Body: &v}
	for _, f := range rewindable(m) {
		v.Sources = append(v.Sources, f.Name)
	}
	if len(v.Sources) == 0 {
		return p, nil
	}

	var err error
	if v.Folder, v.Source, err = w.rewindFolder(r); err != nil {
		return p, err
	}
	h, err := w.config.History(ctx, "")
	if errors.Is(err, history.ErrNoBackups) {
		return p, nil
	}
	if err != nil {
		return p, err
	}
	points, err := w.timelines.Timeline(ctx, h, v.Source)
	if err != nil || len(points) == 0 {
		return p, err
	}

	v.Incidents = h.Incidents(v.Source, points)
	v.Unknown = slices.ContainsFunc(points, func(p history.Point) bool { return p.Err != nil })
	if run := w.rewinder.last(); run.undoable(m) {
		v.Undoable = run
	}

	id := r.FormValue("backup")
	for _, alert := range m.Alerts() {
		if id == "" && alert.Source == v.Source {
			id = alert.Before.ID
		}
	}
	if id != "" {
		if err := v.choose(ctx, h, points, id); err != nil {
			v.Problem = explain(err)
			p.Live = v.Problem.status == http.StatusServiceUnavailable
		}
	}

	var chosen time.Time
	if v.Backup != nil {
		chosen = v.Backup.Time
	}
	v.Days = chart(points, v.Incidents, v.Folder.Path, chosen)
	return p, nil
}

// choose selects snapshot id and previews a rewind to it.
func (v *rewindView) choose(ctx context.Context, h *history.History, points []history.Point, id string) error {
	b, err := h.ByID(id)
	if err != nil || b.Source != v.Source {
		return errExpired
	}
	v.Backup = b.Snapshot

	// The timeline lists only the first of several backups with the same files.
	chosen := 0
	for i, p := range points {
		if !p.Snapshot.Order().After(b.Order()) {
			chosen = i
		}
	}
	v.Backups = backupRows(points, v.Incidents, v.Folder.Path, chosen)
	if i := slices.IndexFunc(v.Incidents, func(i history.Incident) bool { return i.Before.ID == id }); i >= 0 {
		v.Incident = &v.Incidents[i]
	}

	named, err := openAt(ctx, h.Machine, b)
	if err != nil {
		return err
	}
	preview, err := named.Preview(ctx, history.RestoreOptions{Path: v.Folder.absolute(), Exact: true})
	if errors.Is(err, history.ErrNotBackedUp) {
		return &pageError{http.StatusNotFound, "This folder did not exist at that time.",
			advice.Say("Choose another time.")}
	}
	if err != nil {
		return err
	}
	v.Preview = &preview
	return nil
}

// openAt opens the backup history for restoring from the specific backup b, like "restore --at ID".
func openAt(ctx context.Context, m *machine.Machine, b choose.Backup) (*history.History, error) {
	if b.Offline != "" {
		text := fmt.Sprintf("This backup is on %q, which is not connected.", b.Offline)
		return nil, &pageError{http.StatusServiceUnavailable, text,
			advice.Say("Connect it, or choose another time.").Say(report.StayUnplugged)}
	}

	h, err := history.Open(ctx, m, history.From{Until: b.ID})
	if errors.Is(err, snapshot.ErrNoSnapshot) {
		return nil, errExpired
	}
	return h, err
}

// Suggests reports whether the chosen backup is the last one before an incident of the given kind.
func (v *rewindView) Suggests(kind report.GapKind) bool {
	return v.Incident != nil && v.Incident.Kind == kind
}

// WayThrough returns the mode of a rewind that gets past the preview's lack of space, or "" if there is none or space
// is not short.
func (v *rewindView) WayThrough() string {
	all := func(helps func(history.Shortage) bool) bool {
		return !slices.ContainsFunc(v.Preview.Shortages, func(s history.Shortage) bool { return !helps(s) })
	}
	switch {
	case len(v.Preview.Shortages) == 0:
		return ""
	case all(history.Shortage.MakeRoomHelps):
		return "room"
	case all(history.Shortage.DiscardHelps):
		return "discard"
	}
	return ""
}

// fileList is a summary line in the rewind preview, which expands to list the first files.
type fileList struct {
	Count int
	Text  string // follows the number of files
	Paths []string
	More  int
}

// List merges sets of files into one summary line with their total count and the first 100 paths. The first two
// arguments are the singular and plural forms of the text that follows the count.
func (*rewindView) List(one, many string, sets ...history.FileSet) fileList {
	const shown = 100
	list := fileList{Text: many}
	for _, set := range sets {
		list.Count += set.Count
		for _, path := range set.Paths[:min(len(set.Paths), shown-len(list.Paths))] {
			list.Paths = append(list.Paths, config.FolderName(path))
		}
	}

	list.More = list.Count - len(list.Paths)
	if list.Count == 1 {
		list.Text = one
	}
	return list
}

// dismiss closes the ransomware alert of a source, because the user has encrypted the files on purpose.
func (w *Web) dismiss(r *http.Request) error {
	m := w.config.Machine()
	source := r.FormValue("source")
	if !slices.ContainsFunc(m.Alerts(), func(a change.Alert) bool { return a.Source == source }) {
		return &pageError{http.StatusConflict, "This folder has no open alert.", nil}
	}

	if _, err := m.Journal().Dismiss(source); err != nil {
		return fmt.Errorf("dismissing the alert: %w", err)
	}
	w.config.Note(daemon.Event{Kind: daemon.Alerted, Result: "The ransomware alert for " + home(source) + " was dismissed"})
	return nil
}
