//go:build unix

package backup

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"coffer/backup/report"
	"coffer/backup/snapshot"
	"coffer/seal"
	"coffer/test/need"
	"coffer/test/testbackend"
	"coffer/upstream"
)

// list returns the paths in the newest snapshot.
func (f *fixture) list() []string {
	f.tb.Helper()
	s, err := latest(context.Background(), f.repo, "")
	must(f.tb, err)
	var out []string
	must(f.tb, f.repo.Walk(context.Background(), s, "", func(p string, e snapshot.Entry) error {
		if p != "/" {
			out = append(out, p)
		}
		return nil
	}))
	return out
}

func TestExcludes(t *testing.T) {
	f := newFixture(t)
	for _, name := range []string{"a.o", "a.c", "build/x", "sub/build/y", "sub/keep.o", "sub/z.tmp", "cache/data", "cache/deep/data", "big"} {
		f.write(name, []byte(name))
	}
	f.write("big", make([]byte, 5000))
	f.write("cache/CACHEDIR.TAG", []byte("Signature: 8a477f597d28d172789f06886806bc55\nmade by a test"))
	f.write("false/CACHEDIR.TAG", []byte("not a tag"))
	f.backup(func(o *BackupOptions) {
		o.Exclude = []string{"*.o", "/build/", "*.tmp", "!keep.o"}
		o.ExcludeCaches = true
		o.ExcludeLarger = 4999
	})
	want := []string{"/a.c", "/cache", "/cache/CACHEDIR.TAG", "/false", "/false/CACHEDIR.TAG", "/sub",
		"/sub/build", "/sub/build/y", "/sub/keep.o"}
	if got := f.list(); !slices.Equal(got, want) {
		t.Errorf("got  %q\nwant %q", got, want)
	}
}

