package machine

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"coffer/internal/flock"
)

var (
	heldForGood sync.Map   // by the name of the file; it keeps the locks of a command until the process ends
	asking      sync.Mutex // held by Held, which would mistake the lock of a concurrent call for a holder
)

// holdFile returns the file that the holders of the disk lock. It is not on the disk, which may be read-only.
func (t *Target) holdFile() string {
	return filepath.Join(t.Machine.Settings.StateDir, "disk-"+strings.ToLower(filepath.Base(t.Disk))+".lock")
}

// Hold keeps the service from calling the disk of the target safe to remove, until release is called or the process
// ends. It ignores errors, because a restore must work without the file.
func (t *Target) Hold() (release func()) {
	if t.Disk != "" {
		if unlock, err := flock.Share(t.holdFile()); err == nil {
			// Held returns this time.
			_ = os.Chtimes(t.holdFile(), time.Time{}, time.Now())
			return unlock
		}
	}
	return func() {}
}

// holdForCommand holds the disk until the process ends, unless the process is the service.
func (t *Target) holdForCommand() {
	if _, held := heldForGood.Load(t.holdFile()); !held && !t.Machine.service {
		heldForGood.LoadOrStore(t.holdFile(), t.Hold())
	}
}

// Held reports whether any process uses the disk of the target through [Target.Hold], so that it is not safe to remove.
// last is the time of the last call of Hold.
func (t *Target) Held() (held bool, last time.Time) {
	asking.Lock()
	defer asking.Unlock()
	info, err := os.Stat(t.holdFile())
	if err != nil {
		return false, last
	}
	unlock, err := flock.TryLock(t.holdFile())
	if err == nil {
		unlock()
	}
	return errors.Is(err, flock.ErrLocked), info.ModTime()
}
