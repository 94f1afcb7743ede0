//go:build unix

package backup

import (
	"context"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"coffer/backup/internal/store"
	"coffer/backup/maintenance"
	"coffer/backup/restore"
	"coffer/backup/snapshot"
	"coffer/upstream"
)

func TestDiff(t *testing.T) {
	f := newFixture(t)
	f.fill()
	f.settle()
	a, _ := f.backup()
	f.write("dir1/new/file", []byte("new"))
	f.write("text", []byte("changed"))
	must(t, os.Remove(filepath.Join(f.src, "dir2/file2")))
	must(t, os.RemoveAll(filepath.Join(f.src, "dir3")))
	must(t, os.WriteFile(filepath.Join(f.src, "dir3"), nil, 0o644))
	must(t, os.Chmod(filepath.Join(f.src, "large"), 0o600))
	f.settle()
	b, rep := f.backup()
	if stored := f.stored(); rep.Used != stored {
		t.Errorf("the backups use %d bytes, but the report says %d", stored, rep.Used)
	}
	var got []string
	collect := func(c snapshot.Change) error {
		if c.Kind != "metadata" || c.New.Type != "dir" {
			got = append(got, c.Kind+" "+c.Path)
		}
		return nil
	}
	must(t, f.repo.Diff(t.Context(), a, b, "/", collect))
	want := []string{"added /dir1/new", "added /dir1/new/file", "removed /dir2/file2", "type /dir3"}
	for _, n := range []string{"10", "17", "24", "3", "31", "38", "45", "52", "59"} {
		want = append(want, "removed /dir3/file"+n)
	}
	want = append(want, "metadata /large", "content /text")
	if !slices.Equal(got, want) {
		t.Errorf("got\n%s\nwant\n%s", strings.Join(got, "\n"), strings.Join(want, "\n"))
	}
	got = nil
	must(t, f.repo.Diff(t.Context(), a, a, "/", collect))
	must(t, f.repo.Diff(t.Context(), a, b, "dir1", collect))
	if want = want[:2]; !slices.Equal(got, want) {
		t.Errorf("below dir1: %q", got)
	}
}

// countingBackend counts the packs that are read.
type countingBackend struct {
	upstream.Backend
	packs atomic.Int64
}

func (c *countingBackend) Get(ctx context.Context, name string, off, n int64) (io.ReadCloser, upstream.Info, error) {
	if strings.HasPrefix(name, store.PackDir) {
		c.packs.Add(1)
	}
	return c.Backend.Get(ctx, name, off, n)
}

// Listing all snapshots reads each directory from the backend only once, even in several processes.
func TestDirectoriesAreCached(t *testing.T) {
	f := newFixture(t)
	f.fill()
	for i := range 12 {
		f.write("dir1/edit", []byte{byte(i)})
		f.backup()
	}
	count := &countingBackend{Backend: f.backend}
	f.conf.Backend, f.conf.CacheDir = count, t.TempDir() // of another machine
	for _, cached := range []bool{false, true} {
		r := f.reopen()
		all, err := r.Snapshots(t.Context())
		must(t, err)
		changes := 0
		for i, s := range all[1:] {
			must(t, r.Diff(t.Context(), all[i], s, "/", func(c snapshot.Change) error {
				if c.Path == "/dir1/edit" {
					changes++
				}
				return nil
			}))
		}
		if n := count.packs.Swap(0); changes != 11 || cached != (n == 0) {
			t.Errorf("cached %v: %d changes, %d packs read", cached, changes, n)
		}
	}
}

// If index objects are missing or damaged, Repair writes them again from the footers of the packs.
func TestRepair(t *testing.T) {
	t.Run("with cache", func(t *testing.T) { testRepair(t, func(*fixture) {}) })
	t.Run("without cache", func(t *testing.T) { testRepair(t, (*fixture).loseCache) })
}

