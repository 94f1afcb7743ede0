package change_test

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"

	"coffer/backup"
	"coffer/backup/backuptest"
	"coffer/backup/change"
	"coffer/backup/snapshot"
	"coffer/test/need"
	"coffer/test/testfiles"
	"coffer/test/testuser"
)

var must = testfiles.Must

// unmountLater unmounts dir when the test ends, unless the test has done so.
func unmountLater(t *testing.T, dir string) {
	t.Cleanup(func() { _ = unix.Unmount(dir, unix.MNT_DETACH) })
}

// withDetector returns an option that compares each backup with the previous one.
func withDetector(t *testing.T) func(*backup.BackupOptions) {
	m := &change.DetectorConfig{Journal: change.Journal{Dir: t.TempDir()}, Others: func() []*snapshot.Manager { return nil }}
	return func(o *backup.BackupOptions) { o.Detector = m }
}

func TestPoolLosesDisk(t *testing.T) {
	need.FUSE(t)
	need.Programs(t, "mergerfs")
	if !testuser.Isolate(t) {
		return
	}

	for _, missing := range []int{0, 1} {
		f := backuptest.NewFixture(t)
		disks := []string{t.TempDir(), t.TempDir()}
		for d, disk := range disks {
			must(t, unix.Mount("disk", disk, "tmpfs", 0, ""))
			unmountLater(t, disk)
			for i := range 40 {
				name := fmt.Sprintf("photos/%d-%d", d, i)
				testfiles.Write(t, disk, name, name)
			}
		}
		pool := exec.Command("mergerfs", "-o", "cache.attr=0,cache.entry=0", disks[0]+":"+disks[1], f.Src)
		if out, err := pool.CombinedOutput(); err != nil {
			t.Fatalf("mounting the pool: %v: %s", err, out)
		}
		unmountLater(t, f.Src)
		watch := withDetector(t)
		f.Backup(watch)

		// The pool shows the times of the first disk, so this deletion leaves them alone.
		f.Settle()
		for i := range 12 {
			must(t, os.Remove(filepath.Join(f.Src, fmt.Sprintf("photos/1-%d", i))))
		}
		if _, rep := f.Backup(watch); len(rep.Failed) > 0 {
			t.Fatalf("an ordinary deletion: %v", rep.Failed)
		}

		must(t, unix.Unmount(disks[missing], unix.MNT_DETACH))
		for range 2 {
			if _, rep := f.Backup(watch); len(rep.Failed) != 1 || rep.Failed[0].Path != filepath.Join(f.Src, "photos") {
				t.Errorf("without disk %d, the backup reports %v", missing, rep.Failed)
			}
		}
	}
}

// A container sees a pool, but not its disks.
func TestDeletionOnPoolWithInvisibleDisks(t *testing.T) {
	need.FUSE(t)
	need.Programs(t, "mergerfs")
	if !testuser.Isolate(t) {
		return
	}

	f := backuptest.NewFixture(t)
	disk := t.TempDir()
	for i := range 40 {
		testfiles.Write(t, disk, fmt.Sprint("photos/", i), fmt.Sprint(i))
	}

	// Only the mount on f.src comes back from the namespace of mergerfs.
	host := fmt.Sprintf("mount --bind %s %s && mergerfs %[2]s %s", disk, t.TempDir(), f.Src)
	must(t, unix.Mount(f.Src, f.Src, "", unix.MS_BIND, ""))
	must(t, unix.Mount("", f.Src, "", unix.MS_SHARED, ""))
	pool := exec.Command("unshare", "--mount", "--propagation", "unchanged", "sh", "-c", host)
	if out, err := pool.CombinedOutput(); err != nil {
		t.Fatalf("mounting the pool: %v: %s", err, out)
	}
	t.Cleanup(func() {
		must(t, errors.Join(unix.Unmount(f.Src, unix.MNT_DETACH), unix.Unmount(f.Src, unix.MNT_DETACH)))
	})
	watch := withDetector(t)
	f.Backup(watch)

	for i := range 12 {
		must(t, os.Remove(filepath.Join(f.Src, fmt.Sprint("photos/", i))))
	}
	if _, rep := f.Backup(watch); len(rep.Failed) > 0 || rep.Files != 28 {
		t.Errorf("%d files are left, and the backup reports %v", rep.Files, rep.Failed)
	}
}
