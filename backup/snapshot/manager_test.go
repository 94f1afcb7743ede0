//go:build unix

package snapshot_test

import (
	"context"
	"errors"
	"io"
	"os"
	"strings"
	"syscall"
	"testing"
	"time"

	"coffer/backup/backuptest"
	"coffer/backup/internal/pack"
	"coffer/backup/internal/store"
	"coffer/backup/maintenance"
	"coffer/backup/snapshot"
	"coffer/upstream"
)

// A machine notices that snapshots which it has seen are missing, even if its cache is lost.
func TestRollback(t *testing.T) {
	f := backuptest.NewFixture(t)
	f.WriteFiles()
	f.Backup()
	before := f.Objects()
	f.Write("new", []byte("new"))
	s, _ := f.Backup()
	after := f.Objects()
	for name := range after {
		if _, ok := before[name]; !ok {
			must(t, f.Backend.Delete(t.Context(), name))
		}
	}
	rep, err := f.Reopen().Check(t.Context(), maintenance.CheckOptions{})
	if err != nil || len(rep.Rollbacks) != 1 || len(rep.Problems) != 0 {
		t.Errorf("check missed that all objects of the last run are gone: %+v, %v", rep, err)
	}
	for name, b := range after {
		if name != store.SnapshotDir+s.ID {
			f.Put(name, b)
		}
	}
	f.LoseCache()
	rep, err = f.Repo.Check(t.Context(), maintenance.CheckOptions{})
	if err != nil || len(rep.Rollbacks) != 1 || !strings.Contains(rep.Rollbacks[0], s.ID) {
		t.Errorf("check missed that a snapshot is gone: %+v, %v", rep, err)
	}

	// Every listing reports the loss until the user forgets the snapshot.
	all, err := f.Repo.Snapshots(t.Context())
	if len(all) != 1 || !errors.Is(err, snapshot.ErrRollback) || !snapshot.MayHide(err, all[0]) {
		t.Fatalf("got %d snapshots and %v, want an ErrRollback that may hide a newer one", len(all), err)
	}
	if _, err := f.Repo.SnapshotsAsOf(t.Context(), time.Now()); !errors.Is(err, snapshot.ErrRollback) {
		t.Errorf("SnapshotsAsOf: got %v, want ErrRollback", err)
	}
	if _, err := f.Repo.Originals(t.Context(), false); !errors.Is(err, snapshot.ErrRollback) {
		t.Errorf("Originals: got %v, want ErrRollback", err)
	}
	_, err = f.Repo.Forget(t.Context(), snapshot.ForgetOptions{IDs: []string{s.ID}})
	must(t, err)
	_, err = f.Repo.Snapshots(t.Context())
	must(t, err)
}

// brokenName lists a snapshot that the disk cannot open.
type brokenName struct {
	upstream.Backend
	name string
}

func (b brokenName) Get(ctx context.Context, name string, off, n int64) (io.ReadCloser, upstream.Info, error) {
	if name == b.name {
		return nil, upstream.Info{}, errors.Join(upstream.ErrUnavailable, syscall.EIO)
	}
	return b.Backend.Get(ctx, name, off, n)
}

func TestBrokenName(t *testing.T) {
	f := backuptest.NewFixture(t)
	f.Write("letter", []byte("dear"))
	f.Backup()

	name := store.SnapshotDir + pack.NewName(nil).String()
	f.Put(name, nil)
	f.Config.Backend = brokenName{Backend: f.Backend, name: name}
	all, err := f.Reopen().Snapshots(t.Context())
	if len(all) != 1 || !errors.Is(err, snapshot.ErrBadSnapshot) {
		t.Errorf("%d snapshots, %v", len(all), err)
	}
	f.Backup()
}

// If the listing omitted the snapshot without an error, a prune would delete its data.
func TestUnavailableSnapshotFailsListing(t *testing.T) {
	f := backuptest.NewFixture(t)
	s, _ := f.Backup()
	f.Config.Backend = brokenName{Backend: f.Backend, name: store.SnapshotDir + s.ID}
	f.LoseCache()
	if _, err := f.Repo.Listing(t.Context()); !errors.Is(err, upstream.ErrUnavailable) {
		t.Errorf("got %v, want ErrUnavailable", err)
	}
}

// An offline restore must not choose a deleted or forged snapshot, and must know when the cache lacks a newer one.
func TestCachedSnapshots(t *testing.T) {
	f, _, honest, _ := afterTheft(t)
	deleted, _ := f.Backup()
	must(t, f.Repo.Drop(t.Context(), deleted))
	if own := f.Reopen().Own(f.Repo.CachedSnapshots(t.Context())); len(own) != 1 || own[0].ID != honest.ID {
		t.Errorf("the machine owns %d cached snapshots, want only the honest one", len(own))
	}

	newest, _ := f.Backup()
	if f.Repo.HasUncachedAfter(honest) {
		t.Error("a cached snapshot is reported as uncached")
	}
	must(t, os.Remove(f.Repo.Store.CacheFile("snapshots", newest.ID)))
	if !f.Repo.HasUncachedAfter(honest) {
		t.Error("the absence of the newest snapshot goes unnoticed")
	}
}

// Where listings lag, neither the backend's dates nor a single jump of the clock may end a grace period.
func TestGracePeriodHasTwoHalves(t *testing.T) {
	f := backuptest.NewFixture(t)
	f.Config.Backend = backuptest.LateBackend{Backend: f.Backend}
	must(t, f.Reopen().WriteTombstone(t.Context(), []pack.Name{{1}}, nil))
	f.Age(10 * day)

	for jumps, want := range []bool{false, false, true} {
		all, err := f.Repo.ReadTombstones(t.Context())
		must(t, err)
		if over := time.Since(all[0].Written) >= snapshot.GracePeriod; over != want {
			t.Errorf("after %d jumps of the clock, the period is over: %t", jumps, over)
		}
		for _, kind := range []string{"tombstones", "waited"} {
			for _, name := range f.Repo.Store.CachedNames(kind) {
				must(t, os.Chtimes(f.Repo.Store.CacheFile(kind, name.String()), time.Time{}, time.Now().Add(-10*day)))
			}
		}
	}
}
