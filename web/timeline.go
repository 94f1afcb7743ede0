package web

import (
	"math"
	"slices"
	"strings"
	"time"

	"coffer/backup/change"
	"coffer/backup/report"
	"coffer/internal/calendar"
	"coffer/internal/human"
	"coffer/machine/history"
)

// changeCounts are the numbers of files that one or more backups found to be different.
type changeCounts struct {
	Added, Changed, Deleted, Encrypted int

	massDeletion bool
}

// countsOf returns how many files a snapshot added, changed, deleted and encrypted. Moved files count as changed. So do
// encrypted files, except during a ransomware incident, because ordinary backups contain a few of them too.
func countsOf(p history.Point, incidents []history.Incident) changeCounts {
	during := func(kind report.GapKind) bool {
		return slices.ContainsFunc(incidents, func(i history.Incident) bool {
			return i.Kind == kind && p.Snapshot.Time.After(i.Before.Time) && !p.Snapshot.Time.After(i.End)
		})
	}

	c := changeCounts{Added: p.Added, Changed: p.Changed + p.Moved, Deleted: p.Deleted}
	c.massDeletion = during(report.Deleted) || p.ManyDeleted()
	if during(report.Ransomware) {
		c.Encrypted = p.Encrypted
	} else {
		c.Changed += p.Encrypted
	}
	return c
}

func (c *changeCounts) add(more changeCounts) {
	c.Added += more.Added
	c.Changed += more.Changed
	c.Deleted += more.Deleted
	c.Encrypted += more.Encrypted
	c.massDeletion = c.massDeletion || more.massDeletion
}

// countPart is one kind of change. Kind is both the word for the user and the CSS class.
type countPart struct {
	Kind     string
	Files    int
	Alarming bool
}

func (p countPart) String() string { return number(p.Files) + " " + p.Kind }

// number formats n with thousands separators.
func number(n int) string {
	digits, _, _ := strings.Cut(human.Count(n, "file"), " ")
	return digits
}

func (c changeCounts) gains() []countPart {
	return []countPart{{Kind: "added", Files: c.Added}, {Kind: "changed", Files: c.Changed}}
}

func (c changeCounts) losses() []countPart {
	return []countPart{
		{Kind: "encrypted", Files: c.Encrypted, Alarming: true},
		{Kind: "deleted", Files: c.Deleted, Alarming: c.massDeletion},
	}
}

// Parts returns the counts that are not zero, the alarming ones first.
func (c changeCounts) Parts() []countPart {
	var alarming, ordinary []countPart
	for _, p := range append(c.gains(), c.losses()...) {
		if p.Files > 0 && p.Alarming {
			alarming = append(alarming, p)
		} else if p.Files > 0 {
			ordinary = append(ordinary, p)
		}
	}
	return append(alarming, ordinary...)
}

// chartDay is a column of the chart. Added and changed files rise above the axis, and deleted and encrypted ones hang
// below it, so that trouble is visible without telling colours apart.
type chartDay struct {
	changeCounts
	Name     string // such as "Tuesday 29 December"
	Tick     string // the label on the axis, if the day has one
	Axis     float64
	Bars     []bar
	Incident report.GapKind // the kind of the day's incident, if any
	Link     string         // selects the time before the incident, or else the end of the day; "" before the first backup
	Selected bool           // the chosen backup is from this day
	Unknown  bool           // some backups of the day could not be compared

	date time.Time // as from [calendar.Day]
}

// bar is a rectangle in a column, measured from the top.
type bar struct {
	Kind      string
	Y, Height float64
}

const (
	chartDays   = int(change.Lookback/(24*time.Hour)) + 1
	chartHeight = 100.0 // as in the viewBox of a column
	leastBar    = 1.5   // keeps a single file visible
)

// dayOf returns the calendar day of t in the user's time zone.
func dayOf(t time.Time) time.Time { return calendar.Day(t.In(calendar.Zone())) }

// chart builds the timeline's columns, one per day up to the day of the last snapshot. Each links to a page that shows
// what restoring folder to that day would change.
func chart(points []history.Point, incidents []history.Incident, folder string, chosen time.Time) []chartDay {
	last := dayOf(points[len(points)-1].Snapshot.Time)
	days := make([]chartDay, chartDays)
	for i := range days {
		age := chartDays - 1 - i
		d := &days[i]
		d.date = last.AddDate(0, 0, -age)
		d.Name = d.date.Format("Monday 2 January")
		if age%7 == 0 {
			d.Tick = d.date.Format("2 Jan")
		}
		if d.date.Equal(dayOf(time.Now())) {
			d.Tick = "Today"
		}
		d.Selected = !chosen.IsZero() && d.date.Equal(dayOf(chosen))
		d.addPoints(points, incidents, folder)
		d.markIncident(incidents)
	}

	drawBars(days)
	return days
}

