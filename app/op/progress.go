package op

import (
	"cmp"
	"fmt"
	"time"

	"coffer/backup/report"
	"coffer/internal/ask"
	"coffer/internal/human"
)

// Meter shows the progress of long work on one folder or target.
type Meter interface {
	Update(report.Progress)

	// Stop removes the display. Call it before reporting the result.
	Stop()
}

// Meter returns a meter for the folder or target with this name.
func (s *Session) Meter(name string) Meter {
	if s.NewMeter != nil {
		return s.NewMeter(name)
	}
	if name == "~" {
		name = "your home folder"
	}
	return frontendMeter{s.Frontend, name}
}

// frontendMeter is the [Meter] of a front end that has none of its own.
type frontendMeter struct {
	frontend ask.Frontend
	name     string
}

var phaseVerbs = map[string]string{
	"store": "Backing up", "restore": "Restoring", "check": "Checking", "import": "Copying to", "prune": "Cleaning up",
}

func (m frontendMeter) Update(p report.Progress) {
	what := cmp.Or(phaseVerbs[p.Phase], "Working on") + " " + m.name
	m.frontend.Progress(ask.Work{What: what, Detail: progressFigures(p), Done: p.Bytes, All: p.AllBytes})
}

// Stop removes the progress bar.
func (m frontendMeter) Stop() { m.frontend.Progress(ask.Work{}) }

// ProgressText describes the phase, the files and the bytes. It adds the totals once they are counted, and later the
// speed and the remaining time.
func ProgressText(p report.Progress) string { return p.Phase + ", " + progressFigures(p) }

// minSpeed is the speed, in bytes per second, below which work has stalled, so that an estimate would be absurd.
const minSpeed = 10e3

func progressFigures(p report.Progress) string {
	s := human.Count(p.Files, "file")
	if p.Counted {
		s = fmt.Sprintf("%d of %s", p.Files, human.Count(p.AllFiles, "file"))
	}
	if p.Bytes == 0 && p.AllBytes == 0 {
		return s
	}

	s += ", " + human.Size(p.Bytes)
	if p.Counted {
		s += " of " + human.Size(p.AllBytes)
	}

	took := time.Since(p.Started)
	if p.Started.IsZero() || took < 5*time.Second || p.Bytes < 1e6 {
		// It is too early to estimate the speed.
		return s
	}

	// The average is misleading after many unchanged files, so prefer the recent speed.
	speed := cmp.Or(float64(p.Speed), float64(p.Bytes)/took.Seconds())
	s += ", " + human.Size(int64(speed)) + "/s"
	if p.Counted && p.Bytes < p.AllBytes && speed >= minSpeed {
		left := time.Duration(float64(p.AllBytes-p.Bytes)/speed) * time.Second
		s += fmt.Sprintf(", about %v left", left)
	}
	return s
}
