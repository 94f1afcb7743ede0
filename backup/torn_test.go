//go:build unix

package backup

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

	"coffer/backup/internal/pack"
	"coffer/backup/internal/store"
	"coffer/backup/maintenance"
	"coffer/backup/snapshot"
	"coffer/seal"
	"coffer/test/need"
	"coffer/upstream"
)

// tear cuts each object whose name begins with prefix to a part of its size.
func (f *fixture) tear(prefix string, part float64) {
	for name, content := range f.all() {
		if strings.HasPrefix(name, prefix) {
			f.put(name, content[:int(part*float64(len(content)))])
		}
	}
}

// restoresElsewhere restores the newest snapshot on a machine without a cache, and compares it with the source.
func (f *fixture) restoresElsewhere() {
	f.tb.Helper()
	other := &fixture{tb: f.tb, conf: f.conf}
	other.conf.CacheDir = ""
	other.conf.StateDir = ""
	other.reopen()

	out, report := other.restore()
	if len(report.Failed) > 0 {
		f.tb.Fatalf("restore: %v", report.Failed)
	}
	same(f.tb, out, f.src)
}

func skipUnchanged(o *BackupOptions) { o.SkipUnchanged = true }

// A NAS that loses power may tear objects that it has confirmed. The next backup must store their data again, also if
// no file has changed.
func TestTornObjects(t *testing.T) {
	for _, prefix := range []string{store.PackDir, store.IndexDir, store.SnapshotDir, store.TombstoneDir, ""} {
		for _, part := range []float64{0, 0.5} {
			t.Run(fmt.Sprint(prefix, part), func(t *testing.T) {
				f := newFixture(t)
				f.write("photo", random(1, 100<<10))
				f.settle()
				f.backup()
				must(t, f.repo.WriteTombstone(t.Context(), []pack.Name{pack.NewName(nil)}, nil))

				f.tear(prefix, part)
				f.reopen()
				f.backup(skipUnchanged)
				f.restoresElsewhere()
			})
		}
	}
}

// A service keeps its Repo. It lists the packs again only if it has a reason.
func TestSuspectedLoss(t *testing.T) {
	f := newFixture(t)
	f.write("photo", random(1, 100<<10))
	f.settle()
	f.backup()

	f.tear(store.PackDir, 0)
	if _, report := f.backup(skipUnchanged); report.Read > 0 {
		t.Error("each backup lists all packs")
	}
	f.backup(skipUnchanged, func(o *BackupOptions) { o.LossSuspectedAt = time.Now() })
	f.restoresElsewhere()
}

// A stick that is pulled during a write may keep the name of the object, without its content.
func TestInterruptedWrites(t *testing.T) {
	f := newFixture(t)
	f.write("letter", []byte("dear"))
	f.backup()

	for n, stick := range []tearingBackend{
		{during: store.PackDir},
		{during: store.IndexDir},
		{during: store.SnapshotDir},
		{during: store.TombstoneDir},
		{during: store.TombstoneDir, leaves: "a part"},
	} {
		dir := stick.during
		stick.Backend = f.backend
		f.write("letter", fmt.Append(nil, "dear ", n))
		f.conf.Backend = stick
		f.reopen()
		_, _, err := f.repo.Backup(t.Context(), BackupOptions{Source: "src", Path: f.src, Host: "host"})
		if dir == store.TombstoneDir {
			err = f.repo.WriteTombstone(t.Context(), []pack.Name{pack.NewName(nil)}, nil)
		}
		if !errors.Is(err, upstream.ErrUnavailable) {
			t.Fatalf("%s: %v", dir, err)
		}

		f.conf.Backend = f.backend
		if _, err := f.reopen().Snapshots(t.Context()); err != nil {
			t.Errorf("%s: %v", dir, err)
		}
		if _, report := f.backup(); report.LostPacks > 0 {
			t.Errorf("%s: no backup has relied on the %d lost packs", dir, report.LostPacks)
		}
		f.verifyRestore(f.src)
	}
}

// tearingBackend leaves a short object when something is written to the folder during.
type tearingBackend struct {
	upstream.Backend
	during, leaves string
}

func (p tearingBackend) Put(ctx context.Context, name string, body io.Reader, size int64, o upstream.PutOptions) (upstream.Info, error) {
	if !strings.HasPrefix(name, p.during) {
		return p.Backend.Put(ctx, name, body, size, o)
	}

	_, err := p.Backend.Put(ctx, name, strings.NewReader(p.leaves), int64(len(p.leaves)), o)
	return upstream.Info{}, errors.Join(err, upstream.ErrUnavailable)
}

