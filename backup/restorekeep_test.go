//go:build unix

package backup

import (
	"context"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"coffer/backup/internal/store"
	"coffer/backup/restore"
	"coffer/backup/snapshot"
	"coffer/test/testbackend"
	"coffer/upstream"
)

// contents returns the contents of files in a directory, or "" for a missing file.
func contents(dir string, names ...string) (all []string) {
	for _, n := range names {
		b, _ := os.ReadFile(filepath.Join(dir, n))
		all = append(all, string(b))
	}
	return all
}

// A restore also reads files that have the right size and time. After a power cut, such files may contain zeros; or
// another program may have written into their holes.
func TestRestoreVerifiesKept(t *testing.T) {
	f := newFixture(t)
	f.fill()
	must(t, os.Truncate(filepath.Join(f.src, "large"), 1<<20)) // with a hole
	f.settle()
	f.backup()
	out, _ := f.restore()
	for name, at := range map[string]int64{"dir3/file45": 0, "large": 900 << 10, "text": 100} {
		p := filepath.Join(out, name)
		like, err := os.Stat(filepath.Join(f.src, name))
		must(t, err)
		file, err := os.OpenFile(p, os.O_WRONLY, 0)
		must(t, err)
		_, err = file.WriteAt([]byte("harmed"), at)
		must(t, err)
		must(t, file.Close())
		must(t, os.Chtimes(p, like.ModTime(), like.ModTime()))
	}
	_, rep := f.restore(func(o *restore.Options) { o.To = out })
	if len(rep.Failed) > 0 || len(rep.Replaced) != 3 || rep.Unchanged != 60 {
		t.Errorf("%+v", rep)
	}
	same(t, out, f.src)
}

// outage is a backend that serves a few ranges of packs. Then broken decides what happens.
type outage struct {
	*testbackend.Memory
	left   atomic.Int64
	broken func() error
}

func (o *outage) Get(ctx context.Context, name string, off, n int64) (io.ReadCloser, upstream.Info, error) {
	if strings.HasPrefix(name, store.PackDir) && o.left.Add(-1) < 0 {
		return nil, upstream.Info{}, o.broken()
	}
	return o.Memory.Get(ctx, name, off, n)
}

// openBelow returns the open files of this process in a directory.
func openBelow(tb testing.TB, dir string) (names []string) {
	fds, err := os.ReadDir("/proc/self/fd")
	must(tb, err)
	for _, fd := range fds {
		if at, err := os.Readlink("/proc/self/fd/" + fd.Name()); err == nil && strings.HasPrefix(at, dir) {
			names = append(names, at)
		}
	}
	return names
}

// interruptible makes the backend of the repository fail on request. It returns the last snapshot.
func (f *fixture) interruptible() (*outage, *snapshot.Snapshot) {
	f.tb.Helper()
	o := &outage{Memory: f.backend.(*testbackend.Memory)}
	f.conf.Backend = o
	f.reopen()
	s, err := latest(f.tb.Context(), f.repo, "")
	must(f.tb, err)
	return o, s
}

// A restore closes its files when it is stopped or the backend fails.
func TestRestoreStoppedClosesFiles(t *testing.T) {
	f := newFixture(t)
	for i := range 10 {
		f.write(fmt.Sprintf("large%d", i), random(uint64(2000+i), 150<<10))
	}
	f.backup()
	o, s := f.interruptible()
	for _, stopped := range []bool{true, false} {
		ctx, stop := context.WithCancel(t.Context())
		o.left.Store(6)
		o.broken = func() error {
			if stopped {
				stop()
				return ctx.Err()
			}
			return fmt.Errorf("no answer: %w", upstream.ErrUnavailable)
		}
		out := filepath.Join(t.TempDir(), "out")
		rep, err := f.repo.Restore(ctx, s, restore.Options{To: out})
		if err == nil || rep.Read == 0 {
			t.Errorf("stopped: %v; got %v after %d bytes", stopped, err, rep.Read)
		}
		if open := openBelow(t, out); len(open) > 0 {
			t.Errorf("stopped: %v; %d files are still open: %q", stopped, len(open), open)
		}
		stop()
	}
}

