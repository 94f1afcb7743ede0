package backup

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"coffer/backup/choose"
	"coffer/backup/snapshot"
)

// latest returns the current backup of a source, or of the last saved source if source is empty. If snapshots are
// missing, it also returns an ErrRollback.
func latest(ctx context.Context, r *Repo, source string) (*snapshot.Snapshot, error) {
	all, err := r.Snapshots(ctx)
	var backups []choose.Backup
	for _, s := range all {
		if source == "" || s.Source == source {
			backups = append(backups, choose.Backup{Snapshot: s})
		}
	}
	if len(backups) == 0 {
		return nil, cmp.Or(err, snapshot.ErrNoSnapshot)
	}

	if !errors.Is(err, snapshot.ErrRollback) {
		err = nil
	}
	return choose.Current(backups, time.Time{})[0].Snapshot, err
}

// withID returns the snapshot whose ID begins with id.
func withID(ctx context.Context, r *Repo, id string) (*snapshot.Snapshot, error) {
	all, err := r.Snapshots(ctx)
	i := slices.IndexFunc(all, func(s *snapshot.Snapshot) bool { return strings.HasPrefix(s.ID, id) })
	if i < 0 {
		return nil, cmp.Or(err, snapshot.ErrNoSnapshot)
	}
	return all[i], nil
}
