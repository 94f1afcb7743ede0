//go:build unix

package maintenance_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"coffer/backup"
	"coffer/backup/backuptest"
	"coffer/backup/internal/pack"
	"coffer/backup/internal/store"
	"coffer/backup/maintenance"
	"coffer/backup/snapshot"
	"coffer/test/need"
	"coffer/upstream"
)

// aheadBackend is a backend whose clock is a minute ahead.
type aheadBackend struct{ upstream.Backend }

func (b aheadBackend) List(ctx context.Context, prefix, after string, fn func(upstream.Info) error) error {
	return b.Backend.List(ctx, prefix, after, func(i upstream.Info) error {
		i.ModTime = i.ModTime.Add(time.Minute)
		return fn(i)
	})
}

// A prune without a waiting period frees space at once, even if the clock of the backend is ahead.
func TestPruneClockAhead(t *testing.T) {
	f := backuptest.NewFixture(t)
	f.Write("old", backuptest.Random(1, 60<<10))
	old, _ := f.Backup()
	f.Write("old", nil)
	f.Backup()
	f.Config.Backend = aheadBackend{f.Backend}
	r, err := backup.Open(f.Config)
	must(t, err)
	_, err = r.Forget(t.Context(), snapshot.ForgetOptions{IDs: []string{old.ID}})
	must(t, err)
	if rep, err := r.Prune(t.Context(), maintenance.PruneOptions{Immediate: true}); err != nil || rep.RemovedBytes < 60<<10 {
		t.Errorf("%+v, %v", rep, err)
	}
}

// If the clock of the backend is slightly ahead, a new tombstone must not count as old.
func TestGracePeriodWithClockAhead(t *testing.T) {
	f := backuptest.NewFixture(t)
	f.Config.Backend = aheadBackend{f.Backend}
	f.Reopen()
	f.Write("letter", []byte("dear"))
	s, _ := f.Backup()
	_, err := f.Repo.Forget(t.Context(), snapshot.ForgetOptions{IDs: []string{s.ID}})
	must(t, err)

	f.Prune()
	_, err = f.Repo.Unforget(t.Context(), []string{s.ID})
	must(t, err)
	f.VerifyRestore(f.Src)
}

// fullBackend has only reserved space until a pack is deleted.
type fullBackend struct {
	upstream.Backend
	freed atomic.Bool
}

func (b *fullBackend) Put(ctx context.Context, name string, body io.Reader, size int64, o upstream.PutOptions) (upstream.Info, error) {
	if !o.Reserve && !b.freed.Load() {
		return upstream.Info{}, upstream.ErrFull
	}
	return b.Backend.Put(ctx, name, body, size, o)
}

func (b *fullBackend) Delete(ctx context.Context, name string) error {
	if strings.HasPrefix(name, store.PackDir) {
		b.freed.Store(true)
	}
	return b.Backend.Delete(ctx, name)
}

// If there is no space to copy needed chunks or to merge index objects, a prune first deletes the packs that need no
// copy.
func TestPruneFull(t *testing.T) {
	f := backuptest.NewFixture(t)
	f.Write("keep", backuptest.Random(1, 6000))
	f.Write("drop", backuptest.Random(2, 200<<10))
	old, _ := f.Backup()
	f.Write("drop", nil)
	for i := range 10 { // so many small index objects are merged
		f.Write("new", []byte{byte(i)})
		f.Backup()
	}
	f.Config.Backend = &fullBackend{Backend: f.Backend}
	r, err := backup.Open(f.Config)
	must(t, err)
	_, err = r.Forget(t.Context(), snapshot.ForgetOptions{IDs: []string{old.ID}})
	must(t, err)
	if rep, err := r.Prune(t.Context(), maintenance.PruneOptions{Immediate: true}); err != nil || rep.RemovedBytes < 100<<10 || rep.Rewritten == 0 {
		t.Errorf("%+v, %v", rep, err)
	}
	f.VerifyRestore(f.Src)
}

// quota is a backend with a limited size.
type quota struct {
	upstream.Backend
	f    *backuptest.Fixture
	most int64
}

func (q *quota) Put(ctx context.Context, name string, body io.Reader, size int64, o upstream.PutOptions) (upstream.Info, error) {
	if !o.Reserve && q.f.PackBytes()+size > q.most {
		return upstream.Info{}, upstream.ErrFull
	}
	return q.Backend.Put(ctx, name, body, size, o)
}

func (q *quota) Free(context.Context) (int64, error) { return q.most - q.f.PackBytes(), nil }

