//go:build unix

package store_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"strings"
	"syscall"
	"testing"
	"time"

	"coffer/backup"
	"coffer/backup/backuptest"
	"coffer/backup/internal/pack"
	"coffer/backup/internal/store"
	"coffer/backup/maintenance"
	"coffer/backup/snapshot"
	"coffer/seal"
	"coffer/test/need"
	"coffer/test/testfiles"
	"coffer/upstream"
)

var must = testfiles.Must

// tear cuts each object whose name begins with prefix to a part of its size.
func tear(f *backuptest.Fixture, prefix string, part float64) {
	for name, content := range f.Objects() {
		if strings.HasPrefix(name, prefix) {
			f.Put(name, content[:int(part*float64(len(content)))])
		}
	}
}

// restoresElsewhere restores the newest snapshot on a machine without a cache, and compares it with the source.
func restoresElsewhere(f *backuptest.Fixture) {
	f.TB.Helper()
	other := &backuptest.Fixture{TB: f.TB, Config: f.Config}
	other.Config.CacheDir = ""
	other.Config.StateDir = ""
	other.Reopen()

	out, report := other.Restore()
	if len(report.Failed) > 0 {
		f.TB.Fatalf("restore: %v", report.Failed)
	}
	backuptest.WantSame(f.TB, out, f.Src)
}

func skipUnchanged(o *backup.BackupOptions) { o.SkipUnchanged = true }

// A NAS that loses power may tear objects that it has confirmed. The next backup must store their data again, also if
// no file has changed.
func TestTornObjects(t *testing.T) {
	for _, prefix := range []string{store.PackDir, store.IndexDir, store.SnapshotDir, store.TombstoneDir, ""} {
		for _, part := range []float64{0, 0.5} {
			t.Run(fmt.Sprint(prefix, part), func(t *testing.T) {
				f := backuptest.NewFixture(t)
				f.Write("photo", backuptest.Random(1, 100<<10))
				f.Settle()
				f.Backup()
				must(t, f.Repo.WriteTombstone(t.Context(), []pack.Name{pack.NewName(nil)}, nil))

				tear(f, prefix, part)
				f.Reopen()
				f.Backup(skipUnchanged)
				restoresElsewhere(f)
			})
		}
	}
}

// A backup must not report success for a pack that the storage has acknowledged but truncated.
func TestPackTornBeforePublishing(t *testing.T) {
	f := backuptest.NewFixture(t)
	f.Write("photo", backuptest.Random(1, 100<<10))
	f.Settle()
	f.Config.Backend = &backuptest.OnPut{Backend: f.Backend, Prefix: store.SnapshotDir, Do: func() {
		tear(f, store.PackDir, 0.5)
	}}
	f.Reopen()

	f.Backup()
	restoresElsewhere(f)
}

// A service keeps its Repo. It lists the packs again only if it has a reason.
func TestSuspectedLoss(t *testing.T) {
	f := backuptest.NewFixture(t)
	f.Write("photo", backuptest.Random(1, 100<<10))
	f.Settle()
	f.Backup()

	tear(f, store.PackDir, 0)
	if _, report := f.Backup(skipUnchanged); report.Read > 0 {
		t.Error("each backup lists all packs")
	}
	f.Backup(skipUnchanged, func(o *backup.BackupOptions) { o.LossSuspectedAt = time.Now() })
	restoresElsewhere(f)
}

// A stick that is pulled during a write may keep the name of the object, without its content.
func TestInterruptedWrites(t *testing.T) {
	f := backuptest.NewFixture(t)
	f.Write("letter", []byte("dear"))
	f.Backup()

	for n, stick := range []tearingBackend{
		{during: store.PackDir},
		{during: store.IndexDir},
		{during: store.SnapshotDir},
		{during: store.TombstoneDir},
		{during: store.TombstoneDir, leaves: "a part"},
	} {
		dir := stick.during
		stick.Backend = f.Backend
		f.Write("letter", fmt.Append(nil, "dear ", n))
		f.Config.Backend = stick
		f.Reopen()
		_, _, err := f.Repo.Backup(t.Context(), backup.BackupOptions{Source: "src", Path: f.Src, Host: "host"})
		if dir == store.TombstoneDir {
			err = f.Repo.WriteTombstone(t.Context(), []pack.Name{pack.NewName(nil)}, nil)
		}
		if !errors.Is(err, upstream.ErrUnavailable) {
			t.Fatalf("%s: %v", dir, err)
		}

		f.Config.Backend = f.Backend
		if _, err := f.Reopen().Snapshots(t.Context()); err != nil {
			t.Errorf("%s: %v", dir, err)
		}
		if _, report := f.Backup(); report.LostPacks > 0 {
			t.Errorf("%s: no backup has relied on the %d lost packs", dir, report.LostPacks)
		}
		f.VerifyRestore(f.Src)
	}
}

