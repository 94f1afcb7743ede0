package machine

import (
	"context"
	"errors"
	"slices"

	"go.uber.org/zap"

	"coffer/backup/snapshot"
	"coffer/internal/config"
	"coffer/upstream"
)

// noteRoom records in [State.Full] that the backup of f has found no room, if err says so. Only a successful backup of
// the same folder clears the record, because a smaller folder may still fit on a full target.
func (t *Target) noteRoom(f config.Folder, err error) {
	var full string
	switch {
	case errors.Is(err, upstream.ErrFull):
		full = f.Name
	case err != nil || t.State().Full != f.Name:
		return
	}

	if err := t.Update(func(s *State) { s.Full = full }); err != nil {
		t.Machine.Log.Warn("this machine cannot remember whether the target is full", zap.Error(err))
	}
}

// Full reports whether the last backup of a folder in the settings has found no room at the target.
func (t *Target) Full() bool {
	name := t.State().Full
	return slices.ContainsFunc(t.Machine.Settings.Folders, func(f config.Folder) bool { return f.Name == name })
}

// Cost is the space that deleting some consecutive backups of a folder would free.
type Cost struct {
	Backups []*snapshot.Snapshot // oldest first
	Bytes   int64
	Pinned  bool // a pin keeps one of the backups
}

// Costliest returns at most n choices of backups in repo whose deletion frees most, the largest first.
func (m *Machine) Costliest(ctx context.Context, repo *Repository, n int) ([]Cost, error) {
	choices, err := repo.Costliest(ctx, n)
	if err != nil {
		return nil, err
	}
	all, err := repo.Snapshots(ctx)
	if err != nil {
		return nil, err
	}

	pinned := make(map[string]bool)
	for s := range m.Pinned(ctx, repo.Own(all)) {
		pinned[s.ID] = true
	}

	var costs []Cost
	for _, c := range choices {
		anyPinned := slices.ContainsFunc(c.Snapshots, func(s *snapshot.Snapshot) bool { return pinned[s.ID] })
		costs = append(costs, Cost{Backups: c.Snapshots, Bytes: c.Bytes, Pinned: anyPinned})
	}
	return costs, nil
}
