//go:build unix

package backup

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"coffer/backup/internal/store"
	"coffer/backup/maintenance"
	"coffer/backup/report"
	"coffer/backup/snapshot"
	"coffer/test/need"
	"coffer/test/testbackend"
	"coffer/upstream"
)

func (f *fixture) prune(opts ...func(*maintenance.PruneOptions)) maintenance.PruneReport {
	f.tb.Helper()
	var o maintenance.PruneOptions
	for _, fn := range opts {
		fn(&o)
	}
	rep, err := f.repo.Prune(context.Background(), o)
	must(f.tb, err)
	return rep
}

func pruneNow(o *maintenance.PruneOptions) { o.Immediate = true }

// age makes all objects older.
func (f *fixture) age(by time.Duration) {
	m := f.backend.(*testbackend.Memory)
	m.Lock()
	defer m.Unlock()
	for name, t := range m.Times {
		m.Times[name] = t.Add(-by)
	}
}

func (f *fixture) count(prefix string) (n int) {
	must(f.tb, f.backend.List(context.Background(), prefix, "", func(upstream.Info) error { n++; return nil }))
	return n
}

// stored returns the size of all packs.
func (f *fixture) stored() (bytes int64) {
	must(f.tb, f.backend.List(context.Background(), store.PackDir, "", func(i upstream.Info) error { bytes += i.Size; return nil }))
	return bytes
}

// TestForgetRules checks which snapshots each retention rule keeps.
func TestForgetRules(t *testing.T) {
	var group []*snapshot.Snapshot
	day := time.Date(2020, 1, 1, 0, 0, 0, 0, time.FixedZone("", 11*3600))
	for i := range 24 * 400 { // one an hour
		group = append(group, &snapshot.Snapshot{ID: fmt.Sprintf("%032x", i), Time: day.Add(time.Duration(i) * time.Hour)})
	}
	for _, tt := range []struct {
		keep  snapshot.Retention
		count int
		has   int // index of a snapshot that must be kept
	}{
		{snapshot.Retention{Last: 3}, 3, 24*400 - 3},
		{snapshot.Retention{Hourly: 3}, 13 + 24*4, 24*400 - 13 - 24*4}, // the last day has 13 hours in UTC
		{snapshot.Retention{Daily: 7}, 7, 24*400 - 1 - 24*6},
		{snapshot.Retention{Weekly: 4}, 4, 24*400 - 1},
		{snapshot.Retention{Monthly: 12}, 12, 24*400 - 1},
		{snapshot.Retention{Within: 24 * time.Hour}, 24, 24*400 - 24},
		{snapshot.Retention{Last: 1, Daily: 2}, 2, 24*400 - 1},
	} {
		expired := tt.keep.Expired(group, nil)
		if kept := len(group) - len(expired); kept != tt.count || slices.Contains(expired, group[tt.has]) {
			t.Errorf("%+v keeps %d snapshots, want %d including %v", tt.keep, kept, tt.count, group[tt.has].Time)
		}
	}
}

// No rule removes a snapshot that has a tag.
func TestForgetKeepsTags(t *testing.T) {
	f := newFixture(t)
	f.backup(func(o *BackupOptions) { o.Tags = []string{"before the holidays"} })
	old, _ := f.backup()
	f.backup()
	rep, err := f.repo.Forget(t.Context(), snapshot.ForgetOptions{Keep: snapshot.Retention{Last: 1}})
	if err != nil || len(rep.Removed) != 1 || rep.Removed[0].ID != old.ID {
		t.Errorf("%+v, %v", rep.Removed, err)
	}
}

