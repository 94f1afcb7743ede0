package daemon

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"coffer/internal/action"
	"coffer/internal/disk"
)

// target runs the backups and the tasks of one target.
type target struct {
	daemon       *Daemon
	config       targetPlan
	currentStore atomic.Value // store
	probeMu      sync.Mutex   // held during a probe; protects probedAt
	probedAt     time.Time
	programsMu   sync.Mutex    // held during checkPrograms
	slots        chan struct{} // has room for the running backups
	longSlot     chan struct{} // has room for one long backup; see acquireSlot
	ejects       atomic.Int32  // number of running calls of [Daemon.Eject] for the disk
	unreachable  atomic.Bool   // see contact.go

	mu                  sync.Mutex
	online              bool // the disk is mounted, or the folder existed at the last access
	unresponsive        bool // the folder is on a share that did not respond to the last probe
	connected           bool // the disk is plugged in, mounted or not
	mountFailed         bool // the service cannot mount the disk
	disk                disk.Disk
	suspectedAt         time.Time // see [backup.Request]
	pluggedInAt         time.Time // when the disk was plugged in; zero: no message about it is due
	notifiedKeepPlugged bool      // the user was told to keep the disk plugged in
	activeUses          int       // number of backups and tasks that are running or queued
	flushed             bool      // the disk contains everything that was written
	released            time.Time // identifies the last holder whose writes were flushed; see usedByOthers

	tasksNotBefore time.Duration // on the clock; no task starts earlier
	waitsForLock   bool          // a due task has found the maintenance lock held
	task           string        // the running task
	cancelTask     context.CancelCauseFunc
}

// newTarget returns the target described by c, with its maintenance tasks delayed so that backups run first. A disk
// starts out as available only if it is mounted. Other targets are assumed to be available until an access shows
// otherwise.
func newTarget(d *Daemon, c targetPlan, at store) *target {
	d.state.forgetReplaced(c)
	t := &target{
		daemon:   d,
		config:   c,
		slots:    make(chan struct{}, slotCount()),
		longSlot: make(chan struct{}, 1),
		online:   c.Disk == "",
		flushed:  true,
	}
	t.currentStore.Store(at)
	t.delayTasks()
	if disks, err := d.config.disks(); err == nil && c.Disk != "" {
		t.updateMounted(disks)
		t.pluggedInAt = time.Time{} // the user did not plug it in just now
	}
	return t
}

func (t *target) store() store { return t.currentStore.Load().(store) }

func (t *target) isOnline() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.online
}

// justPluggedIn reports whether the user has plugged the disk in, and has not been told yet to unplug it.
func (t *target) justPluggedIn() bool { return !t.plugInTime().IsZero() }

// plugInTime returns when the disk was plugged in, or the zero time once the user has been told to unplug it.
func (t *target) plugInTime() time.Time {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.pluggedInAt
}

// isSecondary reports whether t is a temporary duplicate of a configured target, added after a key rotation to make
// the first backups with the new key. See [targetPlan.Primary].
func (t *target) isSecondary() bool { return t.config.Primary != "" }

// primary returns the configured target that t represents. This is t itself, unless t is a temporary duplicate added
// for a key rotation (see [targetPlan.Primary]).
func (t *target) primary() *target {
	first := find(t.daemon.current.Load().targets, func(x *target) bool { return x.config.Name == t.config.Primary })
	return cmp.Or(first, t)
}

// jobs returns the jobs that back up to the target.
func (t *target) jobs() (all []*job) {
	for _, j := range t.daemon.current.Load().jobs {
		if j.target == t {
			all = append(all, j)
		}
	}
	return all
}

// stop stops the running task and the running backups. This does not count as a failure.
func (t *target) stop(why error) {
	for _, j := range t.jobs() {
		j.stop(why)
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.cancelTask != nil {
		t.cancelTask(why)
	}
}

// catchUp schedules a full scan of every folder after the given delay, and postpones maintenance tasks so that these
// backups run first.
func (t *target) catchUp(wait time.Duration) {
	for _, j := range t.jobs() {
		j.scanSoon(wait)
	}
	t.delayTasks()
}

// holdReason returns why automatic backups and tasks at the target must wait, or "".
func (t *target) holdReason() string {
	if !t.config.Network {
		return ""
	}
	return t.daemon.holdReason.Load().(string)
}

// suspectDataLoss makes the next backup check whether the target lost data while it was offline or failing.
func (t *target) suspectDataLoss() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.suspectedAt = time.Now()
}

// handleDataLoss backs up all folders again after the target has lost data. It also notifies the user, unless a manual backup
// found the loss: "coffer backup" prints its own warning.
func (t *target) handleDataLoss(manual bool) {
	if !manual {
		const text = "%q has lost data. coffer will save your files again, but older backups may be damaged: %s"
		t.daemon.notifyInfo(fmt.Sprintf(text, t.config.Name, action.Repair))
	}
	t.catchUp(0)
}

// lastSuspicion returns when [target.suspectDataLoss] was last called, or the zero time.
func (t *target) lastSuspicion() time.Time {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.suspectedAt
}

// checkPrograms verifies the copies of coffer-restore on a disk or folder target, replacing any that were modified
// and notifying the user. It runs in the background, even during a pause, and the disk is not safe to remove until it
// finishes.
func (t *target) checkPrograms() {
	if t.config.Network || t.isSecondary() || !t.isOnline() {
		return
	}
	done := t.startUse()
	go func() { // the service does not wait for it, because a network share may hang
		defer done()
		t.programsMu.Lock()
		defer t.programsMu.Unlock()
		if text := t.store().CheckPrograms(); text != "" {
			t.daemon.notifyInfo(text)
		}
	}()
}

// detectLostSnapshots schedules a new backup of each folder whose latest snapshot has vanished from the target. It
// consults the cached snapshot list, which CLI commands also update. Nothing is persisted, because the check would find
// the loss again after a restart.
func (t *target) detectLostSnapshots() {
	// Read the records first. Otherwise, a backup that ends just now would be missing from the listing.
	saved := make(map[*job]string)
	for _, j := range t.jobs() {
		j.mu.Lock()
		if j.record.Listed {
			saved[j] = j.record.Snapshot
		}
		j.mu.Unlock()
	}

	listed := t.store().ListedIDs()
	for j, snapshot := range saved {
		if !slices.Contains(listed, snapshot) {
			j.handleLostSnapshot(snapshot)
		}
	}
}