// Patterns such as "*", "!*/" and "!*.txt" include folders again, but never coffer's own folders. Otherwise, each
// backup would contain the earlier ones.
func TestAlwaysExclude(t *testing.T) {
	f := newFixture(t)
	f.write("docs/a.txt", nil)
	f.write("docs/store/b.txt", nil)
	private := func(o *BackupOptions) {
		o.Exclude, o.AlwaysExclude = []string{"*", "!*/", "!*.txt"}, []string{"/docs/store"}
	}
	f.backup(private)
	if got, want := f.list(), []string{"/docs", "/docs/a.txt"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
	o := BackupOptions{Source: "src", Path: f.src}
	private(&o)
	if l, err := FindExcluded(t.Context(), o); err != nil || l.IncludedFiles != 1 {
		t.Errorf("%+v, %v", l, err)
	}
}

// A source may be a file below a link, for example if /home is a link to /var/home, or a link to a
// file. The file is saved, and not the link. It has the name that the user knows.
func TestFileBehindLink(t *testing.T) {
	f := newFixture(t)
	f.write("home/notes", []byte("milk"))
	must(t, os.Symlink("home", filepath.Join(f.src, "link")))
	must(t, os.Symlink("home/notes", filepath.Join(f.src, "list")))
	for _, name := range []string{"home/notes", "link/notes", "list"} {
		path := filepath.Join(f.src, name)
		name = filepath.Base(name)
		s, rep := f.backup(func(o *BackupOptions) { o.Path = path })
		if e, err := f.repo.Stat(t.Context(), s, name); err != nil || e.Type != "file" || rep.Files != 1 {
			t.Errorf("%s: %+v, %v; %d files", path, e, err, rep.Files)
			continue
		}
		if got := string(readAll(t, f.repo, s, name, 0, -1)); got != "milk" || s.Path != path {
			t.Errorf("%s: %q as %q", path, got, s.Path)
		}
	}
}

// A file that changes all the time is saved as it was read, and marked. The next run reads it again. A
// file that changes once is read twice.
func TestChangedWhileRead(t *testing.T) {
	need.Slow(t)
	f := newFixture(t)
	log := filepath.Join(f.src, "log")
	f.write("log", random(1, 3<<20))
	f.write("still", []byte("still"))
	f.settle()
	stop, stopped := make(chan struct{}), make(chan struct{})
	go func() {
		defer close(stopped)
		w, err := os.OpenFile(log, os.O_APPEND|os.O_WRONLY, 0)
		if err != nil {
			t.Error(err)
			return
		}
		defer w.Close()
		for {
			select {
			case <-stop:
				return
			default:
				w.Write([]byte("line\n"))
			}
		}
	}()
	s, rep := f.backup()
	for try := 0; try < 20 && !s.Partial; try++ { // on a busy machine, the other goroutine may not have written yet
		s, rep = f.backup()
	}
	close(stop)
	<-stopped
	if len(rep.Failed) > 0 || len(rep.Warnings) != 1 || rep.Warnings[0].Path != log || !s.Partial {
		t.Errorf("partial %v, failed %v, warnings %v", s.Partial, rep.Failed, rep.Warnings)
	}
	e, err := f.repo.Stat(t.Context(), s, "log")
	if err != nil || !e.Changed {
		t.Errorf("%+v, %v", e, err)
	}
	if got := readAll(t, f.repo, s, "log", 0, -1); int64(len(got)) != e.Size || string(got[:3<<20]) != string(random(1, 3<<20)) {
		t.Errorf("read %d bytes, want %d with the original beginning", len(got), e.Size)
	}
	if _, restored := f.restore(); len(restored.Unstable) != 1 || filepath.Base(restored.Unstable[0]) != "log" {
		t.Errorf("the restore reports %q as unstable", restored.Unstable)
	}
	f.settle()
	if s, rep = f.backup(); rep.Changed != 1 || rep.Unchanged != 1 || s.Partial {
		t.Errorf("next run: %+v", rep)
	}
	f.verifyRestore(f.src)
}

// Files that appear and disappear during a backup are no error. All other files are saved.
func TestVanishing(t *testing.T) {
	need.Slow(t)
	f := newFixture(t)
	f.fill()
	for i := range 300 {
		f.write(fmt.Sprintf("fleeting%d/file", i%50), random(uint64(i), 3000))
	}
	f.settle()
	stop, stopped := make(chan struct{}), make(chan struct{})
	go func() {
		defer close(stopped)
		for i := 0; ; i++ {
			select {
			case <-stop:
				return
			default:
				dir := filepath.Join(f.src, fmt.Sprintf("fleeting%d", i%50))
				os.RemoveAll(dir)
				if i%3 > 0 {
					os.Mkdir(dir, 0o755)
					os.WriteFile(filepath.Join(dir, fmt.Sprint(i)), random(uint64(i), 2000), 0o644)
				}
			}
		}
	}()
	for range 10 {
		if _, rep := f.backup(); len(rep.Failed) > 0 {
			t.Errorf("failed: %v", rep.Failed)
		}
	}
	close(stop)
	<-stopped
	for i := range 50 {
		must(t, os.RemoveAll(filepath.Join(f.src, fmt.Sprintf("fleeting%d", i))))
	}
	out, rep := f.restore()
	if len(rep.Failed) > 0 {
		t.Errorf("restore: %v", rep.Failed)
	}
	for p := range describe(t, out) {
		if strings.HasPrefix(p, "/fleeting") && strings.Count(p, "/") == 1 {
			must(t, os.RemoveAll(filepath.Join(out, p)))
		}
	}
	same(t, out, f.src)
}

// If the source does not exist, the backup fails, and makes no empty snapshot.
func TestNoSource(t *testing.T) {
	f := newFixture(t)
	f.write("a", nil)
	f.backup()
	must(t, os.RemoveAll(f.src))
	if _, _, err := f.repo.Backup(t.Context(), BackupOptions{Source: "src", Path: f.src}); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("a deleted source: got %v, want ErrNotExist", err)
	}
	if all, _ := f.repo.Snapshots(t.Context()); len(all) != 1 {
		t.Errorf("%d snapshots", len(all))
	}
}

const userEnv = "COFFER_TEST_BACKUP_USER"

