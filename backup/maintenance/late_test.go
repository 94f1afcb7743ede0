//go:build unix

package maintenance_test

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
	"time"

	"coffer/backup/backuptest"
	"coffer/backup/internal/store"
	"coffer/backup/maintenance"
	"coffer/backup/snapshot"
	"coffer/internal/config"
	"coffer/test/need"
	"coffer/upstream"
	"coffer/upstream/open"
)

// TestCloudDriveWaits: a cloud drive may list new backups late, so nothing is deleted there at once, however
// the target was opened.
func TestCloudDriveWaits(t *testing.T) {
	need.Programs(t, "/usr/bin/rclone")
	t.Setenv("RCLONE_CONFIG_DRIVE_TYPE", "local")
	c, err := open.FromConfig(config.Target{URL: "rclone:drive:" + t.TempDir()}, nil)
	must(t, err)
	c.Create = true
	now, err := open.Connect(t.Context(), c)
	must(t, err)
	defer now.Close()
	later, err := open.Lazy(c)
	must(t, err)
	defer later.Close()
	f := backuptest.NewFixture(t)
	for _, b := range []upstream.Backend{now, later, upstream.Sub(now, "folder/")} {
		f.Config.Backend = b
		if _, err := f.Reopen().Prune(t.Context(), maintenance.PruneOptions{Immediate: true}); !errors.Is(err, maintenance.ErrListsLate) {
			t.Errorf("%T: %v", b, err)
		}
	}
}

// On a cloud drive, no clock that is wrong or jumps lets a prune delete at once: neither the clock of the machine that
// wrote the tombstone, nor the clock of the machine that prunes.
func TestWaitForOwnClock(t *testing.T) {
	f := backuptest.NewFixture(t)
	f.Config.Backend = backuptest.LateBackend{Backend: f.Backend}
	f.Reopen()
	f.WriteFiles()
	s, _ := f.Backup()
	_, err := f.Repo.Forget(t.Context(), snapshot.ForgetOptions{IDs: []string{s.ID}})
	must(t, err)
	f.Age(72 * time.Hour) // the clock of the writer was wrong
	const week = 7 * 24 * time.Hour
	for i, passes := range []time.Duration{0, week, -2 * week, 2*week + time.Hour, 12 * time.Hour} {
		if f.Count(store.SnapshotDir) != 1 {
			t.Fatalf("the snapshot was deleted in step %d", i-1)
		}
		cached, err := filepath.Glob(filepath.Join(f.Config.CacheDir, "*", "*"))
		must(t, err)
		for _, path := range cached {
			info, err := os.Stat(path)
			must(t, err)
			must(t, os.Chtimes(path, time.Time{}, info.ModTime().Add(-passes)))
		}
		f.Reopen()
		f.Prune()
	}
	if f.Count(store.SnapshotDir) != 0 {
		t.Error("the snapshot was never deleted")
	}
}
