package upstream

import (
	"context"
	"errors"
	"fmt"
	"time"
)

// Parity maintains the Reed-Solomon records that let a disk repair bad sectors; layout/FORMAT.md specifies them.
// It has no keys, so it cannot tell whether an object or its record is the damaged one. Use [Scrub] instead of calling
// Verify and Repair directly.
type Parity interface {
	// Pending returns the size in bytes of the objects that are queued for Protect. Put queues the objects that it
	// writes. The queue is kept in memory, so Pending does not access the disk.
	Pending() int64

	// Protect writes records for the queued objects. It leaves a margin of free space for backups, and returns
	// [ErrFull] if there is no room beyond that. Unless it was interrupted, the queue is empty afterwards.
	Protect(ctx context.Context) error

	// Backfill writes the missing parity records for the objects of a repository and its S3 gateway, even if they
	// were never queued for Protect. It starts no new object once the time limit has passed. left is the total size
	// of the objects that still lack a record, and is valid even with ErrFull.
	Backfill(ctx context.Context, repository fmt.Stringer, limit time.Duration) (left int64, err error)

	// Compact removes the records of a repository's deleted objects, and merges small parity files. If the disk is too
	// full to rewrite a parity file, Compact leaves the file alone or, if purge is set, deletes it along with the live
	// records in it.
	Compact(ctx context.Context, repository fmt.Stringer, purge bool) error

	// Verify queues an object if its record is missing or wrong. The caller must have authenticated the object as it is
	// stored. The error is [ErrDamaged] if the file is damaged outside the object's own bytes.
	Verify(ctx context.Context, name string) error

	// Repair replaces the file of a damaged object with the repaired one, and keeps its modification time. The caller must
	// have authenticated the object through [WithRepair]. Repair never recreates a deleted object, and returns
	// [ErrDamaged] if the record is missing or too weak.
	Repair(ctx context.Context, name string) error
}

type repairKey struct{}

// WithRepair returns a context that makes Get and Head repair damaged data in memory, using parity where available.
// Parity is untrusted, so the caller must still authenticate the result. Such reads are slow: use them only after an
// ordinary read has failed.
func WithRepair(ctx context.Context) context.Context {
	return context.WithValue(ctx, repairKey{}, true)
}

// RepairEnabled reports whether ctx comes from [WithRepair].
func RepairEnabled(ctx context.Context) bool { return ctx.Value(repairKey{}) != nil }

// MayBeDamage reports whether the read error err could be caused by corrupt data, which a repair from parity might
// fix. Cancellation, an unavailable backend and a missing object do not count.
func MayBeDamage(ctx context.Context, err error) bool {
	return err != nil && ctx.Err() == nil && !errors.Is(err, ErrUnavailable) && !errors.Is(err, ErrNotExist)
}

// ReadOrRepair runs a callback that reads and authenticates an object. If the error suggests damage, it runs the
// callback once more with repair enabled; see [WithRepair].
func ReadOrRepair(ctx context.Context, read func(context.Context) error) error {
	err := read(ctx)
	if MayBeDamage(ctx, err) {
		return read(WithRepair(ctx))
	}
	return err
}

// ErrNotRepaired means that an object can still be read completely, but its damaged file could not be replaced.
var ErrNotRepaired = errors.New("it is readable only with parity, and its file could not be replaced")

// Scrub verifies an object together with its parity record, and replaces whichever of the two is damaged. The
// callback must read and authenticate the whole object, using the context passed to it. If the object is beyond
// repair, Scrub returns the callback's error. If the damage is repairable but the repair cannot be written, Scrub
// returns [ErrNotRepaired].
func Scrub(ctx context.Context, b Backend, name string, authenticate func(context.Context) error) error {
	parity := b.Parity()
	stored := authenticate(ctx)
	if parity == nil {
		return stored
	}

	switch {
	case stored == nil:
		if err := parity.Verify(ctx, name); !errors.Is(err, ErrDamaged) {
			return err
		}
	case !MayBeDamage(ctx, stored):
		return stored
	}

	if err := authenticate(WithRepair(ctx)); MayBeDamage(ctx, err) {
		return stored
	} else if err != nil {
		return err
	}

	err := parity.Repair(ctx, name)
	switch {
	case errors.Is(err, ErrDamaged) && stored == nil:
		// Only bytes that no reader needs are beyond repair, such as the tail of a file without a record.
		return nil
	case MayBeDamage(ctx, err):
		return fmt.Errorf("%w: %v", ErrNotRepaired, err) // the cause must not make the object count as lost
	}
	return err
}
