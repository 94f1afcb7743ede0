package backup

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
	"time"

	"coffer/backup/maintenance"
	"coffer/backup/store"
	"coffer/internal/config"
	"coffer/upstream"
	"coffer/upstream/open"
)

// TestCloudDriveWaits: a cloud drive may list new backups late, so nothing is deleted there at once, however
// the target was opened.
func TestCloudDriveWaits(t *testing.T) {
	t.Setenv("RCLONE_CONFIG_DRIVE_TYPE", "local")
	c, err := open.FromConfig(config.Target{URL: "rclone:drive:" + t.TempDir()}, nil)
	must(t, err)
	c.Create = true
	now, err := open.Bucket(t.Context(), c)
	must(t, err)
	defer now.Close()
	later, err := open.Later(c)
	must(t, err)
	defer later.Close()
	f := newFixture(t)
	for _, b := range []upstream.Bucket{now, later, upstream.Sub(now, "folder/")} {
		f.conf.Bucket = b
		if _, err := f.reopen().Prune(t.Context(), maintenance.PruneOptions{Now: true}); !errors.Is(err, maintenance.ErrListsLate) {
			t.Errorf("%T: %v", b, err)
		}
	}
}

// lateBucket may list objects late.
type lateBucket struct{ Bucket }

func (lateBucket) ListsLate() bool { return true }

// On a cloud drive, no clock that is wrong or jumps lets a prune delete at once: neither the clock of the machine that
// wrote the removal, nor the clock of the machine that prunes.
func TestWaitForOwnClock(t *testing.T) {
	f := newFixture(t)
	f.conf.Bucket = lateBucket{f.bucket}
	f.reopen()
	f.fill()
	s, _ := f.backup()
	_, err := f.repo.Forget(t.Context(), ForgetOptions{IDs: []string{s.ID}})
	must(t, err)
	f.age(72 * time.Hour) // the clock of the writer was wrong
	const week = 7 * 24 * time.Hour
	for i, passes := range []time.Duration{0, week, -2 * week, 2*week + time.Hour, 12 * time.Hour} {
		if f.count(store.SnapshotDir) != 1 {
			t.Fatalf("the snapshot was deleted in step %d", i-1)
		}
		cached, err := filepath.Glob(filepath.Join(f.conf.CacheDir, "*", "*"))
		must(t, err)
		for _, path := range cached {
			info, err := os.Stat(path)
			must(t, err)
			must(t, os.Chtimes(path, time.Time{}, info.ModTime().Add(-passes)))
		}
		f.reopen()
		f.prune()
	}
	if f.count(store.SnapshotDir) != 0 {
		t.Error("the snapshot was never deleted")
	}
}
