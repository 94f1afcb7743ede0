package snapshot

import (
	"context"
	"errors"

	"go.uber.org/zap"

	"coffer/internal/flock"
)

// The save lock keeps a backup from publishing a snapshot whose data an immediate prune on the same machine has deleted. A
// backup holds it in shared mode from a last look at the tombstones until its snapshot is confirmed. A prune waits for it between
// reading the tombstones and listing the snapshots. So either the backup sees the tombstone before it writes its snapshot, or the
// prune sees the snapshot before it deletes anything.
//
// No saved snapshot depends on this lock, because [Publisher.Publish] repairs or withdraws one that lacks data. Until it has done
// so, however, other operations would report that snapshot as damaged. If the lock is unusable, both sides therefore carry on.

// Saving reports whether a backup on this machine is saving a snapshot, and so holds [Manager.SaveLock].
func (m *Manager) Saving() bool {
	if m.SaveLock == "" {
		return false
	}

	unlock, err := flock.TryLock(m.SaveLock)
	if errors.Is(err, flock.ErrLocked) {
		return true
	}
	if err != nil {
		m.Log.Warn("cannot tell whether a backup is being saved", zap.Error(err))
		return false
	}
	unlock()
	return false
}

// publishLocked is [Publisher.Publish] under the save lock.
func (p *Publisher) publishLocked(ctx context.Context, s *Snapshot) error {
	m := p.manager

	// There are no immediate prunes on a backend that lists objects late.
	if m.SaveLock == "" || m.Store.Backend().EventuallyConsistent() {
		return p.Publish(ctx, s)
	}

	if unlock, err := flock.LockShared(m.SaveLock); err != nil {
		m.Log.Debug("a prune cannot wait for this backup", zap.Error(err))
	} else {
		defer unlock()
	}
	if err := p.storeMarkedChunks(ctx, s); err != nil {
		return err
	}
	return p.Publish(ctx, s)
}

// storeMarkedChunks stores again those chunks of the unpublished snapshot s whose packs a prune has marked during the run.
func (p *Publisher) storeMarkedChunks(ctx context.Context, s *Snapshot) error {
	m := p.manager
	if err := m.RefreshTombstones(ctx); err != nil {
		return err
	}

	// The prune may have copied the chunks itself.
	if m.Store.LossCount() != p.lossCount {
		if err := m.Store.Refresh(ctx); err != nil {
			return err
		}
	}

	missing, err := p.missingChunks(ctx, s)
	if err != nil || len(missing) == 0 {
		return err
	}
	return m.storeAgain(ctx, missing)
}
