//go:build unix

package scan_test

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
	"time"

	"coffer/backup"
	"coffer/backup/backuptest"
	"coffer/backup/maintenance"
	"coffer/backup/report"
	"coffer/backup/snapshot"
	"coffer/test/testmount"
	"coffer/test/testuser"
	"coffer/upstream"
)

// If files cannot be read, or a disk is not mounted, new snapshots keep
// them from the last one. The test runs itself again as a user who may mount but may not read
// everything.
func TestUnreadableFilesAreCarriedOver(t *testing.T) {
	if !testuser.Isolate(t, testuser.DropPrivileges...) {
		return
	}
	f := backuptest.NewFixture(t)
	disk := filepath.Join(f.Src, "disk")
	mount := func() { must(t, testmount.Mount("tmpfs", disk, "tmpfs", 0, "")) }
	must(t, os.Mkdir(disk, 0o755))
	mount()
	f.Write("disk/photos/one", backuptest.Random(1, 50_000))
	must(t, os.Link(filepath.Join(disk, "photos/one"), filepath.Join(disk, "linked")))
	f.Write("closed/deep/file", []byte("behind a directory"))
	f.Write("listed/file", []byte("in a directory that only lists"))
	f.Write("secret", []byte("once readable"))
	f.Write("gone", []byte("to be deleted"))
	f.Settle()
	f.Backup()
	kept := map[string]string{"disk/photos/one": string(backuptest.Random(1, 50_000)), "disk/linked": string(backuptest.Random(1, 50_000)),
		"closed/deep/file": "behind a directory", "listed/file": "in a directory that only lists", "secret": "once readable"}

	// The disk is mounted elsewhere, without changes.
	away := t.TempDir()
	must(t, testmount.Mount(disk, away, "", testmount.Move, ""))
	f.Write("disk/photos/under", []byte("written where the disk should be"))
	kept["disk/photos/under"] = "written where the disk should be"
	modes := map[string]os.FileMode{"closed": 0, "listed": 0o400, "secret": 0}
	for name, mode := range modes {
		must(t, os.Chmod(filepath.Join(f.Src, name), mode))
	}
	must(t, os.Remove(filepath.Join(f.Src, "gone")))
	var last *snapshot.Snapshot
	for _, lost := range []string{"nothing", "the cache"} {
		if lost == "the cache" {
			f.LoseCache()
		}
		f.Write("fresh", []byte(lost))
		s, rep := f.Backup()
		if len(rep.Failed) != 4 || !s.Partial || rep.Files != int64(len(kept)+1) {
			t.Errorf("with %s lost: %d files, failed %v", lost, rep.Files, rep.Failed)
		}
		last = s
	}
	_, err := f.Repo.Forget(t.Context(), snapshot.ForgetOptions{Keep: snapshot.Retention{Last: 1}})
	must(t, err)
	for name, want := range kept {
		if got := string(backuptest.ReadAll(t, f.Repo, last, name, 0, -1)); got != want {
			t.Errorf("%s: %d bytes, want %d", name, len(got), len(want))
		}
	}
	if _, err := f.Repo.Stat(t.Context(), last, "gone"); err == nil {
		t.Error("the snapshot still contains a deleted file")
	}

	// Everything is readable again. Nothing on the disk is read again, and nothing is marked.
	must(t, os.RemoveAll(filepath.Join(disk, "photos")))
	must(t, testmount.Mount(away, disk, "", testmount.Move, ""))
	for name := range modes {
		must(t, os.Chmod(filepath.Join(f.Src, name), 0o700))
	}
	back, rep := f.Backup()
	if len(rep.Failed) != 0 || back.Partial || rep.Read > 1000 {
		t.Errorf("after everything is readable again: %+v", rep)
	}
	for name := range modes {
		if e, err := f.Repo.Stat(t.Context(), back, name); err != nil || e.Changed || e.Missing {
			t.Errorf("%+v, %v", e, err)
		}
	}
	itself := func(o *backup.BackupOptions) { o.Source, o.Path = "disk", disk }
	f.Backup(itself)
	must(t, testmount.Unmount(disk, 0))
	f.Write("disk/under", nil)
	if _, _, err := f.Repo.Backup(t.Context(), backup.BackupOptions{Source: "disk", Path: disk, Host: "host"}); !errors.Is(err, report.ErrUnmounted) {
		t.Errorf("an unmounted source: got %v, want ErrUnmounted", err)
	}
	f.Backup(itself, func(o *backup.BackupOptions) { o.AllowUnmounted = true })
	f.Backup(itself) // the unmounted folder is now the normal state
	s, rep := f.Backup(func(o *backup.BackupOptions) { o.AllowUnmounted = true })
	if _, err := f.Repo.Stat(t.Context(), s, "disk/linked"); err == nil || len(rep.Failed) != 0 {
		t.Errorf("with AllowUnmounted, the snapshot keeps the unmounted folder: %v", rep.Failed)
	}
	if c, err := f.Repo.Check(t.Context(), maintenance.CheckOptions{ReadData: true}); err != nil || len(c.Problems) > 0 {
		t.Errorf("%+v, %v", c, err)
	}
}

// A folder that replaces a backed-up file is backed up, even if it is empty and not a mount point.
func TestFolderReplacesFile(t *testing.T) {
	if !testuser.Isolate(t) {
		return
	}
	f := backuptest.NewFixture(t)
	disk, path := filepath.Join(f.Src, "disk"), filepath.Join(f.Src, "disk/one")
	must(t, os.Mkdir(disk, 0o755))
	must(t, testmount.Mount("tmpfs", disk, "tmpfs", 0, ""))
	t.Cleanup(func() { _ = testmount.Unmount(disk, 0) })
	one := func(o *backup.BackupOptions) { o.Path = path }
	f.Write("disk/one", []byte("1"))
	f.Backup(one)
	must(t, os.Remove(path))
	must(t, os.Mkdir(path, 0o755))
	f.Backup(one)
	f.Write("disk/one/two", []byte("2"))
	if s, _ := f.Backup(one); string(backuptest.ReadAll(t, f.Repo, s, "two", 0, -1)) != "2" {
		t.Error("the new folder was not saved")
	}
}

// Another target may still have the file, so the snapshot must say which one it lacks.
func TestLostCopyOfUnreadFileIsAnException(t *testing.T) {
	if !testuser.Isolate(t) {
		return
	}
	f := backuptest.NewFixture(t)
	disk := filepath.Join(f.Src, "disk")
	must(t, os.Mkdir(disk, 0o755))
	must(t, testmount.Mount("tmpfs", disk, "tmpfs", 0, ""))
	f.Write("letter", []byte("dear"))
	f.Write("disk/photo", backuptest.Random(1, 50_000))
	f.Backup()
	must(t, testmount.Unmount(disk, 0))
	must(t, f.Repo.Store.Backend().List(t.Context(), "packs/", "", func(o upstream.Info) error {
		return f.Repo.Store.Backend().Delete(t.Context(), o.Name)
	}))

	for range 2 {
		s, _ := f.Backup(func(o *backup.BackupOptions) { o.LossSuspectedAt = time.Now() })
		if u, _ := s.UnreadAt("/disk/photo"); !u.Missing {
			t.Errorf("got %+v, want the photo to be missing", s.Unread)
		}
	}
}
