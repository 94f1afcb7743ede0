//go:build unix

package restore_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"coffer/backup/backuptest"
	"coffer/backup/internal/store"
	"coffer/backup/restore"
	"coffer/backup/snapshot"
	"coffer/backup/tree"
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
	f := backuptest.NewFixture(t)
	f.WriteFiles()
	must(t, os.Truncate(filepath.Join(f.Src, "large"), 1<<20)) // with a hole
	f.Settle()
	f.Backup()
	out, _ := f.Restore()
	for name, at := range map[string]int64{"dir3/file45": 0, "large": 900 << 10, "text": 100} {
		p := filepath.Join(out, name)
		like, err := os.Stat(filepath.Join(f.Src, name))
		must(t, err)
		file, err := os.OpenFile(p, os.O_WRONLY, 0)
		must(t, err)
		_, err = file.WriteAt([]byte("harmed"), at)
		must(t, err)
		must(t, file.Close())
		must(t, os.Chtimes(p, like.ModTime(), like.ModTime()))
	}
	_, rep := f.Restore(func(o *restore.Options) { o.To = out })
	if len(rep.Failed) > 0 || len(rep.Replaced) != 3 || rep.Unchanged != 60 {
		t.Errorf("%+v", rep)
	}
	backuptest.WantSame(t, out, f.Src)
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
func interruptible(f *backuptest.Fixture) (*outage, *snapshot.Snapshot) {
	f.TB.Helper()
	o := &outage{Memory: f.Backend.(*testbackend.Memory)}
	f.Config.Backend = o
	f.Reopen()
	s, err := backuptest.Latest(f.TB.Context(), f.Repo, "")
	must(f.TB, err)
	return o, s
}

