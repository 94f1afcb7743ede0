package web

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"time"

	"coffer/backup"
	"coffer/daemon"
	"coffer/internal/calendar"
	"coffer/internal/human"
	"coffer/machine/history"
)

type day struct {
	Name  string
	Lines []activityLine
}

type activityLine struct {
	Time    string
	Text    string
	Detail  string
	Tone    string             // "", "ok", "warn" or "bad"
	Files   []backup.FileError // that could not be read
	LeftOut []string           // paths that a new rule leaves out
	Began   time.Time          // of a backup
	Folder  string

	at      time.Time
	changed int64
	targets []string
}

// together is the time within which backups of the same changes to several targets share a line.
const together = 10 * time.Minute

const shownLines = 300

func (w *Web) activity(rw http.ResponseWriter, r *http.Request) error {
	now := time.Now()
	all := w.c.Service.Activity()
	var days []day
	lines := 0
	for _, e := range all {
		line, ok := describe(e, now)
		if !ok {
			continue
		}
		name := dayName(e.Time, now)
		if len(days) == 0 || days[len(days)-1].Name != name {
			if lines >= shownLines {
				break
			}
			days = append(days, day{Name: name})
		}
		d := &days[len(days)-1]
		if !joinLine(d.Lines, line) {
			d.Lines = append(d.Lines, line)
			lines++
		}
	}
	st := w.c.Service.Status()
	for _, d := range days {
		for i := range d.Lines {
			d.Lines[i].finish(&st)
		}
	}
	w.render(rw, http.StatusOK, "activity", page{Title: "Activity", View: "/activity", Live: true, Body: map[string]any{"Days": days, "Sent": sent(all, now)}})
	return nil
}

// listedChanges is the number of files that the page lists of each kind.
const listedChanges = 500

// changes lists the files that a backup added, changed or deleted, compared with the previous one.
func (w *Web) changes(rw http.ResponseWriter, r *http.Request) error {
	c, err := choose(r)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(r.Context(), readTimeout)
	defer cancel()
	h, err := w.c.History(ctx, "")
	if err != nil {
		return err
	}
	got, err := h.ChangedAt(ctx, c.Path, c.At)
	if errors.Is(err, history.ErrNotBackedUp) {
		return &problem{http.StatusNotFound, "This backup has been deleted since.", "Settings say how long backups are kept."}
	}
	if err != nil {
		return err
	}
	type kind struct {
		Name  string
		Paths []string
		At    time.Time // time of a backup that contains the files
		More  int
	}
	var kinds []kind
	for _, k := range []kind{{Name: "Changed", Paths: got.Changed, At: got.Time}, {Name: "Added", Paths: got.Added, At: got.Time}, {Name: "Deleted", Paths: got.Deleted, At: got.Since}} {
		if k.More = len(k.Paths) - listedChanges; k.More > 0 {
			k.Paths = k.Paths[:listedChanges]
		}
		if len(k.Paths) > 0 {
			kinds = append(kinds, k)
		}
	}
	w.render(rw, http.StatusOK, "changes", page{Title: "What changed", View: "/activity", Body: map[string]any{"Changes": got, "Files": int(got.Files), "Folder": c.Path, "Kinds": kinds}})
	return nil
}

func dayName(t, now time.Time) string {
	text := human.When(t, now)
	if i := strings.LastIndexByte(text, ' '); i > 0 && strings.Contains(text[i:], ":") {
		text = text[:i]
	}
	return strings.ToUpper(text[:1]) + text[1:]
}

