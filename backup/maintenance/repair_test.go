//go:build unix

package maintenance_test

import (
	"context"
	"errors"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"coffer/backup"
	"coffer/backup/backuptest"
	"coffer/backup/internal/chunk"
	"coffer/backup/internal/pack"
	"coffer/backup/internal/store"
	"coffer/backup/maintenance"
	"coffer/backup/restore"
	"coffer/backup/snapshot"
	"coffer/seal"
	"coffer/upstream"
)

// If index objects are missing or damaged, Repair writes them again from the footers of the packs.
func TestRepair(t *testing.T) {
	t.Run("with cache", func(t *testing.T) { testRepair(t, func(*backuptest.Fixture) {}) })
	t.Run("without cache", func(t *testing.T) { testRepair(t, (*backuptest.Fixture).LoseCache) })
}

func testRepair(t *testing.T, lose func(*backuptest.Fixture)) {
	f := backuptest.NewFixture(t)
	f.WriteFiles()
	f.Settle()
	f.Backup()
	f.Write("more", backuptest.Random(3, 100<<10))
	f.Settle()
	f.Backup()
	for name, b := range f.Objects() {
		switch {
		case backuptest.FolderOf(name) == "index" && len(b)%2 == 0:
			b[len(b)/2] ^= 1
			f.Put(name, b)
		case backuptest.FolderOf(name) == "index":
			must(t, f.Backend.Delete(t.Context(), name))
		}
	}
	lose(f)
	if rep, err := f.Repo.Check(t.Context(), maintenance.CheckOptions{}); err != nil || len(rep.Problems) == 0 {
		t.Errorf("check found no problem after objects were deleted: %+v, %v", rep, err)
	}
	rep, err := f.Repo.Repair(t.Context(), maintenance.RepairOptions{})
	if err != nil || rep.IndexedPacks != f.Count(store.PackDir) || len(rep.Lost) > 0 {
		t.Errorf("%+v, %v", rep, err)
	}
	f.VerifyRestore(f.Src)
	if _, rep := f.Backup(); rep.Read != 0 {
		t.Errorf("after a repair %d bytes were read again", rep.Read)
	}
}

// Check reports each damaged pack and the files that need it. All other files can be restored. After a
// repair, the next backup stores the damaged data again, and then old snapshots are complete, too.
func TestRepairHeals(t *testing.T) {
	f := backuptest.NewFixture(t)
	f.WriteFiles()
	f.Settle()
	first, _ := f.Backup()
	var packs []string
	for name := range f.Objects() {
		if backuptest.FolderOf(name) == "packs" {
			packs = append(packs, name)
		}
	}
	slices.Sort(packs)
	f.LoseCache()
	clean, err := f.Repo.Check(t.Context(), maintenance.CheckOptions{ReadData: true})
	if err != nil || len(clean.Problems) > 0 {
		t.Fatalf("%+v, %v", clean, err)
	}
	for i, name := range packs {
		if i%3 == 0 {
			must(t, f.Backend.Delete(t.Context(), name))
		} else if i%3 == 1 {
			b := f.Objects()[name]
			b[len(b)/3] ^= 1
			f.Put(name, b)
		}
	}
	f.LoseCache()
	rep, err := f.Repo.Check(t.Context(), maintenance.CheckOptions{ReadData: true})
	must(t, err)
	touched := make(map[string]bool)
	for _, p := range rep.Problems {
		if !slices.Contains(packs, p.Object) {
			t.Errorf("check blames %s", p.Object)
		}
		for _, touch := range p.Affected {
			touched[strings.TrimPrefix(touch.Snapshot+touch.Path, first.ID+f.Src)] = true
		}
	}
	out := filepath.Join(t.TempDir(), "out")
	got, err := f.Repo.Restore(t.Context(), first, restore.Options{To: out})
	must(t, err)
	for _, e := range got.Failed {
		rel := filepath.Clean("/" + strings.TrimPrefix(e.Path, out))
		if !touched[rel] && !touched[strings.TrimSuffix(filepath.Dir(rel), "/")] {
			t.Errorf("%s cannot be restored, but check did not report it: %s", rel, e.Err)
		}
	}
	if len(rep.Problems) < len(packs)/2 || len(touched) == 0 || len(got.Failed) == 0 {
		t.Errorf("%d of %d packs were damaged: %d problems, %d files affected, %d not restored", len(packs)*2/3, len(packs), len(rep.Problems), len(touched), len(got.Failed))
	}
	fixed, err := f.Repo.Repair(t.Context(), maintenance.RepairOptions{ReadData: true})
	if err != nil || len(fixed.DamagedPacks) != len(rep.Problems) {
		t.Errorf("check found %d problems, repair %+v, %v", len(rep.Problems), fixed, err)
	}
	f.Backup()
	f.LoseCache()
	healed := filepath.Join(t.TempDir(), "healed")
	got, err = f.Repo.Restore(t.Context(), first, restore.Options{To: healed})
	if err != nil || len(got.Failed) > 0 {
		t.Errorf("files that a repair and a backup did not heal: %+v, %v", got.Failed, err)
	}
	backuptest.WantSame(t, healed, f.Src)
	if rep, err := f.Repo.Check(t.Context(), maintenance.CheckOptions{ReadData: true}); err != nil || len(rep.Problems) > 0 {
		t.Errorf("everything can be restored, but check still reports %+v, %v", rep.Problems, err)
	}
	if again, err := f.Repo.Repair(t.Context(), maintenance.RepairOptions{ReadData: true}); err != nil || len(again.DamagedPacks) > 0 {
		t.Errorf("a second repair: %+v, %v", again, err)
	}
}

