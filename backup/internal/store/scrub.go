package store

import (
	"context"
	"errors"
	"fmt"
	"io"

	"coffer/backup/internal/pack"
	"coffer/backup/internal/table"
	"coffer/upstream"
)

// withRepair prepares to retry a read of the damaged pack p. It returns a context that enables error correction, if the
// backend stores parity data. It also queues the pack for repair by [Store.HealSuspects].
func (s *Store) withRepair(ctx context.Context, p table.Info) context.Context {
	s.segments.forget(p.Name)

	s.mu.Lock()
	defer s.mu.Unlock()
	s.suspects[p.Name] = p.Size
	return upstream.WithRepair(ctx)
}

// PurgeParity removes the parity of deleted objects, even on a full disk. It does nothing if the backend has no parity.
func (s *Store) PurgeParity(ctx context.Context) error {
	parity := s.backend.Parity()
	if parity == nil {
		return nil
	}

	const purge = true
	if err := parity.Compact(ctx, s.keys.RepositoryID(), purge); err != nil {
		return fmt.Errorf("the space was freed, but the parity may still have copies of deleted data: %w", err)
	}
	return nil
}

// HealSuspects uses parity to repair the packs in which earlier reads found damage. If a pack is repairable but the
// repaired copy cannot be written, HealSuspects reports the pack to the callback. Packs that are beyond repair are
// not reported, so the caller must detect them itself.
func (s *Store) HealSuspects(ctx context.Context, unhealed func(object string, err error)) error {
	if s.backend.Parity() == nil {
		return nil
	}

	s.mu.Lock()
	suspects := s.suspects
	s.suspects = make(map[pack.Name]uint32)
	s.mu.Unlock()

	for n, size := range suspects {
		if err := s.HealPack(ctx, n, size, unhealed); err != nil {
			return err
		}
	}
	return nil
}

// HealPack is like [Store.HealSuspects] for the pack n, whose size before encryption is given.
func (s *Store) HealPack(ctx context.Context, n pack.Name, size uint32, unhealed func(object string, err error)) error {
	if s.backend.Parity() == nil {
		return nil
	}
	return s.scrub(ctx, PackName(n), unhealed, func(ctx context.Context) error {
		body, err := s.OpenRange(ctx, n, size, 0, int64(size))
		if err != nil {
			return err
		}
		defer body.Close()
		_, err = io.Copy(io.Discard, body)
		return err
	})
}

// HealDocuments verifies the encrypted metadata objects, such as indexes and snapshots, along with their parity data.
// It repairs damage and uses the callback as [Store.HealSuspects] does for packs.
func (s *Store) HealDocuments(ctx context.Context, unhealed func(object string, err error)) error {
	if s.backend.Parity() == nil {
		return nil
	}

	// The last two folders belong to package keyring, which seals its objects in the same way.
	for _, dir := range []string{IndexDir, SnapshotDir, TombstoneDir, "older/", "newer/"} {
		err := s.backend.List(ctx, dir, "", func(i upstream.Info) error {
			return s.scrub(ctx, i.Name, unhealed, func(ctx context.Context) error {
				sealed, err := s.Fetch(ctx, i.Name)
				if err == nil {
					_, err = s.keys.Open(i.Name, sealed)
				}
				return err
			})
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// scrub verifies an object and repairs it from parity if necessary. If the repaired copy cannot be written, scrub
// reports the object to the first callback. It returns an error only if the whole disk has failed or ctx is done.
func (s *Store) scrub(
	ctx context.Context, object string, unhealed func(string, error), authenticate func(context.Context) error,
) error {
	err := upstream.Scrub(ctx, s.backend, object, authenticate)
	if errors.Is(err, upstream.ErrDiskFailed) {
		return err
	}
	if errors.Is(err, upstream.ErrNotRepaired) {
		unhealed(object, err)
	}
	return ctx.Err()
}
