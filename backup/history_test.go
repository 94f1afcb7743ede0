//go:build linux

package backup_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"sync/atomic"
	"testing"

	"coffer/backup/backuptest"
	"coffer/backup/internal/pack"
	"coffer/backup/internal/store"
	"coffer/backup/maintenance"
	"coffer/backup/snapshot"
	"coffer/upstream"
)

// folderMeter counts the reads and listings of one folder of the repository.
type folderMeter struct {
	upstream.Backend
	dir         string
	gets, lists atomic.Int64
}

func meterFolder(f *backuptest.Fixture, dir string) *folderMeter {
	m := &folderMeter{Backend: f.Backend, dir: dir}
	f.Config.Backend = m
	f.Reopen()
	return m
}

func (m *folderMeter) Get(ctx context.Context, name string, off, n int64) (io.ReadCloser, upstream.Info, error) {
	if strings.HasPrefix(name, m.dir) {
		m.gets.Add(1)
	}
	return m.Backend.Get(ctx, name, off, n)
}

func (m *folderMeter) List(ctx context.Context, prefix, after string, fn func(upstream.Info) error) error {
	if prefix == m.dir {
		m.lists.Add(1)
	}
	return m.Backend.List(ctx, prefix, after, fn)
}

// withHistory returns a fixture with ten snapshots, and their IDs.
func withHistory(t *testing.T) (f *backuptest.Fixture, ids []string) {
	f = backuptest.NewFixture(t)
	f.Write("dir/file", []byte("the first version"))
	f.Backup()
	backuptest.AddHistory(t, f.Repo, 9)
	all, err := f.Repo.Snapshots(t.Context())
	must(t, err)
	for _, s := range all {
		ids = append(ids, s.ID)
	}
	return f, ids
}

func TestDirectoryCacheFollowsTheSnapshots(t *testing.T) {
	f, ids := withHistory(t)
	cache := func() os.FileInfo {
		info, err := os.Stat(f.Repo.Store.CacheFile("trees", "read"))
		must(t, err)
		return info
	}
	f.Settle()
	f.Backup()
	full := cache()

	packs := meterFolder(f, store.PackDir)
	f.Backup()
	f.Prune()
	if now := cache(); !os.SameFile(full, now) || now.Size() != full.Size() {
		t.Error("an unchanged scan or an idle prune has written to the cache")
	}

	_, err := f.Repo.Forget(t.Context(), snapshot.ForgetOptions{IDs: ids[2:]})
	must(t, err)
	f.Prune()
	if size := cache().Size(); size > full.Size()/2 {
		t.Errorf("the cache still has %d of %d bytes", size, full.Size())
	}
	f.Reopen()
	f.Prune()
	if n := packs.gets.Load(); n > 0 {
		t.Errorf("%d reads of packs, although all directories were cached", n)
	}
}

func TestSnapshotsAreDecodedOnce(t *testing.T) {
	f, ids := withHistory(t)
	snapshots := meterFolder(f, store.SnapshotDir)
	all, err := f.Repo.Snapshots(t.Context())
	must(t, err)
	all[0].Host = "changed by the caller"

	// Reading this file again would find it damaged, and fetch the snapshot.
	cached := f.Repo.Store.CacheFile("snapshots", ids[0])
	must(t, os.WriteFile(cached, nil, 0o600))
	all, err = f.Repo.Snapshots(t.Context())
	if err != nil || snapshots.gets.Load() > 0 || all[0].Host != "host" {
		t.Errorf("%d reads, host %q: %v", snapshots.gets.Load(), all[0].Host, err)
	}

	must(t, os.Remove(cached))
	must(t, f.Backend.Delete(t.Context(), store.SnapshotDir+ids[1]))
	if _, err := f.Repo.Snapshots(t.Context()); !errors.Is(err, snapshot.ErrRollback) {
		t.Errorf("after a rollback: %v", err)
	}
	if n := len(f.Reopen().CachedSnapshots(t.Context())); n != len(ids)-1 {
		t.Errorf("%d snapshots can be listed offline, want %d", n, len(ids)-1)
	}
}

