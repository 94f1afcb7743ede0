//go:build unix

package snapshot_test

import (
	"context"
	"errors"
	"io"
	"strings"
	"syscall"
	"testing"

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