// A repair removes damaged packs. Until a backup stores the lost files again, Check reports these files.
func TestCheckAfterRepair(t *testing.T) {
	f := backuptest.NewFixture(t)
	f.Write("file", backuptest.Random(1, 100<<10))
	f.Settle()
	f.Backup()
	for name, b := range f.Objects() {
		if backuptest.FolderOf(name) == "packs" {
			b[len(b)/2] ^= 1
			f.Put(name, b)
		}
	}
	_, err := f.Repo.Repair(t.Context(), maintenance.RepairOptions{ReadData: true})
	must(t, err)
	if rep, err := f.Repo.Check(t.Context(), maintenance.CheckOptions{}); err != nil || len(rep.Problems) == 0 {
		t.Errorf("a file is lost, but check reports no problem: %v", err)
	}
	f.Backup()
	f.VerifyRestore(f.Src)
}

// Repair copies lost chunks from another target. If no target has a chunk, its file can be given up.
func TestRepairFromAnotherTarget(t *testing.T) {
	f := backuptest.NewFixture(t)
	key := seal.NewKey()
	f.Config.Keys = key.Keys(seal.NewID())
	f.Reopen()
	f.WriteFiles()
	f.Settle()
	f.Backup()
	other := f.SecondTarget(key)
	other.Backup()
	f.Write("only", backuptest.Random(9, 5000)) // never saved to the other target
	f.Settle()
	s, _ := f.Backup()
	for name := range f.Objects() {
		if backuptest.FolderOf(name) == "packs" {
			must(t, f.Backend.Delete(t.Context(), name))
		}
	}
	f.LoseCache()
	rep, err := f.Repo.Repair(t.Context(), maintenance.RepairOptions{Others: []*snapshot.Manager{other.Reopen().Manager}})
	if err != nil || rep.RecoveredChunks == 0 || rep.LostChunks == 0 || len(rep.Salvaged) > 0 {
		t.Fatalf("%+v, %v", rep, err)
	}
	if _, err := f.Repo.Prune(t.Context(), maintenance.PruneOptions{Immediate: true}); err == nil {
		t.Error("a prune succeeded although a directory is lost")
	}
	rep, err = f.Repo.Repair(t.Context(), maintenance.RepairOptions{GiveUp: true})
	if err != nil || len(rep.Salvaged) != 1 || rep.Salvaged[0].First != s.First {
		t.Fatalf("%+v, %v", rep, err)
	}
	f.Prune(backuptest.PruneNow)
	if c, err := f.Repo.Check(t.Context(), maintenance.CheckOptions{ReadData: true}); err != nil || len(c.Problems) > 0 || c.Snapshots != 2 {
		t.Errorf("after a repair: %+v, %v", c, err)
	}
	must(t, os.Remove(filepath.Join(f.Src, "only")))
	first, err := f.Repo.Snapshots(t.Context())
	must(t, err)
	out := filepath.Join(t.TempDir(), "out")
	got, err := f.Repo.Restore(t.Context(), first[0], restore.Options{To: out})
	if err != nil || len(got.Failed) > 0 {
		t.Errorf("%+v, %v", got.Failed, err)
	}
	f.VerifyContent(out, "restored after a repair")
	if n := len(backuptest.Describe(t, out)); n < 60 {
		t.Errorf("only %d files and folders were restored", n)
	}
}

