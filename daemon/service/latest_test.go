package service

import (
	"context"
	"time"

	"coffer/backup"
	"coffer/backup/choose"
	"coffer/backup/snapshot"
)

// latest returns the current backup of a source, or of the last saved source if source is empty.
func latest(ctx context.Context, r *backup.Repo, source string) (*snapshot.Snapshot, error) {
	all, err := r.Snapshots(ctx)
	if err != nil {
		return nil, err
	}

	var backups []choose.Backup
	for _, s := range all {
		backups = append(backups, choose.Backup{Snapshot: s})
	}
	for _, b := range choose.Current(backups, time.Time{}) {
		if source == "" || b.Source == source {
			return b.Snapshot, nil
		}
	}
	return nil, snapshot.ErrNoSnapshot
}
