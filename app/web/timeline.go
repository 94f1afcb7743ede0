package web

import (
	"context"
	"math"
	"path"
	"slices"
	"strings"
	"time"

	"golang.org/x/sync/singleflight"

	"coffer/backup/change"
	"coffer/backup/report"
	"coffer/internal/calendar"
	"coffer/internal/human"
	"coffer/internal/subpath"
	"coffer/machine/catalog"
)

// timelineWait is how long a page waits for its timeline. Only the first one after a start takes longer, because it
// compares a month of snapshots. The page then appears without the chart, and its script fetches that later.
const timelineWait = 200 * time.Millisecond

// timelines computes the timelines of sources in the background.
type timelines struct {
	ctx  context.Context // ends when the service stops
	wait time.Duration

	cache   catalog.TimelineCache
	running singleflight.Group
}

func newTimelines(ctx context.Context, wait time.Duration) *timelines {
	return &timelines{ctx: ctx, wait: wait}
}

// get returns the timeline of a source, and whether it was ready in time.
func (t *timelines) get(ctx context.Context, cat *catalog.Catalog, source string) ([]catalog.TimelinePoint, bool) {
	done := t.running.DoChan(cat.Primary.Host+"\x00"+source, func() (any, error) { return t.cache.Timeline(t.ctx, cat, source) })
	select {
	case result := <-done:
		return result.Val.([]catalog.TimelinePoint), result.Err == nil
	case <-ctx.Done():
	case <-time.After(t.wait):
	}
	return nil, false
}

// changeCounts are the numbers of files that a backup found to be different.
type changeCounts struct {
	Added, Changed, Deleted, Encrypted int

	massDeletion bool
}

