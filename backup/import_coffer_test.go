//go:build unix

package backup_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"coffer/backup"
	"coffer/backup/backuptest"
	"coffer/backup/internal/store"
	"coffer/backup/restore"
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

// withEitherKey runs a test with a source and a destination that have the same key, and so the same chunks, and with others.
func withEitherKey(t *testing.T, test func(t *testing.T, from, to *backuptest.Fixture)) {
	key := seal.NewKey()
	for name, other := range map[string]seal.Key{"same key": key, "other key": seal.NewKey()} {
		t.Run(name, func(t *testing.T) {
			from := backuptest.NewFixture(t).SecondTarget(key)
			test(t, from, from.SecondTarget(other))
		})
	}
}

// In the order of their names, the files come from each pack in turn.
func TestImportReadsEachPackOnce(t *testing.T) {
	withEitherKey(t, func(t *testing.T, from, to *backuptest.Fixture) {
		var last *snapshot.Snapshot
		for i := range 12 {
			for n := range 30 {
				from.Write(fmt.Sprintf("%02d-%d", n, i), backuptest.Random(uint64(100*i+n), 900))
			}
			last, _ = from.Backup()
		}

		meter := from.Meter()
		_, err := importInto(to, from, last)
		must(t, err)

		// The directory may need requests of its own.
		packs := int64(from.Count(backuptest.PackDir))
		if gets := meter.PackGets.Load(); gets > packs+4 {
			t.Errorf("%d requests for %d packs", gets, packs)
		}
		restored, _ := to.Restore()
		backuptest.WantSame(t, restored, from.Src)
	})
}

func TestCopyReadsSharedChunksOnce(t *testing.T) {
	key := seal.NewKey()
	from := backuptest.NewFixture(t).SecondTarget(key)
	data := backuptest.Random(1, 1<<20)
	var all []*snapshot.Snapshot
	for i := range 8 {
		data[i<<16]++
		from.Write("disk image", data)
		s, _ := from.Backup()
		all = append(all, s)
	}

	to := from.SecondTarget(key)
	meter := from.Meter()
	_, err := importInto(to, from, all...)
	if read := meter.PackBytes.Load(); err != nil || read > 2*from.PackBytes() {
		t.Errorf("read %d bytes of %d: %v", read, from.PackBytes(), err)
	}
	restored, _ := to.Restore()
	backuptest.WantSame(t, restored, from.Src)
}

func TestImportPublishesSnapshotsTogether(t *testing.T) {
	withEitherKey(t, func(t *testing.T, from, to *backuptest.Fixture) {
		var all []*snapshot.Snapshot
		for i := range 20 {
			from.Write(fmt.Sprint(i), backuptest.Random(uint64(i), 100))
			s, _ := from.Backup()
			all = append(all, s)
		}

		meter := to.Meter()
		rep, err := importInto(to, from, all...)
		if err != nil || len(rep.Snapshots) != len(all) || rep.Read != 20*100 {
			t.Fatalf("%+v, %v", rep, err)
		}
		packs, indexes, lists := to.Count(backuptest.PackDir), to.Count(backuptest.IndexDir), meter.Lists.Load()
		if packs > 2 || indexes > 1 || lists > 8 {
			t.Errorf("%d packs, %d index objects and %d listings", packs, indexes, lists)
		}
		for i, s := range rep.Snapshots {
			if s.Stats.Files != int64(i+1) || s.Stats.New != 1 || !s.Time.Equal(all[i].Time) {
				t.Errorf("copy %d is from %s, with %+v", i, s.Time, s.Stats)
			}
		}
	})
}

// A file that fails halfway must not shift the data of those that are read after it.
func TestImportSkipsOnlyDamagedFile(t *testing.T) {
	withEitherKey(t, func(t *testing.T, from, to *backuptest.Fixture) {
		from.Write("damaged", backuptest.Random(1, 200<<10))
		from.Backup()
		lost := from.Objects()
		from.WriteFiles()
		s, _ := from.Backup()
		for name, b := range lost {
			if strings.HasPrefix(name, backuptest.PackDir) && len(b) > 40<<10 {
				must(t, from.Backend.Delete(t.Context(), name))
			}
		}

		rep, err := importInto(to, from, s)
		if err != nil || len(rep.Failed) != 1 || rep.Failed[0].Path != "/damaged" || !rep.Snapshots[0].Partial {
			t.Fatalf("%+v, %v", rep, err)
		}
		must(t, os.Remove(filepath.Join(from.Src, "damaged")))
		restored, _ := to.Restore(func(o *restore.Options) { o.Exclude = []string{"damaged"} })
		for _, dir := range []string{restored, from.Src} {
			must(t, os.Chtimes(dir, s.Time, s.Time))
		}
		backuptest.WantSame(t, restored, from.Src)
	})
}

