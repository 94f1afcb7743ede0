package scan_test

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"coffer/backup"
	"coffer/backup/backuptest"
	"coffer/backup/snapshot"
	"coffer/test/need"
	"coffer/test/testfiles"
	"coffer/test/testmount"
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

func wantFile(f *backuptest.Fixture, s *snapshot.Snapshot, name, want string) {
	f.TB.Helper()
	if got := string(backuptest.ReadAll(f.TB, f.Repo, s, name, 0, -1)); got != want {
		f.TB.Errorf("%s has %.40q, want %.40q", name, got, want)
	}
}

// A desktop deletes the mount point when the disk is ejected.
func TestMountPointDisappears(t *testing.T) {
	if !testuser.Isolate(t) {
		return
	}

	f := backuptest.NewFixture(t)
	disk := filepath.Join(f.Src, "disk")
	mount(t, disk, "mount", "-t", "tmpfs", "disk")
	f.Write("letter", []byte("dear"))
	f.Write("disk/photos/one", []byte("photo"))
	f.Backup()

	must(t, testmount.Unmount(disk, 0))
	must(t, os.Remove(disk))
	for range 2 {
		s, rep := f.Backup()
		wantFile(f, s, "disk/photos/one", "photo")
		if len(rep.Failed) != 1 || rep.Failed[0].Path != disk {
			t.Errorf("the backup reports %v, want only the disk", rep.Failed)
		}
	}

	_, rep := f.Backup(func(o *backup.BackupOptions) { o.Exclude = []string{"/disk"} })
	if rep.Files != 1 || len(rep.Failed) > 0 {
		t.Errorf("after the user has excluded it: %+v", rep)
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

	f := backuptest.NewFixture(t)
	server := t.TempDir()
	overwrite(t, server, "vault", "first")
	overwrite(t, server, "other", "stays")
	mount(t, f.Src, "bindfs", "--no-allow-other", "--ctime-from-mtime", server)

	state := t.TempDir()
	rounds := func(o *backup.BackupOptions) {
		o.RereadDir = state
		o.SkipUnchanged = true
	}
	first, _ := f.Backup(rounds)
	if s, rep := f.Backup(rounds); s.ID != first.ID || rep.Unchanged != 2 || rep.Changed != 0 || rep.SilentlyChanged != nil {
		t.Errorf("without a change: %+v", rep)
	}

	found := func(content string, option func(*backup.BackupOptions)) {
		t.Helper()
		overwrite(t, server, "vault", content)
		s, rep := f.Backup(option)
		wantFile(f, s, "vault", content)
		if rep.Changed != 1 || !slices.Equal(rep.SilentlyChanged, []string{filepath.Join(f.Src, "vault")}) {
			t.Errorf("the report is %+v", rep)
		}
	}
	found("again", rounds)
	found("third", func(o *backup.BackupOptions) { o.RereadAll = true })
}

func TestReadsLinkedFileOnce(t *testing.T) {
	f := backuptest.NewFixture(t)
	files := map[string][]byte{"small": []byte("a few bytes"), "large": backuptest.Random(1, 300_000)}
	var size int64
	for name, content := range files {
		f.Write("0/"+name, content)
		size += int64(len(content))
	}
	const days = 30
	for day := 1; day < days; day++ {
		dir := filepath.Join(f.Src, fmt.Sprint(day))
		must(t, os.Mkdir(dir, 0o755))
		for name := range files {
			must(t, os.Link(filepath.Join(f.Src, "0", name), filepath.Join(dir, name)))
		}
	}
	f.Settle()

	for _, all := range []bool{false, true} {
		s, rep := f.Backup(func(o *backup.BackupOptions) { o.RereadAll = all })
		if rep.Read != size || rep.Files != 2*days || rep.Changed != 0 {
			t.Errorf("want %d bytes read: %+v", size, rep)
		}
		for day := range days {
			for name, content := range files {
				wantFile(f, s, fmt.Sprintf("%d/%s", day, name), string(content))
			}
		}
	}
}

func TestExcludesZFSSnapshots(t *testing.T) {
	f := backuptest.NewFixture(t)
	f.Write("tank/letter", []byte("new"))
	f.Write("tank/.zfs/snapshot/monday/letter", []byte("old"))
	f.Write("notes/.zfs/commands", []byte("an ordinary folder"))

	s, rep := f.Backup()
	wantFile(f, s, "notes/.zfs/commands", "an ordinary folder")
	left, err := backup.FindExcluded(t.Context(), backup.Input{Source: "src", Path: f.Src})
	must(t, err)
	if rep.Files != 2 || left.IncludedFiles != 2 || !slices.Equal(left.Snapshots, []string{filepath.Join(f.Src, "tank/.zfs")}) {
		t.Errorf("%d files are saved; the preview is %+v", rep.Files, left)
	}
}