func TestInheritedSnapshotsAreNotFetched(t *testing.T) {
	for _, cache := range []string{"", t.TempDir()} {
		f, ids := withHistory(t)
		f.Config.CacheDir = ""
		search := f.Reopen()
		search.Store.HoldSnapshots()
		_, err := search.Snapshots(t.Context())
		must(t, err)

		f.Config.CacheDir = cache
		snapshots := meterFolder(f, store.SnapshotDir)
		f.Repo.Store.InheritSnapshots(search.Store)
		must(t, f.Backend.Delete(t.Context(), store.SnapshotDir+ids[1]))
		all, err := f.Repo.Snapshots(t.Context())

		// The only read looks for the missing snapshot.
		if len(all) != len(ids)-1 || !errors.Is(err, snapshot.ErrRollback) || snapshots.gets.Load() != 1 {
			t.Errorf("cache %q: %d snapshots after %d reads: %v", cache, len(all), snapshots.gets.Load(), err)
		}
	}
}

// A new process does not rely on the packs that an earlier one has found.
func TestEachProcessListsPacks(t *testing.T) {
	f := backuptest.NewFixture(t)
	f.Write("file", backuptest.Random(1, 5000))
	f.Backup()
	packs := meterFolder(f, store.PackDir)
	f.Backup()
	packs.lists.Store(0)
	f.Backup()
	if packs.lists.Load() > 0 {
		t.Error("the second backup of a process has listed the packs")
	}

	deleteObjects(f, store.PackDir)
	f.Reopen()
	if _, report := f.Backup(); report.LostPacks == 0 {
		t.Error("the loss is not reported")
	}
	restored, _ := f.Restore()
	backuptest.WantSame(t, restored, f.Src)
}

// A leaf that only an older version of a large directory has is checked too.
func TestCheckFindsLossInOldLeaf(t *testing.T) {
	f := backuptest.NewFixture(t)
	name := func(i int) string { return fmt.Sprintf("%0200d", i) }
	for i := range 400 {
		f.Write(name(i), nil)
	}
	f.Settle()
	f.Backup()
	before := f.Objects()
	f.Write(name(0), []byte("lost"))
	f.Backup()
	after := f.Objects()
	f.Write(name(0), []byte("kept"))
	f.Backup()

	for object := range after {
		if before[object] == nil && strings.HasPrefix(object, store.PackDir) {
			f.Put(object, make([]byte, len(after[object])))
		}
	}
	report, err := f.Reopen().Check(t.Context(), maintenance.CheckOptions{})
	if err != nil || len(report.Problems) == 0 {
		t.Errorf("%+v, %v", report, err)
	}
}

// An earlier listing of the packs proves nothing after a sign of loss.
func TestPacksAreListedAgain(t *testing.T) {
	signs := map[string]func(*backuptest.Fixture){
		"snapshots are missing too": func(f *backuptest.Fixture) { deleteObjects(f, store.SnapshotDir) },
		"a restore has failed": func(f *backuptest.Fixture) {
			f.Repo.RecordDamage([]string{store.PackName(pack.Name{1})}, nil)
		},
	}

	for name, sign := range signs {
		t.Run(name, func(t *testing.T) {
			f := backuptest.NewFixture(t)
			f.Write("file", backuptest.Random(1, 5000))
			f.Backup()
			deleteObjects(f, store.PackDir)
			sign(f)

			f.Backup()
			f.Repo.AcceptLoss()
			restored, _ := f.Restore()
			backuptest.WantSame(t, restored, f.Src)
		})
	}
}

func deleteObjects(f *backuptest.Fixture, dir string) {
	for name := range f.Objects() {
		if strings.HasPrefix(name, dir) {
			must(f.TB, f.Backend.Delete(f.TB.Context(), name))
		}
	}
}

func TestCacheDeletedWhileOpenIsRebuilt(t *testing.T) {
	f, _ := withHistory(t)
	everything := meterFolder(f, "")
	must(t, os.RemoveAll(f.Config.CacheDir))
	f.Backup()
	f.Prune()

	everything.gets.Store(0)
	f.Backup()
	f.Prune()
	if n := everything.gets.Load(); n > 0 {
		t.Errorf("%d objects were read again", n)
	}
}

func TestPurgedNamesLeaveTheCache(t *testing.T) {
	f := backuptest.NewFixture(t)
	f.Write("private/diagnosis", nil)
	for i := range 20 {
		f.Write(fmt.Sprintf("other/%0100d", i), nil)
	}
	s, _ := f.Backup()
	_, err := f.Repo.Purge(t.Context(), []maintenance.Occurrence{{Snapshot: s, Name: "/private"}})
	must(t, err)
	_, err = f.Repo.Prune(t.Context(), maintenance.PruneOptions{Immediate: true, Erase: true})
	must(t, err)

	cache, err := os.ReadFile(f.Repo.Store.CacheFile("trees", "read"))
	must(t, err)
	if strings.Contains(string(cache), "diagnosis") {
		t.Error("the cache still has the name of a purged file")
	}
}
