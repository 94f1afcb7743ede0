package backup

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
	"time"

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
		if _, err := f.reopen().Prune(t.Context(), PruneOptions{Now: true}); !errors.Is(err, ErrListsLate) {
			t.Errorf("%T: %v", b, err)
		}
	}
}

// lateBucket may list objects late.
type lateBucket struct{ Bucket }

func (lateBucket) ListsLate() bool { return true }

// TestWaitForOwnClock: on a cloud drive, times come from the clock of the writer. A removal that seems to be old
// must still wait for a day after this machine has first read it.
func TestWaitForOwnClock(t *testing.T) {
	f := newFixture(t)
	f.conf.Bucket = lateBucket{f.bucket}
	f.reopen()
	f.fill()
	s, _ := f.backup()
	_, err := f.repo.Forget(t.Context(), ForgetOptions{IDs: []string{s.ID}})
	must(t, err)
	f.age(72 * time.Hour) // the clock of the writer was wrong
	f.prune()
	if f.count(store.SnapshotDir) != 1 {
		t.Fatal("the snapshot was deleted at once")
	}
	seen, err := filepath.Glob(filepath.Join(f.conf.CacheDir, "removals", "*"))
	must(t, err)
	yesterday := time.Now().Add(-25 * time.Hour)
	for _, path := range seen {
		must(t, os.Chtimes(path, yesterday, yesterday))
	}
	f.reopen()
	f.prune()
	if f.count(store.SnapshotDir) != 0 {
		t.Error("the snapshot was not deleted a day later")
	}
}