// An old file stays until the new one is complete. So it survives a stop, an outage and lost data, and
// no partial file is left.
func TestRestoreKeepsOldFileUntilComplete(t *testing.T) {
	f := newFixture(t)
	for i := range 10 {
		f.write(fmt.Sprintf("large%d", i), random(uint64(3000+i), 150<<10))
	}
	f.write(strings.Repeat("n", 255), random(3010, 150<<10)) // the longest possible name
	must(t, os.Link(filepath.Join(f.src, "large0"), filepath.Join(f.src, "zlink")))
	f.settle()
	f.backup()
	o, s := f.interruptible()
	out := t.TempDir()
	names, err := os.ReadDir(f.src)
	must(t, err)
	var temp atomic.Pointer[string]
	for _, how := range []string{"stopped", "outage", "lost"} {
		for _, n := range names {
			must(t, os.RemoveAll(filepath.Join(out, n.Name())))
			must(t, os.WriteFile(filepath.Join(out, n.Name()), []byte("old"), 0o644))
		}
		ctx, stop := context.WithCancel(t.Context())
		o.left.Store(6)
		o.broken = func() error {
			if hidden, _ := filepath.Glob(filepath.Join(out, ".coffer-restore-*")); len(hidden) > 0 {
				temp.Store(&hidden[0])
			}
			switch how {
			case "stopped":
				stop()
				return ctx.Err()
			case "outage":
				return fmt.Errorf("no answer: %w", upstream.ErrUnavailable)
			}
			return upstream.ErrNotExist
		}
		rep, err := f.repo.Restore(ctx, s, restore.Options{To: out})
		stop()
		if (err == nil) != (how == "lost") || (len(rep.Failed) == 0) == (how == "lost") {
			t.Errorf("%s: %v, failed %q", how, err, rep.Failed)
		}
		old := 0
		for _, n := range names {
			got, saved := contents(out, n.Name())[0], contents(f.src, n.Name())[0]
			if got == "old" {
				old++
			} else if got != saved {
				t.Errorf("%s: %.20s is neither old nor new, but has %d bytes", how, n.Name(), len(got))
			}
		}
		must(t, os.RemoveAll(filepath.Join(out, restore.Replaced)))
		if left, err := os.ReadDir(out); err != nil || len(left) != len(names) || old == 0 {
			t.Errorf("%s: %d files are left, want %d; %d have the old content, want at least 1; %v", how, len(left), len(names), old, err)
		}
	}
	if temp.Load() == nil {
		t.Fatal("no file was written under a temporary name")
	}
	must(t, os.WriteFile(*temp.Load(), []byte("killed"), 0o200)) // the next restore replaces it
	for _, n := range names {
		must(t, os.WriteFile(filepath.Join(out, n.Name()), []byte("old"), 0o644))
	}
	o.left.Store(1 << 30)
	f.restore(func(r *restore.Options) { r.To, r.Verify = out, true })
	same(t, out, f.src)
}

// Two restores can write the same file at the same time without mixing their data.
func TestRestoreTwiceAtOnce(t *testing.T) {
	f := newFixture(t)
	f.write("large", random(4000, 24<<10)) // at most 24 chunks, so that both are in one batch
	f.settle()
	s, _ := f.backup()
	out := t.TempDir()
	must(t, os.WriteFile(filepath.Join(out, "large"), []byte("old"), 0o644))
	rep, err := f.repo.Restore(t.Context(), s, restore.Options{To: out, Paths: []string{"large", "/large"}})
	must(t, err)
	if got := contents(out, "large")[0]; got != "old" && got != contents(f.src, "large")[0] {
		t.Errorf("large is neither old nor new, but has %d bytes; failed %q", len(got), rep.Failed)
	}
	if left, err := filepath.Glob(out + "/.*"); err != nil || len(left) > 0 {
		t.Errorf("left are %v, %v", left, err)
	}
}

// An existing folder keeps its mode, owner and times, except when files are restored to their original place. A new
// folder gets the attributes of the snapshot, even if the restore was interrupted.
func TestRestoreTargetItself(t *testing.T) {
	f := newFixture(t)
	f.fill()
	must(t, os.Chmod(f.src, 0o751))
	hourAgo := time.Now().Add(-time.Hour)
	must(t, os.Chtimes(f.src, hourAgo, hourAgo))
	s, _ := f.backup()
	o := &outage{Memory: f.backend.(*testbackend.Memory)}
	f.conf.Backend = o
	f.reopen()
	o.left.Store(1 << 30)
	there, made, part, broken := filepath.Join(t.TempDir(), "there"), filepath.Join(t.TempDir(), "made"), filepath.Join(t.TempDir(), "part"), filepath.Join(t.TempDir(), "broken")
	must(t, os.Mkdir(there, 0))
	must(t, os.Chmod(there, 0o777))
	if os.Geteuid() == 0 {
		must(t, os.Chown(there, 0, 1234))
	}
	restore := func(to string, paths ...string) error {
		_, err := f.repo.Restore(t.Context(), s, restore.Options{To: to, Paths: paths})
		return err
	}
	must(t, restore(there))
	must(t, restore(made))
	must(t, restore(part, "dir1"))
	o.left.Store(1)
	o.broken = func() error { return fmt.Errorf("no answer: %w", upstream.ErrUnavailable) }
	if err := restore(broken); err == nil {
		t.Error("a restore without storage succeeded")
	}
	o.left.Store(1 << 30)
	must(t, restore(broken))
	want := map[string]os.FileMode{there: 0o777, made: 0o751, part: 0o751, broken: 0o751}
	must(t, os.Chmod(f.src, 0o700))
	must(t, restore(f.src))
	want[f.src] = 0o751
	for dir, mode := range want {
		info, err := os.Stat(dir)
		must(t, err)
		if info.Mode() != mode|os.ModeDir {
			t.Errorf("%s has mode %v, want %v", filepath.Base(dir), info.Mode(), mode)
		}
	}
	var st unix.Stat_t
	must(t, unix.Stat(there, &st))
	if os.Geteuid() == 0 && (st.Uid != 0 || st.Gid != 1234) || time.Since(time.Unix(st.Mtim.Unix())) > time.Minute {
		t.Errorf("the restore changed the attributes of an existing folder: %+v", st)
	}
}
