package main

import (
	"encoding/json"
	"fmt"
	"io"
	"strings"
	"time"

	"coffer/backup/report"
	"coffer/internal/ask"
	"coffer/internal/human"
)

// meter shows the progress of a run: a bar on a terminal, otherwise a line every minute. With --json,
// the lines are JSON.
type meter struct {
	name  string
	out   io.Writer
	page  ask.Face // if not nil, it shows the progress instead of out
	json  bool
	bar   bool
	every time.Duration
	last  time.Time // when the progress was written
}

type progressLine struct {
	Name string `json:"name"` // name of the folder or target
	report.Progress
}

// meter returns a meter for the folder or target with this name. Call its method stop before printing a result.
func (a *app) meter(name string) *meter {
	m := &meter{name: name, out: a.err, page: a.page, json: a.json, every: time.Minute, last: time.Now()}
	if !a.json && a.terminal() {
		m.bar = true
		m.every = 200 * time.Millisecond
	}
	return m
}

// update shows new numbers. It ignores errors, because they must not stop a backup.
func (m *meter) update(p report.Progress) {
	if m.page != nil {
		name := m.name
		if name == "~" {
			name = "Your home folder"
		}
		m.page.Progress(name+": "+progressText(p), p.Bytes, p.AllBytes)
		return
	}

	if time.Since(m.last) < m.every {
		return
	}
	m.last = time.Now()
	switch {
	case m.json:
		_ = json.NewEncoder(m.out).Encode(progressLine{m.name, p})
	case m.bar:
		// The terminal cuts a long line, because these codes turn wrapping off and on.
		fmt.Fprintf(m.out, "\x1b[?7l\r%s [%s] %s\x1b[K\x1b[?7h", human.Printable(m.name), bar(p), progressText(p))
	default:
		fmt.Fprintf(m.out, "coffer: %s: %s\n", human.Printable(m.name), progressText(p))
	}
}

// bar draws the finished share of the bytes, such as "====------".
func bar(p report.Progress) string {
	const width = 38
	done, all := p.Bytes, p.AllBytes
	if all == 0 {
		// A quick check reads no content.
		done, all = p.Files, p.AllFiles
	}
	full := int(width * min(done, all) / max(all, 1))
	return strings.Repeat("=", full) + strings.Repeat("-", width-full)
}

// progressText describes the phase, the files and the bytes. It adds the totals once they are counted, and later the
// speed and the remaining time.
func progressText(p report.Progress) string {
	s := p.Phase + ", " + human.Count(p.Files, "file")
	if p.Counted {
		s = fmt.Sprintf("%s, %d of %s", p.Phase, p.Files, human.Count(p.AllFiles, "file"))
	}
	if p.Bytes == 0 && p.AllBytes == 0 {
		return s
	}

	s += ", " + human.Size(p.Bytes)
	if p.Counted {
		s += " of " + human.Size(p.AllBytes)
	}

	took := time.Since(p.Started)
	if p.Started.IsZero() || took < 5*time.Second {
		// It is too early to estimate the speed.
		return s
	}
	s += ", " + human.Size(int64(float64(p.Bytes)/took.Seconds())) + "/s"
	if p.Counted && p.Bytes > 0 && p.Bytes < p.AllBytes {
		left := time.Duration(float64(took) * float64(p.AllBytes-p.Bytes) / float64(p.Bytes))
		s += fmt.Sprintf(", about %v left", left.Round(time.Second))
	}
	return s
}

// stop removes the bar.
func (m *meter) stop() {
	// The page offers Cancel only while it shows a bar.
	if m.page != nil {
		m.page.Progress("", 0, 0)
	}
	if m.bar {
		fmt.Fprint(m.out, "\r\x1b[K")
	}
}
