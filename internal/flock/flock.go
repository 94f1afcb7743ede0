// Package flock provides advisory file locks, which the system releases when the process exits.
//
// github.com/gofrs/flock cannot replace it. That module opens the file itself, so root would follow a user's symlinks and leave
// files that the user cannot open. On Windows it locks the first byte, which would not exclude earlier releases of coffer.
package flock

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"coffer/internal/durable"
	"coffer/internal/safepath"
)

// ErrLocked means that another process has the lock.
var ErrLocked = errors.New("another process holds the lock")

// Lock blocks until it holds an exclusive lock on the file at path, creating the file if necessary. Other processes
// can still read and write it.
func Lock(path string) (unlock func(), err error) { return open(path, mode{wait: true}) }

// TryLock is like [Lock], but does not wait. If another process has the lock, it returns [ErrLocked].
func TryLock(path string) (unlock func(), err error) { return open(path, mode{wait: false}) }

// LockShared is like [Lock] but takes a shared lock.
func LockShared(path string) (unlock func(), err error) {
	return open(path, mode{wait: true, shared: true})
}

// TryLockShared is like [TryLock] but takes a shared lock.
func TryLockShared(path string) (unlock func(), err error) { return open(path, mode{shared: true}) }

// Create creates the file at path unless it exists, so that it can be locked once the disk is full.
func Create(path string) error {
	f, err := openOrCreate(path)
	if err != nil {
		return err
	}
	return f.Close()
}

// mode says how a lock is taken.
type mode struct{ wait, shared bool }

// open opens and locks the file. Closing the file releases the lock.
func open(path string, m mode) (unlock func(), err error) {
	f, err := openOrCreate(path)
	if err != nil {
		return nil, err
	}
	if err := lock(f, m.wait, m.shared); err != nil {
		_ = f.Close() // nothing was written
		return nil, fmt.Errorf("locking %s: %w", path, err)
	}
	return func() { _ = f.Close() }, nil
}

// openOrCreate opens the lock file. If root creates it in the folder of another user, the file belongs to that user.
func openOrCreate(path string) (*os.File, error) {
	f, err := safepath.OpenFile(path, os.O_CREATE|os.O_EXCL|os.O_RDWR, 0o600)
	if errors.Is(err, os.ErrExist) {
		// An existing file keeps its owner, because it may be a hard link to any file.
		return safepath.OpenFile(path, os.O_RDWR, 0)
	}
	if err != nil {
		return nil, err
	}

	// Without this, a single command run with sudo would lock the directory's owner out permanently.
	if uid, gid := durable.OtherOwner(filepath.Dir(path)); uid != 0 {
		_ = f.Chown(uid, gid)
	}
	return f, nil
}
