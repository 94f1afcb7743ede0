//go:build unix

package scan_test

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"coffer/backup"
	"coffer/backup/backuptest"
	"coffer/test/need"
	"coffer/test/testfiles"
)

var must = testfiles.Must

// A source may be a file below a link, for example if /home is a link to /var/home, or a link to a
// file. The file is saved, and not the link. It has the name that the user knows.
func TestFileBehindLink(t *testing.T) {
	f := backuptest.NewFixture(t)
	f.Write("home/notes", []byte("milk"))
	must(t, os.Symlink("home", filepath.Join(f.Src, "link")))
	must(t, os.Symlink("home/notes", filepath.Join(f.Src, "list")))
	for _, name := range []string{"home/notes", "link/notes", "list"} {
		path := filepath.Join(f.Src, name)
		name = filepath.Base(name)
		s, rep := f.Backup(func(o *backup.BackupOptions) { o.Path = path })
		if e, err := f.Repo.Stat(t.Context(), s, name); err != nil || e.Type != "file" || rep.Files != 1 {
			t.Errorf("%s: %+v, %v; %d files", path, e, err, rep.Files)
			continue
		}
		if got := string(backuptest.ReadAll(t, f.Repo, s, name, 0, -1)); got != "milk" || s.Path != path {
			t.Errorf("%s: %q as %q", path, got, s.Path)
		}
	}
}

// A file that changes all the time is saved as it was read, and marked. The next run reads it again. A
// file that changes once is read twice.
func TestChangedWhileRead(t *testing.T) {
	need.Slow(t)
	f := backuptest.NewFixture(t)
	log := filepath.Join(f.Src, "log")
	f.Write("log", backuptest.Random(1, 3<<20))
	f.Write("still", []byte("still"))
	f.Settle()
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
	s, rep := f.Backup()
	for try := 0; try < 20 && !s.Partial; try++ { // on a busy machine, the other goroutine may not have written yet
		s, rep = f.Backup()
	}
	close(stop)
	<-stopped
	if len(rep.Failed) > 0 || len(rep.Warnings) != 1 || rep.Warnings[0].Path != log || !s.Partial {
		t.Errorf("partial %v, failed %v, warnings %v", s.Partial, rep.Failed, rep.Warnings)
	}
	e, err := f.Repo.Stat(t.Context(), s, "log")
	if err != nil || !e.Changed {
		t.Errorf("%+v, %v", e, err)
	}
	if got := backuptest.ReadAll(t, f.Repo, s, "log", 0, -1); int64(len(got)) != e.Size || string(got[:3<<20]) != string(backuptest.Random(1, 3<<20)) {
		t.Errorf("read %d bytes, want %d with the original beginning", len(got), e.Size)
	}
	if _, restored := f.Restore(); len(restored.Unstable) != 1 || filepath.Base(restored.Unstable[0]) != "log" {
		t.Errorf("the restore reports %q as unstable", restored.Unstable)
	}
	f.Settle()
	if s, rep = f.Backup(); rep.Changed != 1 || rep.Unchanged != 1 || s.Partial {
		t.Errorf("next run: %+v", rep)
	}
	f.VerifyRestore(f.Src)
}

// Files that appear and disappear during a backup are no error. All other files are saved.
func TestVanishing(t *testing.T) {
	need.Slow(t)
	f := backuptest.NewFixture(t)
	f.WriteFiles()
	for i := range 300 {
		f.Write(fmt.Sprintf("fleeting%d/file", i%50), backuptest.Random(uint64(i), 3000))
	}
	f.Settle()
	stop, stopped := make(chan struct{}), make(chan struct{})
	go func() {
		defer close(stopped)
		for i := 0; ; i++ {
			select {
			case <-stop:
				return
			default:
				dir := filepath.Join(f.Src, fmt.Sprintf("fleeting%d", i%50))
				os.RemoveAll(dir)
				if i%3 > 0 {
					os.Mkdir(dir, 0o755)
					os.WriteFile(filepath.Join(dir, fmt.Sprint(i)), backuptest.Random(uint64(i), 2000), 0o644)
				}
			}
		}
	}()
	for range 10 {
		if _, rep := f.Backup(); len(rep.Failed) > 0 {
			t.Errorf("failed: %v", rep.Failed)
		}
	}
	close(stop)
	<-stopped
	for i := range 50 {
		must(t, os.RemoveAll(filepath.Join(f.Src, fmt.Sprintf("fleeting%d", i))))
	}
	out, rep := f.Restore()
	if len(rep.Failed) > 0 {
		t.Errorf("restore: %v", rep.Failed)
	}
	for p := range backuptest.Describe(t, out) {
		if strings.HasPrefix(p, "/fleeting") && strings.Count(p, "/") == 1 {
			must(t, os.RemoveAll(filepath.Join(out, p)))
		}
	}
	backuptest.WantSame(t, out, f.Src)
}
