package machine

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"reflect"
	"time"

	"go.uber.org/zap"

	"coffer/internal/action"
	"coffer/internal/config"
	"coffer/internal/durable"
	"coffer/internal/errhint"
	"coffer/internal/flock"
	"coffer/internal/sleep"
	"coffer/internal/statefile"
)

// MaintenanceLock is held by whatever deletes, rewrites or copies existing snapshots, from its first listing to its last
// write, because each of these acts on a list of snapshots that the others would invalidate. Backups and restores never
// wait for it. It covers all targets of a machine, and the system releases it when its process ends.
// ../backup/DESIGN.md explains why that is enough.
//
// Those operations are methods of the lock (see maintenance.go), and the linter rejects direct calls to the engine.
type MaintenanceLock struct {
	machine *Machine
	unlock  func() // nil once the lock has been released
}

// ErrMaintenanceBusy means that another operation, in this process or another, holds the [MaintenanceLock].
var ErrMaintenanceBusy = errors.New("another operation is working on the backups")

// LockHolder describes the operation that holds the [MaintenanceLock].
type LockHolder struct {
	What    string    `json:"what"` // such as "an import"
	PID     int       `json:"pid"`
	Since   time.Time `json:"since"`
	Service bool      `json:"service,omitzero"` // the service has started it by itself
}

// String returns a phrase such as "an import (process 1234)".
func (h LockHolder) String() string {
	if h.Service {
		return h.What + " by the service"
	}
	return fmt.Sprintf("%s (process %d)", h.What, h.PID)
}

func (m *Machine) maintenanceLockFile() string {
	return filepath.Join(m.Settings.StateDir, "upkeep.lock")
}

func (m *Machine) lockHolderFile() statefile.File[LockHolder] {
	return statefile.JSON[LockHolder](filepath.Join(m.Settings.StateDir, "upkeep.json"))
}

// TryLockMaintenance acquires the maintenance lock for the operation what, such as "an import", or returns
// [ErrMaintenanceBusy] without waiting.
func (m *Machine) TryLockMaintenance(what string) (*MaintenanceLock, error) {
	lock, err := m.tryLock()
	if err != nil {
		return nil, err
	}

	// A full disk must not prevent the work, so the holder may stay unknown.
	holder := LockHolder{What: what, PID: os.Getpid(), Since: time.Now(), Service: m.isService}
	if err := m.lockHolderFile().Write(holder); err != nil {
		m.Log.Warn("cannot record what holds the maintenance lock", zap.Error(err))
		lock.clearHolder()
	}
	return lock, nil
}

func (m *Machine) tryLock() (*MaintenanceLock, error) {
	unlock, err := flock.TryLock(m.maintenanceLockFile())
	if errors.Is(err, flock.ErrLocked) {
		return nil, ErrMaintenanceBusy
	}
	if err != nil {
		return nil, fmt.Errorf("taking the maintenance lock: %w", err)
	}
	return &MaintenanceLock{machine: m, unlock: unlock}, nil
}

// LockMaintenance is like [Machine.TryLockMaintenance], but waits until the lock is free or ctx is done. If it has to
// wait, it first calls waiting.
//
// The previous holder may have changed the targets, so the caller must continue with [MaintenanceLock.Machine], for
// which LockMaintenance reads the settings again.
func (m *Machine) LockMaintenance(ctx context.Context, what string, waiting func()) (*MaintenanceLock, error) {
	if ctx.Err() != nil {
		return nil, context.Cause(ctx)
	}

	lock, err := m.TryLockMaintenance(what)
	if errors.Is(err, ErrMaintenanceBusy) {
		waiting()
	}
	for errors.Is(err, ErrMaintenanceBusy) {
		if !sleep.For(ctx, lockPollInterval) {
			return nil, context.Cause(ctx)
		}
		lock, err = m.TryLockMaintenance(what)
	}
	if err != nil {
		return nil, err
	}

	current, err := m.reread()
	if err != nil {
		lock.Release()
		return nil, err
	}
	lock.machine = current
	return lock, nil
}

// reread returns m with the current content of its settings file. If that is unchanged, it returns m itself, which has
// connections and caches.
func (m *Machine) reread() (*Machine, error) {
	settings, err := config.Load(m.File)
	if err != nil {
		return nil, err
	}
	if reflect.DeepEqual(settings, m.Settings) {
		return m, nil
	}
	return m.With(settings)
}

// lockPollInterval is how often a waiting command tries a lock. A blocking system call could not be interrupted.
const lockPollInterval = 100 * time.Millisecond

// MaintenanceHolder returns the operation that holds the maintenance lock. known is false if none does, or if it could not
// leave a record.
func (m *Machine) MaintenanceHolder() (holder LockHolder, known bool) {
	// Testing the lock takes it for a moment, in which a backup could not clean up a full target. So it is only tested
	// while a record exists, which a killed process may have left behind.
	holder, err := m.lockHolderFile().Read()
	if err != nil || holder.What == "" {
		return LockHolder{}, false
	}
	lock, err := m.tryLock()
	lock.Release()
	return holder, errors.Is(err, ErrMaintenanceBusy)
}

// Machine returns the machine as it was when the lock was taken.
func (l *MaintenanceLock) Machine() *Machine { return l.machine }

// Target returns t, which was opened before the lock was taken, as a target of [MaintenanceLock.Machine].
func (l *MaintenanceLock) Target(t *Target) (*Target, error) {
	current, err := l.machine.Target(t.Name)
	if err != nil || !current.SameAddress(t.Target) {
		return nil, errhint.Do(fmt.Errorf("another command has removed or moved %q meanwhile", t.Name), "", action.ListTargets)
	}
	return current, nil
}

// Release releases the lock. It does nothing if l is nil or has been released.
func (l *MaintenanceLock) Release() {
	if l == nil || l.unlock == nil {
		return
	}
	l.clearHolder()
	l.unlock()
	l.unlock = nil
}

func (l *MaintenanceLock) clearHolder() {
	if err := durable.Remove(l.machine.lockHolderFile().Path); err != nil {
		l.machine.Log.Warn("cannot remove the record of the maintenance lock", zap.Error(err))
	}
}

// mustHold panics unless the lock is held, since the operation that follows could lose backups.
func (l *MaintenanceLock) mustHold() {
	if l == nil || l.unlock == nil {
		panic("machine: the maintenance lock is not held")
	}
}
