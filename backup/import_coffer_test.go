//go:build unix

package backup_test

import (
	"context"
	"errors"
	"io"
	"slices"
	"strings"
	"testing"
	"time"

	"coffer/backup"
	"coffer/backup/backuptest"
	"coffer/backup/internal/store"
	"coffer/backup/snapshot"
	"coffer/seal"
	"coffer/upstream"
)

func importInto(to, from *backuptest.Fixture, originals ...*snapshot.Snapshot) (backup.ImportReport, error) {
	return backup.Import(to.TB.Context(), from.Repo.Manager, to.Repo.Manager, originals, nil)
}

// damagePacks flips a bit near the start of each pack, and returns their names.
func damagePacks(f *backuptest.Fixture) (names []string) {
	for name, b := range f.Objects() {
		if strings.HasPrefix(name, backuptest.PackDir) {
			b[100] ^= 1
			f.Put(name, b)
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return names
}

// Every copy that lacks a file says so, even if an earlier copy had the same directory, and so does a later import.
func TestImportReportsLostFile(t *testing.T) {
	f := backuptest.NewFixture(t)
	f.Write("file", backuptest.Random(1, 900))
	first, _ := f.Backup()
	second, _ := f.Backup()
	damagePacks(f)

	to := f.SecondTarget(seal.NewKey())
	rep, err := importInto(to, f, first, second)
	if err != nil || len(rep.Failed) == 0 || len(rep.Snapshots) != 2 || !rep.Snapshots[0].Partial || !rep.Snapshots[1].Partial {
		t.Fatalf("%+v, %v", rep, err)
	}
	file, err := to.Repo.Stat(t.Context(), rep.Snapshots[1], "/file")
	if u, _ := rep.Snapshots[1].UnreadAt("/file"); err != nil || !file.Missing || !u.Missing {
		t.Errorf("the file is not marked as missing: %+v, %+v, %v", file, u, err)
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
	for _, unreadable := range []string{"file", "directory"} {
		_, err := importInto(to, f, s)
		if copies := to.Count(backuptest.SnapshotDir); !errors.Is(err, upstream.ErrUnavailable) || copies > 0 {
			t.Errorf("%s: got %v and %d copies, want ErrUnavailable", unreadable, err, copies)
		}
		f.LoseCache()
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

// An import reuses the content of earlier copies, but only if the destination still has it.
func TestImportDoesNotRelyOnLostCopy(t *testing.T) {
	f := backuptest.NewFixture(t)
	f.Write("dir/kept", backuptest.Random(1, 20<<10))
	first, _ := f.Backup()
	f.Write("dir/new", []byte("new"))
	second, _ := f.Backup()
	f.Write("later", []byte("later"))
	third, _ := f.Backup()

	for _, lost := range []bool{false, true} {
		to := f.SecondTarget(seal.NewKey())
		_, err := importInto(to, f, first)
		must(t, err)
		withKept, err := to.Repo.Store.ListNames(t.Context(), store.PackDir)
		must(t, err)
		_, err = importInto(to, f, first, second)
		must(t, err)

		// The directories of the second copy stay intact.
		want := int64(len("later"))
		if lost {
			for _, name := range withKept {
				to.Repo.RecordDamage([]string{store.PackName(name)}, nil)
			}
			want += 20 << 10
		}

		rep, err := importInto(to, f, first, second, third)
		if err != nil || rep.Read != want {
			t.Fatalf("lost %t: read %d bytes, want %d: %v", lost, rep.Read, want, err)
		}
		restored, _ := to.Restore()
		backuptest.WantSame(t, restored, f.Src)
	}
}

func TestImportReportsLostDirectory(t *testing.T) {
	f := backuptest.NewFixture(t)
	s, _ := f.Backup()
	s.Root.Subtree[0]++

	rep, err := importInto(f.SecondTarget(seal.NewKey()), f, s)
	if err != nil || len(rep.Failed) != 1 {
		t.Fatalf("%+v, %v", rep, err)
	}
	if u, _ := rep.Snapshots[0].UnreadAt("/"); !u.Missing || !rep.Snapshots[0].Partial {
		t.Errorf("the copy passes for an empty folder: %+v", rep.Snapshots[0])
	}
}

// An attacker could keep a snapshot from being copied if it were enough to claim its origin.
func TestImportIgnoresForgedOrigin(t *testing.T) {
	f := backuptest.NewFixture(t)
	s, _ := f.Backup()
	otherTime := *s
	otherTime.Time = s.Time.Add(-time.Hour)
	to := f.SecondTarget(seal.NewKey())
	otherMachine, _ := to.Backup()
	otherMachine.First = s.First
	otherMachine.SetOrder(s.Order())
	_, err := importInto(to, to, otherMachine)
	must(t, err)

	if rep, err := importInto(to, f, s, &otherTime); err != nil || len(rep.Snapshots) != 2 {
		t.Errorf("%d snapshots were copied, want 2: %v", len(rep.Snapshots), err)
	}
}