// noPacks is a target that cannot read packs now.
type noPacks struct{ upstream.Backend }

func (p noPacks) Get(ctx context.Context, name string, off, n int64) (io.ReadCloser, upstream.Info, error) {
	if backuptest.FolderOf(name) == "packs" {
		return nil, upstream.Info{}, upstream.ErrUnavailable
	}
	return p.Backend.Get(ctx, name, off, n)
}

// A repair must not give up files as long as another target may have their data, but does not answer.
func TestGiveUpNothingWhileOffline(t *testing.T) {
	f := backuptest.NewFixture(t)
	key := seal.NewKey()
	f.Config.Keys = key.Keys(seal.NewID())
	f.Reopen()
	f.WriteFiles()
	f.Settle()
	f.Backup()
	other := f.SecondTarget(key)
	other.Backup()
	for name := range f.Objects() {
		if backuptest.FolderOf(name) == "packs" {
			must(t, f.Backend.Delete(t.Context(), name))
		}
	}
	f.Reopen()
	other.Config.Backend = noPacks{other.Backend}
	rep, err := f.Repo.Repair(t.Context(), maintenance.RepairOptions{GiveUp: true, Others: []*snapshot.Manager{other.Reopen().Manager}})
	if !errors.Is(err, upstream.ErrUnavailable) || len(rep.Salvaged) > 0 {
		t.Errorf("%d snapshots were given up, %v", len(rep.Salvaged), err)
	}
	other.Config.Backend = other.Backend
	rep, err = f.Repo.Repair(t.Context(), maintenance.RepairOptions{GiveUp: true, Others: []*snapshot.Manager{other.Reopen().Manager}})
	if err != nil || len(rep.Salvaged) > 0 || rep.LostChunks > 0 {
		t.Errorf("%+v, %v", rep, err)
	}
	f.VerifyRestore(f.Src)
}

// Directories that the backend has lost come back from the cache, so that only lost files are given up.
func TestRepairLostDirectories(t *testing.T) {
	f := backuptest.NewFixture(t)
	f.WriteFiles()
	f.Settle()
	s, _ := f.Backup()
	for name := range f.Objects() {
		if backuptest.FolderOf(name) == "packs" {
			must(t, f.Backend.Delete(t.Context(), name))
		}
	}
	f.Reopen()
	rep, err := f.Repo.Repair(t.Context(), maintenance.RepairOptions{GiveUp: true})
	if err != nil || rep.RecoveredChunks == 0 || len(rep.Salvaged) != 1 || rep.Salvaged[0].First != s.First {
		t.Fatalf("%+v, %v", rep, err)
	}
	if c, err := f.Repo.Check(t.Context(), maintenance.CheckOptions{ReadData: true}); err != nil || len(c.Problems) > 0 {
		t.Errorf("after a repair: %+v, %v", c, err)
	}
	list, err := f.Repo.Snapshots(t.Context())
	must(t, err)
	if got, err := f.Repo.Restore(t.Context(), list[0], restore.Options{To: filepath.Join(t.TempDir(), "out")}); err != nil || got.Dirs < 2 {
		t.Errorf("%+v, %v", got, err)
	}
}

// A very large file has lists of its chunks. If the backend has lost such a list, a repair gives up only this file.
func TestRepairLostList(t *testing.T) {
	f := backuptest.NewFixture(t)
	f.Config.Format.Chunk = chunk.Params{Min: 64, Normal: 64, Max: 80, Candidate: 1}
	f.Reopen()
	f.Write("large", backuptest.Random(1, 700_000))
	f.Settle()
	f.Backup()
	old := f.Objects()
	f.Write("small", []byte("small"))
	f.Settle()
	f.Backup()
	for name := range old {
		if backuptest.FolderOf(name) == "packs" {
			must(t, f.Backend.Delete(t.Context(), name))
		}
	}
	f.LoseCache()
	rep, err := f.Repo.Repair(t.Context(), maintenance.RepairOptions{GiveUp: true})
	if err != nil || len(rep.Salvaged) != 2 {
		t.Fatalf("%+v, %v", rep, err)
	}
	last, err := backuptest.Latest(t.Context(), f.Repo, "")
	must(t, err)
	if got := backuptest.ReadAll(t, f.Repo, last, "small", 0, -1); string(got) != "small" {
		t.Errorf("%q", got)
	}
	if u, _ := last.UnreadAt("/large"); !u.Missing || !last.Partial {
		t.Errorf("the snapshot hides the loss: partial %t, unread %+v", last.Partial, last.Unread)
	}
}