func TestForget(t *testing.T) {
	f := newFixture(t)
	f.fill()
	var ids []string
	for i := range 4 {
		f.write("edit", []byte(fmt.Sprint(i)))
		s, _ := f.backup(func(o *BackupOptions) { o.Time = time.Now().AddDate(0, 0, i-10) })
		ids = append(ids, s.ID)
	}
	if _, err := f.repo.Forget(t.Context(), snapshot.ForgetOptions{}); err == nil {
		t.Error("Forget without rules and ids succeeded")
	}
	if _, err := f.repo.Forget(t.Context(), snapshot.ForgetOptions{IDs: []string{"nothing"}}); !errors.Is(err, report.ErrNotExist) {
		t.Errorf("an unknown id: got %v, want ErrNotExist", err)
	}
	rep, err := f.repo.Forget(t.Context(), snapshot.ForgetOptions{Keep: snapshot.Retention{Last: 2}, DryRun: true})
	if err != nil || len(rep.Removed) != 2 || f.count(store.TombstoneDir) != 0 {
		t.Errorf("dry run: %d removed, %v", len(rep.Removed), err)
	}
	// Another machine forgets a snapshot. The first machine must not report a rollback.
	other := f.conf
	other.CacheDir, other.StateDir = t.TempDir(), t.TempDir()
	r, err := Open(other)
	must(t, err)
	if rep, err = r.Forget(t.Context(), snapshot.ForgetOptions{Keep: snapshot.Retention{Last: 1}}); err != nil || len(rep.Removed) != 0 {
		t.Errorf("a machine forgets snapshots of another machine: %+v, %v", rep.Removed, err)
	}
	rep, err = r.Forget(t.Context(), snapshot.ForgetOptions{Keep: snapshot.Retention{Last: 2}, Host: "host"})
	if err != nil || len(rep.Kept) != 2 || rep.Kept[0].ID != ids[2] || rep.Kept[1].ID != ids[3] {
		t.Errorf("kept %v: %v", rep.Kept, err)
	}
	for _, repo := range []*Repo{f.repo, r} {
		if c, err := repo.Check(t.Context(), maintenance.CheckOptions{ReadData: true}); err != nil || len(c.Problems)+len(c.Rollbacks) > 0 || c.Snapshots != 2 {
			t.Errorf("%+v, %v", c, err)
		}
	}
	back, err := f.repo.Unforget(t.Context(), []string{ids[0][:8]})
	if err != nil || len(back) != 1 {
		t.Fatalf("%v, %v", back, err)
	}
	if all, err := f.repo.Snapshots(t.Context()); err != nil || len(all) != 3 || all[0].ID != back[0].ID || all[0].Root.Subtree != back[0].Root.Subtree {
		t.Errorf("after the snapshot was brought back: %v, %v", all, err)
	}
	f.verifyRestore(f.src)
}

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
	f := newFixture(t)
	f.write("old", random(1, 60<<10))
	old, _ := f.backup()
	f.write("old", nil)
	f.backup()
	f.conf.Backend = aheadBackend{f.backend}
	r, err := Open(f.conf)
	must(t, err)
	_, err = r.Forget(t.Context(), snapshot.ForgetOptions{IDs: []string{old.ID}})
	must(t, err)
	if rep, err := r.Prune(t.Context(), maintenance.PruneOptions{Immediate: true}); err != nil || rep.RemovedBytes < 60<<10 {
		t.Errorf("%+v, %v", rep, err)
	}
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
	f := newFixture(t)
	f.write("keep", random(1, 6000))
	f.write("drop", random(2, 200<<10))
	old, _ := f.backup()
	f.write("drop", nil)
	for i := range 10 { // so many small index objects are merged
		f.write("new", []byte{byte(i)})
		f.backup()
	}
	f.conf.Backend = &fullBackend{Backend: f.backend}
	r, err := Open(f.conf)
	must(t, err)
	_, err = r.Forget(t.Context(), snapshot.ForgetOptions{IDs: []string{old.ID}})
	must(t, err)
	if rep, err := r.Prune(t.Context(), maintenance.PruneOptions{Immediate: true}); err != nil || rep.RemovedBytes < 100<<10 || rep.Rewritten == 0 {
		t.Errorf("%+v, %v", rep, err)
	}
	f.verifyRestore(f.src)
}

// quota is a backend with a limited size.
type quota struct {
	upstream.Backend
	f    *fixture
	most int64
}

