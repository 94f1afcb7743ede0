package catalog

import (
	"context"
)

// RewindOnFullDisk is like [Catalog.Restore] with o.Exact, on a disk that lacks more space than any deletion can free.
func (cat *Catalog) RewindOnFullDisk(ctx context.Context, o RestoreOptions) (RestoreResult, error) {
	plan, err := cat.planRestore(ctx, o)
	if err != nil {
		return RestoreResult{}, err
	}
	pf := cat.newPreflight()
	if err := pf.add(ctx, plan.Entries, o); err != nil {
		return RestoreResult{}, err
	}
	pf.Shortages = []Shortage{{Need: 1 << 30}}
	done, _, err := cat.write(ctx, plan.Entries, pf, o)
	return done, err
}
