//go:build unix

package backup

import (
	"context"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"path/filepath"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"coffer/backup/internal/chunk"
	"coffer/backup/internal/store"
	"coffer/backup/report"
	"coffer/backup/snapshot"
	"coffer/seal"
	"coffer/test/testbackend"
	"coffer/test/testfiles"
	"coffer/upstream"
)

// small makes many chunks, segments and packs from a few megabytes.
var small = store.Format{Chunk: chunk.Params{Min: 1 << 10, Normal: 4 << 10, Max: 16 << 10, Candidate: 4, Short: 9, Long: 6},
	PackSize: 64 << 10, SegmentSize: 8 << 10, ChunksInMemory: 400}

// fixture is a repository in memory, and a tree to back up.
type fixture struct {
	tb      testing.TB
	backend upstream.Backend
	src     string
	conf    Config
	repo    *Repo
}

func newFixture(tb testing.TB) *fixture {
	tb.Helper()
	dir := tb.TempDir()
	f := &fixture{tb: tb, src: filepath.Join(dir, "src"), backend: testbackend.New()}
	if err := os.Mkdir(f.src, 0o755); err != nil {
		tb.Fatal(err)
	}
	f.conf = Config{Backend: f.backend, Keys: seal.NewKey().Keys(seal.NewID()), CacheDir: filepath.Join(dir, "cache"), StateDir: filepath.Join(dir, "state"), Format: small}
	f.reopen()
	return f
}

// reopen forgets what is in memory, like a new process.
func (f *fixture) reopen() *Repo {
	f.tb.Helper()
	r, err := Open(f.conf)
	if err != nil {
		f.tb.Fatal(err)
	}
	f.repo = r
	return r
}

// loseCache removes the cache. The machine's list of its snapshots stays.
func (f *fixture) loseCache() {
	if err := os.RemoveAll(f.conf.CacheDir); err != nil {
		f.tb.Fatal(err)
	}
	f.reopen()
}

func (f *fixture) write(name string, data []byte) { testfiles.Write(f.tb, f.src, name, data) }

// settle waits until the files are old enough that the next run trusts their times.
func (f *fixture) settle() { time.Sleep(25 * time.Millisecond) }

func (f *fixture) backup(opts ...func(*BackupOptions)) (*snapshot.Snapshot, report.Report) {
	f.tb.Helper()
	o := BackupOptions{Source: "src", Path: f.src, Host: "host"}
	for _, fn := range opts {
		fn(&o)
	}
	s, rep, err := f.repo.Backup(context.Background(), o)
	if err != nil {
		f.tb.Fatal(err)
	}
	return s, rep
}

// random returns n bytes that depend on the seed only.
func random(seed uint64, n int) []byte {
	b := make([]byte, n)
	r := rand.New(rand.NewPCG(seed, 0))
	for i := range b {
		b[i] = byte(r.Uint32())
	}
	return b
}

// fill writes small files and a few larger ones.
func (f *fixture) fill() {
	for i := range 60 {
		f.write(fmt.Sprintf("dir%d/file%d", i%7, i), random(uint64(i), i*37))
	}
	f.write("large", random(1000, 300<<10))
	f.write("text", []byte(fmt.Sprint(make([]int, 50000))))
	f.write("empty", nil)
}

func readAll(tb testing.TB, r *Repo, s *snapshot.Snapshot, name string, off, n int64) []byte {
	tb.Helper()
	rc, err := r.ReadFile(context.Background(), s, name)
	if err != nil {
		tb.Fatal(err)
	}
	if n < 0 {
		n = rc.Size() - off
	}
	b, err := io.ReadAll(io.NewSectionReader(rc, off, n))
	if err != nil {
		tb.Fatal(err)
	}
	return b
}

// A backup can be listed and read, by the process that wrote it and by a new machine with the key.
func TestBackupAndRead(t *testing.T) {
	f := newFixture(t)
	f.fill()
	f.settle()
	s, rep := f.backup()
	if rep.Files != 63 || rep.New != 63 || len(rep.Failed) > 0 {
		t.Errorf("report %+v", rep)
	}
	for _, lose := range []bool{false, true} {
		if lose {
			f.loseCache()
		}
		s, err := withID(t.Context(), f.repo, s.ID[:8])
		if err != nil {
			t.Fatal(err)
		}
		files := 0
		err = f.repo.Walk(t.Context(), s, "/", func(p string, e snapshot.Entry) error {
			if e.Type != "file" {
				return nil
			}
			files++
			want, err := os.ReadFile(filepath.Join(f.src, p))
			if err != nil {
				return err
			}
			if got := readAll(t, f.repo, s, p, 0, -1); string(got) != string(want) {
				t.Errorf("%s: read %d wrong bytes, the source has %d", p, len(got), len(want))
			}
			return nil
		})
		if err != nil || files != 63 {
			t.Errorf("walked over %d files, want 63: %v", files, err)
		}
	}
	large := random(1000, 300<<10)
	for _, r := range [][2]int64{{0, 10}, {5000, 100_000}, {299 << 10, -1}, {300 << 10, 5}, {1 << 30, 1}} {
		want := large[min(int(r[0]), len(large)):]
		if r[1] >= 0 {
			want = want[:min(int(r[1]), len(want))]
		}
		if got := readAll(t, f.repo, s, "large", r[0], r[1]); string(got) != string(want) {
			t.Errorf("range %v: %d bytes, want %d", r, len(got), len(want))
		}
	}
}

