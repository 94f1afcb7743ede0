package daemon

import (
	"bytes"
	"encoding/json"
	"os"
	"path/filepath"
	"slices"

	"go.uber.org/zap"

	"coffer/internal/durable"
)

const (
	keptActivity = 2000 // number of events in the file, about a year
	maxActivity  = 3000 // number of events after which the file is shortened
	keptPaths    = 100  // number of paths that an event lists
)

// loadBus returns a bus with the activity list that is stored in the folder dir. This list has the past events that the
// page shows.
func loadBus(dir string, log *zap.Logger) *bus {
	b := &bus{file: filepath.Join(dir, "activity.jsonl"), log: log, subs: make(map[chan Event]struct{})}
	data, _ := os.ReadFile(b.file) // without the file, the list is empty
	for line := range bytes.Lines(data) {
		var e Event
		if json.Unmarshal(line, &e) == nil { // incomplete lines are ignored
			b.events = append(b.events, e)
		}
	}
	return b
}

// worthKeeping reports whether e belongs in the activity list. A successful backup belongs there only if it has saved a
// new or changed file, or has left a file out.
func worthKeeping(e Event) bool {
	switch e.Kind {
	case Saved:
		return e.Report == nil || e.Report.New+e.Report.Changed > 0 || len(e.Report.Failed)+len(e.Report.LeftOut) > 0
	case Failed, PluggedIn, Unplugged, Paused, Resumed, TaskDone, TaskFailed, ProblemNews, Restored, Alerted:
		return true
	}
	return false
}

// keep adds e to the activity list and to its file, if e is worth keeping. The caller holds mu.
func (b *bus) keep(e Event) error {
	if !worthKeeping(e) {
		return nil
	}

	// Keep a shortened copy of the report, because the subscribers get the original.
	if r := e.Report; r != nil {
		short := *r
		short.Warnings = nil
		short.Failed = short.Failed[:min(len(short.Failed), keptPaths)]
		short.LeftOut = short.LeftOut[:min(len(short.LeftOut), keptPaths)]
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
	defer f.Close()

	_, err = f.Write(encodeLines([]Event{e}))
	return err
}

func encodeLines(events []Event) []byte {
	var b bytes.Buffer
	enc := json.NewEncoder(&b)
	for _, e := range events {
		_ = enc.Encode(e) // never fails for an Event
	}
	return b.Bytes()
}

// Activity returns the events of the last months that the page shows, the newest first.
func (d *Daemon) Activity() []Event {
	d.events.mu.Lock()
	defer d.events.mu.Unlock()
	all := slices.Clone(d.events.events)
	slices.Reverse(all)
	return all
}

// Note publishes an event of another part of the program, such as a restore. It also makes the daemon look for problems
// at once, because the event may have begun or ended a problem.
func (d *Daemon) Note(e Event) {
	d.events.publish(e)
	d.recheck.send()
}
