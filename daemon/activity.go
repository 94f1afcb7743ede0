package daemon

import (
	"bytes"
	"encoding/json"
	"errors"
	"os"
	"path/filepath"
	"slices"

	"go.uber.org/zap"

	"coffer/internal/advice"
	"coffer/internal/durable"
)

const (
	keptActivity = 2000 // number of events in the file, about a year
	maxActivity  = 3000 // number of events after which the file is shortened
	keptPaths    = 100  // number of paths that an event lists
)

// storedEvent is a line of the activity log.
type storedEvent struct {
	Event
	Hint advice.Stored `json:"hint,omitempty"`
}

// loadBus returns a bus initialized with the activity log stored in dir, which holds the past events shown in the web
// UI.
func loadBus(dir string, log *zap.Logger) *bus {
	b := &bus{file: filepath.Join(dir, "activity.jsonl"), log: log, subs: make(map[chan Event]struct{})}
	data, _ := os.ReadFile(b.file) // without the file, the list is empty
	for line := range bytes.Lines(data) {
		var e storedEvent
		if json.Unmarshal(line, &e) == nil { // incomplete lines are ignored
			e.Event.Hint = advice.Hint(e.Hint)
			b.events = append(b.events, e.Event)
		}
	}
	return b
}

// belongsInActivityLog reports whether e belongs in the activity log. Successful backups are logged only if they saved a new
// or changed file, or skipped one.
func belongsInActivityLog(e Event) bool {
	switch e.Kind {
	case Saved:
		return e.Report == nil || e.Report.New+e.Report.Changed > 0 || len(e.Report.Failed)+len(e.Report.Excluded) > 0
	case Failed, PluggedIn, Unplugged, Paused, Resumed, TaskDone, TaskFailed, ProblemUpdate, Restored, Alerted:
		return true
	}
	return false
}

// logActivity appends e to the activity log, in memory and on disk, if it is worth keeping. The caller must hold mu.
func (b *bus) logActivity(e Event) error {
	if !belongsInActivityLog(e) {
		return nil
	}

	// Keep a shortened copy of the report, because the subscribers get the original.
	if r := e.Report; r != nil {
		short := *r
		short.Warnings = nil
		short.Failed = short.Failed[:min(len(short.Failed), keptPaths)]
		short.Excluded = short.Excluded[:min(len(short.Excluded), keptPaths)]
		e.Report = &short
	}

	b.events = append(b.events, e)
	if len(b.events) > maxActivity {
		b.events = slices.Clone(b.events[len(b.events)-keptActivity:])
		return durable.WriteFile(b.file, encodeLines(b.events), 0o600)
	}

	f, err := os.OpenFile(b.file, os.O_APPEND|os.O_CREATE|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	_, err = f.Write(encodeLines([]Event{e}))
	return errors.Join(err, f.Close())
}

func encodeLines(events []Event) []byte {
	var b bytes.Buffer
	enc := json.NewEncoder(&b)
	for _, e := range events {
		_ = enc.Encode(storedEvent{e, advice.Stored(e.Hint)}) // never fails for an Event
	}
	return b.Bytes()
}

// Activity returns the activity log of the last few months, newest first.
func (d *Daemon) Activity() []Event {
	d.events.mu.Lock()
	defer d.events.mu.Unlock()
	all := slices.Clone(d.events.events)
	slices.Reverse(all)
	return all
}

// Publish publishes an event from another part of the program, such as a restore. It also triggers a check for problems,
// since the event may have caused or resolved one.
func (d *Daemon) Publish(e Event) {
	d.events.publish(e)
	d.CheckProblems()
}

// CheckProblems makes the daemon look for new and resolved problems now, instead of within a minute.
func (d *Daemon) CheckProblems() { d.recheck.send() }