// If a source is a file, a change of another file in its folder makes no new snapshot. Otherwise, a rule that keeps the
// last seven snapshots would soon keep seven equal ones.
func TestSingleFileIgnoresSiblings(t *testing.T) {
	f := newFixture(t)
	f.write("home/notes", []byte("notes"))
	f.settle()
	notes := func(o *BackupOptions) {
		o.Path, o.SkipUnchanged = filepath.Join(f.src, "home/notes"), true
	}
	first, _ := f.backup(notes)
	f.write("home/else", []byte("new"))
	f.settle()
	if again, _ := f.backup(notes); again.ID != first.ID {
		t.Error("the change of another file caused a snapshot")
	}
	must(t, os.Chmod(filepath.Join(f.src, "home"), 0o700))
	if again, _ := f.backup(notes); again.ID == first.ID {
		t.Error("the mode of the folder above was not saved")
	}
}

// A backup without changes reads no files and stores no packs, even if the cache was lost.
func TestUnchangedIsNotRead(t *testing.T) {
	f := newFixture(t)
	f.fill()
	f.settle()
	first, _ := f.backup()
	second, rep := f.backup()
	if rep.Unchanged != 63 || rep.Read != 0 || rep.Packs != 0 || rep.Added != 0 {
		t.Errorf("second run: %+v", rep)
	}
	if second.Root.Subtree != first.Root.Subtree || second.Parent != first.ID {
		t.Errorf("an unchanged tree has another id")
	}
	f.loseCache()
	if _, rep = f.backup(); rep.Unchanged != 63 || rep.Read != 0 || rep.Packs != 0 {
		t.Errorf("run without cache: %+v", rep)
	}
	f.write("dir3/new", []byte("new"))
	f.write("text", []byte("changed"))
	f.settle()
	if _, rep = f.backup(); rep.New != 1 || rep.Changed != 1 || rep.Unchanged != 62 || rep.Read != 10 {
		t.Errorf("run after two edits: %+v", rep)
	}
	same, rep := f.backup(func(o *BackupOptions) { o.SkipUnchanged = true })
	if all, _ := f.repo.Snapshots(t.Context()); len(all) != 4 || same.ID != all[3].ID {
		t.Errorf("SkipUnchanged made a snapshot: %d", len(all))
	}
	must(t, unix.Setxattr(f.src, "user.of", []byte("the top"), 0))
	if s, _ := f.backup(func(o *BackupOptions) { o.SkipUnchanged = true }); s.ID == same.ID {
		t.Error("a change of the source folder's own attributes was not saved")
	}
}

// A new host name makes a new snapshot, although no file has changed.
func TestNewHostNameIsSaved(t *testing.T) {
	f := newFixture(t)
	f.write("text", []byte("the same"))
	f.settle()

	for _, host := range []string{"former", "current"} {
		s, _ := f.backup(func(o *BackupOptions) {
			o.Host = host
			o.SkipUnchanged = true
		})
		if s.Host != host {
			t.Errorf("the snapshot has the host name %q, want %q", s.Host, host)
		}
	}
}

// Changed settings make one new snapshot, although no file has changed.
func TestChangedSettingsAreSaved(t *testing.T) {
	f := newFixture(t)
	f.write("text", []byte("the same"))
	f.settle()

	for _, step := range []struct {
		settings  string
		snapshots int
	}{{"one target", 1}, {"one target", 1}, {"two targets", 2}, {"two targets", 2}, {"", 2}} {
		f.backup(func(o *BackupOptions) {
			o.Settings = []byte(step.settings)
			o.SkipUnchanged = true
		})
		all, err := f.repo.Snapshots(t.Context())
		must(t, err)
		if len(all) != step.snapshots {
			t.Fatalf("with the settings %q, there are %d snapshots, want %d", step.settings, len(all), step.snapshots)
		}
	}
}

// A failed run leaves packs without an index object. If the next run of the same process relies on these packs, it must
// write the index object.
func TestFailedRunSameProcess(t *testing.T) {
	f := newFixture(t)
	f.fill()
	f.settle()
	for _, cache := range []string{f.conf.CacheDir, ""} {
		d := &crashingBackend{Backend: f.backend}
		d.left.Store(1 << 30)
		f.conf.Backend, f.conf.CacheDir = d, cache
		r := f.reopen()
		d.left.Store(9)
		o := BackupOptions{Source: "src" + cache, Path: f.src, Host: "host"}
		if _, _, err := r.Backup(t.Context(), o); err == nil {
			t.Fatal("the run did not fail")
		}
		d.left.Store(1 << 30)
		if _, _, err := r.Backup(t.Context(), o); err != nil {
			t.Fatal(err)
		}
		f.verifyRestore(f.src)
		f.write("large", random(5, 300<<10))
		f.settle()
	}
}
