package machine

import (
	"cmp"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"coffer/internal/flock"
)

var (
	processHolds DiskHolds  // never released
	heldMu       sync.Mutex // held by Held, which would mistake the lock of a concurrent call for a holder
)

// DiskHolds keeps every disk that an operation has used marked as in use until the operation ends. The zero value is ready
// for use, also by several goroutines.
type DiskHolds struct {
	mu       sync.Mutex
	releases map[string]func() // by lock file
	ended    bool
}

func (h *DiskHolds) add(u DiskUse) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.ended || h.releases[u.file()] != nil {
		return
	}
	if h.releases == nil {
		h.releases = make(map[string]func())
	}
	h.releases[u.file()] = u.Hold()
}

// Release ends the operation and releases its disks.
func (h *DiskHolds) Release() {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, release := range h.releases {
		release()
	}
	h.releases = nil
	h.ended = true
}

// DiskUse tracks, across processes, whether a target's disk is in use and therefore unsafe to remove.
type DiskUse struct{ target *Target }

// DiskUse returns the tracker for the target's disk.
func (t *Target) DiskUse() DiskUse { return DiskUse{t} }

// file returns the lock file that marks the disk as in use. It is not kept on the disk itself, which may be
// read-only.
func (u DiskUse) file() string {
	name := "disk-" + strings.ToLower(filepath.Base(u.target.Disk)) + ".lock"
	return filepath.Join(u.target.Machine.Settings.StateDir, name)
}

// Hold marks the target's disk as in use until release is called or the process exits, so that the service does not
// report it as safe to remove. Errors are ignored because restores must work without the lock file.
func (u DiskUse) Hold() (release func()) {
	if u.target.Disk != "" {
		if unlock, err := flock.LockShared(u.file()); err == nil {
			// Held returns this time.
			_ = os.Chtimes(u.file(), time.Time{}, time.Now())
			return unlock
		}
	}
	return func() {}
}

// holdForCommand marks the target's disk as in use until the current CLI command or interactive operation ends. It
// does nothing for the background service, which calls [DiskUse.Hold] itself.
func (u DiskUse) holdForCommand() {
	if m := u.target.Machine; !m.isService {
		cmp.Or(m.holds, &processHolds).add(u)
	}
}

// Held reports whether any process has marked the disk as in use with [DiskUse.Hold], in which case it is not safe to
// remove. last is when Hold was last called.
func (u DiskUse) Held() (held bool, last time.Time) {
	heldMu.Lock()
	defer heldMu.Unlock()
	info, err := os.Stat(u.file())
	if err != nil {
		return false, last
	}
	unlock, err := flock.TryLock(u.file())
	if err == nil {
		unlock()
	}
	return errors.Is(err, flock.ErrLocked), info.ModTime()
}