func (b *quota) Put(ctx context.Context, name string, body io.Reader, size int64, o upstream.PutOptions) (upstream.Info, error) {
	if !o.Reserve && b.f.stored()+size > b.most {
		return upstream.Info{}, upstream.ErrFull
	}
	return b.Backend.Put(ctx, name, body, size, o)
}

func (b *quota) Free(context.Context) (int64, error) { return b.most - b.f.stored(), nil }

// The daily prune leaves half of the free space to backups, and still frees the disk in some days.
func TestPruneLeavesRoom(t *testing.T) {
	f := newFixture(t)
	const files, size, free = 150, 6000, 250_000
	for i := range files {
		f.write(fmt.Sprint(1000+i), random(uint64(i), size))
	}
	old, _ := f.backup()
	for i := 0; i < files; i += 3 {
		f.write(fmt.Sprint(1000+i), nil)
	}
	f.backup()
	disk := &quota{f.backend, f, f.stored() + free}
	f.conf.Backend = disk
	_, err := f.reopen().Forget(t.Context(), snapshot.ForgetOptions{IDs: []string{old.ID}})
	must(t, err)
	f.age(25 * time.Hour)
	if rep := f.prune(); rep.Rewritten == 0 || disk.most-f.stored() < free*4/10 { // packs are padded
		t.Errorf("%d of %d bytes are still free: %+v", disk.most-f.stored(), free, rep)
	}
	for range 6 {
		f.age(25 * time.Hour)
		f.prune()
	}
	if f.stored() > files*size*85/100 {
		t.Errorf("%d bytes are left after a week", f.stored())
	}
	f.verifyRestore(f.src)
}

// If each pack contains some needed chunks, and there is space only for a few copies, a prune still frees the disk.
func TestPruneFullOfNeeded(t *testing.T) {
	need.Slow(t)
	f := newFixture(t)
	const runs, size = 24, 1000
	var ids []string
	for i := range runs {
		f.write(fmt.Sprint("keep", i), random(uint64(i), size))
		f.write("drop", random(uint64(i)+100, 10*size))
		s, _ := f.backup()
		ids = append(ids, s.ID)
	}
	f.conf.Backend = &quota{f.backend, f, f.stored() + 10*size}
	r, err := Open(f.conf)
	must(t, err)
	_, err = r.Forget(t.Context(), snapshot.ForgetOptions{IDs: ids[:runs-1]})
	must(t, err)
	if rep, err := r.Prune(t.Context(), maintenance.PruneOptions{Immediate: true}); err != nil || f.stored() > runs*3*size {
		t.Errorf("%d bytes are left: %+v, %v", f.stored(), rep, err)
	}
	f.verifyRestore(f.src)
}

// Prune deletes unneeded packs a day after a tombstone has named them. If a later backup needs one of their chunks,
// prune copies the chunk first.
func TestPrune(t *testing.T) {
	f := newFixture(t)
	for i := range 50 { // the names alternate, so each pack contains files of both kinds
		f.write(fmt.Sprint(i, "keep"), random(uint64(i), 6000))
		f.write(fmt.Sprint(i, "drop"), random(uint64(i+100), 6000))
	}
	f.settle()
	first, _ := f.backup()
	for i := range 50 {
		f.write(fmt.Sprint(i, "drop"), nil)
	}
	f.settle()
	f.backup()
	if rep := f.prune(); rep.Marked+rep.Removed != 0 {
		t.Errorf("a prune right after a backup removed something: %+v", rep)
	}
	_, err := f.repo.Forget(t.Context(), snapshot.ForgetOptions{IDs: []string{first.ID}})
	must(t, err)
	f.age(25 * time.Hour)
	before := f.count(store.PackDir)
	named := f.prune()
	if named.Marked == 0 || named.Rewritten == 0 || named.Removed != 0 || f.count(store.PackDir) < before {
		t.Errorf("named: %+v", named)
	}
	if early := f.prune(); early.Removed != 0 {
		t.Errorf("packs were deleted before a day had passed: %+v", early)
	}
	f.age(25 * time.Hour)
	if done := f.prune(); done.Removed != named.Marked {
		t.Errorf("deleted: %+v, named: %+v", done, named)
	}
	f.verifyRestore(f.src)
	if left := f.stored(); left > 500<<10 {
		t.Errorf("%d bytes are left of 300 KiB", left)
	}
}

