package daemon

import (
	"fmt"
	"slices"
	"time"

	"go.uber.org/zap"
)

// unplugGrace is how long the user has to unplug a disk that is called safe to remove.
const unplugGrace = time.Minute

// startWork marks the target as in use by a backup or task until the returned function is called (see
// [target.startUse]). If the disk was just plugged in, startWork also asks the user, once, to keep it connected.
func (t *target) startWork() (done func()) {
	done = t.startUse()
	t.mu.Lock()
	shouldNotify := !t.pluggedInAt.IsZero() && !t.notifiedKeepPlugged
	t.notifiedKeepPlugged = t.notifiedKeepPlugged || shouldNotify
	t.mu.Unlock()
	if shouldNotify {
		t.daemon.notifyInfo(fmt.Sprintf("Backing up to %q. Keep it plugged in.", t.config.Name))
	}
	return done
}

// startUse marks the target as in use until done is called, so that its disk is not reported as safe to remove. The
// disk is flushed when the last use ends.
func (t *target) startUse() (done func()) {
	t.mu.Lock()
	t.activeUses++
	t.flushed = false
	t.mu.Unlock()
	return t.endUse
}

// endUse undoes one call of [target.startUse]. When nothing is using the target any more, it flushes the disk. If that
// completes the backups to a newly connected disk, it tells the user that the disk can be unplugged.
func (t *target) endUse() {
	t.mu.Lock()
	t.activeUses--
	idle := t.activeUses == 0 && t.online
	path := t.disk.Path
	pluggedInAt := t.pluggedInAt
	t.mu.Unlock()
	if !idle || t.config.Disk == "" {
		return
	}

	if err := t.daemon.config.flush(path); err != nil {
		t.daemon.log.Warn("the disk is not safe to remove", zap.String("target", t.config.Name), zap.Error(err))
		return
	}

	// The free space has changed.
	t.daemon.scanDisks()
	held, _ := t.store().Held()

	// The user expects a notification only after plugging the disk in. Send it once all folders have been saved since
	// then and nothing else needs the disk.
	complete := !held && !pluggedInAt.IsZero() && t.savedSince(pluggedInAt) && !t.expectsWork()

	t.mu.Lock()
	// Other work may have begun meanwhile.
	t.flushed = t.activeUses == 0
	shouldNotify := t.flushed && complete && !t.pluggedInAt.IsZero()
	if shouldNotify {
		t.pluggedInAt = time.Time{}
	}
	t.mu.Unlock()

	if shouldNotify {
		t.daemon.notifyInfo(fmt.Sprintf("Done. You can unplug %q.", t.config.Name))
	}
}

// usedByOthers reports whether a command, the web UI or the S3 gateway is using the disk (see
// [machine.DiskUse.Hold]). If such a use has ended since the last call, it starts a flush and waits briefly for it.
func (t *target) usedByOthers() bool {
	if t.config.Disk == "" || t.isSecondary() {
		return false
	}
	held, last := t.store().Held()
	t.mu.Lock()
	ended := !held && !last.Equal(t.released)
	t.mu.Unlock()
	if ended {
		done := t.startUse()
		flushed := make(chan struct{})
		t.mu.Lock()
		t.released = last // only now, or a concurrent call would find the disk safe to remove
		t.mu.Unlock()
		go func() {
			done()
			close(flushed)
		}()
		select {
		case <-flushed:
		case <-time.After(probeTimeout):
		}
	}
	return held
}

// savedSince reports whether all folders have been backed up to the target since the given time, going by when each
// backup started. Missing folders are ignored. During a key rotation, backups with both keys are required.
func (t *target) savedSince(then time.Time) bool {
	return !slices.ContainsFunc(t.daemon.current.Load().jobs, func(j *job) bool {
		return j.target.primary() == t && j.lastSaved().Before(then) && !j.folder.missing()
	})
}

// expectsWork reports whether a backup to the target is running or due. For a removable disk, it also counts backups
// and tasks that become due within unplugGrace, because they could start while the user is unplugging the disk.
func (t *target) expectsWork() bool {
	if t.config.Disk == "" {
		return t.backupDue(0)
	}
	return t.expectsTask(unplugGrace) || t.backupDue(unplugGrace)
}

// backupDue reports whether a backup to the target is running or is due within the given duration.
func (t *target) backupDue(within time.Duration) bool {
	return slices.ContainsFunc(t.daemon.current.Load().jobs, func(j *job) bool {
		wait, _ := j.due(time.Now())
		age, _, _ := j.running()
		return j.target.primary() == t && (age > 0 || wait <= within)
	})
}
