package appbackup

import (
	"context"
	"fmt"
	"slices"

	"coffer/backup/snapshot"
)

// minDropBytes is the least by which an export must shrink for a sharp drop, which is one page of a database.
const minDropBytes = 4 << 10

// beforeSharpDrops returns the complete snapshots whose export is more than twice as large as every later one. The app
// may have lost or discarded its data since, as at a logout, and nightly backups of the empty app must not replace it.
// The input must be sorted oldest first.
//
// Files do not count, because users delete videos in order to free space.
func (c *call) beforeSharpDrops(ctx context.Context, all []*snapshot.Snapshot) (map[*snapshot.Snapshot]bool, error) {
	found := make(map[*snapshot.Snapshot]bool)
	largestLater := int64(-1) // until a snapshot has been seen
	for _, s := range slices.Backward(all) {
		if s.Incomplete {
			continue
		}
		export, err := c.repo.Stat(ctx, s, exportName)
		if isDamage(err) {
			continue
		}
		if err != nil {
			return nil, fmt.Errorf("reading the size of an export: %w", err)
		}

		if largestLater >= 0 && export.Size > 2*largestLater && export.Size-largestLater >= minDropBytes {
			found[s] = true
		}
		largestLater = max(largestLater, export.Size)
	}
	return found, nil
}
