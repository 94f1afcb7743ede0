//go:build unix

package maintenance_test

import (
	"errors"
	"math/rand/v2"
	"os"
	"path/filepath"
	"testing"

	"coffer/backup"
	"coffer/backup/backuptest"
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
	f := backuptest.NewFixture(t)
	disk := t.TempDir()
	must(t, testmount.Mount("tmpfs", disk, "tmpfs", 0, "size=32m"))
	defer func() { must(t, testmount.Unmount(disk, testmount.Detach)) }()
	folder, err := folder.Create(filepath.Join(disk, "store"))
	must(t, err)
	defer folder.Close()
	f.Config.Backend, f.Config.Keys = folder, seal.NewKey().Keys(seal.NewID())
	f.Config.Format.PackSize = 2 << 20
	f.Reopen()
	noise := rand.NewChaCha8([32]byte{})
	change := func(size int) {
		b := make([]byte, size)
		noise.Read(b)
		f.Write("file", b)
		f.Settle()
	}
	for range 2 {
		change(9 << 20)
		f.Backup()
	}
	change(9 << 20)
	junk, err := os.Create(filepath.Join(disk, "junk"))
	must(t, err)
	for err == nil {
		_, err = junk.Write(make([]byte, 4<<10))
	}
	must(t, junk.Close())
	o := backup.BackupOptions{Source: "src", Path: f.Src, Host: "host"}
	if _, _, err := f.Repo.Backup(t.Context(), o); !errors.Is(err, upstream.ErrFull) {
		t.Fatalf("a backup on a full disk: %v", err)
	}
	_, err = f.Repo.Forget(t.Context(), snapshot.ForgetOptions{Keep: snapshot.Retention{Last: 1}})
	must(t, err)
	if rep := f.Prune(backuptest.PruneNow); rep.RemovedBytes < 8<<20 {
		t.Errorf("removed: %+v", rep)
	}
	change(6 << 20)
	f.Backup()
}
