//go:build unix

package backup

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"testing"

	"golang.org/x/sys/unix"

	"coffer/backup/restore"
	"coffer/upstream"
)

// kinds makes a file of each type. The directory is not empty.
var kinds = map[string]func(p string) error{
	"file":    func(p string) error { return os.WriteFile(p, random(5000, 150<<10), 0o644) },
	"symlink": func(p string) error { return os.Symlink("target", p) },
	"fifo":    func(p string) error { return unix.Mkfifo(p, 0o640) },
	"dir": func(p string) error {
		return errors.Join(os.Mkdir(p, 0o750), os.WriteFile(p+"/inner", random(5001, 150<<10), 0o600))
	},
}

// A file of any type can replace one of any other type.
func TestRestoreReplacesAnyKind(t *testing.T) {
	f := newFixture(t)
	out := t.TempDir()
	for was, create := range kinds {
		for is, save := range kinds {
			name := was + " to " + is
			must(t, create(filepath.Join(out, name)))
			must(t, save(filepath.Join(f.src, name)))
		}
	}
	f.settle()
	f.backup()
	_, rep := f.restore(func(o *restore.Options) { o.To, o.Exact, o.Verify = out, true, true })
	if len(rep.Failed) > 0 || len(rep.Warnings) > 0 {
		t.Errorf("failed %q, warnings %q", rep.Failed, rep.Warnings)
	}
	same(t, out, f.src)
}

// If the backend fails, the old file stays, under its name or in the folder of replaced files,
// whatever its type is.
func TestRestoreKeepsAnyKind(t *testing.T) {
	f := newFixture(t)
	out := t.TempDir()
	for was, create := range kinds {
		for _, is := range []string{"file", "dir"} { // only files and directories can be incomplete
			must(t, create(filepath.Join(out, was+" to "+is)))
			must(t, kinds[is](filepath.Join(f.src, was+" to "+is)))
		}
	}
	f.backup()
	o, s := f.interruptible()
	o.broken = func() error { return fmt.Errorf("no answer: %w", upstream.ErrUnavailable) }
	o.left.Store(2) // enough to read the directories, but not all files
	before := found(t, out)
	rep, err := f.repo.Restore(t.Context(), s, restore.Options{To: out, Exact: true})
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
	f.restore(func(r *restore.Options) { r.To, r.Exact, r.Verify = out, true, true })
	same(t, out, f.src)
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
	f := newFixture(t)
	f.write("dir/file", []byte("not for all"))
	f.write("file", []byte("not for all"))
	must(t, unix.Mkfifo(filepath.Join(f.src, "fifo"), 0o640))
	f.settle()
	s, _ := f.backup()
	acl := []byte("\x02\x00\x00\x00\x01\x00\x07\x00\xff\xff\xff\xff\x02\x00\x07\x00\x39\x30\x00\x00\x04\x00\x05\x00\xff\xff\xff\xff\x10\x00\x07\x00\xff\xff\xff\xff\x20\x00\x00\x00\xff\xff\xff\xff")
	out := t.TempDir()
	must(t, unix.Setxattr(out, "system.posix_acl_default", acl, 0))
	must(t, unix.Setxattr(filepath.Join(f.src, "file"), "system.posix_acl_access", acl, 0))
	for _, to := range []string{out, f.src} {
		rep, err := f.repo.Restore(t.Context(), s, restore.Options{To: to})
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
	f := newFixture(t)
	for i := range 100 {
		f.write(fmt.Sprint(i), nil)
	}
	f.backup()
	out, _ := f.restore()
	open := func() int {
		all, err := os.ReadDir("/proc/self/fd")
		must(t, err)
		return len(all)
	}
	before := open()
	f.restore(func(o *restore.Options) { o.To = out })
	if now := open(); now > before+50 {
		t.Errorf("%d files are open after the restore, and %d were before", now, before)
	}
}

// If one file is restored, existing directories above it keep their modes, because the saved modes may give others
// access. New directories get the saved modes, even if an earlier restore was interrupted.
func TestRestoreLeavesDirectoriesAbove(t *testing.T) {
	f := newFixture(t)
	f.write("dir/deep/file", nil)
	dir, deep := filepath.Join(f.src, "dir"), filepath.Join(f.src, "dir/deep")
	mode := func(path string, want fs.FileMode) {
		t.Helper()
		if st, err := os.Stat(path); err != nil || st.Mode() != want|fs.ModeDir {
			t.Errorf("%s has mode %v, %v; want %v", path, st.Mode(), err, want)
		}
	}
	must(t, os.Chmod(dir, 0o755))
	must(t, os.Chmod(deep, 0o751))
	all, _ := f.backup()
	must(t, os.Chmod(dir, 0o700))
	for _, left := range []bool{false, true} {
		must(t, os.RemoveAll(deep))
		if left {
			must(t, os.Mkdir(deep, 0o700))
			must(t, os.Chmod(deep, 0o700|fs.ModeSticky))
		}
		_, err := f.repo.Restore(t.Context(), all, restore.Options{To: f.src, Paths: []string{"/dir/deep/file"}})
		must(t, err)
		mode(dir, 0o700)
		mode(deep, 0o751)
	}
}

// A restore also works in folders that are read-only for their owner, such as the module cache of Go.
// TestOrdinaryUser runs this test as a user who is not root.
func TestRestoreIntoReadOnlyFolders(t *testing.T) {
	f := newFixture(t)
	f.write("mod/x/changed", []byte("new"))
	f.write("mod/x/lost", []byte("lost"))
	f.write("mod/file", []byte("was a folder"))
	out := t.TempDir()
	lock := func(mode os.FileMode) {
		for _, p := range []string{f.src + "/mod/x", f.src + "/mod", out + "/mod/x", out + "/mod/extra", out + "/mod/file", out + "/mod"} {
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
		must(t, os.Chmod(f.src+"/mod", 0o755))
		lock(0o755)
	})
	lock(0o555)
	f.settle()
	f.backup()
	one := func(o *restore.Options) { o.To, o.Paths = out, []string{"/mod/x/lost"} }
	if _, rep := f.restore(one); len(rep.Failed) > 0 {
		t.Errorf("restoring a single file: %+v", rep.Failed)
	}
	if info, err := os.Stat(out + "/mod/x"); err != nil || info.Mode().Perm() != 0o555 {
		t.Errorf("the folder above the restored file has mode %v, %v", info.Mode(), err)
	}
	_, rep := f.restore(func(o *restore.Options) { o.To, o.Exact = out, true })
	if len(rep.Failed) > 0 || len(rep.Warnings) > 0 {
		t.Errorf("failed %q, warnings %q", rep.Failed, rep.Warnings)
	}
	same(t, out+"/mod", f.src+"/mod")
}
