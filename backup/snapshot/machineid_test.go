//go:build unix

package snapshot_test

import (
	"context"
	"io"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"coffer/backup"
	"coffer/backup/backuptest"
	"coffer/backup/snapshot"
	"coffer/test/need"
	"coffer/test/testmount"
	"coffer/test/testuser"
	"coffer/upstream"
)

// cachingBackend hides some objects until a time, as rclone does with the new objects of other processes.
type cachingBackend struct {
	backuptest.LateBackend
	hiddenUntil map[string]time.Time
}

func (b cachingBackend) List(ctx context.Context, prefix, after string, fn func(upstream.Info) error) error {
	return b.Backend.List(ctx, prefix, after, func(i upstream.Info) error {
		if time.Now().Before(b.hiddenUntil[i.Name]) {
			return nil
		}
		return fn(i)
	})
}

func (b cachingBackend) Get(ctx context.Context, name string, off, n int64) (io.ReadCloser, upstream.Info, error) {
	if time.Now().Before(b.hiddenUntil[name]) {
		return nil, upstream.Info{}, upstream.ErrNotExist
	}
	return b.Backend.Get(ctx, name, off, n)
}

// A command changes the snapshots on a cloud drive, and the service has an old listing. The service must neither take
// itself for a clone, nor miss a snapshot.
//
// The test uses the real clock, because all tests share the compressors, whose channels must not belong to a bubble.
func TestCommandNextToService(t *testing.T) {
	need.Slow(t)
	f := backuptest.NewFixture(t)
	command := f.Repo
	drive := cachingBackend{backuptest.LateBackend{Backend: f.Backend}, make(map[string]time.Time)}
	f.Config.Backend = drive
	f.Reopen()
	hiding := func(change func() error) {
		before := f.Objects()
		must(t, change())
		for name := range f.Objects() {
			if _, old := before[name]; !old {
				drive.hiddenUntil[name] = time.Now().Add(upstream.CacheAge)
			}
		}
	}

	f.Write("letter", []byte("dear"))
	first, _ := f.Backup()
	hiding(func() error {
		_, err := command.Forget(t.Context(), snapshot.ForgetOptions{IDs: []string{first.ID}})
		return err
	})
	if second, _ := f.Backup(); second.MachineID != first.MachineID {
		t.Error("the machine got a new machine ID")
	}

	hiding(func() error {
		_, err := command.Unforget(t.Context(), []string{first.ID})
		return err
	})
	listing, err := f.Repo.Listing(t.Context())
	must(t, err)
	if err := listing.Err(); err != nil {
		t.Error(err)
	}
}

// A snapshot that was forgotten and brought back still belongs to this machine. It does not get a new machine ID.
func TestUnforgetKeepsMachineID(t *testing.T) {
	f := backuptest.NewFixture(t)
	f.Write("file", []byte("one"))
	first, _ := f.Backup()
	_, err := f.Repo.Forget(t.Context(), snapshot.ForgetOptions{IDs: []string{first.ID}})
	must(t, err)
	_, err = f.Repo.Unforget(t.Context(), []string{first.ID})
	must(t, err)
	for i := range 2 {
		f.Write("file", []byte{byte(i)})
		if s, _ := f.Backup(); s.MachineID != first.MachineID {
			t.Error("the machine got a new machine ID, as a clone does")
		}
	}
}

// A clone of a machine gets its own machine ID. Neither machine removes snapshots of the other. If a machine replaces
// another machine, it inherits the snapshots of that machine.
func TestMachineIDs(t *testing.T) {
	f := backuptest.NewFixture(t)
	f.Write("file", []byte("one"))
	first, _ := f.Backup()
	clone := f.Config
	clone.CacheDir, clone.StateDir = t.TempDir(), t.TempDir()
	must(t, os.CopyFS(clone.StateDir, os.DirFS(f.Config.StateDir)))
	f.Write("file", []byte("two"))
	second, _ := f.Backup()
	r, err := backup.Open(clone)
	must(t, err)
	o := backup.BackupOptions{Source: "src", Path: f.Src, Host: "host"}
	third, _, err := r.Backup(t.Context(), o)
	must(t, err)
	if first.MachineID != second.MachineID || third.MachineID == second.MachineID {
		t.Errorf("machine IDs %s, %s, clone %s", first.MachineID, second.MachineID, third.MachineID)
	}
	_, err = r.Forget(t.Context(), snapshot.ForgetOptions{Keep: snapshot.Retention{Last: 1}})
	must(t, err)
	if _, err := backuptest.WithID(t.Context(), f.Repo, second.ID); err != nil {
		t.Errorf("the clone removed the newest backup of the original: %v", err)
	}
	if fourth, _ := f.Backup(); fourth.MachineID != first.MachineID {
		t.Error("the original machine also got a new machine ID")
	}
	for _, repo := range []*backup.Repo{r, f.Repo} {
		_, err := repo.Forget(t.Context(), snapshot.ForgetOptions{Keep: snapshot.Retention{Last: 1}})
		must(t, err)
	}
	all, err := f.Repo.Snapshots(t.Context())
	must(t, err)
	if !slices.ContainsFunc(all, func(s *snapshot.Snapshot) bool { return s.ID == third.ID }) || len(all) < 2 {
		t.Errorf("%d snapshots are left, but the clone's is missing", len(all))
	}
	heir := f.Config
	heir.CacheDir, heir.StateDir = t.TempDir(), t.TempDir()
	r, err = backup.Open(heir)
	must(t, err)
	must(t, snapshot.BecomeSuccessor(heir.StateDir, third, time.Time{}))
	if own := r.Own(all); len(own) != 1 || own[0].ID != third.ID {
		t.Errorf("the new machine has %d snapshots", len(own))
	}
}

// Backups and deletions also work without a cache and a state folder, or if the disk that contains them is full.
func TestFullHome(t *testing.T) {
	if !testuser.Isolate(t) {
		return
	}
	f := backuptest.NewFixture(t)
	f.Write("file", []byte("one"))
	first, _ := f.Backup()
	home := t.TempDir()
	must(t, testmount.Mount("tmpfs", home, "tmpfs", 0, "size=1m"))
	defer func() { must(t, testmount.Unmount(home, testmount.Detach)) }()
	must(t, os.CopyFS(filepath.Join(home, "state"), os.DirFS(f.Config.StateDir)))
	junk, err := os.Create(filepath.Join(home, "junk"))
	must(t, err)
	for err == nil {
		_, err = junk.Write(make([]byte, 4<<10))
	}
	f.Config.CacheDir, f.Config.StateDir = filepath.Join(home, "cache"), filepath.Join(home, "state")
	for i := range 3 { // each is a new process
		f.Write("file", []byte{byte(i)})
		f.Reopen()
		if s, _ := f.Backup(); s.MachineID != first.MachineID {
			t.Error("a machine with a full disk got another machine ID")
		}
	}
	f.VerifyRestore(f.Src)

	_, err = f.Repo.Forget(t.Context(), snapshot.ForgetOptions{IDs: []string{first.ID}})
	must(t, err)
	must(t, junk.Truncate(0))
	must(t, junk.Close())
	_, err = f.Reopen().Snapshots(t.Context())
	must(t, err)
	if ids, _ := f.Repo.DeletedByOthers(); len(ids) > 0 {
		t.Errorf("another machine is said to have deleted %v", ids)
	}
}
