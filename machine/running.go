package machine

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"path/filepath"

	"go.uber.org/zap"

	"coffer/internal/flock"
)

// MarkBackupRunning makes [BackupRunning] report true for t in all processes until done is called. Calls may overlap. An
// unusable state directory must not prevent backups, so errors are only logged.
func MarkBackupRunning(t *Target) (done func()) {
	unlock, err := flock.LockShared(backupLockFile(t))
	if err != nil {
		t.Machine.Log.Debug("a purge cannot wait for this backup", zap.Error(err))
		return func() {}
	}
	return unlock
}

// BackupRunning reports whether any process on this machine is backing up to t.
func BackupRunning(t *Target) (bool, error) {
	unlock, err := flock.TryLock(backupLockFile(t))
	if errors.Is(err, flock.ErrLocked) {
		return true, nil
	}
	if err != nil {
		return false, fmt.Errorf("checking for running backups: %w", err)
	}
	unlock()
	return false, nil
}

func backupLockFile(t *Target) string {
	return filepath.Join(t.Machine.Settings.StateDir, fmt.Sprintf("backup-%.8x.lock", sha256.Sum256([]byte(t.Name))))
}