// Prune merges the packs, index objects and tombstones of many small backups.
func TestPruneMerges(t *testing.T) {
	need.Slow(t)
	f := newFixture(t)
	const backups = 40
	for i := range backups {
		f.write(fmt.Sprint("file", i), random(uint64(i), 500))
		s, _ := f.backup()
		_, err := f.repo.Forget(t.Context(), snapshot.ForgetOptions{Keep: snapshot.Retention{Last: 1}})
		must(t, err)
		if i%5 == 0 && s.Stats.Packs == 0 {
			t.Error("the backup wrote no pack")
		}
	}
	for range 3 {
		f.age(25 * time.Hour)
		f.prune()
	}
	for dir, most := range map[string]int{store.PackDir: 3, store.IndexDir: 4, store.SnapshotDir: 1, store.TombstoneDir: 4} {
		if n := f.count(dir); n > most {
			t.Errorf("%d objects in %s after %d backups, want at most %d", n, dir, backups, most)
		}
	}
	f.verifyRestore(f.src)
	f.loseCache()
	f.verifyRestore(f.src)
}

// If all index objects are lost, prune reads the footers of the packs and deletes nothing that is needed.
func TestPruneWithoutIndex(t *testing.T) {
	f := newFixture(t)
	f.fill()
	f.settle()
	f.backup()
	for name, b := range f.all() {
		if folderOf(name) == "index" {
			f.put(name, b[:len(b)/2])
		}
	}
	f.loseCache()
	if rep := f.prune(pruneNow); len(rep.Problems) != 1 || rep.Marked != 0 {
		t.Errorf("%+v", rep)
	}
	f.loseCache()
	f.verifyRestore(f.src)
}

// Prune deletes nothing if it cannot know what snapshots need.
func TestPruneRefuses(t *testing.T) {
	f := newFixture(t)
	f.write("a", random(1, 50<<10))
	f.settle()
	s, _ := f.backup()
	_, err := f.repo.Forget(t.Context(), snapshot.ForgetOptions{IDs: []string{s.ID}})
	must(t, err)
	f.write("a", random(2, 50<<10))
	f.settle()
	s, _ = f.backup()
	whole := f.all()
	for name, b := range whole {
		harmed := map[string]error{"snapshots": snapshot.ErrBadSnapshot, "tombstones": snapshot.ErrBadTombstone}[folderOf(name)]
		if harmed == nil || folderOf(name) == "snapshots" && name != store.SnapshotDir+s.ID {
			continue // forgotten
		}
		f.loseCache()
		f.put(name, b[:len(b)-1])
		_, err := f.repo.Prune(t.Context(), maintenance.PruneOptions{Immediate: true})
		if !errors.Is(err, harmed) {
			t.Errorf("%s is damaged: %v", name, err)
		}
		f.put(name, b)
	}
	must(t, f.backend.Delete(t.Context(), store.SnapshotDir+s.ID))
	if _, err := f.repo.Prune(t.Context(), maintenance.PruneOptions{Immediate: true}); !errors.Is(err, snapshot.ErrRollback) {
		t.Errorf("a snapshot is missing: %v", err)
	}
	f.repo.AcceptLoss()
	f.prune()
	f.put(store.SnapshotDir+s.ID, whole[store.SnapshotDir+s.ID])
	f.verifyRestore(f.src)
}

// onPut calls a function once, before the first object with a prefix is written.
type onPut struct {
	upstream.Backend
	prefix string
	done   atomic.Bool
	do     func()
}

func (b *onPut) Put(ctx context.Context, name string, body io.Reader, size int64, o upstream.PutOptions) (upstream.Info, error) {
	if strings.HasPrefix(name, b.prefix) && b.done.CompareAndSwap(false, true) {
		b.do()
	}
	return b.Backend.Put(ctx, name, body, size, o)
}

