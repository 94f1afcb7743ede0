package report

import (
	"errors"

	"coffer/internal/advice"
)

// ErrNotExist means that there is no such object, snapshot or path.
var ErrNotExist = errors.New("does not exist")

// ErrCorrupt means that an object, identified by the wrapping error, is damaged. Retrying does not help.
var ErrCorrupt = errors.New("object is corrupt")

// ErrVersion means that an object is authentic but was written by a newer coffer, so this release cannot decode it or
// must not modify it. It does not indicate damage.
var ErrVersion = errors.New("it was written by a newer coffer")

// UpdateHint is the remedy for [ErrVersion].
var UpdateHint = advice.Say("Install a newer coffer.")

// IsLost reports whether err means that an object is missing or damaged, as opposed to merely inaccessible.
func IsLost(err error) bool { return errors.Is(err, ErrCorrupt) || errors.Is(err, ErrNotExist) }

// ErrUnmounted means that a source has become empty or is no longer a mount point.
var ErrUnmounted = errors.New("its disk may not be mounted")

// ErrInUse means that another program has locked a file. Only Windows has such locks.
var ErrInUse = errors.New("it is in use by another program and will be saved once you close that program")

// ErrStopped means that the backup was ended through its Stop option. Its progress is saved in the last checkpoint.
var ErrStopped = errors.New("the backup was stopped")

// ErrNeverSaved means that a snapshot contains only the name of a file or directory.
var ErrNeverSaved = errors.New("it was never saved in this backup, because it was unreadable or did not fit")

// ErrNotMounted means that a disk inside a source is not mounted.
var ErrNotMounted = errors.New("its disk is not mounted")

// ErrNoRoom means that a backup has omitted a new or changed file for lack of space.
var ErrNoRoom = errors.New("the target has no room for it")
