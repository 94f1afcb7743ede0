//go:build unix

package backup_test

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"coffer/backup"
	"coffer/backup/backuptest"
	"coffer/backup/internal/store"
	"coffer/backup/snapshot"
	"coffer/seal"
	"coffer/test/need"
	"coffer/test/testbackend"
	"coffer/test/testfiles"
	"coffer/upstream"
)

var must = testfiles.Must

// If a source is a file, a change of another file in its folder makes no new snapshot. Otherwise, a rule that keeps the
// last seven snapshots would soon keep seven equal ones.
func TestSingleFileIgnoresSiblings(t *testing.T) {
	f := backuptest.NewFixture(t)
	f.Write("home/notes", []byte("notes"))
	f.Settle()
	notes := func(o *backup.BackupOptions) {
		o.Path, o.SkipUnchanged = filepath.Join(f.Src, "home/notes"), true
	}
	first, _ := f.Backup(notes)
	f.Write("home/else", []byte("new"))
	f.Settle()
	if again, _ := f.Backup(notes); again.ID != first.ID {
		t.Error("the change of another file caused a snapshot")
	}
	must(t, os.Chmod(filepath.Join(f.Src, "home"), 0o700))
	if again, _ := f.Backup(notes); again.ID == first.ID {
		t.Error("the mode of the folder above was not saved")
	}
}

// A backup without changes reads no files and stores no packs, even if the cache was lost.
func TestUnchangedIsNotRead(t *testing.T) {
	f := backuptest.NewFixture(t)
	f.WriteFiles()
	f.Settle()
	first, _ := f.Backup()
	second, rep := f.Backup()
	if rep.Unchanged != 63 || rep.Read != 0 || rep.Packs != 0 || rep.Added != 0 {
		t.Errorf("second run: %+v", rep)
	}
	if second.Root.Subtree != first.Root.Subtree || second.Parent != first.ID {
		t.Errorf("an unchanged tree has another id")
	}
	f.LoseCache()
	if _, rep = f.Backup(); rep.Unchanged != 63 || rep.Read != 0 || rep.Packs != 0 {
		t.Errorf("run without cache: %+v", rep)
	}
	f.Write("dir3/new", []byte("new"))
	f.Write("text", []byte("changed"))
	f.Settle()
	if _, rep = f.Backup(); rep.New != 1 || rep.Changed != 1 || rep.Unchanged != 62 || rep.Read != 10 {
		t.Errorf("run after two edits: %+v", rep)
	}
	same, rep := f.Backup(func(o *backup.BackupOptions) { o.SkipUnchanged = true })
	if all, _ := f.Repo.Snapshots(t.Context()); len(all) != 4 || same.ID != all[3].ID {
		t.Errorf("SkipUnchanged made a snapshot: %d", len(all))
	}
	must(t, unix.Setxattr(f.Src, "user.of", []byte("the top"), 0))
	if s, _ := f.Backup(func(o *backup.BackupOptions) { o.SkipUnchanged = true }); s.ID == same.ID {
		t.Error("a change of the source folder's own attributes was not saved")
	}
}

