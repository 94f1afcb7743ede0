//go:build unix

package backup_test

import (
	"context"
	"errors"
	"io"
	"strings"
	"testing"

	"coffer/backup"
	"coffer/backup/backuptest"
	"coffer/backup/snapshot"
	"coffer/seal"
	"coffer/upstream"
)

func importInto(to, from *backuptest.Fixture, originals ...*snapshot.Snapshot) (backup.ImportReport, error) {
	return backup.Import(to.TB.Context(), from.Repo.Manager, to.Repo.Manager, originals, nil)
}

// Every copy that lacks a file says so, even if an earlier copy had the same directory, and so does a later import.
func TestImportReportsLostFile(t *testing.T) {
	f := backuptest.NewFixture(t)
	f.Write("file", backuptest.Random(1, 900))
	first, _ := f.Backup()
	second, _ := f.Backup()
	for name, b := range f.Objects() {
		if strings.HasPrefix(name, backuptest.PackDir) {
			b[100] ^= 1
			f.Put(name, b)
		}
	}

	to := f.SecondTarget(seal.NewKey())
	rep, err := importInto(to, f, first, second)
	if err != nil || len(rep.Failed) == 0 || len(rep.Snapshots) != 2 || !rep.Snapshots[0].Partial || !rep.Snapshots[1].Partial {
		t.Errorf("%+v, %v", rep, err)
	}
	if rep, err := importInto(to, f, first, second); err != nil || rep.Existing != 2 || len(rep.Partial) != 2 {
		t.Errorf("again: %+v, %v", rep, err)
	}
}

// A later import would not replace an incomplete copy, so an outage must not leave one.
func TestImportStopsAtOutage(t *testing.T) {
	f := backuptest.NewFixture(t)
	f.Write("file", backuptest.Random(1, 900))
	s, _ := f.Backup()
	f.Config.Backend = packsOffline{f.Backend}
	f.Reopen()

	to := f.SecondTarget(seal.NewKey())
	_, err := importInto(to, f, s)
	if copies := to.Count(backuptest.SnapshotDir); !errors.Is(err, upstream.ErrUnavailable) || copies > 0 {
		t.Errorf("got %v and %d copies, want ErrUnavailable", err, copies)
	}
}

// packsOffline is a backend whose packs cannot be read at the moment.
type packsOffline struct{ upstream.Backend }

func (b packsOffline) Get(ctx context.Context, name string, off, n int64) (io.ReadCloser, upstream.Info, error) {
	if strings.HasPrefix(name, backuptest.PackDir) {
		return nil, upstream.Info{}, upstream.ErrUnavailable
	}
	return b.Backend.Get(ctx, name, off, n)
}