// A backup relies on old packs that nobody needs. A prune removes them just before the backup writes its
// snapshot. Whether the packs are only named or already deleted, the backup has all its data.
func TestPruneDuringBackup(t *testing.T) {
	need.Slow(t)
	for _, deleted := range []bool{false, true} {
		f := newFixture(t)
		f.fill()
		f.settle()
		old, _ := f.backup()
		f.age(25 * time.Hour)
		pruner := f.reopen()
		f.conf.Backend = &onPut{Backend: f.backend, prefix: store.SnapshotDir, do: func() {
			_, err := pruner.Forget(t.Context(), snapshot.ForgetOptions{IDs: []string{old.ID}})
			must(t, err)
			rep, err := pruner.Prune(t.Context(), maintenance.PruneOptions{Immediate: deleted})
			must(t, err)
			if rep.Marked == 0 || deleted != (rep.Removed > 0) {
				t.Errorf("%+v", rep)
			}
		}}
		f.reopen()
		f.backup()
		for range 2 {
			f.age(25 * time.Hour)
			_, err := pruner.Prune(t.Context(), maintenance.PruneOptions{})
			must(t, err)
		}
		f.verifyRestore(f.src)
	}
}

// An immediate prune deletes the new packs of a running backup, whose second attempt finds other content.
func TestSnapshotWithPrunedDataIsForgotten(t *testing.T) {
	f := newFixture(t)
	f.write("letter", []byte("dear"))
	pruner := f.reopen()
	f.conf.Backend = &onPut{Backend: f.backend, prefix: store.SnapshotDir, do: func() {
		_, err := pruner.Prune(t.Context(), maintenance.PruneOptions{Immediate: true})
		must(t, err)
		f.write("letter", []byte("dear Paul"))
	}}
	f.reopen()
	f.backup()
	f.prune(pruneNow)
	f.verifyRestore(f.src)
}

// The first backup of a large folder takes weeks. The same process saves other folders at the same
// time.
func TestConcurrentBackups(t *testing.T) {
	f := newFixture(t)
	f.fill()
	f.write("other/letter", []byte("dear"))
	saved := make(chan error)
	f.conf.Backend = &onPut{Backend: f.backend, prefix: store.PackDir, do: func() {
		go func() {
			_, _, err := f.repo.Backup(t.Context(), BackupOptions{Source: "other", Path: filepath.Join(f.src, "other")})
			saved <- err
		}()
		select {
		case err := <-saved:
			must(t, err)
		case <-time.After(20 * time.Second):
			t.Error("the second backup waits for the first one")
			go func() { <-saved }()
		}
	}}
	f.reopen()
	f.backup()
}

// If the connection is lost before a backup is confirmed, the backup has failed, and is repeated.
func TestConnectionLostBeforeConfirming(t *testing.T) {
	f := newFixture(t)
	f.write("letter", []byte("dear"))
	away := &offlineBackend{Backend: f.backend}
	f.conf.Backend = &onPut{Backend: away, prefix: store.SnapshotDir, do: func() { away.now.Store(true) }}
	o := BackupOptions{Source: "src", Path: f.src, SkipUnchanged: true}
	if _, _, err := f.reopen().Backup(t.Context(), o); !errors.Is(err, upstream.ErrUnavailable) || errors.Is(err, snapshot.ErrUnconfirmed) {
		t.Errorf("got %v", err)
	}
	away.now.Store(false)
	_, _, err := f.repo.Backup(t.Context(), o)
	must(t, err)
	f.verifyRestore(f.src)
}

// offlineBackend is a Backend whose lists fail.
type offlineBackend struct {
	upstream.Backend
	now atomic.Bool
}

func (b *offlineBackend) List(ctx context.Context, prefix, after string, fn func(upstream.Info) error) error {
	if b.now.Load() {
		return upstream.ErrUnavailable
	}
	return b.Backend.List(ctx, prefix, after, fn)
}

