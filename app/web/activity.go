package web

import (
	"cmp"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"time"

	"coffer/backup/report"
	"coffer/daemon"
	"coffer/internal/advice"
	"coffer/internal/calendar"
	"coffer/internal/human"
	"coffer/internal/notify"
	"coffer/machine/catalog"
)

const (
	maxActivityLines = 300
	maxChangedPaths  = 500              // of each kind of change
	sameLineWithin   = 10 * time.Minute // backups of the same changes to several targets share a line
)

// taskNames says in plain words what each maintenance task has done.
var taskNames = map[string]string{
	"prune": "Tidied up", "renew_locks": "Renewed the lock of", "check": "Checked", "restore_test": "Tested a restore from",
}

// activityLine is one row of the activity log.
type activityLine struct {
	Day, Time    string
	Text, Detail string
	Hint         advice.Hint
	Tone         string // "", "ok", "warn" or "bad"
	Icon         string // replaces the one that goes with Tone

	// The other fields describe a backup.
	Folder  backupPath // at the time when the backup began
	Targets []string
	Report  report.Report
}

// activity shows past events grouped by day, newest first. It limits the length of the page by omitting whole days. A
// backup that went to several targets appears as one line.
func (w *Web) activity(*http.Request) (page, error) {
	var days [][]activityLine
	n := 0
	for _, e := range w.config.Activity() {
		l := describeEvent(e, time.Now())
		if len(days) == 0 || days[len(days)-1][0].Day != l.Day {
			if n >= maxActivityLines {
				break
			}
			days = append(days, nil)
		}
		day := &days[len(days)-1]
		if i := slices.IndexFunc(*day, l.sameBackup); i >= 0 {
			(*day)[i].Targets = append((*day)[i].Targets, e.Target)
		} else {
			*day = append(*day, l)
			n++
		}
	}
	return page{Name: "activity", Title: "Activity", Live: true, Body: days}, nil
}

// sameBackup reports whether two lines of the activity log seem to describe the same backup to different targets. They
// must have the same folder, the same number of saved files, and similar start times.
func (l activityLine) sameBackup(other activityLine) bool {
	if l.Targets == nil || other.Folder.Path != l.Folder.Path {
		return false
	}

	otherTarget := !slices.Contains(other.Targets, l.Targets[0])
	closeInTime := other.Folder.At.Sub(l.Folder.At) < sameLineWithin
	sameCount := other.Report.New+other.Report.Changed == l.Report.New+l.Report.Changed
	return otherTarget && closeInTime && sameCount
}

// describeEvent returns the line for an event of [Service.Activity].
func describeEvent(e daemon.Event, now time.Time) activityLine {
	l := activityLine{Time: e.Time.In(calendar.Zone()).Format("15:04"), Text: e.Result, Tone: "ok"}
	l.Day = human.Day(e.Time, now)

	switch e.Kind {
	case daemon.Saved:
		l.Folder = backupPath{Path: e.Folder, At: e.Time.Add(-e.Took).Truncate(time.Millisecond)}
		l.Targets = []string{e.Target}
		l.Report = *cmp.Or(e.Report, new(report.Report))
		l.Text = "Saved " + human.Count(l.Report.New+l.Report.Changed, "file")
		if e.Folder != "~" {
			l.Text += " in " + displayPath(e.Folder)
		}
		if len(l.Report.Failed) > 0 {
			l.Tone = "warn"
		}

	case daemon.Failed:
		l.Text = fmt.Sprintf("%s did not reach %q", displayPath(e.Folder), e.Target)
		l.Detail = human.Sentence(e.Error)
		l.Tone = "bad"

	case daemon.PluggedIn:
		l.Text = cmp.Or(e.Result, fmt.Sprintf("%q was plugged in", e.Target))
	case daemon.Unplugged:
		l.Text = cmp.Or(e.Result, fmt.Sprintf("%q was unplugged", e.Target))
		l.Tone = ""
		l.Icon = "plug"

	case daemon.Paused:
		l.Text = "Paused"
		if !e.Until.IsZero() {
			l.Text = "Paused until " + human.Until(e.Until, now)
		}
	case daemon.Resumed:
		l.Text = "Resumed"

	case daemon.TaskDone:
		l.Text = cmp.Or(taskNames[e.Task], "Maintained") + " the backups on " + e.Target
		l.Detail = human.Sentence(e.Result)
		if e.Task == "restore_test" && e.Result == "" {
			l.Text = "Found no files for a restore test on " + e.Target
			l.Tone = ""
		}
	case daemon.TaskFailed:
		l.Text = fmt.Sprintf("Maintenance of %q failed", e.Target)
		l.Detail = human.Sentence(e.Error)
		l.Tone = "bad"

	case daemon.Restored:
		if e.Error != "" {
			l.Detail = e.Error
			l.Tone = "bad"
		}

	// Usually it was the owner, so this is no problem.
	case daemon.Alerted:
		l.Tone = ""
		l.Icon = "shield"
		l.Hint = e.Hint

	case daemon.ProblemUpdate:
		l.Text = e.Error
		l.Tone = "bad"
		if e.Result == string(notify.Resolved) {
			l.Text = "Resolved: " + e.Error
			l.Tone = "ok"
		}
	}
	return l
}

// changes lists the files that a backup added, changed or deleted, compared with the previous one.
func (w *Web) changes(r *http.Request) (page, error) {
	p, cat, err := w.openCatalog(r.Context(), r.Form)
	if err != nil {
		return page{}, err
	}
	c, err := cat.ChangesAt(r.Context(), p.Path, p.At)
	if errors.Is(err, catalog.ErrNotBackedUp) {
		err = &pageError{
			status: http.StatusNotFound,
			Text:   "This backup has since been deleted.",
			Hint:   advice.Say("See Settings for how long backups are kept."),
		}
	}

	// kind builds one list of paths for the template, linking to the snapshot at the given time. Deleted files link
	// to the previous snapshot.
	kind := func(name string, paths []string, in time.Time) any {
		n := min(len(paths), maxChangedPaths)
		return map[string]any{"Name": name, "Paths": paths[:n], "More": len(paths) - n, "In": p.WithTime(in)}
	}
	kinds := []any{
		kind("Changed", c.Changed, c.Time),
		kind("Added", c.Added, c.Time),
		kind("Deleted", c.Deleted, c.Since),
		kind("Moved", c.Moved, c.Since),
		kind("Excluded", c.Excluded, c.Since),
	}
	body := map[string]any{"Folder": p.WithTime(c.Time), "Backup": c, "Files": int(c.Files), "Kinds": kinds}
	return page{Name: "changes", Title: "What changed", Body: body}, err
}