// The daily prune leaves half of the free space to backups, and still frees the disk in some days.
func TestPruneLeavesRoom(t *testing.T) {
	f := backuptest.NewFixture(t)
	const files, size, free = 150, 6000, 250_000
	for i := range files {
		f.Write(fmt.Sprint(1000+i), backuptest.Random(uint64(i), size))
	}
	old, _ := f.Backup()
	for i := 0; i < files; i += 3 {
		f.Write(fmt.Sprint(1000+i), nil)
	}
	f.Backup()
	disk := &quota{f.Backend, f, f.PackBytes() + free}
	f.Config.Backend = disk
	_, err := f.Reopen().Forget(t.Context(), snapshot.ForgetOptions{IDs: []string{old.ID}})
	must(t, err)
	f.Age(25 * time.Hour)
	if rep := f.Prune(); rep.Rewritten == 0 || disk.most-f.PackBytes() < free*4/10 { // packs are padded
		t.Errorf("%d of %d bytes are still free: %+v", disk.most-f.PackBytes(), free, rep)
	}
	for range 6 {
		f.Age(25 * time.Hour)
		f.Prune()
	}
	if f.PackBytes() > files*size*85/100 {
		t.Errorf("%d bytes are left after a week", f.PackBytes())
	}
	f.VerifyRestore(f.Src)
}

// If each pack contains some needed chunks, and there is space only for a few copies, a prune still frees the disk.
func TestPruneFullOfNeeded(t *testing.T) {
	need.Slow(t)
	f := backuptest.NewFixture(t)
	const runs, size = 24, 1000
	var ids []string
	for i := range runs {
		f.Write(fmt.Sprint("keep", i), backuptest.Random(uint64(i), size))
		f.Write("drop", backuptest.Random(uint64(i)+100, 10*size))
		s, _ := f.Backup()
		ids = append(ids, s.ID)
	}
	f.Config.Backend = &quota{f.Backend, f, f.PackBytes() + 10*size}
	r, err := backup.Open(f.Config)
	must(t, err)
	_, err = r.Forget(t.Context(), snapshot.ForgetOptions{IDs: ids[:runs-1]})
	must(t, err)
	if rep, err := r.Prune(t.Context(), maintenance.PruneOptions{Immediate: true}); err != nil || f.PackBytes() > runs*3*size {
		t.Errorf("%d bytes are left: %+v, %v", f.PackBytes(), rep, err)
	}
	f.VerifyRestore(f.Src)
}

// Prune deletes unneeded packs a day after a tombstone has named them. If a later backup needs one of their chunks,
// prune copies the chunk first.
func TestPrune(t *testing.T) {
	f := backuptest.NewFixture(t)
	for i := range 50 { // the names alternate, so each pack contains files of both kinds
		f.Write(fmt.Sprint(i, "keep"), backuptest.Random(uint64(i), 6000))
		f.Write(fmt.Sprint(i, "drop"), backuptest.Random(uint64(i+100), 6000))
	}
	f.Settle()
	first, _ := f.Backup()
	for i := range 50 {
		f.Write(fmt.Sprint(i, "drop"), nil)
	}
	f.Settle()
	f.Backup()
	if rep := f.Prune(); rep.Marked+rep.Removed != 0 {
		t.Errorf("a prune right after a backup removed something: %+v", rep)
	}
	_, err := f.Repo.Forget(t.Context(), snapshot.ForgetOptions{IDs: []string{first.ID}})
	must(t, err)
	f.Age(25 * time.Hour)
	before := f.Count(store.PackDir)
	named := f.Prune()
	if named.Marked == 0 || named.Rewritten == 0 || named.Removed != 0 || f.Count(store.PackDir) < before {
		t.Errorf("named: %+v", named)
	}
	if early := f.Prune(); early.Removed != 0 {
		t.Errorf("packs were deleted before a day had passed: %+v", early)
	}
	f.Age(25 * time.Hour)
	if done := f.Prune(); done.Removed != named.Marked {
		t.Errorf("deleted: %+v, named: %+v", done, named)
	}
	f.VerifyRestore(f.Src)
	if left := f.PackBytes(); left > 500<<10 {
		t.Errorf("%d bytes are left of 300 KiB", left)
	}
}

// Prune merges the packs, index objects and tombstones of many small backups.
func TestPruneMerges(t *testing.T) {
	need.Slow(t)
	f := backuptest.NewFixture(t)
	const backups = 40
	for i := range backups {
		f.Write(fmt.Sprint("file", i), backuptest.Random(uint64(i), 500))
		s, _ := f.Backup()
		_, err := f.Repo.Forget(t.Context(), snapshot.ForgetOptions{Keep: snapshot.Retention{Last: 1}})
		must(t, err)
		if i%5 == 0 && s.Stats.Packs == 0 {
			t.Error("the backup wrote no pack")
		}
	}
	for range 3 {
		f.Age(25 * time.Hour)
		f.Prune()
	}
	for dir, most := range map[string]int{store.PackDir: 3, store.IndexDir: 4, store.SnapshotDir: 1, store.TombstoneDir: 4} {
		if n := f.Count(dir); n > most {
			t.Errorf("%d objects in %s after %d backups, want at most %d", n, dir, backups, most)
		}
	}
	f.VerifyRestore(f.Src)
	f.LoseCache()
	f.VerifyRestore(f.Src)
}

