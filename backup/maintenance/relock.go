package maintenance

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"path"
	"slices"
	"time"

	"coffer/backup/internal/pack"
	"coffer/backup/internal/store"
	"coffer/backup/snapshot"
	"coffer/upstream"
)

// RenewLocks renews the storage provider's object locks, so that an attacker with this machine's credentials cannot
// destroy old backups. It returns the earliest end of a lock, or the zero time if the backend has no
// [upstream.Locker].
//
// All versions of a needed object are locked, because the current one may be an attacker's.
//
// Packs and snapshots marked for deletion are skipped. The tombstones themselves are locked, because removing one
// would make its packs valid again.
//
// If snapshots have disappeared, it renews what it can and returns [snapshot.ErrRollback]. An attacker may have hidden
// their indexes and packs as well, so no date is known to hold for them.
func (m *Maintainer) RenewLocks(ctx context.Context) (time.Time, error) {
	backend := m.chunkStore.Backend()
	locker := backend.Locker()
	if locker == nil {
		return time.Time{}, nil
	}

	// An attacker can provoke errors here, so they must not prevent the renewal of whatever is known to be needed.
	snapshots, snapshotErr := m.snapshots.Listing(ctx)
	objects, indexErr := m.indexedPacks(ctx)
	if snapshotErr == nil {
		for _, missing := range snapshots.Missing {
			objects[store.SnapshotDir+missing.Name.String()] = true
			snapshotErr = snapshot.ErrRollback
		}
	}
	listErr := backend.List(ctx, "", "", func(info upstream.Info) error {
		objects[info.Name] = true
		return nil
	})

	until, err := locker.Renew(ctx, "", func(object string) bool {
		name, err := pack.ParseName(path.Base(object))
		removed := err == nil && m.chunkStore.Removed(name)
		return objects[object] && !removed
	})
	if err := cmp.Or(err, snapshotErr, indexErr, listErr); err != nil {
		return time.Time{}, fmt.Errorf("renewing locks: %w", err)
	}
	return until, nil
}

// SamplePacks returns the object names of up to n random packs that are indexed and not marked for deletion, and
// whose locks [Maintainer.RenewLocks] therefore renews.
func (m *Maintainer) SamplePacks(ctx context.Context, n int) ([]string, error) {
	if err := m.snapshots.RefreshTombstones(ctx); err != nil {
		return nil, err
	}
	packs, err := m.indexedPacks(ctx)
	names := slices.Collect(maps.Keys(packs))
	rand.Shuffle(len(names), func(i, j int) { names[i], names[j] = names[j], names[i] })
	return names[:min(n, len(names))], err
}

// indexedPacks returns the object names of the packs that the readable index objects describe and no tombstone lists.
// That includes packs that an attacker has hidden. After an error, the result is partial but not nil.
func (m *Maintainer) indexedPacks(ctx context.Context) (map[string]bool, error) {
	s := m.chunkStore
	packs := make(map[string]bool)
	note := func(_ pack.Name, index *pack.Index, unreadable error) error {
		if unreadable != nil {
			return nil // a check reports it
		}
		for _, manifest := range index.Manifests {
			if !s.Removed(manifest.Name) {
				packs[store.PackName(manifest.Name)] = true
			}
		}
		return nil
	}
	err := s.ListIndex(ctx, func(listed map[pack.Name]upstream.Info) error {
		return s.EachIndex(ctx, slices.Collect(maps.Keys(listed)), s.ReadIndex, note)
	})
	return packs, err
}
