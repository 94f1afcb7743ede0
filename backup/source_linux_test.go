package backup

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"coffer/backup/change"
	"coffer/backup/restore"
	"coffer/backup/snapshot"
	"coffer/test/need"
	"coffer/test/testfiles"
	"coffer/test/testuser"
)

// mount runs a program that mounts a file system on dir. The test must run in its own namespace.
func mount(t *testing.T, dir, program string, args ...string) {
	t.Helper()
	must(t, os.MkdirAll(dir, 0o755))
	if out, err := exec.Command(program, append(args, dir)...).CombinedOutput(); err != nil {
		t.Fatalf("%s: %v: %s", program, err, out)
	}

	// The test may have unmounted it.
	t.Cleanup(func() { _ = unix.Unmount(dir, unix.MNT_DETACH) })
}

func (f *fixture) wantFile(s *snapshot.Snapshot, name, want string) {
	f.tb.Helper()
	if got := string(readAll(f.tb, f.repo, s, name, 0, -1)); got != want {
		f.tb.Errorf("%s has %.40q, want %.40q", name, got, want)
	}
}

// A desktop deletes the mount point when the disk is ejected.
func TestMountPointDisappears(t *testing.T) {
	if !testuser.Isolate(t) {
		return
	}

	f := newFixture(t)
	disk := filepath.Join(f.src, "disk")
	mount(t, disk, "mount", "-t", "tmpfs", "disk")
	f.write("letter", []byte("dear"))
	f.write("disk/photos/one", []byte("photo"))
	f.backup()

	must(t, unix.Unmount(disk, 0))
	must(t, os.Remove(disk))
	for range 2 {
		s, rep := f.backup()
		f.wantFile(s, "disk/photos/one", "photo")
		if len(rep.Failed) != 1 || rep.Failed[0].Path != disk {
			t.Errorf("the backup reports %v, want only the disk", rep.Failed)
		}
	}

	_, rep := f.backup(func(o *BackupOptions) { o.Exclude = []string{"/disk"} })
	if rep.Files != 1 || len(rep.Failed) > 0 {
		t.Errorf("after the user has excluded it: %+v", rep)
	}
}

// withDetector returns an option that compares each backup with the previous one.
func withDetector(t *testing.T) func(*BackupOptions) {
	m := &change.DetectorConfig{Journal: change.Journal{Dir: t.TempDir()}, Others: func() []*snapshot.Manager { return nil }}
	return func(o *BackupOptions) { o.Detector = m }
}