func testRepair(t *testing.T, lose func(*fixture)) {
	f := newFixture(t)
	f.fill()
	f.settle()
	f.backup()
	f.write("more", random(3, 100<<10))
	f.settle()
	f.backup()
	for name, b := range f.all() {
		switch {
		case folderOf(name) == "index" && len(b)%2 == 0:
			b[len(b)/2] ^= 1
			f.put(name, b)
		case folderOf(name) == "index":
			must(t, f.backend.Delete(t.Context(), name))
		}
	}
	lose(f)
	if rep, err := f.repo.Check(t.Context(), maintenance.CheckOptions{}); err != nil || len(rep.Problems) == 0 {
		t.Errorf("check found no problem after objects were deleted: %+v, %v", rep, err)
	}
	rep, err := f.repo.Repair(t.Context(), maintenance.RepairOptions{})
	if err != nil || rep.IndexedPacks != f.count(store.PackDir) || len(rep.Lost) > 0 {
		t.Errorf("%+v, %v", rep, err)
	}
	f.verifyRestore(f.src)
	if _, rep := f.backup(); rep.Read != 0 {
		t.Errorf("after a repair %d bytes were read again", rep.Read)
	}
}

// Check reports each damaged pack and the files that need it. All other files can be restored. After a
// repair, the next backup stores the damaged data again, and then old snapshots are complete, too.
func TestRepairHeals(t *testing.T) {
	f := newFixture(t)
	f.fill()
	f.settle()
	first, _ := f.backup()
	var packs []string
	for name := range f.all() {
		if folderOf(name) == "packs" {
			packs = append(packs, name)
		}
	}
	slices.Sort(packs)
	f.loseCache()
	clean, err := f.repo.Check(t.Context(), maintenance.CheckOptions{ReadData: true})
	if err != nil || len(clean.Problems) > 0 {
		t.Fatalf("%+v, %v", clean, err)
	}
	for i, name := range packs {
		if i%3 == 0 {
			must(t, f.backend.Delete(t.Context(), name))
		} else if i%3 == 1 {
			b := f.all()[name]
			b[len(b)/3] ^= 1
			f.put(name, b)
		}
	}
	f.loseCache()
	rep, err := f.repo.Check(t.Context(), maintenance.CheckOptions{ReadData: true})
	must(t, err)
	touched := make(map[string]bool)
	for _, p := range rep.Problems {
		if !slices.Contains(packs, p.Object) {
			t.Errorf("check blames %s", p.Object)
		}
		for _, touch := range p.Affected {
			touched[strings.TrimPrefix(touch.Snapshot+touch.Path, first.ID+f.src)] = true
		}
	}
	out := filepath.Join(t.TempDir(), "out")
	got, err := f.repo.Restore(t.Context(), first, restore.Options{To: out})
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
	fixed, err := f.repo.Repair(t.Context(), maintenance.RepairOptions{ReadData: true})
	if err != nil || len(fixed.DamagedPacks) != len(rep.Problems) {
		t.Errorf("check found %d problems, repair %+v, %v", len(rep.Problems), fixed, err)
	}
	f.backup()
	f.loseCache()
	healed := filepath.Join(t.TempDir(), "healed")
	got, err = f.repo.Restore(t.Context(), first, restore.Options{To: healed})
	if err != nil || len(got.Failed) > 0 {
		t.Errorf("files that a repair and a backup did not heal: %+v, %v", got.Failed, err)
	}
	same(t, healed, f.src)
	if rep, err := f.repo.Check(t.Context(), maintenance.CheckOptions{ReadData: true}); err != nil || len(rep.Problems) > 0 {
		t.Errorf("everything can be restored, but check still reports %+v, %v", rep.Problems, err)
	}
	if again, err := f.repo.Repair(t.Context(), maintenance.RepairOptions{ReadData: true}); err != nil || len(again.DamagedPacks) > 0 {
		t.Errorf("a second repair: %+v, %v", again, err)
	}
}

// A repair removes damaged packs. Until a backup stores the lost files again, Check reports these files.
func TestCheckAfterRepair(t *testing.T) {
	f := newFixture(t)
	f.write("file", random(1, 100<<10))
	f.settle()
	f.backup()
	for name, b := range f.all() {
		if folderOf(name) == "packs" {
			b[len(b)/2] ^= 1
			f.put(name, b)
		}
	}
	_, err := f.repo.Repair(t.Context(), maintenance.RepairOptions{ReadData: true})
	must(t, err)
	if rep, err := f.repo.Check(t.Context(), maintenance.CheckOptions{}); err != nil || len(rep.Problems) == 0 {
		t.Errorf("a file is lost, but check reports no problem: %v", err)
	}
	f.backup()
	f.verifyRestore(f.src)
}
