package machine

import (
	"errors"
	"path/filepath"

	"coffer/internal/flock"
)

// TakeTurn lets the caller prune, check or repair until it calls release. These tasks need much memory, so each user
// runs only one at a time. It does not wait: ok is false if another caller has the turn, in any process.
//
// The turn protects no data. So the caller also gets it if the lock cannot be created, for example on a full disk.
func (m *Machine) TakeTurn() (release func(), ok bool) {
	unlock, err := flock.TryLock(filepath.Join(m.Settings.StateDir, "upkeep.lock"))
	if err != nil {
		return func() {}, !errors.Is(err, flock.ErrLocked)
	}
	return unlock, true
}
