package backup

import (
	"context"
	"errors"
	"fmt"
	"path"

	"golang.org/x/sync/errgroup"

	"coffer/backup/pack"
	"coffer/upstream"
)

// relockers is how many objects are locked at the same time.
const relockers = 8

// Relock extends the locks of all objects except removed packs and snapshots, if the storage locks objects (see
// [upstream.Locker]). So a thief of this machine's credentials cannot destroy old backups. Removals are locked as well:
// without them, the packs that they name would count again.
func (r *Repo) Relock(ctx context.Context) error {
	l := r.bucket.Locker()
	if l == nil {
		return nil
	}
	if _, err := r.readRemovals(ctx); err != nil && !errors.Is(err, errBadRemoval) {
		return err
	}
	g, gctx := errgroup.WithContext(ctx)
	g.SetLimit(relockers)
	err := r.bucket.List(ctx, "", "", func(i upstream.Info) error {
		if n, err := pack.ParseName(path.Base(i.Name)); err == nil && r.st.Removed(n) {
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