// addPoints sums the file changes of the snapshots made on day d. It also sets the day's link, which previews rolling
// folder back to the end of that day.
func (d *chartDay) addPoints(points []history.Point, incidents []history.Incident, folder string) {
	latest := ""
	for _, p := range points {
		date := dayOf(p.Snapshot.Time)
		if !date.After(d.date) {
			latest = p.Snapshot.ID
		}
		if date.Equal(d.date) {
			d.add(countsOf(p, incidents))
			d.Unknown = d.Unknown || p.Err != nil
		}
	}
	if latest != "" {
		d.Link = rewindLink(folder, latest)
	}
}

// markIncident flags the day if a ransomware attack or mass deletion began on it. The day then links to the last
// snapshot before the incident. If there were several, ransomware takes priority, then the earliest. The slice must be
// sorted newest first.
func (d *chartDay) markIncident(incidents []history.Incident) {
	for _, i := range incidents {
		outranked := d.Incident == report.Ransomware && i.Kind != report.Ransomware
		if dayOf(i.Start).Equal(d.date) && !outranked {
			d.Incident = i.Kind
			d.Link = rewindLink(i.Path, i.Before.ID)
		}
	}
}

// drawBars computes each day's bars, with added and changed files above the horizontal axis and deleted and encrypted
// files below it. All days share one scale and axis position, chosen so that the bars fill the chart's height.
// Heights grow with the square root of the file count, so that ordinary days stay visible next to a ransomware
// attack.
func drawBars(days []chartDay) {
	up, down := 1.0, 1.0
	for _, d := range days {
		up = max(up, math.Sqrt(float64(d.Added+d.Changed)))
		down = max(down, math.Sqrt(float64(d.Deleted+d.Encrypted)))
	}

	scale := (chartHeight - 2*leastBar) / (up + down)
	axis := leastBar + up*scale
	for i, d := range days {
		days[i].Axis = axis
		days[i].Bars = append(stack(d.gains(), axis, -scale), stack(d.losses(), axis, scale)...)
	}
}

// stack returns the segments of a stacked bar, one for each part that has files. The bar starts at y = axis and
// extends downwards, or upwards if scale is negative.
func stack(parts []countPart, axis, scale float64) (bars []bar) {
	total := 0
	for _, p := range parts {
		total += p.Files
	}

	edge := axis
	for _, p := range parts {
		if p.Files == 0 {
			continue
		}
		share := float64(p.Files) / float64(total)
		height := max(leastBar, share*math.Abs(scale)*math.Sqrt(float64(total)))
		next := edge + math.Copysign(height, scale)
		bars = append(bars, bar{Kind: p.Kind, Y: min(edge, next), Height: height})
		edge = next
	}
	return bars
}

// backupRow is a backup in the list next to the preview.
type backupRow struct {
	changeCounts
	When     string
	Link     string
	Selected bool
	First    bool // there is no earlier backup to compare it with
	Unknown  bool // it could not be compared
}

// neighbours is how many backups the list has at least on either side of the chosen one.
const neighbours = 3

// backupRows returns the list of backups shown beside the preview, oldest first. It includes all backups made on the
// same day as points[chosen], and the few immediately before and after the chosen backup regardless of their day.
func backupRows(points []history.Point, incidents []history.Incident, folder string, chosen int) []backupRow {
	var rows []backupRow
	var times []time.Time
	for i, p := range points {
		near := chosen-neighbours <= i && i <= chosen+neighbours
		if !near && !dayOf(p.Snapshot.Time).Equal(dayOf(points[chosen].Snapshot.Time)) {
			continue
		}
		times = append(times, p.Snapshot.Time)
		rows = append(rows, backupRow{
			changeCounts: countsOf(p, incidents),
			Link:         rewindLink(folder, p.Snapshot.ID),
			Selected:     i == chosen,
			First:        p.Before == nil,
			Unknown:      p.Err != nil,
		})
	}

	for i, text := range human.Moments(times, time.Now()) {
		rows[i].When = text
	}
	return rows
}