// TestOneDelete: the safety of all data depends on when objects are deleted. So this happens in one file.
func TestOneDelete(t *testing.T) {
	found := 0
	must(t, filepath.WalkDir(".", func(path string, d fs.DirEntry, err error) error {
		if err != nil || filepath.Ext(path) != ".go" || strings.HasSuffix(path, "_test.go") {
			return err
		}
		src, err := os.ReadFile(path)
		for i, line := range strings.Split(string(src), "\n") {
			deletes := strings.Contains(line, "ackend.Delete(") || strings.Contains(line, "Backend().Delete(")
			if deletes || strings.Contains(line, "DeleteAll(") {
				found++
				if path != "maintenance/prune.go" {
					t.Errorf("%s:%d deletes objects", path, i+1)
				}
			}
		}
		return err
	}))
	if found < 2 {
		t.Errorf("the search found only %d places: its pattern may be out of date", found)
	}
}

// Two machines with the same name, and folders at the same path, never delete each other's backups.
func TestForgetWithSameHostName(t *testing.T) {
	f := newFixture(t)
	f.write("diary", []byte("mine"))
	first, _ := f.backup()
	f.conf.CacheDir, f.conf.StateDir = t.TempDir(), t.TempDir()
	other := f.reopen()
	var last *snapshot.Snapshot
	for i := range 3 {
		f.write("diary", fmt.Append(nil, i))
		last, _ = f.backup()
	}
	if last.Host != first.Host || last.Source != first.Source || last.MachineID == first.MachineID {
		t.Fatalf("%+v, %+v", first, last)
	}
	rep, err := other.Forget(t.Context(), snapshot.ForgetOptions{Keep: snapshot.Retention{Last: 1}})
	must(t, err)
	all, err := other.Snapshots(t.Context())
	must(t, err)
	if len(rep.Removed) != 2 || len(all) != 2 || all[0].ID != first.ID || all[1].ID != last.ID {
		t.Errorf("removed %v, left %v", rep.Removed, all)
	}
}

// A process that opened the repository long ago still reads all files after several prunes. Each prune copies chunks to
// other packs.
func TestReadAfterPrunes(t *testing.T) {
	need.Slow(t)
	f := newFixture(t)
	const files = 1048
	name := func(i int) string { return fmt.Sprintf("%04d", i) }
	content := func(i int) []byte { return random(uint64(i)+7000, 300) }
	for i := range files {
		f.write(name(i), content(i))
	}
	f.settle()
	var all []*snapshot.Snapshot
	for step := 1; step <= 32; step *= 4 { // each snapshot has a quarter of the files of the previous one
		for i := range files {
			if i%step != 0 {
				must(t, os.RemoveAll(filepath.Join(f.src, name(i))))
			}
		}
		s, _ := f.backup()
		all = append(all, s)
	}
	reader := f.repo
	last := all[len(all)-1]
	for prunes, s := range all[:len(all)-1] {
		_, err := f.reopen().Forget(t.Context(), snapshot.ForgetOptions{IDs: []string{s.ID}})
		must(t, err)
		f.prune(pruneNow)
		for i := prunes * 16; i < files; i += 32 {
			if string(readAll(t, reader, last, name(i), 0, -1)) != string(content(i)) {
				t.Errorf("file %d is wrong after %d prunes", i, prunes+1)
			}
		}
	}
}

// The prune notices the deletion itself, without an earlier listing.
func TestPruneProtectsDeletedBackups(t *testing.T) {
	f := newFixture(t)
	f.write("letter", []byte("dear"))
	s, _ := f.backup()
	other := f.conf
	other.CacheDir = ""
	other.StateDir = ""
	thief, err := Open(other)
	must(t, err)
	must(t, thief.Drop(t.Context(), s))

	_, err = f.repo.Prune(t.Context(), maintenance.PruneOptions{Immediate: true, ProtectDeleted: true})
	if !errors.Is(err, maintenance.ErrDeleted) {
		t.Fatalf("got %v", err)
	}
	_, err = f.repo.Unforget(t.Context(), nil)
	must(t, err)
	f.verifyRestore(f.src)
}
