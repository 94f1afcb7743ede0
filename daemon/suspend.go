package daemon

import (
	"slices"
	"time"

	"go.uber.org/zap"

	"coffer/internal/config"
	"coffer/machine"
)

const (
	lookEvery  = 15 * time.Second
	saveEvery  = time.Hour        // so that a restart loses little of the time that tasks have waited
	sleepLimit = 10 * time.Second // shorter sleep does not matter
	afterSleep = 10 * time.Second // time for the network to come back
)

// holdError is the reason why automatic backups and tasks over the network must wait, such as "on battery". It does not
// stop a backup that a person asked for.
type holdError string

func (h holdError) Error() string { return string(h) }

// watchConditions looks regularly whether backups must wait or can begin. So no other part has to notice that a pause
// has ended, that the machine is on battery or has slept, or that a user has set the clock. It also proves to the
// watchdog that the service is not stuck.
func (d *Daemon) watchConditions() error {
	tick := time.NewTicker(lookEvery)
	defer tick.Stop()
	saved := time.Now()

	for {
		// Take the lock of each job before the beat. A deadlock then stops the beats, and the watchdog notices it.
		inUse := d.current.Load()
		for _, j := range inUse.jobs {
			j.saved()
		}
		up := d.clock()
		awake := time.Now()
		d.pulse.Beat()
		select {
		case <-d.ctx.Done():
			return nil
		case <-tick.C:
		}

		d.lookAtPower(d.Machine())
		for _, t := range inUse.targets {
			if why := t.holdReason(); why != "" {
				t.stop(holdError(why))
			}
			if !t.isHere() {
				t.probeFolder()
			}

			// This call flushes a disk that a command has used. The user may wait to be told that it can be unplugged.
			t.usedByOthers()
		}

		// The daemon's clock includes sleep, and time.Since does not. So their difference is the time asleep.
		if slept := d.clock() - up - time.Since(awake); slept >= sleepLimit {
			d.log.Info("machine slept", zap.Duration("for", slept))
			for _, t := range inUse.targets { // another operating system may have changed the files
				t.catchUp(jitter(afterSleep, 2))
			}
		}

		d.wakeAll()
		if time.Since(saved) >= saveEvery {
			saved = time.Now()
			d.state.save()
		}
	}
}

// lookAtPower stores in holdReason why backups over the network must wait, such as a low battery, or "". It asks the
// system only if m has a target on the network.
func (d *Daemon) lookAtPower(m *machine.Machine) {
	why := ""
	if slices.ContainsFunc(m.Settings.Targets, func(t config.Target) bool { return t.URL != "" }) {
		why = d.config.hold(d.ctx, m.Settings.Power)
	}
	d.holdReason.Store(why)
}
