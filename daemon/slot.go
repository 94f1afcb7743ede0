package daemon

import (
	"context"
	"errors"
	"time"

	gc "coffer/internal/collector"
)

// errPreempted preempts a long backup in favour of another folder.
var errPreempted = errors.New("another folder is waiting")

const (
	backupSlots     = 2                // number of backups that run at one target at the same time, next to a long one
	preemptInterval = 5 * time.Second  // how often a waiting backup asks another one to make room
	longTimeSlice   = 30 * time.Minute // after this time, a backup makes room for another long backup
	shortTimeSlice  = 10 * time.Second // a backup is not stopped before this time
)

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
