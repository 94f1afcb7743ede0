package daemon

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"go.uber.org/zap"

	"coffer/internal/action"
	gc "coffer/internal/collector"
	"coffer/internal/disk"
	"coffer/upstream"
)

// errPreempted preempts a long backup in favour of another folder.
var errPreempted = errors.New("another folder is waiting")

const (
	backupSlots     = 2                // number of backups that run at one target at the same time, next to a long one
	preemptInterval = 5 * time.Second  // how often a waiting backup asks another one to make room
	longTimeSlice   = 30 * time.Minute // after this time, a backup makes room for another long backup
	shortTimeSlice  = 10 * time.Second // a backup is not stopped before this time

	unplugGrace  = time.Minute      // the user has this time to unplug a disk that is called safe to remove
	mountDelay   = 5 * time.Second  // the desktop has this time to mount a new disk before the service does it
	mountTimeout = 30 * time.Second // for mounting a disk, which may need a repair first
	probeTimeout = time.Second      // for finding a folder, which may be on a network share that hangs

	// minProbeInterval is the minimum time between two probes. The folder stays closed in between so that its disk can be
	// unmounted.
	minProbeInterval = 2 * time.Second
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

// slotCount returns the number of ordinary slots of a target. Each running backup needs about 20 MB at least.
func slotCount() int {
	if gc.LowMemory() {
		return 1
	}
	return backupSlots
}

// acquireSlot waits until another backup may run on the target, and returns a function that releases the slot. ok is
// false if ctx is done first.
//
// So that large folders cannot starve small ones, a waiting call preempts the longest-running backup. That backup then
// calls acquireSlot with long=true, to continue in a separate slot for long backups.
func (t *target) acquireSlot(ctx context.Context, long bool) (release func(), ok bool) {
	slots := t.slots
	if long {
		slots = t.longSlot
	}
	tick := time.NewTicker(preemptInterval)
	defer tick.Stop()
	for {
		select {
		case slots <- struct{}{}:
			return func() { <-slots }, true
		case <-ctx.Done():
			return nil, false
		case <-tick.C:
			t.preempt(long)
		}
	}
}

// preempt interrupts the longest-running backup to make room for a waiting one. Backups that started recently are
// spared. Long backups have their own concurrency slot; forLong selects whether to free that slot or an ordinary one.
func (t *target) preempt(forLong bool) {
	age := shortTimeSlice
	if forLong {
		age = longTimeSlice
	}

	var longest *job
	for _, j := range t.jobs() {
		ran, long, stopping := j.running()
		switch {
		case long != forLong:
		case stopping:
			return // this backup will make room
		case j.rereadsAll():
			// If preempted, it would start over from the first file.
		case ran >= age:
			longest = j
			age = ran
		}
	}
	if longest != nil {
		longest.stop(errPreempted)
	}
}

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
