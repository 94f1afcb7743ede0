package machine

import (
	"context"
	"errors"
	"net/url"
	"path/filepath"
	"time"

	"go.uber.org/zap"

	"coffer/backup"
	"coffer/internal/config"
	"coffer/internal/disk"
	"coffer/internal/errhint"
	"coffer/internal/flock"
	"coffer/internal/sleep"
)

// No backup of a bucket starts while a restore writes to it. The half-restored bucket would become the newest snapshot, and be
// reported as a mass deletion. That would be the rule for a deleted bucket, whose backups start as soon as a restore creates it.

// LockBucketForRestore keeps backups of the named bucket from starting until unlock is called. It waits for another restore into
// that bucket, and fails only if ctx ends, because a restore must work even if the state folder does not.
func (m *Machine) LockBucketForRestore(ctx context.Context, name string) (unlock func(), err error) {
	for {
		unlock, err = flock.TryLock(m.restoreLockFile(name))
		switch {
		case err == nil:
			return unlock, nil
		case !errors.Is(err, flock.ErrLocked):
			m.Log.Warn("a backup may start during the restore of a bucket", zap.Error(err))
			return func() {}, nil
		case !sleep.For(ctx, time.Second):
			return nil, context.Cause(ctx)
		}
	}
}

// checkNotRestoring returns [backup.ErrBusy] while a restore writes to the bucket f.
func (m *Machine) checkNotRestoring(f config.Folder) error {
	file := m.restoreLockFile(f.Bucket)
	if !disk.Exists(file) {
		return nil
	}

	switch unlock, err := flock.TryLockShared(file); {
	case errors.Is(err, flock.ErrLocked):
		return errhint.Reword(backup.ErrBusy, f.Path+" is being restored")
	case err != nil:
		m.Log.Warn("cannot tell whether a bucket is being restored", zap.Error(err))
	default:
		unlock()
	}
	return nil
}

func (m *Machine) restoreLockFile(bucket string) string {
	return filepath.Join(m.Settings.StateDir, "restore-"+url.QueryEscape(bucket)+".lock")
}