// describe returns the line for an event. ok is false if the page does not show the event.
func describe(e daemon.Event, now time.Time) (l activityLine, ok bool) {
	l = activityLine{Time: e.Time.In(calendar.Zone()).Format("15:04"), at: e.Time, Folder: e.Folder}
	switch e.Kind {
	case daemon.Saved:
		l.saved(e)
	case daemon.Failed:
		l.Text, l.Detail, l.Tone = fmt.Sprintf("%s did not reach %q", e.Folder, e.Target), human.Sentence(e.Error), "bad"
	case daemon.Restored:
		l.Text, l.Tone = e.Result, "ok"
	case daemon.PluggedIn:
		l.Text = cmp.Or(e.Result, fmt.Sprintf("%q was plugged in", e.Target))
	case daemon.Unplugged:
		l.Text = cmp.Or(e.Result, fmt.Sprintf("%q was unplugged", e.Target))
	case daemon.Paused:
		l.Text = "Paused"
		if !e.Until.IsZero() {
			l.Text = "Paused until " + human.Until(e.Until, now)
		}
	case daemon.Resumed:
		l.Text = "Resumed"
	case daemon.TaskDone:
		l.Text, l.Tone = fmt.Sprintf("%s: %s", e.Target, e.Result), "ok"
	case daemon.TaskFailed:
		l.Text, l.Detail, l.Tone = fmt.Sprintf("Upkeep of %q failed", e.Target), human.Sentence(e.Error), "bad"
	case daemon.ProblemNews:
		if l.Text, l.Tone = e.Error, "bad"; e.Result == string(daemon.Solved) {
			l.Text, l.Tone = "Solved: "+e.Error, "ok"
		}
	default:
		return l, false
	}
	return l, true
}

func (l *activityLine) saved(e daemon.Event) {
	l.Began, l.targets = e.Time.Add(-e.Took).Truncate(time.Millisecond), []string{e.Target}
	if e.Report == nil {
		return
	}
	l.changed = e.Report.New + e.Report.Changed
	l.Text = human.Count(l.changed, "file") + ", " + human.Size(e.Report.Uploaded)
	l.LeftOut, l.Files = e.Report.LeftOut, e.Report.Failed
	if len(l.Files) > 0 {
		l.Tone, l.Detail = "warn", human.Count(len(l.Files), "file")+" could not be read"
	}
}

// joinLine adds a backup to the line of the same backup at another target.
func joinLine(lines []activityLine, l activityLine) bool {
	for i := len(lines) - 1; i >= 0 && l.targets != nil; i-- {
		x := &lines[i]
		if x.at.Sub(l.at) > together {
			return false
		}
		if x.targets != nil && x.Folder == l.Folder && x.changed == l.changed && x.targets[0] != l.targets[0] {
			x.targets = append(x.targets, l.targets...)
			return true
		}
	}
	return false
}

// finish adds the names of the folder and the targets to the text of a backup.
func (l *activityLine) finish(st *daemon.Status) {
	if len(l.targets) > 0 && len(st.Folders) > 1 {
		l.Text = l.Folder + ": " + l.Text
	}
	switch n, all := len(l.targets), len(st.Targets); {
	case n == 0:
	case n == all && n == 2:
		l.Text += ", to both targets"
	case n == all && n > 2:
		l.Text += ", to all targets"
	default:
		l.Text += ", to " + strings.Join(l.targets, " and ")
	}
}

// chart shows the bytes that were sent on each day.
type chart struct {
	Total string
	Bars  []bar
}

type bar struct {
	X, Y, Height int
	Title        string
}

const (
	chartDays   = 30
	chartHeight = 60
)

// sent sums up the bytes of each day. It returns nil if there were none.
func sent(all []daemon.Event, now time.Time) *chart {
	var days [chartDays]int64
	var top, total int64
	today := calendar.Day(now)
	for _, e := range all {
		back := int(today.Sub(calendar.Day(e.Time.In(now.Location()))).Hours()) / 24
		if e.Kind == daemon.Saved && e.Report != nil && back >= 0 && back < chartDays {
			days[chartDays-1-back] += e.Report.Uploaded
			top = max(top, days[chartDays-1-back])
			total += e.Report.Uploaded
		}
	}
	if total == 0 {
		return nil
	}
	c := &chart{Total: human.Size(total)}
	for i, n := range days {
		h := int(n * chartHeight / top)
		if n > 0 {
			h = max(h, 2)
		}
		at := today.AddDate(0, 0, i+1-chartDays)
		c.Bars = append(c.Bars, bar{X: i * 20, Y: chartHeight - h, Height: h, Title: at.Format("2 January") + ": " + human.Size(n)})
	}
	return c
}
