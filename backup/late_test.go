//go:build unix

package backup

import (
	"context"
	"errors"
	"io"
	"os"
	"path/filepath"
	"testing"
	"time"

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
	f := newFixture(t)
	for _, b := range []upstream.Backend{now, later, upstream.Sub(now, "folder/")} {
		f.conf.Backend = b
		if _, err := f.reopen().Prune(t.Context(), maintenance.PruneOptions{Immediate: true}); !errors.Is(err, maintenance.ErrListsLate) {
			t.Errorf("%T: %v", b, err)
		}
	}
}

// lateBackend may list objects late.
type lateBackend struct{ upstream.Backend }

func (lateBackend) EventuallyConsistent() bool { return true }

// On a cloud drive, no clock that is wrong or jumps lets a prune delete at once: neither the clock of the machine that
// wrote the tombstone, nor the clock of the machine that prunes.
func TestWaitForOwnClock(t *testing.T) {
	f := newFixture(t)
	f.conf.Backend = lateBackend{f.backend}
	f.reopen()
	f.fill()
	s, _ := f.backup()
	_, err := f.repo.Forget(t.Context(), snapshot.ForgetOptions{IDs: []string{s.ID}})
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

// cachingBackend hides some objects until a time, as rclone does with the new objects of other processes.
type cachingBackend struct {
	lateBackend
	hiddenUntil map[string]time.Time
}

func (b cachingBackend) List(ctx context.Context, prefix, after string, fn func(upstream.Info) error) error {
	return b.Backend.List(ctx, prefix, after, func(i upstream.Info) error {
		if time.Now().Before(b.hiddenUntil[i.Name]) {
			return nil
		}
		return fn(i)
	})
}

func (b cachingBackend) Get(ctx context.Context, name string, off, n int64) (io.ReadCloser, upstream.Info, error) {
	if time.Now().Before(b.hiddenUntil[name]) {
		return nil, upstream.Info{}, upstream.ErrNotExist
	}
	return b.Backend.Get(ctx, name, off, n)
}

// A command changes the snapshots on a cloud drive, and the service has an old listing. The service must neither take
// itself for a clone, nor miss a snapshot.
//
// The test uses the real clock, because all tests share the compressors, whose channels must not belong to a bubble.
func TestCommandNextToService(t *testing.T) {
	need.Slow(t)
	f := newFixture(t)
	command := f.repo
	drive := cachingBackend{lateBackend{f.backend}, make(map[string]time.Time)}
	f.conf.Backend = drive
	f.reopen()
	hiding := func(change func() error) {
		before := f.all()
		must(t, change())
		for name := range f.all() {
			if _, old := before[name]; !old {
				drive.hiddenUntil[name] = time.Now().Add(upstream.CacheAge)
			}
		}
	}

	f.write("letter", []byte("dear"))
	first, _ := f.backup()
	hiding(func() error {
		_, err := command.Forget(t.Context(), snapshot.ForgetOptions{IDs: []string{first.ID}})
		return err
	})
	if second, _ := f.backup(); second.MachineID != first.MachineID {
		t.Error("the machine got a new machine ID")
	}

	hiding(func() error {
		_, err := command.Unforget(t.Context(), []string{first.ID})
		return err
	})
	listing, err := f.repo.Listing(t.Context())
	must(t, err)
	if err := listing.Err(); err != nil {
		t.Error(err)
	}
}