// A new host name makes a new snapshot, although no file has changed.
func TestNewHostNameIsSaved(t *testing.T) {
	f := backuptest.NewFixture(t)
	f.Write("text", []byte("the same"))
	f.Settle()

	for _, host := range []string{"former", "current"} {
		s, _ := f.Backup(func(o *backup.BackupOptions) {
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
	f := backuptest.NewFixture(t)
	f.Write("text", []byte("the same"))
	f.Settle()

	for _, step := range []struct {
		settings  string
		snapshots int
	}{{"one target", 1}, {"one target", 1}, {"two targets", 2}, {"two targets", 2}, {"", 2}} {
		f.Backup(func(o *backup.BackupOptions) {
			o.Settings = []byte(step.settings)
			o.SkipUnchanged = true
		})
		all, err := f.Repo.Snapshots(t.Context())
		must(t, err)
		if len(all) != step.snapshots {
			t.Fatalf("with the settings %q, there are %d snapshots, want %d", step.settings, len(all), step.snapshots)
		}
	}
}

// If the source does not exist, the backup fails, and makes no empty snapshot.
func TestNoSource(t *testing.T) {
	f := backuptest.NewFixture(t)
	f.Write("a", nil)
	f.Backup()
	must(t, os.RemoveAll(f.Src))
	if _, _, err := f.Repo.Backup(t.Context(), backup.BackupOptions{Source: "src", Path: f.Src}); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("a deleted source: got %v, want ErrNotExist", err)
	}
	if all, _ := f.Repo.Snapshots(t.Context()); len(all) != 1 {
		t.Errorf("%d snapshots", len(all))
	}
}

// The default parameters work too, with large chunks and several packs.
func TestDefaultFormat(t *testing.T) {
	need.Slow(t)
	f := backuptest.NewFixture(t)
	f.Backend = testbackend.New()
	f.Config = backup.Config{Backend: f.Backend, Keys: seal.NewKey().Keys(seal.NewID())}
	f.Reopen()
	for i := range 5 {
		f.Write(fmt.Sprint("large", i), backuptest.Random(uint64(i), 12<<20+i))
	}
	f.WriteFiles()
	_, rep := f.Backup()

	// The size of a pack follows the measured speed, which a busy machine lowers. Package store tests the exact sizes.
	if rep.Packs < 3 || rep.Packs > 15 {
		t.Errorf("%d packs for 60 MiB", rep.Packs)
	}
	must(t, f.Backend.List(t.Context(), "packs/", "", func(i upstream.Info) error {
		if i.Size > 25<<20 {
			t.Errorf("a pack of %d bytes", i.Size)
		}
		return nil
	}))
	f.VerifyRestore(f.Src)
}

// The first backup of a large folder takes weeks. The same process saves other folders at the same
// time.
func TestConcurrentBackups(t *testing.T) {
	f := backuptest.NewFixture(t)
	f.WriteFiles()
	f.Write("other/letter", []byte("dear"))
	saved := make(chan error)
	f.Config.Backend = &backuptest.OnPut{Backend: f.Backend, Prefix: store.PackDir, Do: func() {
		go func() {
			_, _, err := f.Repo.Backup(t.Context(), backup.BackupOptions{Source: "other", Path: filepath.Join(f.Src, "other")})
			saved <- err
		}()
		select {
		case err := <-saved:
			must(t, err)
		case <-time.After(20 * time.Second):
			t.Error("the second backup waits for the first one")
			go func() { <-saved }()
		}
	}}
	f.Reopen()
	f.Backup()
}

// TestOneDelete: the safety of all data depends on when objects are deleted. So this happens in one file.
func TestOneDelete(t *testing.T) {
	found := 0
	must(t, filepath.WalkDir(".", func(path string, d fs.DirEntry, err error) error {
		isTest := strings.HasSuffix(path, "_test.go") || filepath.Dir(path) == "backuptest"
		if err != nil || filepath.Ext(path) != ".go" || isTest {
			return err
		}
		src, err := os.ReadFile(path)
		for i, line := range strings.Split(string(src), "\n") {
			deletes := strings.Contains(line, "ackend.Delete(") || strings.Contains(line, "Backend().Delete(")
			if deletes || strings.Contains(line, "DeleteAll(") {
				found++
				if path != "maintenance/prune.go" {
					t.Errorf("%s:%d deletes objects", path, i+1)
				}
			}
		}
		return err
	}))
	if found < 2 {
		t.Errorf("the search found only %d places: its pattern may be out of date", found)
	}
}

// Each of two targets contains everything that its own snapshots need, even if it was offline for a month while the
// other target was pruned.
func TestTargetsStandAlone(t *testing.T) {
	need.Slow(t)
	f := backuptest.NewFixture(t)
	key := seal.NewKey()
	f.Config.Keys = key.Keys(seal.NewID())
	f.Reopen()
	f.WriteFiles()
	f.Settle()
	f.Backup()
	disk := f.SecondTarget(key)
	disk.Backup()
	old := filepath.Join(t.TempDir(), "old")
	must(t, os.CopyFS(old, os.DirFS(f.Src)))
	must(t, copyTimes(old, f.Src))
	for day := range 30 { // the disk is not plugged in
		f.Write("large", backuptest.Random(uint64(day), 30<<10))
		f.Backup()
		_, err := f.Repo.Forget(t.Context(), snapshot.ForgetOptions{Keep: snapshot.Retention{Last: 2}})
		must(t, err)
		f.Age(24 * time.Hour)
		f.Prune()
	}
	disk.Age(30 * 24 * time.Hour)
	f.VerifyRestore(f.Src)
	disk.VerifyRestore(old)
	disk.Backup()
	disk.Prune()
	disk.VerifyRestore(f.Src)
}