// A user who is not root can back up all files that they may read, and is told about the others. A
// restore makes the files their own. If root runs the test, the test changes the user.
func TestOrdinaryUser(t *testing.T) {
	need.Slow(t)
	if os.Getuid() == 0 && os.Getenv(userEnv) == "" {
		dir, err := os.MkdirTemp("", "coffer-user")
		must(t, err)
		defer os.RemoveAll(dir)
		must(t, os.Chmod(dir, 0o777))
		f := &fixture{tb: t, src: filepath.Join(dir, "src")}
		must(t, os.Mkdir(f.src, 0o755))
		f.write("foreign", []byte("readable"))
		f.write("secret", []byte("root's"))
		f.write("closed/inside", []byte("root's"))
		must(t, os.Chmod(filepath.Join(f.src, "secret"), 0o600))
		must(t, os.Chmod(filepath.Join(f.src, "closed"), 0o700))
		must(t, os.Chmod(filepath.Join(f.src, "foreign"), 0o4755))
		f.settle()
		bin := filepath.Join(dir, "test")
		must(t, copyFile(bin, os.Args[0]))
		cmd := exec.Command(bin, "-test.run=^(TestOrdinaryUser|TestRestoreEqualsSource|TestRestoreIntoReadOnlyFolders)$")
		cmd.Dir = dir
		cmd.Env = append(os.Environ(), userEnv+"="+dir, "TMPDIR="+dir, "HOME="+dir)
		cmd.SysProcAttr = &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: 65534, Gid: 65534}}
		if out, err := cmd.CombinedOutput(); err != nil {
			t.Errorf("%v\n%s", err, out)
		}
		return
	}
	f := newFixture(t)
	if dir := os.Getenv(userEnv); dir != "" {
		f.src = filepath.Join(dir, "src")
	} else {
		f.write("secret", nil)
		f.write("closed/inside", nil)
		f.write("foreign", nil)
		must(t, os.Chmod(filepath.Join(f.src, "secret"), 0))
		must(t, os.Chmod(filepath.Join(f.src, "closed"), 0))
		defer func() { must(t, os.Chmod(filepath.Join(f.src, "closed"), 0o700)) }()
		f.settle()
	}
	s, rep := f.backup()
	if len(rep.Failed) != 2 || !s.Partial || rep.Files != 1 || rep.New != 1 {
		t.Errorf("%+v", rep)
	}
	e, err := f.repo.Stat(t.Context(), s, "secret")
	if err != nil || !e.Missing {
		t.Errorf("%+v, %v", e, err)
	}
	e, err = f.repo.Stat(t.Context(), s, "closed/inside")
	if err != nil || !e.Missing {
		t.Errorf("a file in an unreadable directory must be missing, not deleted: %+v, %v", e, err)
	}
	if _, err := f.repo.ReadFile(t.Context(), s, "secret"); !errors.Is(err, report.ErrNotExist) {
		t.Errorf("reading a file that was not saved: got %v, want ErrNotExist", err)
	}
	if _, rep = f.backup(); len(rep.Failed) != 2 || rep.Read != 0 {
		t.Errorf("second run: %+v", rep)
	}
	out, got := f.restore()
	if len(got.Failed) != 2 || got.Files != 1 {
		t.Errorf("restore: %+v", got)
	}
	if _, err := os.Stat(filepath.Join(out, "foreign")); err != nil {
		t.Error(err)
	}
	if os.Getenv(userEnv) == "" {
		return
	}
	if info, err := os.Stat(filepath.Join(out, "foreign")); err != nil || info.Mode() != 0o755 {
		t.Errorf("a restored file of root has mode %v, want no setuid bit (%v)", info.Mode(), err)
	}
	if len(got.NewOwners) != 1 || got.NewOwners[0].Was != "root" || !got.NewOwners[0].You || len(got.Warnings) > 0 {
		t.Errorf("new owners %+v, warnings %v", got.NewOwners, got.Warnings)
	}
}

func copyFile(dst, src string) error {
	in, err := os.Open(src)
	if err != nil {
		return err
	}
	defer in.Close()
	out, err := os.OpenFile(dst, os.O_CREATE|os.O_WRONLY, 0o755)
	if err != nil {
		return err
	}
	_, err = io.Copy(out, in)
	return errors.Join(err, out.Close())
}

// The default parameters work too, with large chunks and several packs.
func TestDefaultFormat(t *testing.T) {
	need.Slow(t)
	f := newFixture(t)
	f.backend = testbackend.New()
	f.conf = Config{Backend: f.backend, Keys: seal.NewKey().Keys(seal.NewID())}
	f.reopen()
	for i := range 5 {
		f.write(fmt.Sprint("large", i), random(uint64(i), 12<<20+i))
	}
	f.fill()
	_, rep := f.backup()

	// The size of a pack follows the measured speed, which a busy machine lowers. Package store tests the exact sizes.
	if rep.Packs < 3 || rep.Packs > 15 {
		t.Errorf("%d packs for 60 MiB", rep.Packs)
	}
	must(t, f.backend.List(t.Context(), "packs/", "", func(i upstream.Info) error {
		if i.Size > 25<<20 {
			t.Errorf("a pack of %d bytes", i.Size)
		}
		return nil
	}))
	f.verifyRestore(f.src)
}
