package daemon

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"syscall"
	"time"

	"go.uber.org/zap"

	"coffer/internal/disk"
	"coffer/upstream"
)

const (
	mountDelay   = 5 * time.Second  // the desktop has this time to mount a new disk before the service does it
	mountTimeout = 30 * time.Second // for mounting a disk, which may need a repair first
	probeTimeout = time.Second      // for finding a folder, which may be on a network share that hangs

	// minProbeInterval is the minimum time between two probes. The folder stays closed in between so that its disk can be
	// unmounted.
	minProbeInterval = 2 * time.Second
)

// scanDisks starts the backups to disks that were plugged in, and stops those to disks that were unplugged.
func (d *Daemon) scanDisks() {
	d.scanDisksMu.Lock() // so that an older list never follows a newer one
	defer d.scanDisksMu.Unlock()
	disks, err := d.config.disks()
	if err != nil {
		d.log.Warn("cannot list the disks", zap.Error(err))
		return
	}

	for _, t := range d.current.Load().targets {
		if t.config.Disk == "" {
			continue
		}
		changed := t.updateMounted(disks)

		// Mount a new disk, unless the desktop does it first.
		if t.newlyConnected() {
			time.AfterFunc(mountDelay, t.mount)
		}
		if !changed {
			continue
		}

		if t.isOnline() {
			t.resumeBackups()
			continue
		}
		d.log.Info("disk unplugged", zap.String("target", t.config.Name))
		d.events.publish(Event{Kind: Unplugged, Target: t.config.Name})
		t.stop(disk.ErrNotMounted)
		d.state.update(func(c *stateFile) { c.target(t.config.Name).LastSeen = time.Now().Round(0) })
	}
}

// resumeBackups starts the backups to a target that is available again.
func (t *target) resumeBackups() {
	t.daemon.log.Info("target connected", zap.String("target", t.config.Name))
	e := Event{Kind: PluggedIn, Target: t.config.Name}
	if t.config.Disk == "" {
		e.Result = fmt.Sprintf("The folder of %q is back", t.config.Name)
	}
	t.daemon.events.publish(e)
	t.suspectDataLoss()
	t.checkPrograms()
	t.catchUp(0)

	// A backup may have failed just before the service noticed that the disk was pulled.
	for _, j := range t.jobs() {
		j.retry()
	}
}

// probeFolder refreshes the status of a folder target by checking that it still exists and responds. It does nothing
// during or shortly after another probe. Because a network share may hang, it waits at most probeTimeout and then leaves
// the probe running in the background.
func (t *target) probeFolder() {
	if t.config.Disk != "" || t.config.Network || !t.probeMu.TryLock() {
		return
	}
	if time.Since(t.probedAt) < minProbeInterval {
		t.probeMu.Unlock()
		return
	}

	done := make(chan struct{})
	go func() {
		defer close(done)
		defer t.probeMu.Unlock()
		defer func() { t.probedAt = time.Now() }()
		_, err := t.store().Open(t.daemon.ctx)
		t.setResponsive(!isUnresponsive(err))
		t.setOnline(!errors.Is(t.store().Explain(err), disk.ErrNotMounted))
	}()
	select {
	case <-done:
	case <-time.After(probeTimeout):
	}
}

// isUnresponsive reports whether err indicates an unresponsive network share, including timeouts raised by the share
// itself.
func isUnresponsive(err error) bool {
	causes := []error{upstream.ErrUnresponsive, syscall.EHOSTDOWN, syscall.ETIMEDOUT, syscall.ENOTCONN}
	return slices.ContainsFunc(causes, func(cause error) bool { return errors.Is(err, cause) })
}

// setResponsive records whether the target's network share is responding, and retries failed backups when it recovers.
func (t *target) setResponsive(responsive bool) {
	t.mu.Lock()
	recovered := t.unresponsive && responsive
	t.unresponsive = !responsive
	t.mu.Unlock()

	if recovered {
		t.suspectDataLoss()
		for _, j := range t.jobs() {
			j.retry()
		}
	}
}

// markOffline updates the target's availability after a backup or task failed to find the target. The system can take
// seconds to report an unplugged disk. Without this update, the work would be retried in a tight loop until then.
func (t *target) markOffline() {
	if t.config.Disk == "" {
		t.setOnline(false)
		return
	}
	t.daemon.scanDisks()
}

// setOnline records whether the target's directory exists, and publishes an event if that has changed. Backups resume
// when the directory reappears, which [Daemon.watchConditions] detects by polling. It does nothing for removable disks.
func (t *target) setOnline(online bool) {
	t.mu.Lock()
	changed := t.config.Disk == "" && t.online != online
	if changed {
		t.online = online
	}
	t.mu.Unlock()
	switch {
	case !changed:
	case online:
		t.resumeBackups()
	default:
		t.daemon.log.Info("folder not found", zap.String("target", t.config.Name))
		t.daemon.events.publish(Event{
			Kind:   Unplugged,
			Target: t.config.Name,
			Result: fmt.Sprintf("The folder of %q is missing", t.config.Name),
		})
	}
}

// updateMounted records whether the target's disk is among the mounted disks, and reports whether this has changed.
func (t *target) updateMounted(disks []disk.Disk) bool {
	i := slices.IndexFunc(disks, t.isOwnDisk)
	t.mu.Lock()
	defer t.mu.Unlock()

	before := t.online
	t.online = i >= 0
	if t.online {
		t.disk = disks[i]
		t.connected = true
		t.mountFailed = false
	}

	if t.online == before {
		return false
	}

	// The disk was plugged in or removed, so reset the notification state.
	t.notifiedKeepPlugged = false
	t.flushed = true
	t.pluggedInAt = time.Time{}
	if t.online {
		t.pluggedInAt = time.Now()
	}
	return true
}

// newlyConnected reports whether the disk is newly plugged in and needs mounting. Call [target.updateMounted] first, or a
// disk that the user has just unmounted could be mistaken for a new one.
func (t *target) newlyConnected() bool {
	connected := t.daemon.config.device(t.config.Disk) != ""
	t.mu.Lock()
	defer t.mu.Unlock()
	fresh := connected && !t.connected
	t.connected = connected
	if !connected {
		t.mountFailed = false
	}
	return fresh
}

// mount mounts the target's disk, unless it is already mounted, for example by the desktop environment.
func (t *target) mount() {
	if t.isOnline() || t.daemon.ctx.Err() != nil {
		return
	}
	ctx, cancel := context.WithTimeout(t.daemon.ctx, mountTimeout)
	defer cancel()
	if err := t.daemon.config.mount(ctx, t.config.Disk); err != nil {
		t.daemon.log.Warn("the disk is plugged in, but the service cannot mount it",
			zap.String("target", t.config.Name), zap.Error(err))
		t.mu.Lock()
		t.mountFailed = t.connected
		t.mu.Unlock()
	}
}

func (t *target) isOwnDisk(d disk.Disk) bool { return strings.EqualFold(d.UUID, t.config.Disk) }

// updateDiskRecord stores the disk's last-seen time, free space and size in r. If the disk is offline, r is updated
// only the first time, to give a starting point for measuring its absence.
func (t *target) updateDiskRecord(r *targetRecord) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.config.Disk != "" && (t.online || r.LastSeen.IsZero()) {
		r.LastSeen = time.Now().Round(0)
		r.Free = t.disk.Free
		r.Size = t.disk.Size
	}
}
