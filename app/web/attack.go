package web

import (
	"net/http"
	"slices"
	"time"

	"coffer/backup/change"
	"coffer/daemon"
)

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
