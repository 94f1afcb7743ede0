package cli

import (
	"encoding/json"
	"fmt"
	"io"
	"strings"
	"time"

	"coffer/app/op"
	"coffer/backup/report"
	"coffer/internal/human"
)

// meter shows the progress of a run: a bar on a terminal, otherwise a line every minute. With --json,
// the lines are JSON.
type meter struct {
	name  string
	out   io.Writer
	json  bool
	bar   bool
	every time.Duration
	last  time.Time // when the progress was written
}

type progressLine struct {
	Name string `json:"name"` // name of the folder or target
	report.Progress
}

func (c *cli) newMeter(name string) op.Meter {
	m := &meter{name: name, out: c.err, json: c.json, every: time.Minute, last: time.Now()}
	if c.quiet {
		m.out = io.Discard
	}
	if !c.json && c.supportsEscapes() {
		m.bar = true
		m.every = 200 * time.Millisecond
	}
	return m
}

// Update displays p, at most once per interval. Write errors are ignored because they must not stop a backup.
func (m *meter) Update(p report.Progress) {

	if time.Since(m.last) < m.every {
		return
	}
	m.last = time.Now()
	switch {
	case m.json:
		_ = json.NewEncoder(m.out).Encode(progressLine{m.name, p})
	case m.bar:
		// Temporarily disable line wrapping so that the terminal truncates a long line.
		fmt.Fprintf(m.out, "\x1b[?7l\r%s [%s] %s\x1b[K\x1b[?7h", human.Line(m.name), bar(p), op.ProgressText(p))
	default:
		fmt.Fprintf(m.out, "coffer: %s: %s\n", human.Line(m.name), op.ProgressText(p))
	}
}

// bar returns a progress bar, such as "====------", for the fraction of bytes processed.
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

// Stop removes the bar.
func (m *meter) Stop() {

	if m.bar {
		fmt.Fprint(m.out, "\r\x1b[K")
	}
}
