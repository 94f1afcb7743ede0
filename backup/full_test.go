//go:build unix

package backup

import (
	"errors"
	"math/rand/v2"
	"os"
	"path/filepath"
	"testing"

	"coffer/backup/snapshot"
	"coffer/seal"
	"coffer/test/need"
	"coffer/test/testmount"
	"coffer/test/testuser"
	"coffer/upstream"
	"coffer/upstream/folder"
)

// TestFullDiskIsFreed: on a completely full disk, old snapshots can be forgotten and their data
// deleted. Then there is room for new ones. The test runs itself again in a namespace where it may
// mount.
func TestFullDiskIsFreed(t *testing.T) {
	need.Slow(t)
	if !testuser.Isolate(t) {
		return
	}
	f := newFixture(t)
	disk := t.TempDir()
	must(t, testmount.Mount("tmpfs", disk, "tmpfs", 0, "size=32m"))
	defer func() { must(t, testmount.Unmount(disk, testmount.Detach)) }()
	folder, err := folder.Create(filepath.Join(disk, "store"))
	must(t, err)
	defer folder.Close()
	f.conf.Backend, f.conf.Keys = folder, seal.NewKey().Keys(seal.NewID())
	f.conf.Format.PackSize = 2 << 20
	f.reopen()
	noise := rand.NewChaCha8([32]byte{})
	change := func(size int) {
		b := make([]byte, size)
		noise.Read(b)
		f.write("file", b)
		f.settle()
	}
	for range 2 {
		change(9 << 20)
		f.backup()
	}
	change(9 << 20)
	junk, err := os.Create(filepath.Join(disk, "junk"))
	must(t, err)
	for err == nil {
		_, err = junk.Write(make([]byte, 4<<10))
	}
	must(t, junk.Close())
	o := BackupOptions{Source: "src", Path: f.src, Host: "host"}
	if _, _, err := f.repo.Backup(t.Context(), o); !errors.Is(err, upstream.ErrFull) {
		t.Fatalf("a backup on a full disk: %v", err)
	}
	_, err = f.repo.Forget(t.Context(), snapshot.ForgetOptions{Keep: snapshot.Retention{Last: 1}})
	must(t, err)
	if rep := f.prune(pruneNow); rep.RemovedBytes < 8<<20 {
		t.Errorf("removed: %+v", rep)
	}
	change(6 << 20)
	f.backup()
}
