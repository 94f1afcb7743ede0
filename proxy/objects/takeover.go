package objects

import (
	"context"
	"time"

	"coffer/proxy/internal/index"
)

// takeOver updates a new or stale index from the backend. Recent writes by other gateways may not be listed yet. If
// such writes are possible, it records the time, so that [Store.refuseStaleListing] knows when to trust listings.
func (s *Store) takeOver(ctx context.Context, progress *Rebuild) error {
	// In the first epoch, nobody else can have written anything.
	if s.epoch.number > 1 {
		if err := s.index.SetTakeover(s.opened); err != nil {
			return err
		}
	}

	s.log.Info("updating the index from the storage before serving requests")

	// The comparison finds the unidentified files again.
	if err := s.index.DropUnidentified(""); err != nil {
		return err
	}

	// The other gateway has continued the replica, so the files of this index are read like any others.
	batch := s.index.NewBatch()
	batch.DropReplicaFiles(s.replica.files)
	s.replica.files = nil
	if err := batch.Commit(); err != nil {
		return err
	}

	if err := s.pinFailedDeletions(); err != nil {
		return err
	}
	unvouched, err := s.indexedVersions()
	if err != nil {
		return err
	}
	return s.compare(ctx, reconcileOptions{takeover: true, unvouched: unvouched}, progress)
}

// refuseStaleListing returns [ErrStaleListing] while listings may lack the last writes of another gateway.
func (s *Store) refuseStaleListing() error {
	takeover, err := s.index.Takeover()
	if err == nil && s.backend.EventuallyConsistent() && time.Since(takeover).Abs() < MaxBackendLag {
		return ErrStaleListing
	}
	return err
}

// pinFailedDeletions turns the intents of interrupted deletions into marks on the rows that they were meant for. Resolved after
// the takeover, they would apply to what the other gateway has written since, and pass the loss of that off as a deletion.
func (s *Store) pinFailedDeletions() error {
	for _, name := range s.index.AllUnresolved(func(n index.Name) bool { return n.Key != "" }) {
		if intent, _ := s.index.Unresolved(name); intent.FileGeneration != noNewFile {
			continue
		}
		o, err := s.index.Version(name.Bucket, name.Key, index.VersionID(name.Version))
		if err != nil {
			return err
		}

		batch := s.index.NewBatch()
		if o != nil {
			o.Deleting = true
			batch.UpdateObject(name.Bucket, name.Key, o)
		}
		batch.Resolve(name)
		if err := batch.Commit(); err != nil {
			return err
		}
	}
	return nil
}
