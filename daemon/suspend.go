package daemon

import (
	"slices"
	"time"

	"go.uber.org/zap"

	"coffer/internal/config"
	"coffer/machine"
)

const (
	pollInterval = 15 * time.Second
	saveInterval = time.Hour        // so that a restart loses little of the time that tasks have waited
	minSleep     = 10 * time.Second // shorter sleep does not matter
	wakeDelay    = 10 * time.Second // time for the network to come back
)

// holdError is the reason why automatic backups and tasks over the network are on hold, such as "on battery". Manual
// backups are not affected.
type holdError string

func (h holdError) Error() string { return string(h) }

// watchConditions polls for changes that affect when backups may run, such as the end of a pause, a switch to battery
// power, waking from sleep or a clock change, and stops or wakes the jobs accordingly. It also sends the watchdog
// heartbeat. It returns when the daemon shuts down.
func (d *Daemon) watchConditions() error {
	tick := time.NewTicker(pollInterval)
	defer tick.Stop()
	saved := time.Now()

	for {
		// Acquire each job's lock before the heartbeat, so that a deadlock trips the watchdog.
		current := d.current.Load()
		for _, j := range current.jobs {
			j.lastSaved()
		}
		up := d.clock()
		awake := time.Now()
		d.watchdog.Beat()
		select {
		case <-d.ctx.Done():
			return nil
		case <-tick.C:
		}

		d.updateHoldReason(d.Machine())
		for _, t := range current.targets {
			if why := t.holdReason(); why != "" {
				t.stop(holdError(why))
			}
			if !t.isOnline() {
				t.probeFolder()
			}

			// This flushes a disk that a command has used, since the user may be waiting to unplug it.
			t.usedByOthers()
		}

		// The daemon's clock includes sleep and time.Since does not, so the difference is the time spent asleep.
		if slept := d.clock() - up - time.Since(awake); slept >= minSleep {
			d.log.Info("computer slept", zap.Duration("for", slept))
			for _, t := range current.targets { // another operating system may have changed the files
				t.catchUp(jitter(wakeDelay, 2))
			}
		}

		d.wakeAll()
		if time.Since(saved) >= saveInterval {
			saved = time.Now()
			d.state.save()
		}
	}
}

// updateHoldReason sets d.holdReason to the current reason for suspending network backups, such as a low battery, or to ""
// if there is none. It queries the system only if m has a network target.
func (d *Daemon) updateHoldReason(m *machine.Machine) {
	why := ""
	if slices.ContainsFunc(m.Settings.Targets, func(t config.Target) bool { return t.URL != "" }) {
		why = d.config.holdReason(d.ctx, m.Settings.Power)
	}
	d.holdReason.Store(why)
}