// Only the machine that has a copy may touch a torn snapshot. Until then, it reads its copies.
func TestTornSnapshotOfAnotherMachine(t *testing.T) {
	f := newFixture(t)
	f.write("letter", []byte("dear"))
	f.backup()
	f.tear(store.SnapshotDir, 0)
	f.tear(store.IndexDir, 0)

	other := &fixture{tb: t, conf: f.conf, src: t.TempDir()}
	other.conf.CacheDir = t.TempDir()
	other.conf.StateDir = t.TempDir()
	other.reopen()
	other.backup(func(o *BackupOptions) { o.Time = time.Now().Add(-time.Hour) })
	if _, err := other.repo.Snapshots(t.Context()); !errors.Is(err, snapshot.ErrBadSnapshot) {
		t.Errorf("the other machine hides the damage: %v", err)
	}

	f.reopen()
	out, _ := f.restore()
	same(t, out, f.src)
	f.backup(skipUnchanged)
	f.verifyRestore(f.src)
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
	f := newFixture(t)
	f.write("letter", []byte("dear"))
	f.backup()

	name := store.SnapshotDir + pack.NewName(nil).String()
	f.put(name, nil)
	f.conf.Backend = brokenName{Backend: f.backend, name: name}
	all, err := f.reopen().Snapshots(t.Context())
	if len(all) != 1 || !errors.Is(err, snapshot.ErrBadSnapshot) {
		t.Errorf("%d snapshots, %v", len(all), err)
	}
	f.backup()
}

func TestUnreadableFolderOfPacks(t *testing.T) {
	f := newFixture(t)
	f.write("photo", random(1, 200<<10))
	f.settle()
	f.backup()

	for name := range f.all() {
		if strings.HasPrefix(name, store.PackDir) {
			f.conf.Backend = badFolder{Backend: f.backend, pack: name}
		}
	}
	f.reopen()
	if _, report := f.backup(); report.LostPacks != 1 || report.Added == 0 {
		t.Errorf("%d lost packs, %d bytes stored again", report.LostPacks, report.Added)
	}
}

// stuckName cannot replace one object.
type stuckName struct {
	upstream.Backend
	name string
}

func (b stuckName) Put(ctx context.Context, name string, body io.Reader, size int64, o upstream.PutOptions) (upstream.Info, error) {
	if name == b.name {
		return upstream.Info{}, errors.Join(upstream.ErrUnavailable, syscall.EIO)
	}
	return b.Backend.Put(ctx, name, body, size, o)
}

// Each report of lost packs makes the service back up again.
func TestUnrepairableDocumentIsReportedOnce(t *testing.T) {
	f := newFixture(t)
	f.write("photo", random(1, 200<<10))
	f.settle()
	first, _ := f.backup()
	f.tear(store.SnapshotDir, 0)
	f.tear(store.PackDir, 0)
	f.conf.Backend = stuckName{Backend: f.backend, name: store.SnapshotDir + first.Name.String()}
	f.reopen()
	f.backup()

	for range 3 {
		if _, report := f.backup(); report.LostPacks > 0 {
			t.Errorf("%d lost packs are reported again", report.LostPacks)
		}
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
		begin := func(t *testing.T) (f *fixture, largest string) {
			f = newFixture(t)
			f.conf.Format.PackSize = 1 << 20
			f.reopen()
			for i := range 30 {
				f.write(fmt.Sprint("photo", i), random(uint64(i), fileSize))
			}
			f.settle()
			f.backup()

			all := f.all()
			for name, content := range all {
				if len(content) > len(all[largest]) {
					largest = name
				}
			}
			f.put(largest, tt.resize(all[largest]))
			f.reopen()
			return f, largest
		}

		t.Run(tt.name+" and repaired", func(t *testing.T) {
			f, resized := begin(t)
			if _, report := f.restore(); len(report.Failed) > tt.maxLost {
				t.Errorf("the restore lacks %d files", len(report.Failed))
			}
			checked, err := f.reopen().Check(t.Context(), maintenance.CheckOptions{})
			if err != nil || len(checked.Problems) != 1 || checked.Problems[0].Object != resized {
				t.Errorf("check: %+v, %v", checked, err)
			}

			_, err = f.reopen().Repair(t.Context(), maintenance.RepairOptions{GiveUp: true})
			must(t, err)
			must(t, f.backend.Delete(t.Context(), resized))
			f.loseCache()
			if _, report := f.restore(); len(report.Failed) > tt.maxLost {
				t.Errorf("after a repair, the restore lacks %d files", len(report.Failed))
			}
		})

		t.Run(tt.name+" and backed up", func(t *testing.T) {
			f, resized := begin(t)
			f.backup(skipUnchanged)
			must(t, f.backend.Delete(t.Context(), resized))
			f.restoresElsewhere()
		})
	}
}
