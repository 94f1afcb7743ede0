package daemon

import (
	"errors"
	"math"
	"time"

	"go.uber.org/zap"
)

var errPaused = errors.New("paused")

// untilResumed is the length of a pause that [Daemon.Resume] ends.
const untilResumed = time.Duration(math.MaxInt64)

// Pause stops the running backups and starts no automatic ones for this time, also after a restart. 0 means until
// [Daemon.Resume]. [Daemon.Backup] still works.
func (d *Daemon) Pause(length time.Duration) {
	e, end := Event{Kind: Paused}, untilResumed
	if length > 0 {
		end = d.clock() + min(length, never)

		// Round removes the monotonic clock, which stops while the machine sleeps.
		e.Until = time.Now().Add(length).Round(0)
	}
	d.setPause(end, e)
	for _, t := range d.current.Load().targets {
		t.stop(errPaused)
	}
}

// Resume ends a pause, and starts the backups and tasks that are due.
func (d *Daemon) Resume() {
	d.setPause(0, Event{Kind: Resumed})
	d.wakeAll()
}

// setPause sets the end of the pause, saves it, and publishes e. end is a time on [Daemon.clock], untilResumed, or 0.
func (d *Daemon) setPause(end time.Duration, e Event) {
	d.pauseEnd.Store(int64(end))
	d.state.save()
	d.log.Info(string(e.Kind), zap.Time("until", e.Until))
	d.events.publish(e)
}

// pauseLeft returns the rest of the pause: 0 if there is none, or untilResumed.
func (d *Daemon) pauseLeft() time.Duration {
	end := time.Duration(d.pauseEnd.Load())
	if end == untilResumed {
		return untilResumed
	}
	return max(end-d.clock(), 0)
}
