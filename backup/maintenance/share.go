package maintenance

import (
	"context"
	"maps"
	"slices"
	"time"

	"coffer/internal/sleep"
)

// ShareDelay is how long an immediate prune on a share waits before it deletes packs. It is twice the minute for which NFS, SMB
// and sshfs cache a listing at most by default: another machine may miss a tombstone for that long, and the snapshot that it
// writes meanwhile may stay hidden for as long again.
const ShareDelay = 2 * time.Minute

// ruleOutOtherMachines returns [ErrListsLate] if the pass is about to delete packs from a share that another machine has only
// just started to use. That machine is known only by its snapshots, the first of which a cached listing may have hidden.
func (p *pruner) ruleOutOtherMachines(ctx context.Context, waiting func() (done func())) error {
	snapshots := p.repo.snapshots
	if !snapshots.IsOnShare() || !slices.ContainsFunc(slices.Collect(maps.Keys(p.packs)), p.mayDeletePack) {
		return nil
	}

	if waiting != nil {
		done := waiting()
		defer done()
	}
	if !sleep.For(ctx, ShareDelay) {
		return ctx.Err()
	}

	if err := snapshots.DetectLateListings(ctx); err != nil {
		return err
	}
	if snapshots.ListsLate() {
		return ErrListsLate
	}
	return nil
}