// Snapshots and tombstones that are damaged are written again by a machine that has read them.
func TestRepairFromCache(t *testing.T) {
	f := backuptest.NewFixture(t)
	f.WriteFiles()
	f.Settle()
	old, _ := f.Backup()
	f.Write("more", []byte("more"))
	f.Backup()
	_, err := f.Repo.Forget(t.Context(), snapshot.ForgetOptions{IDs: []string{old.ID}})
	must(t, err)
	_, err = f.Repo.Snapshots(t.Context())
	must(t, err)
	damaged := 0
	for name, b := range f.Objects() {
		switch folder := backuptest.FolderOf(name); {
		case folder == "tombstones":
			f.Put(name, b[:len(b)/2])
			damaged++
		case folder == "snapshots" && !strings.HasSuffix(name, old.ID):
			b = slices.Clone(b)
			b[8]++ // the version of the format
			f.Put(name, b)
			damaged++
		}
	}
	strange := f.Config
	strange.CacheDir, strange.StateDir = "", ""
	r, err := backup.Open(strange)
	must(t, err)
	if _, _, err := r.Backup(t.Context(), backup.BackupOptions{Source: "other", Path: f.Src, Host: "x"}); !errors.Is(err, snapshot.ErrUnconfirmed) {
		t.Errorf("a backup despite a damaged tombstone: got %v, want snapshot.ErrUnconfirmed", err)
	}
	rep, err := f.Reopen().Repair(t.Context(), maintenance.RepairOptions{})
	if err != nil || len(rep.FromCache) != damaged || len(rep.Lost) > 0 {
		t.Errorf("%+v, %v; %d were damaged", rep, err, damaged)
	}
	f.VerifyRestore(f.Src)
	if n := f.Count(store.TombstoneDir); n != 1 {
		t.Errorf("%d tombstones", n)
	}
}

// If a snapshot does not open, every prune refuses to run until the snapshot is given up.
func TestGiveUpForeignSnapshot(t *testing.T) {
	f, other := backuptest.NewFixture(t), backuptest.NewFixture(t)
	f.WriteFiles()
	f.Backup()
	other.WriteFiles()
	s, _ := other.Backup()
	name := store.SnapshotDir + s.ID
	f.Put(name, other.Objects()[name])
	if _, err := f.Repo.Prune(t.Context(), maintenance.PruneOptions{}); !errors.Is(err, snapshot.ErrBadSnapshot) {
		t.Errorf("prune: %v", err)
	}
	rep, err := f.Repo.Repair(t.Context(), maintenance.RepairOptions{})
	if err != nil || len(rep.Lost) != 1 || rep.Lost[0].Object != name {
		t.Errorf("%+v, %v", rep, err)
	}
	for range 2 {
		if rep, err = f.Repo.Repair(t.Context(), maintenance.RepairOptions{GiveUp: true}); err != nil || len(rep.Lost)+len(rep.Salvaged) > 0 {
			t.Errorf("%+v, %v", rep, err)
		}
	}
	f.Prune(backuptest.PruneNow)
	f.VerifyRestore(f.Src)
}

// badSector is a disk that cannot open its tombstones.
type badSector struct{ upstream.Backend }

func (b badSector) Get(ctx context.Context, name string, off, n int64) (io.ReadCloser, upstream.Info, error) {
	if strings.HasPrefix(name, store.TombstoneDir) {
		return nil, upstream.Info{}, syscall.EIO
	}
	return b.Backend.Get(ctx, name, off, n)
}

// A file system check may bring the document back.
func TestGiveUpNothingAfterDiskError(t *testing.T) {
	f := backuptest.NewFixture(t)
	f.Put(store.TombstoneDir+pack.Name{1}.String(), nil)
	f.Config.Backend = badSector{f.Backend}

	rep, err := f.Reopen().Repair(t.Context(), maintenance.RepairOptions{GiveUp: true})
	if err != nil || len(rep.Lost) != 1 || f.Count(store.TombstoneDir) != 1 {
		t.Errorf("%d tombstones are left: %+v, %v", f.Count(store.TombstoneDir), rep, err)
	}
}
