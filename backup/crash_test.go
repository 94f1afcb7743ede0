//go:build unix

package backup_test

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

	"coffer/backup"
	"coffer/backup/backuptest"
	"coffer/backup/internal/store"
	"coffer/backup/maintenance"
	"coffer/backup/report"
	"coffer/seal"
	"coffer/test/need"
	"coffer/upstream"
	"coffer/upstream/folder"
)

// If a run is killed at any call, no saved snapshot is lost. The next run succeeds and does not store
// data twice.
func TestCrashAtEachCall(t *testing.T) {
	need.Slow(t)
	for _, late := range []bool{false, true} {
		f := backuptest.NewFixture(t)
		f.Write("first", backuptest.Random(1, 50<<10))
		f.Settle()
		f.Backup()
		old := filepath.Join(t.TempDir(), "old")
		must(t, os.CopyFS(old, os.DirFS(f.Src)))
		must(t, copyTimes(old, f.Src))
		f.WriteFiles()
		f.Write("larger", backuptest.Random(77, 3<<20))
		f.Settle()
		calls, read := 0, int64(0)
		for ; ; calls++ {
			d := &backuptest.CrashingBackend{Backend: f.Backend, Late: late}
			d.Left.Store(int64(calls))
			f.Config.Backend = d
			r, err := backup.Open(f.Config)
			var rep report.Report
			if err == nil {
				_, rep, err = r.Backup(t.Context(), backup.BackupOptions{Source: "src", Path: f.Src, Host: "host"})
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
			if f.Count(store.SnapshotDir) > 1 {
				want = f.Src
			}
			if calls%20 == 0 && !late {
				f.VerifyRestore(want)
			}
		}
		f.Config.Backend = f.Backend
		f.VerifyRestore(f.Src)
		if calls < 25 {
			t.Errorf("a run makes only %d calls, so the test proves nothing", calls)
		}
		// Only data that was in memory is lost. An incomplete large file is read again, but its stored
		// chunks are not sent again.
		if total := sourceBytes(f); read > total/2*int64(calls) {
			t.Errorf("%d runs read %d bytes for a source of %d", calls, read, total)
		}
	}
}

func sourceBytes(f *backuptest.Fixture) (n int64) {
	must(f.TB, filepath.WalkDir(f.Src, func(p string, d os.DirEntry, err error) error {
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
	r, err := backup.Open(backup.Config{Backend: b, Keys: k.Keys(sid), CacheDir: cache, StateDir: cache + ".state"})
	if err != nil {
		return err
	}
	_, rep, err := r.Backup(context.Background(), backup.BackupOptions{Source: "src", Path: src, Host: "host"})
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
	f := backuptest.NewFixture(t)
	raw := strings.Repeat("k", 32)
	key, err := seal.KeyFromBytes([]byte(raw))
	must(t, err)
	id := seal.NewID()
	dir := t.TempDir()
	b, err := folder.Create(dir)
	must(t, err)
	f.Backend = b
	f.Config = backup.Config{Backend: b, Keys: key.Keys(id), CacheDir: t.TempDir(), Format: backuptest.TinyFormat}
	f.WriteFiles()
	for i := range 20 {
		f.Write(fmt.Sprintf("big%d", i), backuptest.Random(uint64(i)+50, 300<<10))
	}
	f.Settle()
	run := func(after time.Duration) error {
		cmd := exec.Command(os.Args[0])
		cmd.Env = append(os.Environ(), childEnv+"="+strings.Join([]string{dir, f.Config.CacheDir, f.Src, hex.EncodeToString([]byte(raw)), id.String()}, "\n"))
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
	f.VerifyRestore(f.Src)
	for round, killed := 0, 0; killed < 6; round++ {
		for j := range 20 {
			f.Write(fmt.Sprintf("big%d", j), backuptest.Random(uint64(round*20+j)+500, 300<<10))
		}
		f.Settle()
		err := run(whole * time.Duration(killed+1) / 8)
		if exit, ok := errors.AsType[*exec.ExitError](err); ok && !exit.Exited() {
			killed++
			continue
		}
		must(t, err)
		whole /= 2 // the machine has become faster since the first run
	}
	must(t, run(time.Minute))
	f.VerifyRestore(f.Src)
}

// slowPacks is a Backend that takes some time for each pack, and that a test can watch.
type slowPacks struct {
	upstream.Backend
	packs     atomic.Int64
	snapshots atomic.Int64
	after     func()
}

func (p *slowPacks) Put(ctx context.Context, name string, body io.Reader, size int64, o upstream.PutOptions) (upstream.Info, error) {
	i, err := p.Backend.Put(ctx, name, body, size, o)
	switch backuptest.FolderOf(name) {
	case "packs":
		p.packs.Add(1)
		time.Sleep(2 * time.Millisecond)
	case "snapshots":
		p.snapshots.Add(1)
	}
	p.after()
	return i, err
}

// A first backup is killed again and again, and a prune runs each time. Each run goes on from the last
// checkpoint, from which files can be restored already.
func TestCheckpoints(t *testing.T) {
	need.Slow(t)
	f := backuptest.NewFixture(t)
	const files, size = 300, 20 << 10
	for i := range files {
		f.Write(fmt.Sprintf("dir%d/file%d", i%10, i), backuptest.Random(uint64(i), size))
	}
	f.Settle()
	mem, read := f.Backend, int64(0)
	o := backup.BackupOptions{Source: "src", Path: f.Src, Host: "host", CheckpointInterval: 10 * time.Millisecond}
	for kill := range 3 {
		ctx, cancel := context.WithCancel(t.Context())
		b := &slowPacks{Backend: mem}
		b.after = func() { // some time after a checkpoint
			if b.snapshots.Load() > 0 && b.packs.Load() > 20 {
				cancel()
			}
		}
		f.Config.Backend = b
		_, rep, err := f.Reopen().Backup(ctx, o)
		if err == nil {
			t.Fatalf("run %d succeeded before it was killed", kill)
		}
		read += rep.Read
		f.Config.Backend = mem
		r := f.Reopen()
		s, err := backuptest.Latest(t.Context(), r, "")
		if err != nil || !s.Incomplete {
			t.Fatalf("no checkpoint: %+v, %v", s, err)
		}
		f.Prune(backuptest.PruneNow)
		if c, err := r.Check(t.Context(), maintenance.CheckOptions{ReadData: true}); err != nil || len(c.Problems) > 0 {
			t.Errorf("a prune damaged the checkpoint: %+v, %v", c, err)
		}
	}
	s, rep, err := f.Repo.Backup(t.Context(), o)
	must(t, err)
	if rep.Unchanged == 0 || s.Incomplete || read+rep.Read > 2*files*size {
		t.Errorf("the last run read %d of %d bytes, earlier runs %d; %d files were unchanged", rep.Read, files*size, read, rep.Unchanged)
	}
	f.Backup() // its snapshot lists the checkpoints as outdated
	f.Prune(backuptest.PruneNow)
	if n := f.Count(store.SnapshotDir); n != 2 {
		t.Errorf("%d snapshots are left, want 2 and no checkpoint", n)
	}
	f.VerifyRestore(f.Src)
}