func TestPoolLosesDisk(t *testing.T) {
	need.FUSE(t)
	need.Programs(t, "mergerfs")
	if !testuser.Isolate(t) {
		return
	}

	for _, missing := range []int{0, 1} {
		f := newFixture(t)
		disks := []string{t.TempDir(), t.TempDir()}
		for d, disk := range disks {
			mount(t, disk, "mount", "-t", "tmpfs", "disk")
			for i := range 40 {
				name := fmt.Sprintf("photos/%d-%d", d, i)
				testfiles.Write(t, disk, name, name)
			}
		}
		mount(t, f.src, "mergerfs", "-o", "cache.attr=0,cache.entry=0", disks[0]+":"+disks[1])
		watch := withDetector(t)
		f.backup(watch)

		// The pool shows the times of the first disk, so this deletion leaves them alone.
		f.settle()
		for i := range 12 {
			must(t, os.Remove(filepath.Join(f.src, fmt.Sprintf("photos/1-%d", i))))
		}
		if _, rep := f.backup(watch); len(rep.Failed) > 0 {
			t.Fatalf("an ordinary deletion: %v", rep.Failed)
		}

		must(t, unix.Unmount(disks[missing], unix.MNT_DETACH))
		for range 2 {
			if _, rep := f.backup(watch); len(rep.Failed) != 1 || rep.Failed[0].Path != filepath.Join(f.src, "photos") {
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

	f := newFixture(t)
	disk := t.TempDir()
	for i := range 40 {
		testfiles.Write(t, disk, fmt.Sprint("photos/", i), fmt.Sprint(i))
	}

	// Only the mount on f.src comes back from the namespace of mergerfs.
	host := fmt.Sprintf("mount --bind %s %s && mergerfs %[2]s %s", disk, t.TempDir(), f.src)
	must(t, unix.Mount(f.src, f.src, "", unix.MS_BIND, ""))
	must(t, unix.Mount("", f.src, "", unix.MS_SHARED, ""))
	pool := exec.Command("unshare", "--mount", "--propagation", "unchanged", "sh", "-c", host)
	if out, err := pool.CombinedOutput(); err != nil {
		t.Fatalf("mounting the pool: %v: %s", err, out)
	}
	t.Cleanup(func() {
		must(t, errors.Join(unix.Unmount(f.src, unix.MNT_DETACH), unix.Unmount(f.src, unix.MNT_DETACH)))
	})
	watch := withDetector(t)
	f.backup(watch)

	for i := range 12 {
		must(t, os.Remove(filepath.Join(f.src, fmt.Sprint("photos/", i))))
	}
	if _, rep := f.backup(watch); len(rep.Failed) > 0 || rep.Files != 28 {
		t.Errorf("%d files are left, and the backup reports %v", rep.Files, rep.Failed)
	}
}

// overwrite changes a file and sets its time back, as VeraCrypt does.
func overwrite(t *testing.T, dir, name, content string) {
	t.Helper()
	testfiles.Write(t, dir, name, content)
	past := time.Unix(1_700_000_000, 500)
	must(t, os.Chtimes(filepath.Join(dir, name), past, past))
}

func TestChangeWithoutNewTime(t *testing.T) {
	need.FUSE(t)
	need.Programs(t, "bindfs")
	if !testuser.Isolate(t) {
		return
	}

	f := newFixture(t)
	server := t.TempDir()
	overwrite(t, server, "vault", "first")
	overwrite(t, server, "other", "stays")
	mount(t, f.src, "bindfs", "--no-allow-other", "--ctime-from-mtime", server)

	state := t.TempDir()
	rounds := func(o *BackupOptions) {
		o.RereadDir = state
		o.SkipUnchanged = true
	}
	first, _ := f.backup(rounds)
	if s, rep := f.backup(rounds); s.ID != first.ID || rep.Unchanged != 2 || rep.Changed != 0 || rep.SilentlyChanged != nil {
		t.Errorf("without a change: %+v", rep)
	}

	found := func(content string, option func(*BackupOptions)) {
		t.Helper()
		overwrite(t, server, "vault", content)
		s, rep := f.backup(option)
		f.wantFile(s, "vault", content)
		if rep.Changed != 1 || !slices.Equal(rep.SilentlyChanged, []string{filepath.Join(f.src, "vault")}) {
			t.Errorf("the report is %+v", rep)
		}
	}
	found("again", rounds)
	found("third", func(o *BackupOptions) { o.RereadAll = true })
}

func TestReadsLinkedFileOnce(t *testing.T) {
	f := newFixture(t)
	files := map[string][]byte{"small": []byte("a few bytes"), "large": random(1, 300_000)}
	var size int64
	for name, content := range files {
		f.write("0/"+name, content)
		size += int64(len(content))
	}
	const days = 30
	for day := 1; day < days; day++ {
		dir := filepath.Join(f.src, fmt.Sprint(day))
		must(t, os.Mkdir(dir, 0o755))
		for name := range files {
			must(t, os.Link(filepath.Join(f.src, "0", name), filepath.Join(dir, name)))
		}
	}
	f.settle()

	for _, all := range []bool{false, true} {
		s, rep := f.backup(func(o *BackupOptions) { o.RereadAll = all })
		if rep.Read != size || rep.Files != 2*days || rep.Changed != 0 {
			t.Errorf("want %d bytes read: %+v", size, rep)
		}
		for day := range days {
			for name, content := range files {
				f.wantFile(s, fmt.Sprintf("%d/%s", day, name), string(content))
			}
		}
	}
}

func TestExcludesZFSSnapshots(t *testing.T) {
	f := newFixture(t)
	f.write("tank/letter", []byte("new"))
	f.write("tank/.zfs/snapshot/monday/letter", []byte("old"))
	f.write("notes/.zfs/commands", []byte("an ordinary folder"))

	s, rep := f.backup()
	f.wantFile(s, "notes/.zfs/commands", "an ordinary folder")
	left, err := FindExcluded(t.Context(), BackupOptions{Source: "src", Path: f.src})
	must(t, err)
	if rep.Files != 2 || left.IncludedFiles != 2 || !slices.Equal(left.Snapshots, []string{filepath.Join(f.src, "tank/.zfs")}) {
		t.Errorf("%d files are saved; the preview is %+v", rep.Files, left)
	}
}

// Removing a directory in .zfs/snapshot destroys this snapshot.
func TestExactRestoreKeepsZFSSnapshots(t *testing.T) {
	f := newFixture(t)
	f.write("tank/.zfs/snapshot/monday/letter", []byte("old"))
	s, _ := f.backup()

	f.write("later/.zfs/snapshot/monday/letter", []byte("old"))
	_, err := f.repo.Restore(t.Context(), s, restore.Options{To: f.src, Exact: true})
	must(t, err)
	for _, dataset := range []string{"tank", "later"} {
		_, err := os.Stat(filepath.Join(f.src, dataset, ".zfs/snapshot/monday/letter"))
		must(t, err)
	}
}
