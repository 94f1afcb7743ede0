//go:build unix

package backup

import (
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"coffer/backup/internal/store"
	"coffer/backup/maintenance"
	"coffer/backup/report"
	"coffer/seal"
	"coffer/test/need"
	"coffer/upstream"
	"coffer/upstream/folder"
)

// crashingBackend is a Backend that fails after a number of calls, as if the process was killed or the network failed.
// If late is set, the first failing call still takes effect.
type crashingBackend struct {
	upstream.Backend
	left atomic.Int64 // calls that are still answered
	late bool
}

var errDead = fmt.Errorf("dead: %w", upstream.ErrUnavailable)

func (d *crashingBackend) call(do func() error) error {
	n := d.left.Add(-1)
	if n < -1 || n == -1 && !d.late {
		return errDead
	}
	if err := do(); err != nil {
		return err
	}
	if n == -1 {
		return errDead
	}
	return nil
}

func (d *crashingBackend) Put(ctx context.Context, name string, body io.Reader, size int64, o upstream.PutOptions) (i upstream.Info, err error) {
	err = d.call(func() error { i, err = d.Backend.Put(ctx, name, body, size, o); return err })
	return i, err
}

func (d *crashingBackend) Get(ctx context.Context, name string, off, n int64) (rc io.ReadCloser, i upstream.Info, err error) {
	err = d.call(func() error { rc, i, err = d.Backend.Get(ctx, name, off, n); return err })
	if err != nil && rc != nil {
		rc.Close()
	}
	return rc, i, err
}

func (d *crashingBackend) Head(ctx context.Context, name string) (i upstream.Info, err error) {
	err = d.call(func() error { i, err = d.Backend.Head(ctx, name); return err })
	return i, err
}

func (d *crashingBackend) List(ctx context.Context, prefix, after string, fn func(upstream.Info) error) error {
	return d.call(func() error { return d.Backend.List(ctx, prefix, after, fn) })
}

func (d *crashingBackend) Delete(ctx context.Context, name string) error {
	return d.call(func() error { return d.Backend.Delete(ctx, name) })
}

// verifyRestore checks the repository and restores the newest snapshot, on a machine that has only the key.
func (f *fixture) verifyRestore(want string) {
	f.tb.Helper()
	conf := f.conf
	conf.Backend, conf.CacheDir, conf.StateDir = f.backend, "", ""
	fresh := &fixture{tb: f.tb, conf: conf}
	r := fresh.reopen()
	rep, err := r.Check(context.Background(), maintenance.CheckOptions{ReadData: true})
	if err != nil || len(rep.Problems)+len(rep.Rollbacks) > 0 {
		f.tb.Fatalf("check: %+v, %v", rep, err)
	}
	out, got := fresh.restore()
	if len(got.Failed) > 0 {
		f.tb.Fatalf("restore: %v", got.Failed)
	}
	same(f.tb, out, want)
	os.RemoveAll(out)
}

// If a run is killed at any call, no saved snapshot is lost. The next run succeeds and does not store
// data twice.
func TestCrashAtEachCall(t *testing.T) {
	need.Slow(t)
	for _, late := range []bool{false, true} {
		f := newFixture(t)
		f.write("first", random(1, 50<<10))
		f.settle()
		f.backup()
		old := filepath.Join(t.TempDir(), "old")
		must(t, os.CopyFS(old, os.DirFS(f.src)))
		must(t, copyTimes(old, f.src))
		f.fill()
		f.write("larger", random(77, 3<<20))
		f.settle()
		calls, read := 0, int64(0)
		for ; ; calls++ {
			d := &crashingBackend{Backend: f.backend, late: late}
			d.left.Store(int64(calls))
			f.conf.Backend = d
			r, err := Open(f.conf)
			var rep report.Report
			if err == nil {
				_, rep, err = r.Backup(t.Context(), BackupOptions{Source: "src", Path: f.src, Host: "host"})
			}
			read += rep.Read
			if err == nil {
				break
			}
			if !errors.Is(err, upstream.ErrUnavailable) {
				t.Fatalf("unexpected error after %d calls: %v", calls, err)
			}

			// A run may also die after it has written its snapshot.
			want := old
			if f.count(store.SnapshotDir) > 1 {
				want = f.src
			}
			if calls%20 == 0 && !late {
				f.verifyRestore(want)
			}
		}
		f.conf.Backend = f.backend
		f.verifyRestore(f.src)
		if calls < 25 {
			t.Errorf("a run makes only %d calls, so the test proves nothing", calls)
		}
		// Only data that was in memory is lost. An incomplete large file is read again, but its stored
		// chunks are not sent again.
		if total := f.sourceBytes(); read > total/2*int64(calls) {
			t.Errorf("%d runs read %d bytes for a source of %d", calls, read, total)
		}
	}
}