// countsOf returns how many files a snapshot added, changed, deleted and encrypted. Moved files count as changed. So do
// encrypted files, except during a ransomware incident, because ordinary backups contain a few of them too.
func countsOf(p catalog.TimelinePoint, incidents []catalog.Incident) changeCounts {
	during := func(kind report.GapKind) bool {
		return slices.ContainsFunc(incidents, func(i catalog.Incident) bool {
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

// countPart is one kind of change. Kind is both the word for the user and the CSS class.
type countPart struct {
	Kind     string
	Files    int
	Alarming bool
}

func (p countPart) String() string { return number(p.Files) + " " + p.Kind }

// number formats n with thousands separators.
func number(n any) string {
	digits, _, _ := strings.Cut(count(n, "file"), " ")
	return digits
}

// Parts returns the counts that are not zero, the alarming ones first.
func (c changeCounts) Parts() []countPart {
	var alarming, ordinary []countPart
	for _, p := range []countPart{
		{Kind: "added", Files: c.Added},
		{Kind: "changed", Files: c.Changed},
		{Kind: "encrypted", Files: c.Encrypted, Alarming: true},
		{Kind: "deleted", Files: c.Deleted, Alarming: c.massDeletion},
	} {
		if p.Files > 0 && p.Alarming {
			alarming = append(alarming, p)
		} else if p.Files > 0 {
			ordinary = append(ordinary, p)
		}
	}
	return append(alarming, ordinary...)
}

// dock is the panel below a folder, in which the user moves through time.
type dock struct {
	Time           time.Time // of the backup that is shown
	Earlier, Later time.Time // see [catalog.Folder]
	Past           bool
	RewindLink     string // the URL of the preview; "" if the folder cannot be taken back

	Source backupPath // the chart and the list of backups count the changes in all of it

	Pending bool // the timeline is not ready, so the other fields are empty
	Unknown bool // some backups could not be compared
	Chart   *chart
	Marks   []mark
	Backups []backupRow
}

// mark is a time at which files were deleted or encrypted.
type mark struct {
	Kind  string // "encrypted" or "deleted"
	Files int
	Time  time.Time
	Link  string // shows the folder just before

	Folder backupPath // only from [recentDeletions]
}

// recentDeletions returns the latest deletions of visible files in a source, newest first, and only one for each folder.
// count returns how many files of a deletion to list.
func recentDeletions(source backupPath, points []catalog.TimelinePoint, count func(catalog.TimelinePoint) int) (all []mark) {
	const shown = 5
	for _, p := range slices.Backward(points) {
		folder := source.WithPath(path.Join(source.Path, p.Visible.Folder)).WithTime(time.Time{})
		listed := slices.ContainsFunc(all, func(m mark) bool { return m.Folder == folder })
		if listed || len(all) == shown {
			continue
		}
		if files := count(p); files > 0 {
			before := folder.WithTime(p.Before.Time).Link("/files")
			all = append(all, mark{Kind: "deleted", Files: files, Time: p.Snapshot.Time, Link: before, Folder: folder})
		}
	}
	return all
}

// Moment returns the time that is shown.
func (d *dock) Moment() string { return capitalizeASCII(longTime(d.Time)) }

// Day returns the day that is shown, for a date field.
func (d *dock) Day() string { return d.Time.In(calendar.Zone()).Format(time.DateOnly) }

// longTime formats t as in "today, 09:12" or "Tuesday 6 October, 18:40". Unlike [human.When], it always has the hour.
func longTime(t time.Time) string {
	t = t.In(calendar.Zone())
	switch day := human.Day(t, time.Now()); {
	case day == "today" || day == "yesterday":
		return day + t.Format(", 15:04")
	case time.Since(t) > 300*24*time.Hour:
		return t.Format("2 January 2006, 15:04")
	}
	return t.Format("Monday 2 January, 15:04")
}

// capitalizeASCII returns s with a capital first letter, which must be ASCII.
func capitalizeASCII(s string) string { return strings.ToUpper(s[:1]) + s[1:] }

// addTimeline adds the changes of the folder's source to the dock. deletions are marked as well, although they
// are too small to be incidents.
func (d *dock) addTimeline(folder backupPath, points []catalog.TimelinePoint, incidents []catalog.Incident, deletions []mark) {
	for _, i := range incidents {
		m := mark{Kind: "deleted", Files: i.Files, Time: i.Start, Link: folder.WithPath(i.Path).WithTime(i.Before.Time).Link("/files")}
		if i.Kind == report.Ransomware {
			m.Kind = "encrypted"
			m.Link = folder.WithTime(i.Before.Time).Link("/files")
		}

		// A deletion in another branch of the source has nothing to do with this folder.
		at, here := folder.WithPath(i.Path).absolute(), folder.absolute()
		if i.Kind == report.Ransomware || subpath.Contains(at, here) || subpath.Contains(here, at) {
			d.Marks = append(d.Marks, m)
		}
	}
	for _, small := range deletions {
		if !slices.ContainsFunc(d.Marks, func(m mark) bool { return m.Time.Equal(small.Time) }) {
			d.Marks = append(d.Marks, small)
		}
	}

	chosen := 0
	for i, p := range points {
		d.Unknown = d.Unknown || p.Err != nil
		best := points[chosen].Snapshot.Time
		if at := p.Snapshot.Time; !at.After(d.Time) && (!at.Before(best) || best.After(d.Time)) {
			chosen = i
		}
	}
	if len(points) < 2 {
		return
	}

	d.Backups = backupRows(points, incidents, folder, chosen)
	position := folder.At
	if position.IsZero() {
		position = d.Time
	}
	if points = inTimeOrder(points); len(points) > 1 {
		d.Chart = newChart(points, d.Marks, position, d.Past)
	}
}

// inTimeOrder sorts a copy of points by date, which a wrong clock makes differ from their order. It drops those that are far in
// the future, because the chart would end there.
func inTimeOrder(points []catalog.TimelinePoint) []catalog.TimelinePoint {
	tomorrow := time.Now().AddDate(0, 0, 1)
	isFuture := func(p catalog.TimelinePoint) bool { return p.Snapshot.Time.After(tomorrow) }
	points = slices.DeleteFunc(slices.Clone(points), isFuture)
	slices.SortStableFunc(points, func(a, b catalog.TimelinePoint) int { return a.Snapshot.Time.Compare(b.Snapshot.Time) })
	return points
}

// chart draws the changes of a source over time, below a slider. Each step of the slider passes one wide bar.
type chart struct {
	Min, Max, Step, Value int64  // of the slider, in seconds since 1970
	Labels                string // the backup that each value shows, separated by "|"

	Wide, Narrow []bar
	Ticks        []tick
	Flags        []chartFlag
}

// bar is a column of the chart. X and Width are percentages, and Y and Height are pixels.
type bar struct {
	Class     string
	X, Width  float64
	Y, Height int
}

// tick is a label on the axis, at a percentage of its length.
type tick struct {
	X            float64
	Text, Anchor string
}

// chartFlag labels a mark in the chart. It takes the part of the width from X, in per cent.
type chartFlag struct {
	mark
	X, Width float64
	Before   bool // the text ends at the bar instead of beginning there
}

const (
	wideBars   = 120
	narrowBars = 30
	tickCount  = 5
	lowestBar  = 3
	highestBar = 36
	baseline   = 60 // pixels from the top, which leaves room for the flags
	flagWidth  = 30 // per cent; enough for a flag on a phone
)

// newChart returns the chart of at least two points, with the slider at position, or at the end unless past is set.
func newChart(points []catalog.TimelinePoint, marks []mark, position time.Time, past bool) *chart {
	// The first value must not be before the first backup, nor the last before the newest.
	newest := points[len(points)-1].Snapshot.Time
	c := &chart{Min: max(points[0].Snapshot.Time.Unix(), newest.Add(-change.Lookback).Unix()) + 1}
	span := newest.Unix() + 1 - c.Min
	c.Step = max(1, (span+wideBars-1)/wideBars)
	c.Max = c.Min + wideBars*c.Step
	c.Value = c.Max
	if past {
		c.Value = c.Min + int64(c.column(position, wideBars))*c.Step
		if (position.Unix()-c.Min)%c.Step == 0 || position.Equal(points[0].Snapshot.Time) { // the slider has chosen it
			c.Value = min(max(position.Unix(), c.Min), c.Max)
		}
	}

	var labels []string
	shown := 0
	for at := c.Min; at <= c.Max; at += c.Step {
		for shown+1 < len(points) && points[shown+1].Snapshot.Time.Unix() < at {
			shown++
		}
		labels = append(labels, capitalizeASCII(longTime(points[shown].Snapshot.Time)))
	}
	c.Labels = strings.Join(labels, "|")

	c.Wide = c.bars(points, marks, wideBars)
	c.Narrow = c.bars(points, marks, narrowBars)
	c.addTicks(newest)
	c.addFlags(marks)
	return c
}

// column returns which of n equal parts of the chart contains t.
func (c *chart) column(t time.Time, n int) int {
	return min(max(int((t.Unix()-c.Min)*int64(n)/(c.Max-c.Min)), 0), n-1)
}

// bars returns n bars. Their heights grow with the square root of the number of files, so that a quiet day stays
// visible next to a busy one. A mark has the full height.
func (c *chart) bars(points []catalog.TimelinePoint, marks []mark, n int) (bars []bar) {
	files, kinds := make([]int, n), make([]string, n)
	for _, p := range points[1:] {
		i := c.column(p.Snapshot.Time, n)
		files[i] += p.Added + p.Changed + p.Moved + p.Deleted + p.Encrypted
		kinds[i] = "saved"
	}
	for _, m := range marks {
		if i := c.column(m.Time, n); m.Time.Unix() >= c.Min && kinds[i] != "encrypted" {
			files[i], kinds[i] = 0, m.Kind
		}
	}

	most := max(slices.Max(files), 10)
	width := 100 / float64(n)
	for i, kind := range kinds {
		b := bar{Class: kind, X: (float64(i) + 0.22) * width, Width: 0.56 * width, Height: highestBar}
		switch kind {
		case "":
			b.Class, b.Height = "idle", lowestBar
		case "saved":
			b.Height = lowestBar + int((highestBar-2*lowestBar)*math.Sqrt(float64(files[i])/float64(most)))
			if c.Min+int64(i)*(c.Max-c.Min)/int64(n) >= c.Value {
				b.Class += " later"
			}
		}
		b.Y = baseline - b.Height
		bars = append(bars, b)
	}
	return bars
}

func (c *chart) addTicks(newest time.Time) {
	layout := "2 Jan"
	if span := time.Duration(c.Max-c.Min) * time.Second; span < 24*time.Hour {
		layout = "15:04"
	} else if span < tickCount*24*time.Hour {
		layout = "Mon 15:04"
	}

	for i := range int64(tickCount - 1) {
		at := time.Unix(c.Min+i*(c.Max-c.Min)/(tickCount-1), 0).In(calendar.Zone())
		c.Ticks = append(c.Ticks, tick{X: float64(i) * 100 / (tickCount - 1), Text: at.Format(layout), Anchor: "middle"})
	}
	c.Ticks[0].Anchor = "start"
	c.Ticks = append(c.Ticks, tick{X: 100, Text: capitalizeASCII(human.Day(newest, time.Now())), Anchor: "end"})
}

// addFlags labels as many marks as fit, beginning with the attacks. The menu of times lists them all.
func (c *chart) addFlags(marks []mark) {
	for _, kind := range []string{"encrypted", "deleted"} {
		for _, m := range marks {
			column := float64(c.column(m.Time, wideBars))
			f := chartFlag{mark: m, X: column * 100 / wideBars, Width: flagWidth}
			if f.Before = f.X+flagWidth > 100; f.Before {
				f.X = (column+1)*100/wideBars - flagWidth
			}

			// A flag rarely fills half of its width.
			overlaps := func(other chartFlag) bool { return math.Abs(other.middle()-f.middle()) < flagWidth/2 }
			if m.Kind == kind && m.Time.Unix() >= c.Min && !slices.ContainsFunc(c.Flags, overlaps) {
				c.Flags = append(c.Flags, f)
			}
		}
	}
}

// middle estimates the centre of the flag's text.
func (f chartFlag) middle() float64 {
	if f.Before {
		return f.X + f.Width*3/4
	}
	return f.X + f.Width/4
}

// backupRow is a backup in the menu of times.
type backupRow struct {
	changeCounts
	When     string
	Link     string
	Selected bool
	First    bool // there is no earlier backup to compare it with
	Unknown  bool // it could not be compared
}

// neighbours is how many backups the list has on either side of the chosen one.
const neighbours = 2

// backupRows returns the list of backups in the menu of times, newest first: points[chosen] and its neighbours.
func backupRows(points []catalog.TimelinePoint, incidents []catalog.Incident, folder backupPath, chosen int) []backupRow {
	var rows []backupRow
	var times []time.Time
	for i, p := range slices.Backward(points) {
		if i < chosen-neighbours || i > chosen+neighbours {
			continue
		}
		times = append(times, p.Snapshot.Time)
		rows = append(rows, backupRow{
			changeCounts: countsOf(p, incidents),
			Link:         folder.WithTime(p.Snapshot.Time).Link("/files"),
			Selected:     i == chosen,
			First:        p.Before == nil,
			Unknown:      p.Err != nil,
		})
	}

	for i, text := range human.Times(times, time.Now()) {
		rows[i].When = capitalizeASCII(text)
	}
	return rows
}
