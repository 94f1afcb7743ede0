//go:build linux

package daemon

import (
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"coffer/backup"
	"coffer/internal/config"
	"coffer/internal/disk"
	"coffer/seal"
	"coffer/test/need"
	storage "coffer/upstream/folder"
)

// TestPluggedIn backs up to a real file system on a loop device. It is mounted, unmounted, and mounted elsewhere.
func TestPluggedIn(t *testing.T) {
	need.Disks(t)
	const uuid = "7c1f2a52-7f2b-4a53-9b0e-5d1c1f3a9e02"
	run := func(name string, args ...string) string {
		out, err := exec.Command(name, args...).CombinedOutput()
		if err != nil {
			t.Fatalf("%s %v: %v\n%s", name, args, err, out)
		}
		return strings.TrimSpace(string(out))
	}
	image := filepath.Join(t.TempDir(), "disk.img")
	run("truncate", "-s", "64M", image)
	run("mkfs.ext4", "-q", "-U", uuid, image)
	device := run("losetup", "--find", "--show", image)
	t.Cleanup(func() { run("losetup", "--detach", device) })

	keys := seal.NewKey().Keys(seal.NewID())
	open := func() (*backup.Repo, error) {
		d, err := disk.Find(uuid)
		if err != nil {
			return nil, disk.ErrNotMounted
		}
		b, err := storage.Create(filepath.Join(d.Path, "coffer"))
		if err != nil {
			return nil, err
		}
		b.Close()
		return backup.Open(backup.Config{Backend: storage.NewLazy(func() (string, error) { return filepath.Join(d.Path, "coffer"), nil }), Keys: keys})
	}
	docs := testFolder("docs")
	docs.Path, docs.ScanOnly, docs.Quiet, docs.MaxWait = t.TempDir(), false, config.Duration(10*time.Millisecond), config.Duration(time.Second)
	write(t, filepath.Join(docs.Path, "letter"), "Dear Anna")
	news, repo, c := new(recorder), &realRepo{open: open}, bareSetup(t.TempDir())
	c.plan = plan{folders: []folderPlan{docs}, targets: []targetPlan{{Name: "Backup", Kind: "USB disk", Disk: uuid}}, stores: map[string]store{"Backup": repo}}
	c.notify = news.notify
	ctx, cancel := context.WithCancel(t.Context())
	d := Start(ctx, c.Config)
	defer d.Wait()
	defer cancel()
	events := d.Subscribe(ctx)
	wait := func(kind Kind) {
		t.Helper()
		for late := time.After(time.Minute); ; {
			select {
			case e := <-events:
				if e.Kind == Failed {
					t.Fatalf("failed: %s", e.Error)
				}
				if e.Kind == kind {
					return
				}
			case <-late:
				t.Fatalf("no event %q: %+v", kind, d.Status())
			}
		}
	}
	for _, name := range []string{"first", "second"} {
		at := filepath.Join(t.TempDir(), name)
		if err := os.Mkdir(at, 0o700); err != nil {
			t.Fatal(err)
		}
		if err := unix.Mount(device, at, "ext4", 0, ""); err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = unix.Unmount(at, unix.MNT_DETACH) })
		wait(PluggedIn)
		wait(Saved)
		for end := time.Now().Add(time.Minute); !d.Status().Targets[0].SafeToRemove; time.Sleep(5 * time.Millisecond) {
			if time.Now().After(end) {
				t.Fatalf("not safe to remove: %+v", d.Status().Targets[0])
			}
		}
		for end := time.Now().Add(time.Minute); unix.Unmount(at, 0) != nil; time.Sleep(10 * time.Millisecond) {
			if time.Now().After(end) {
				t.Fatal("the service keeps files open on the disk")
			}
		}
		wait(Unplugged)
		if h := d.Status().Headline; h.State != "ok" {
			t.Errorf("after the backup: %+v", h)
		}
		write(t, filepath.Join(docs.Path, name), "new")
		for end := time.Now().Add(time.Minute); d.Status().Headline.Text != `1 file is waiting for "Backup"`; time.Sleep(5 * time.Millisecond) {
			if time.Now().After(end) {
				t.Fatalf("headline %+v", d.Status().Headline)
			}
		}
	}
	if n := repo.inspected.Load(); n != 2 {
		t.Errorf("the disk was plugged in twice, and inspected %d times", n)
	}
	news.mu.Lock()
	defer news.mu.Unlock()
	if len(news.all) != 4 || news.all[1] != `news: Done. You can unplug "Backup".` {
		t.Errorf("notified %q", news.all)
	}
}