// tearingBackend leaves a short object when something is written to the folder during.
type tearingBackend struct {
	upstream.Backend
	during, leaves string
}

func (b tearingBackend) Put(ctx context.Context, name string, body io.Reader, size int64, o upstream.PutOptions) (upstream.Info, error) {
	if !strings.HasPrefix(name, b.during) {
		return b.Backend.Put(ctx, name, body, size, o)
	}

	_, err := b.Backend.Put(ctx, name, strings.NewReader(b.leaves), int64(len(b.leaves)), o)
	return upstream.Info{}, errors.Join(err, upstream.ErrUnavailable)
}

// Only the machine that has a copy may touch a torn snapshot. Until then, it reads its copies.
func TestTornSnapshotOfAnotherMachine(t *testing.T) {
	f := backuptest.NewFixture(t)
	f.Write("letter", []byte("dear"))
	f.Backup()
	tear(f, store.SnapshotDir, 0)
	tear(f, store.IndexDir, 0)

	other := &backuptest.Fixture{TB: t, Config: f.Config, Src: t.TempDir()}
	other.Config.CacheDir = t.TempDir()
	other.Config.StateDir = t.TempDir()
	other.Reopen()
	other.Backup(func(o *backup.BackupOptions) { o.Time = time.Now().Add(-time.Hour) })
	if _, err := other.Repo.Snapshots(t.Context()); !errors.Is(err, snapshot.ErrBadSnapshot) {
		t.Errorf("the other machine hides the damage: %v", err)
	}

	f.Reopen()
	out, _ := f.Restore()
	backuptest.WantSame(t, out, f.Src)
	f.Backup(skipUnchanged)
	f.VerifyRestore(f.Src)
}

// badFolder cannot read the folder of one pack.
type badFolder struct {
	upstream.Backend
	pack string
}

func (b badFolder) List(ctx context.Context, prefix, after string, fn func(upstream.Info) error) error {
	if prefix == store.PackDir {
		return &fs.PathError{Op: "open", Path: b.pack, Err: syscall.EIO}
	}
	return b.Backend.List(ctx, prefix, after, fn)
}

func (b badFolder) Head(ctx context.Context, name string) (upstream.Info, error) {
	if name == b.pack {
		return upstream.Info{}, &fs.PathError{Op: "open", Path: b.pack, Err: syscall.EIO}
	}
	return b.Backend.Head(ctx, name)
}

func TestUnreadableFolderOfPacks(t *testing.T) {
	f := backuptest.NewFixture(t)
	f.Write("photo", backuptest.Random(1, 200<<10))
	f.Settle()
	f.Backup()

	for name := range f.Objects() {
		if strings.HasPrefix(name, store.PackDir) {
			f.Config.Backend = badFolder{Backend: f.Backend, pack: name}
		}
	}
	f.Reopen()
	if _, report := f.Backup(); report.LostPacks != 1 || report.Added == 0 {
		t.Errorf("%d lost packs, %d bytes stored again", report.LostPacks, report.Added)
	}
}

// stuckName cannot replace one object.
type stuckName struct {
	upstream.Backend
	name string
}

func (n stuckName) Put(ctx context.Context, name string, body io.Reader, size int64, o upstream.PutOptions) (upstream.Info, error) {
	if name == n.name {
		return upstream.Info{}, errors.Join(upstream.ErrUnavailable, syscall.EIO)
	}
	return n.Backend.Put(ctx, name, body, size, o)
}

// Each report of lost packs makes the service back up again.
func TestUnrepairableDocumentIsReportedOnce(t *testing.T) {
	f := backuptest.NewFixture(t)
	f.Write("photo", backuptest.Random(1, 200<<10))
	f.Settle()
	first, _ := f.Backup()
	tear(f, store.SnapshotDir, 0)
	tear(f, store.PackDir, 0)
	f.Config.Backend = stuckName{Backend: f.Backend, name: store.SnapshotDir + first.Name.String()}
	f.Reopen()
	f.Backup()

	for range 3 {
		if _, report := f.Backup(); report.LostPacks > 0 {
			t.Errorf("%d lost packs are reported again", report.LostPacks)
		}
	}
}