func (f *fixture) sourceBytes() (n int64) {
	must(f.tb, filepath.WalkDir(f.src, func(p string, d os.DirEntry, err error) error {
		if err == nil && d.Type().IsRegular() {
			i, _ := d.Info()
			n += i.Size()
		}
		return err
	}))
	return n
}

// copyTimes gives the files of a copy the times of the original.
func copyTimes(dst, src string) error {
	return filepath.WalkDir(src, func(p string, d os.DirEntry, err error) error {
		if err != nil {
			return err
		}
		info, err := d.Info()
		if err != nil {
			return err
		}
		rel, _ := filepath.Rel(src, p)
		if err := os.Chmod(filepath.Join(dst, rel), info.Mode()); err != nil {
			return err
		}
		return os.Chtimes(filepath.Join(dst, rel), info.ModTime(), info.ModTime())
	})
}

const (
	childEnv = "COFFER_TEST_BACKUP_CHILD"
	pruneEnv = "COFFER_TEST_BACKUP_PRUNE" // the child prunes too
)

// TestMain also runs the process that TestKilled kills. That process backs up the folders in the environment.
func TestMain(m *testing.M) {
	args := strings.Split(os.Getenv(childEnv), "\n")
	if len(args) != 5 {
		os.Exit(m.Run())
	}
	if err := child(args[0], args[1], args[2], args[3], args[4]); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

func child(store, cache, src, key, id string) error {
	b, err := folder.Create(store)
	if err != nil {
		return err
	}
	raw, err := hex.DecodeString(key)
	if err != nil {
		return err
	}
	k, err := seal.KeyFromBytes(raw)
	if err != nil {
		return err
	}
	sid, err := seal.ParseID(id)
	if err != nil {
		return err
	}
	r, err := Open(Config{Backend: b, Keys: k.Keys(sid), CacheDir: cache, StateDir: cache + ".state"})
	if err != nil {
		return err
	}
	_, rep, err := r.Backup(context.Background(), BackupOptions{Source: "src", Path: src, Host: "host"})
	fmt.Println(rep.Read)
	if err == nil && os.Getenv(pruneEnv) != "" {
		_, err = r.Prune(context.Background(), maintenance.PruneOptions{})
	}
	// Not rusage: its peak includes the memory that this process shared with its parent before exec.
	status, _ := os.ReadFile("/proc/self/status")
	_, peak, _ := strings.Cut(string(status), "VmHWM:")
	peak, _, _ = strings.Cut(peak, " kB")
	fmt.Println("peak", strings.TrimSpace(peak))
	return err
}

// A run can be killed at any time. Nothing is lost, and the next run completes the backup.
func TestKilled(t *testing.T) {
	f := newFixture(t)
	raw := strings.Repeat("k", 32)
	key, err := seal.KeyFromBytes([]byte(raw))
	must(t, err)
	id := seal.NewID()
	dir := t.TempDir()
	b, err := folder.Create(dir)
	must(t, err)
	f.backend = b
	f.conf = Config{Backend: b, Keys: key.Keys(id), CacheDir: t.TempDir(), Format: small}
	f.fill()
	for i := range 20 {
		f.write(fmt.Sprintf("big%d", i), random(uint64(i)+50, 300<<10))
	}
	f.settle()
	run := func(after time.Duration) error {
		cmd := exec.Command(os.Args[0])
		cmd.Env = append(os.Environ(), childEnv+"="+strings.Join([]string{dir, f.conf.CacheDir, f.src, hex.EncodeToString([]byte(raw)), id.String()}, "\n"))
		cmd.Stderr = os.Stderr
		if err := cmd.Start(); err != nil {
			return err
		}
		timer := time.AfterFunc(after, func() { cmd.Process.Kill() })
		defer timer.Stop()
		return cmd.Wait()
	}
	began := time.Now()
	must(t, run(time.Minute))
	whole := time.Since(began)
	f.verifyRestore(f.src)
	for round, killed := 0, 0; killed < 6; round++ {
		for j := range 20 {
			f.write(fmt.Sprintf("big%d", j), random(uint64(round*20+j)+500, 300<<10))
		}
		f.settle()
		if err := run(whole * time.Duration(killed+1) / 8); err != nil {
			killed++
		} else {
			whole /= 2 // the machine has become faster since the first run
		}
	}
	must(t, run(time.Minute))
	f.verifyRestore(f.src)
}

// slowPacks is a Backend that takes some time for each pack, and that a test can watch.
type slowPacks struct {
	upstream.Backend
	packs     atomic.Int64
	snapshots atomic.Int64
	after     func()
}

func (b *slowPacks) Put(ctx context.Context, name string, body io.Reader, size int64, o upstream.PutOptions) (upstream.Info, error) {
	i, err := b.Backend.Put(ctx, name, body, size, o)
	switch folderOf(name) {
	case "packs":
		b.packs.Add(1)
		time.Sleep(2 * time.Millisecond)
	case "snapshots":
		b.snapshots.Add(1)
	}
	b.after()
	return i, err
}

// A first backup is killed again and again, and a prune runs each time. Each run goes on from the last
// checkpoint, from which files can be restored already.
func TestCheckpoints(t *testing.T) {
	need.Slow(t)
	f := newFixture(t)
	const files, size = 300, 20 << 10
	for i := range files {
		f.write(fmt.Sprintf("dir%d/file%d", i%10, i), random(uint64(i), size))
	}
	f.settle()
	mem, read := f.backend, int64(0)
	o := BackupOptions{Source: "src", Path: f.src, Host: "host", CheckpointInterval: 10 * time.Millisecond}
	for kill := range 3 {
		ctx, cancel := context.WithCancel(t.Context())
		b := &slowPacks{Backend: mem}
		b.after = func() { // some time after a checkpoint
			if b.snapshots.Load() > 0 && b.packs.Load() > 20 {
				cancel()
			}
		}
		f.conf.Backend = b
		_, rep, err := f.reopen().Backup(ctx, o)
		if err == nil {
			t.Fatalf("run %d succeeded before it was killed", kill)
		}
		read += rep.Read
		f.conf.Backend = mem
		r := f.reopen()
		s, err := latest(t.Context(), r, "")
		if err != nil || !s.Incomplete {
			t.Fatalf("no checkpoint: %+v, %v", s, err)
		}
		f.prune(pruneNow)
		if c, err := r.Check(t.Context(), maintenance.CheckOptions{ReadData: true}); err != nil || len(c.Problems) > 0 {
			t.Errorf("a prune damaged the checkpoint: %+v, %v", c, err)
		}
	}
	s, rep, err := f.repo.Backup(t.Context(), o)
	must(t, err)
	if rep.Unchanged == 0 || s.Incomplete || read+rep.Read > 2*files*size {
		t.Errorf("the last run read %d of %d bytes, earlier runs %d; %d files were unchanged", rep.Read, files*size, read, rep.Unchanged)
	}
	f.backup() // its snapshot lists the checkpoints as outdated
	f.prune(pruneNow)
	if n := f.count(store.SnapshotDir); n != 2 {
		t.Errorf("%d snapshots are left, want 2 and no checkpoint", n)
	}
	f.verifyRestore(f.src)
}