// If all index objects are lost, prune reads the footers of the packs and deletes nothing that is needed.
func TestPruneWithoutIndex(t *testing.T) {
	f := backuptest.NewFixture(t)
	f.WriteFiles()
	f.Settle()
	f.Backup()
	for name, b := range f.Objects() {
		if backuptest.FolderOf(name) == "index" {
			f.Put(name, b[:len(b)/2])
		}
	}
	f.LoseCache()
	if rep := f.Prune(backuptest.PruneNow); len(rep.Problems) != 1 || rep.Marked != 0 {
		t.Errorf("%+v", rep)
	}
	f.LoseCache()
	f.VerifyRestore(f.Src)
}

// Prune deletes nothing if it cannot know what snapshots need.
func TestPruneRefuses(t *testing.T) {
	f := backuptest.NewFixture(t)
	f.Write("a", backuptest.Random(1, 50<<10))
	f.Settle()
	s, _ := f.Backup()
	_, err := f.Repo.Forget(t.Context(), snapshot.ForgetOptions{IDs: []string{s.ID}})
	must(t, err)
	f.Write("a", backuptest.Random(2, 50<<10))
	f.Settle()
	s, _ = f.Backup()
	whole := f.Objects()
	for name, b := range whole {
		harmed := map[string]error{"snapshots": snapshot.ErrBadSnapshot, "tombstones": snapshot.ErrBadTombstone}[backuptest.FolderOf(name)]
		if harmed == nil || backuptest.FolderOf(name) == "snapshots" && name != store.SnapshotDir+s.ID {
			continue // forgotten
		}
		f.LoseCache()
		f.Put(name, b[:len(b)-1])
		_, err := f.Repo.Prune(t.Context(), maintenance.PruneOptions{Immediate: true})
		if !errors.Is(err, harmed) {
			t.Errorf("%s is damaged: %v", name, err)
		}
		f.Put(name, b)
	}
	must(t, f.Backend.Delete(t.Context(), store.SnapshotDir+s.ID))
	if _, err := f.Repo.Prune(t.Context(), maintenance.PruneOptions{Immediate: true}); !errors.Is(err, snapshot.ErrRollback) {
		t.Errorf("a snapshot is missing: %v", err)
	}
	f.Repo.AcceptLoss()
	f.Prune()
	f.Put(store.SnapshotDir+s.ID, whole[store.SnapshotDir+s.ID])
	f.VerifyRestore(f.Src)
}

// The prune notices the deletion itself, without an earlier listing.
func TestPruneProtectsDeletedBackups(t *testing.T) {
	f := backuptest.NewFixture(t)
	f.Write("letter", []byte("dear"))
	s, _ := f.Backup()
	other := f.Config
	other.CacheDir = ""
	other.StateDir = ""
	thief, err := backup.Open(other)
	must(t, err)
	must(t, thief.Drop(t.Context(), s))

	_, err = f.Repo.Prune(t.Context(), maintenance.PruneOptions{Immediate: true, ProtectDeleted: true})
	if !errors.Is(err, maintenance.ErrDeleted) {
		t.Fatalf("got %v", err)
	}
	_, err = f.Repo.Unforget(t.Context(), nil)
	must(t, err)
	f.VerifyRestore(f.Src)
}

// A prune rewrites an index object that mostly describes deleted packs, even if it has no others to merge it with.
func TestIndexShrinks(t *testing.T) {
	f := backuptest.NewFixture(t)
	indexBytes := func() (sum int64) {
		must(t, f.Repo.Store.List(t.Context(), store.IndexDir, func(_ pack.Name, i upstream.Info) { sum += i.Size }))
		return sum
	}
	f.Write("large", backuptest.Random(1, 1<<20))
	f.Write("letter", []byte("hello"))
	first, _ := f.Backup()
	before := indexBytes()

	must(t, os.Remove(f.Src+"/large"))
	last, _ := f.Backup()
	_, err := f.Repo.Forget(t.Context(), snapshot.ForgetOptions{IDs: []string{first.ID}})
	must(t, err)
	for range 2 {
		_, err = f.Repo.Prune(t.Context(), maintenance.PruneOptions{Immediate: true})
		must(t, err)
	}

	if after := indexBytes(); after > before/4 {
		t.Errorf("the index had %d bytes, and still has %d", before, after)
	}
	f.LoseCache()
	if got := backuptest.ReadAll(t, f.Repo, last, "letter", 0, 5); string(got) != "hello" {
		t.Errorf("the letter is %q", got)
	}
}