// Each snapshot of a batch is confirmed, so none stays without its data or gets lost.
func TestImportConfirmsEachSnapshot(t *testing.T) {
	for _, lost := range []string{backuptest.PackDir, backuptest.SnapshotDir} {
		from := backuptest.NewFixture(t)
		var all []*snapshot.Snapshot
		for i := range 3 {
			from.Write("letter", []byte(fmt.Sprint("version ", i)))
			s, _ := from.Backup()
			all = append(all, s)
		}

		to := from.SecondTarget(seal.NewKey())
		to.Config.Backend = &losesOnce{Backend: to.Backend, prefix: lost}
		to.Reopen()
		rep, err := importInto(to, from, all...)

		want := len(all)
		if lost == backuptest.PackDir {
			want = 0
		}
		listed, listErr := to.Repo.Snapshots(t.Context())
		if (err == nil) != (want > 0) || len(rep.Snapshots) != want || len(listed) != want || listErr != nil {
			t.Errorf("without %s: %d reported and %d listed, want %d: %v, %v", lost, len(rep.Snapshots), len(listed), want, err, listErr)
		}
	}
}

// losesOnce is a backend that deletes all objects with a prefix just before the first confirmation.
type losesOnce struct {
	upstream.Backend
	prefix string
	once   sync.Once
}

func (b *losesOnce) Head(ctx context.Context, name string) (upstream.Info, error) {
	var err error
	b.once.Do(func() {
		err = b.List(ctx, b.prefix, "", func(i upstream.Info) error { return b.Delete(ctx, i.Name) })
	})
	if err != nil {
		return upstream.Info{}, err
	}
	return b.Backend.Head(ctx, name)
}

// unconfirmable is a backend on which a run fails after it has written its snapshots.
type unconfirmable struct{ upstream.Backend }

func (unconfirmable) Head(context.Context, string) (upstream.Info, error) {
	return upstream.Info{}, upstream.ErrUnavailable
}

// The data of a snapshot that was written but not confirmed may be gone, so the next run must not count it as copied.
func TestResumedImportCompletesUnconfirmedCopies(t *testing.T) {
	withEitherKey(t, func(t *testing.T, from, to *backuptest.Fixture) {
		var all []*snapshot.Snapshot
		for i := range 3 {
			from.Write(fmt.Sprint(i), backuptest.Random(uint64(i), 900))
			s, _ := from.Backup()
			all = append(all, s)
		}
		_, err := importInto(to, from, all[0])
		must(t, err)
		confirmed := to.Objects()

		to.Config.Backend = unconfirmable{to.Backend}
		to.Reopen()
		if _, err := importInto(to, from, all...); err == nil || to.Count(backuptest.SnapshotDir) != len(all) {
			t.Fatalf("want unconfirmed copies, got %d: %v", to.Count(backuptest.SnapshotDir), err)
		}
		for name := range to.Objects() {
			if strings.HasPrefix(name, backuptest.PackDir) && confirmed[name] == nil {
				must(t, to.Backend.Delete(t.Context(), name))
			}
		}

		to.Config.Backend = to.Backend
		to.Reopen()
		rep, err := importInto(to, from, all...)
		if err != nil || rep.Existing != 1 || len(rep.Snapshots) != 2 || to.Count(backuptest.SnapshotDir) != len(all) {
			t.Fatalf("%+v, with %d snapshots: %v", rep, to.Count(backuptest.SnapshotDir), err)
		}
		to.LoseCache()
		restored, _ := to.Restore()
		backuptest.WantSame(t, restored, from.Src)
		if rep, err := importInto(to, from, all...); err != nil || rep.Existing != len(all) {
			t.Errorf("again: %+v, %v", rep, err)
		}
	})
}

// An unreadable tombstone may list the data of any copy, so repeating the import must not turn the failure into a success.
func TestImportStaysUnconfirmedBehindBadTombstone(t *testing.T) {
	from := backuptest.NewFixture(t)
	s, _ := from.Backup()
	to := from.SecondTarget(seal.NewKey())
	to.Put(store.TombstoneDir+strings.Repeat("ab", len(s.Name)), backuptest.Random(1, 200))

	for run := range 2 {
		if rep, err := importInto(to, from, s); !errors.Is(err, snapshot.ErrUnconfirmed) || rep.Existing > 0 {
			t.Errorf("run %d: %+v, %v", run, rep, err)
		}
	}
}
