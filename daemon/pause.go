package daemon

import (
	"errors"
	"math"
	"time"

	"go.uber.org/zap"
)

var errPaused = errors.New("paused")

// untilResumed marks a pause that lasts until [Daemon.Resume] is called.
const untilResumed = time.Duration(math.MaxInt64)

// Pause stops running backups and suspends automatic ones for the given duration, or until [Daemon.Resume] if it is
// 0. The pause survives restarts and does not affect [Daemon.Backup].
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

// setPause saves the pause state and publishes e. The first argument is the time at which backups resume, as measured
// by [Daemon.clock]. Pass 0 to unpause, or the constant untilResumed to pause indefinitely.
func (d *Daemon) setPause(end time.Duration, e Event) {
	d.pauseEnd.Store(int64(end))
	d.state.save()
	d.log.Info(string(e.Kind), zap.Time("until", e.Until))
	d.events.publish(e)
}

// pauseLeft returns the remaining pause time, which is 0 if not paused and untilResumed if paused indefinitely.
func (d *Daemon) pauseLeft() time.Duration {
	end := time.Duration(d.pauseEnd.Load())
	if end == untilResumed {
		return untilResumed
	}
	return max(end-d.clock(), 0)
}

// pauseLeft is like [Daemon.pauseLeft], but a target is also paused while its disk is being ejected.
func (t *target) pauseLeft() time.Duration {
	if t.ejects.Load() > 0 {
		return untilResumed
	}
	return t.daemon.pauseLeft()
}
