package daemon

import (
	"errors"
	"fmt"
	"time"

	"coffer/upstream"
)

// A target on the network is contacted only when there is work for it, so an outage can go unnoticed. If the web UI runs into
// one, the status reports it too, and the service probes the target until it is back. The outage is no problem in itself: it
// becomes one if backups fail.

// networkProbeInterval is the minimum time between two probes of an unreachable target.
const networkProbeInterval = 10 * time.Second

// RecordContact records the result of a request to the named target that the daemon has not made itself.
func (d *Daemon) RecordContact(name string, err error) {
	for _, t := range d.current.Load().targets {
		if t.config.Name == name && t.config.Network {
			t.recordContact(err)
		}
	}
}

func (t *target) recordContact(err error) {
	unreachable := errors.Is(err, upstream.ErrUnavailable) && !errors.Is(err, upstream.ErrNoLogin)
	if t.unreachable.Swap(unreachable) == unreachable {
		return
	}

	name := t.config.Name
	if unreachable {
		t.daemon.events.publish(Event{Kind: Unplugged, Target: name, Result: fmt.Sprintf("%q is offline", name)})
		return
	}
	t.daemon.events.publish(Event{Kind: PluggedIn, Target: name, Result: fmt.Sprintf("%q is back", name)})
	for _, j := range t.jobs() {
		j.retry()
	}
}

// probeNetwork finds out in the background whether an unreachable target is back.
func (t *target) probeNetwork() {
	if !t.unreachable.Load() || !t.probeMu.TryLock() {
		return
	}
	go func() {
		defer t.probeMu.Unlock()
		if time.Since(t.probedAt) < networkProbeInterval {
			return
		}

		_, err := t.store().Open(t.daemon.ctx)
		t.probedAt = time.Now()
		if t.daemon.ctx.Err() == nil {
			t.recordContact(err)
		}
	}()
}
