package daemon

import (
	"context"
	"sync"
	"time"

	"go.uber.org/zap"

	"coffer/backup/report"
	"coffer/internal/advice"
)

// Kind is the kind of an [Event].
type Kind string

// The kinds of events. The last event of a backup is Saved, Failed or Stopped.
const (
	Changed       Kind = "changed"      // the first change since the last backup
	Started       Kind = "started"      // a backup began
	Progress      Kind = "progress"     // how far a backup is
	Saved         Kind = "saved"        // a backup is complete at the target
	Failed        Kind = "failed"       // a backup failed; the next attempt is at Until
	Stopped       Kind = "stopped"      // a backup was stopped: Error says why
	Restored      Kind = "restored"     // a restore has ended; Result is a text about it, and Error says what went wrong
	Alerted       Kind = "alert"        // the web UI showed a secret or changed a target; see Result and Hint
	PluggedIn     Kind = "plugged-in"   // Target is available again; unless it is a disk, Result is a text about it
	Unplugged     Kind = "unplugged"    // Target is not available; Result as for PluggedIn
	Paused        Kind = "paused"       // backups are paused until Until; zero: until resumed
	Resumed       Kind = "resumed"      // the pause has ended
	Overflow      Kind = "overflow"     // the system lost file events, so the folder is scanned
	TaskDone      Kind = "task-done"    // a task succeeded; Result says what it did
	TaskFailed    Kind = "task-failed"  // a task failed; see Error and Hint
	TaskStopped   Kind = "task-stopped" // a task was interrupted, and will run again
	Reloaded      Kind = "reloaded"     // the settings were read again
	ProblemUpdate Kind = "problem"      // Result is "problem", "reminder" or "solved"; Error is the text
)

// Event reports something that happened in the service. Its Kind determines which fields are set.
type Event struct {
	Time     time.Time        `json:"time"`
	Kind     Kind             `json:"event"`
	Folder   string           `json:"folder,omitempty"`
	Target   string           `json:"target,omitempty"`
	Task     string           `json:"task,omitempty"`
	Result   string           `json:"result,omitempty"`
	Hint     advice.Hint      `json:"hint,omitempty"`
	Took     time.Duration    `json:"took,omitempty"` // ns
	Until    time.Time        `json:"until,omitzero"`
	Error    string           `json:"error,omitempty"`
	Snapshot string           `json:"snapshot,omitempty"`
	Progress *report.Progress `json:"progress,omitempty"`
	Report   *report.Report   `json:"report,omitempty"`
}

// subscriberBuffer is the number of events buffered per subscriber. Further events are dropped.
const subscriberBuffer = 512

// Final reports whether e is the last event of a backup.
func (e Event) Final() bool {
	return e.Kind == Saved || e.Kind == Failed || e.Kind == Stopped
}

// bus delivers events to subscribers without blocking. It also maintains the persistent activity log, which is used
// only for display in the web UI.
type bus struct {
	file string
	log  *zap.Logger

	mu     sync.Mutex // also held while the file is written, so that the list has the order of the events
	seq    uint64     // number of events so far, without Progress
	subs   map[chan Event]struct{}
	events []Event // the list, the oldest first
}

// publish adds e to the activity log if it is worth keeping, and sends it to every subscriber whose buffer has room.
func (b *bus) publish(e Event) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if e.Time.IsZero() {
		e.Time = time.Now()
	}
	if e.Kind != Progress {
		b.seq++
		if err := b.logActivity(e); err != nil {
			b.log.Warn("the activity log could not be written", zap.Error(err))
		}
	}

	for s := range b.subs {
		select {
		case s <- e:
		default:
		}
	}
}

func (b *bus) subscribe(ctx context.Context) <-chan Event {
	s := make(chan Event, subscriberBuffer)
	b.mu.Lock()
	defer b.mu.Unlock()
	b.subs[s] = struct{}{}
	context.AfterFunc(ctx, func() {
		b.mu.Lock()
		defer b.mu.Unlock()
		delete(b.subs, s)
	})
	return s
}

// lastSeq returns the sequence number of the newest event.
func (b *bus) lastSeq() uint64 {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.seq
}
