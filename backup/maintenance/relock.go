package maintenance

import (
	"context"
	"fmt"
	"path"

	"golang.org/x/sync/errgroup"

	"coffer/backup/internal/pack"
	"coffer/upstream"
)

// relockers is how many objects are locked at the same time.
const relockers = 8

// Relock extends the locks of all objects except removed packs and snapshots, if the backend locks objects (see
// [upstream.Locker]). So a thief of this machine's credentials cannot destroy old backups. Tombstones are locked as well:
// without them, the packs that they name would count again.
func (m *Maintainer) Relock(ctx context.Context) error {
	l := m.storage.Backend().Locker()
	if l == nil {
		return nil
	}
	if err := m.catalog.NoteTombstones(ctx); err != nil {
		return err
	}
	g, gctx := errgroup.WithContext(ctx)
	g.SetLimit(relockers)
	err := m.storage.Backend().List(ctx, "", "", func(i upstream.Info) error {
		if n, err := pack.ParseName(path.Base(i.Name)); err == nil && m.storage.Removed(n) {
			return nil
		}
		g.Go(func() error {
			_, err := l.Extend(gctx, i.Name, i.ModTime)
			return err
		})
		return gctx.Err()
	})
	if own := g.Wait(); own != nil {
		err = own // this error stopped the list
	}
	if err != nil {
		return fmt.Errorf("extending locks: %w", err)
	}
	return nil
}