// The backup would rely on index entries that exist only in this machine's cache.
func TestUnrepairableIndexFailsBackup(t *testing.T) {
	f := backuptest.NewFixture(t)
	f.Backup()
	indexes, err := f.Repo.Store.ListNames(t.Context(), store.IndexDir)
	must(t, err)
	tear(f, store.IndexDir, 0)
	f.Config.Backend = stuckName{Backend: f.Backend, name: store.IndexDir + indexes[0].String()}

	_, _, err = f.Reopen().Backup(t.Context(), backup.BackupOptions{Source: "src", Path: f.Src, Host: "host"})
	if !errors.Is(err, syscall.EIO) {
		t.Errorf("got %v, want EIO", err)
	}
}

// A pack with a wrong size is damaged, but the data that still authenticates is not lost.
func TestResizedPack(t *testing.T) {
	need.Slow(t)
	const fileSize = 16 << 10
	for _, tt := range []struct {
		name    string
		resize  func([]byte) []byte
		maxLost int // files
	}{
		{"longer", func(b []byte) []byte { return append(b, 0) }, 0},
		{"shorter", func(b []byte) []byte { return b[:len(b)-1] }, seal.ChunkSize/fileSize + 2},
	} {
		begin := func(t *testing.T) (f *backuptest.Fixture, largest string) {
			f = backuptest.NewFixture(t)
			f.Config.Format.PackSize = 1 << 20
			f.Reopen()
			for i := range 30 {
				f.Write(fmt.Sprint("photo", i), backuptest.Random(uint64(i), fileSize))
			}
			f.Settle()
			f.Backup()

			all := f.Objects()
			for name, content := range all {
				if len(content) > len(all[largest]) {
					largest = name
				}
			}
			f.Put(largest, tt.resize(all[largest]))
			f.Reopen()
			return f, largest
		}

		t.Run(tt.name+" and repaired", func(t *testing.T) {
			f, resized := begin(t)
			if _, report := f.Restore(); len(report.Failed) > tt.maxLost {
				t.Errorf("the restore lacks %d files", len(report.Failed))
			}
			checked, err := f.Reopen().Check(t.Context(), maintenance.CheckOptions{})
			if err != nil || len(checked.Problems) != 1 || checked.Problems[0].Object != resized {
				t.Errorf("check: %+v, %v", checked, err)
			}

			_, err = f.Reopen().Repair(t.Context(), maintenance.RepairOptions{GiveUp: true})
			must(t, err)
			must(t, f.Backend.Delete(t.Context(), resized))
			f.LoseCache()
			if _, report := f.Restore(); len(report.Failed) > tt.maxLost {
				t.Errorf("after a repair, the restore lacks %d files", len(report.Failed))
			}
		})

		t.Run(tt.name+" and backed up", func(t *testing.T) {
			f, resized := begin(t)
			f.Backup(skipUnchanged)
			must(t, f.Backend.Delete(t.Context(), resized))
			restoresElsewhere(f)
		})
	}
}

// A failed run leaves packs without an index object. If the next run of the same process relies on these packs, it must
// write the index object.
func TestFailedRunSameProcess(t *testing.T) {
	f := backuptest.NewFixture(t)
	f.WriteFiles()
	f.Settle()
	for _, cache := range []string{f.Config.CacheDir, ""} {
		d := &backuptest.CrashingBackend{Backend: f.Backend}
		d.Left.Store(1 << 30)
		f.Config.Backend, f.Config.CacheDir = d, cache
		r := f.Reopen()
		d.Left.Store(9)
		o := backup.BackupOptions{Source: "src" + cache, Path: f.Src, Host: "host"}
		if _, _, err := r.Backup(t.Context(), o); err == nil {
			t.Fatal("the run did not fail")
		}
		d.Left.Store(1 << 30)
		if _, _, err := r.Backup(t.Context(), o); err != nil {
			t.Fatal(err)
		}
		f.VerifyRestore(f.Src)
		f.Write("large", backuptest.Random(5, 300<<10))
		f.Settle()
	}
}