// A restore closes its files when it is stopped or the backend fails.
func TestRestoreStoppedClosesFiles(t *testing.T) {
	f := backuptest.NewFixture(t)
	for i := range 10 {
		f.Write(fmt.Sprintf("large%d", i), backuptest.Random(uint64(2000+i), 150<<10))
	}
	f.Backup()
	o, s := interruptible(f)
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
		rep, err := f.Repo.Restore(ctx, s, restore.Options{To: out})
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
	f := backuptest.NewFixture(t)
	for i := range 10 {
		f.Write(fmt.Sprintf("large%d", i), backuptest.Random(uint64(3000+i), 150<<10))
	}
	f.Write(strings.Repeat("n", 255), backuptest.Random(3010, 150<<10)) // the longest possible name
	must(t, os.Link(filepath.Join(f.Src, "large0"), filepath.Join(f.Src, "zlink")))
	f.Settle()
	f.Backup()
	o, s := interruptible(f)
	out := t.TempDir()
	names, err := os.ReadDir(f.Src)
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
		rep, err := f.Repo.Restore(ctx, s, restore.Options{To: out})
		stop()
		if (err == nil) != (how == "lost") || (len(rep.Failed) == 0) == (how == "lost") {
			t.Errorf("%s: %v, failed %q", how, err, rep.Failed)
		}
		old := 0
		for _, n := range names {
			got, saved := contents(out, n.Name())[0], contents(f.Src, n.Name())[0]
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
	f.Restore(func(r *restore.Options) { r.To, r.Verify = out, true })
	backuptest.WantSame(t, out, f.Src)
}

// Two restores can write the same file at the same time without mixing their data.
func TestRestoreTwiceAtOnce(t *testing.T) {
	f := backuptest.NewFixture(t)
	f.Write("large", backuptest.Random(4000, 24<<10)) // at most 24 chunks, so that both are in one batch
	f.Settle()
	s, _ := f.Backup()
	out := t.TempDir()
	must(t, os.WriteFile(filepath.Join(out, "large"), []byte("old"), 0o644))
	rep, err := f.Repo.Restore(t.Context(), s, restore.Options{To: out, Paths: []string{"large", "/large"}})
	must(t, err)
	if got := contents(out, "large")[0]; got != "old" && got != contents(f.Src, "large")[0] {
		t.Errorf("large is neither old nor new, but has %d bytes; failed %q", len(got), rep.Failed)
	}
	if left, err := filepath.Glob(out + "/.*"); err != nil || len(left) > 0 {
		t.Errorf("left are %v, %v", left, err)
	}
}

// An existing folder keeps its mode, owner and times, except when files are restored to their original place. A new
// folder gets the attributes of the snapshot, even if the restore was interrupted.
func TestRestoreTargetItself(t *testing.T) {
	f := backuptest.NewFixture(t)
	f.WriteFiles()
	must(t, os.Chmod(f.Src, 0o751))
	hourAgo := time.Now().Add(-time.Hour)
	must(t, os.Chtimes(f.Src, hourAgo, hourAgo))
	s, _ := f.Backup()
	o := &outage{Memory: f.Backend.(*testbackend.Memory)}
	f.Config.Backend = o
	f.Reopen()
	o.left.Store(1 << 30)
	there, made, part, broken := filepath.Join(t.TempDir(), "there"), filepath.Join(t.TempDir(), "made"), filepath.Join(t.TempDir(), "part"), filepath.Join(t.TempDir(), "broken")
	must(t, os.Mkdir(there, 0))
	must(t, os.Chmod(there, 0o777))
	if os.Geteuid() == 0 {
		must(t, os.Chown(there, 0, 1234))
	}
	restore := func(to string, paths ...string) error {
		_, err := f.Repo.Restore(t.Context(), s, restore.Options{To: to, Paths: paths})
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
	must(t, os.Chmod(f.Src, 0o700))
	must(t, restore(f.Src))
	want[f.Src] = 0o751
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

// kinds makes a file of each type. The directory is not empty.
var kinds = map[string]func(p string) error{
	"file":    func(p string) error { return os.WriteFile(p, backuptest.Random(5000, 150<<10), 0o644) },
	"symlink": func(p string) error { return os.Symlink("target", p) },
	"fifo":    func(p string) error { return unix.Mkfifo(p, 0o640) },
	"dir": func(p string) error {
		return errors.Join(os.Mkdir(p, 0o750), os.WriteFile(p+"/inner", backuptest.Random(5001, 150<<10), 0o600))
	},
}

// A file of any type can replace one of any other type.
func TestRestoreReplacesAnyKind(t *testing.T) {
	f := backuptest.NewFixture(t)
	out := t.TempDir()
	for was, create := range kinds {
		for is, save := range kinds {
			name := was + " to " + is
			must(t, create(filepath.Join(out, name)))
			must(t, save(filepath.Join(f.Src, name)))
		}
	}
	f.Settle()
	f.Backup()
	_, rep := f.Restore(func(o *restore.Options) { o.To, o.Exact, o.Verify = out, true, true })
	if len(rep.Failed) > 0 || len(rep.Warnings) > 0 {
		t.Errorf("failed %q, warnings %q", rep.Failed, rep.Warnings)
	}
	backuptest.WantSame(t, out, f.Src)
}

// If the backend fails, the old file stays, under its name or in the folder of replaced files,
// whatever its type is.
func TestRestoreKeepsAnyKind(t *testing.T) {
	f := backuptest.NewFixture(t)
	out := t.TempDir()
	for was, create := range kinds {
		for _, is := range []string{"file", "dir"} { // only files and directories can be incomplete
			must(t, create(filepath.Join(out, was+" to "+is)))
			must(t, kinds[is](filepath.Join(f.Src, was+" to "+is)))
		}
	}
	f.Backup()
	o, s := interruptible(f)
	o.broken = func() error { return fmt.Errorf("no answer: %w", upstream.ErrUnavailable) }
	o.left.Store(2) // enough to read the directories, but not all files
	before := found(t, out)
	rep, err := f.Repo.Restore(t.Context(), s, restore.Options{To: out, Exact: true})
	if err == nil || len(rep.KeptIn) == 0 {
		t.Errorf("got %v, and the report does not say where the replaced files are: %+v", err, rep)
	}
	after := found(t, out)
	for _, kind := range before {
		i := slices.Index(after, kind)
		if i < 0 {
			t.Errorf("%s is gone: left are %q", kind, after)
			continue
		}
		after = slices.Delete(after, i, i+1)
	}
	o.left.Store(1 << 30)
	f.Restore(func(r *restore.Options) { r.To, r.Exact, r.Verify = out, true, true })
	backuptest.WantSame(t, out, f.Src)
}

// found lists the types and sizes of all files below a directory.
func found(tb testing.TB, dir string) (all []string) {
	must(tb, filepath.WalkDir(dir, func(p string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() {
			return err
		}
		info, err := d.Info()
		all = append(all, fmt.Sprint(info.Mode(), info.Size()))
		return err
	}))
	return all
}

// The target may have a default ACL, and an old file may have got an ACL. After a restore, only users in the snapshot's
// own ACL have access.
func TestRestoreIntoACL(t *testing.T) {
	f := backuptest.NewFixture(t)
	f.Write("dir/file", []byte("not for all"))
	f.Write("file", []byte("not for all"))
	must(t, unix.Mkfifo(filepath.Join(f.Src, "fifo"), 0o640))
	f.Settle()
	s, _ := f.Backup()
	acl := []byte("\x02\x00\x00\x00\x01\x00\x07\x00\xff\xff\xff\xff\x02\x00\x07\x00\x39\x30\x00\x00\x04\x00\x05\x00\xff\xff\xff\xff\x10\x00\x07\x00\xff\xff\xff\xff\x20\x00\x00\x00\xff\xff\xff\xff")
	out := t.TempDir()
	must(t, unix.Setxattr(out, "system.posix_acl_default", acl, 0))
	must(t, unix.Setxattr(filepath.Join(f.Src, "file"), "system.posix_acl_access", acl, 0))
	for _, to := range []string{out, f.Src} {
		rep, err := f.Repo.Restore(t.Context(), s, restore.Options{To: to})
		if err != nil || len(rep.Warnings) > 0 {
			t.Errorf("%v, %v", rep.Warnings, err)
		}
		for _, name := range []string{"dir", "dir/file", "file", "fifo"} {
			b := make([]byte, 1024)
			if n, _ := unix.Llistxattr(filepath.Join(to, name), b); n > 0 {
				t.Errorf("%s has %q", filepath.Join(to, name), b[:n])
			}
		}
	}
}

// A restore closes the existing files that it compares.
func TestRestoreClosesFiles(t *testing.T) {
	f := backuptest.NewFixture(t)
	for i := range 100 {
		f.Write(fmt.Sprint(i), nil)
	}
	f.Backup()
	out, _ := f.Restore()
	open := func() int {
		all, err := os.ReadDir("/proc/self/fd")
		must(t, err)
		return len(all)
	}
	before := open()
	f.Restore(func(o *restore.Options) { o.To = out })
	if now := open(); now > before+50 {
		t.Errorf("%d files are open after the restore, and %d were before", now, before)
	}
}

// If one file is restored, existing directories above it keep their modes, because the saved modes may give others
// access. New directories get the saved modes, even if an earlier restore was interrupted.
func TestRestoreLeavesDirectoriesAbove(t *testing.T) {
	f := backuptest.NewFixture(t)
	f.Write("dir/deep/file", nil)
	dir, deep := filepath.Join(f.Src, "dir"), filepath.Join(f.Src, "dir/deep")
	mode := func(path string, want fs.FileMode) {
		t.Helper()
		if st, err := os.Stat(path); err != nil || st.Mode() != want|fs.ModeDir {
			t.Errorf("%s has mode %v, %v; want %v", path, st.Mode(), err, want)
		}
	}
	must(t, os.Chmod(dir, 0o755))
	must(t, os.Chmod(deep, 0o751))
	all, _ := f.Backup()
	must(t, os.Chmod(dir, 0o700))
	for _, left := range []bool{false, true} {
		must(t, os.RemoveAll(deep))
		if left {
			must(t, os.Mkdir(deep, 0o700))
			must(t, os.Chmod(deep, 0o700|fs.ModeSticky))
		}
		_, err := f.Repo.Restore(t.Context(), all, restore.Options{To: f.Src, Paths: []string{"/dir/deep/file"}})
		must(t, err)
		mode(dir, 0o700)
		mode(deep, 0o751)
	}
}

// A restore also works in folders that are read-only for their owner, such as the module cache of Go.
// TestOrdinaryUser runs this test as a user who is not root.
func TestRestoreIntoReadOnlyFolders(t *testing.T) {
	f := backuptest.NewFixture(t)
	f.Write("mod/x/changed", []byte("new"))
	f.Write("mod/x/lost", []byte("lost"))
	f.Write("mod/file", []byte("was a folder"))
	out := t.TempDir()
	lock := func(mode os.FileMode) {
		for _, p := range []string{f.Src + "/mod/x", f.Src + "/mod", out + "/mod/x", out + "/mod/extra", out + "/mod/file", out + "/mod"} {
			if err := os.Chmod(p, mode); err != nil && !os.IsNotExist(err) {
				t.Error(err)
			}
		}
	}
	for _, dir := range []string{"x", "extra", "file"} {
		must(t, os.MkdirAll(filepath.Join(out, "mod", dir), 0o755))
		must(t, os.WriteFile(filepath.Join(out, "mod", dir, "changed"), []byte("older"), 0o644))
	}
	t.Cleanup(func() {
		must(t, exec.Command("chmod", "-R", "u+w", filepath.Join(out, restore.Replaced)).Run()) // so that they can be removed
		must(t, os.Chmod(out+"/mod", 0o755))
		must(t, os.Chmod(f.Src+"/mod", 0o755))
		lock(0o755)
	})
	lock(0o555)
	f.Settle()
	f.Backup()
	one := func(o *restore.Options) { o.To, o.Paths = out, []string{"/mod/x/lost"} }
	if _, rep := f.Restore(one); len(rep.Failed) > 0 {
		t.Errorf("restoring a single file: %+v", rep.Failed)
	}
	if info, err := os.Stat(out + "/mod/x"); err != nil || info.Mode().Perm() != 0o555 {
		t.Errorf("the folder above the restored file has mode %v, %v", info.Mode(), err)
	}
	_, rep := f.Restore(func(o *restore.Options) { o.To, o.Exact = out, true })
	if len(rep.Failed) > 0 || len(rep.Warnings) > 0 {
		t.Errorf("failed %q, warnings %q", rep.Failed, rep.Warnings)
	}
	backuptest.WantSame(t, out+"/mod", f.Src+"/mod")
}

// The entry of a file that the backup could not read looks like that of an empty file.
func TestFileWithoutContentReplacesNothing(t *testing.T) {
	f := backuptest.NewFixture(t)
	f.Write("lost", []byte("mine"))
	f.Write("never", []byte("mine"))

	s := backuptest.DamagedSnapshot(t, f.Repo, f.Src)
	s.Root.Mode = 0o700
	rep, err := f.Repo.Restore(t.Context(), s, restore.Options{To: f.Src, Exact: true, Discard: true})
	got := contents(f.Src, "lost", "never")
	if err != nil || len(rep.Failed) != 2 || !slices.Equal(got, []string{"mine", "mine"}) {
		t.Errorf("the files contain %q; failed %v, %v", got, rep.Failed, err)
	}
}

// A directory that is lost or was never read must not pass for an empty one, which an exact restore would clear.
func TestDirectoryWithoutContentClearsNothing(t *testing.T) {
	f := backuptest.NewFixture(t)
	empty, _ := f.Backup()
	f.Write("mine", []byte("mine"))
	lost, neverRead := *empty, *empty
	lost.Root.Subtree[0]++
	neverRead.Root.Flags |= tree.Missing

	for name, s := range map[string]*snapshot.Snapshot{"lost": &lost, "never read": &neverRead} {
		rep, err := f.Repo.Restore(t.Context(), s, restore.Options{To: f.Src, Exact: true, Discard: true})
		if got := contents(f.Src, "mine"); got[0] != "mine" || (err == nil && len(rep.Failed) == 0) {
			t.Errorf("%s: the file contains %q; failed %v, %v", name, got, rep.Failed, err)
		}
	}
}
