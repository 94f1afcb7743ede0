package table

import (
	"os"
	"path/filepath"
	"sync"
	"testing"

	"coffer/backup/internal/chunk"
	"coffer/backup/internal/pack"
	"coffer/test/testfiles"
)

var must = testfiles.Must

func fileIn(t *testing.T) string { return filepath.Join(t.TempDir(), "table") }

// overwrite opens the file of a table for damage.
func overwrite(t *testing.T, tab *Table) *os.File {
	f, err := os.OpenFile(tab.pool.conf.File, os.O_WRONLY, 0)
	must(t, err)
	t.Cleanup(func() { f.Close() })
	return f
}

// fill returns a table with these packs, after it has checked that the table finds their chunks.
func fill(t *testing.T, file string, packs ...int) *Table {
	t.Helper()
	tab := New(Config{File: file})
	for _, n := range packs {
		tab.Add(manifest(n, ids(n*100, 100)...), Valid)
	}
	tab.Trim()

	for _, n := range packs {
		rec := manifest(n, ids(n*100, 100)...)
		rec.Each(func(_ int, _ uint32, c pack.Chunk) { holds(t, tab, c.ID, rec) })
	}
	return tab
}

func sizeOf(t *testing.T, file string) int64 {
	t.Helper()
	info, err := os.Stat(file)
	must(t, err)
	return info.Size()
}

// A process writes only the packs that the file lacks. A file with mostly unneeded packs is replaced.
func TestFileIsUsedAgain(t *testing.T) {
	file := fileIn(t)
	first := fill(t, file, 1, 2, 3, 4)
	perPack := sizeOf(t, file) / 4

	fill(t, file, 4, 5, 2, 1, 3)
	if size := sizeOf(t, file); size != 5*perPack {
		t.Errorf("the file has %d bytes, want %d", size, 5*perPack)
	}

	fill(t, file, 1, 2)
	fill(t, file, 1, 2)
	if size := sizeOf(t, file); size != 2*perPack {
		t.Errorf("the file has %d bytes after most packs were deleted, want %d", size, 2*perPack)
	}
	holds(t, first, id(300), manifest(3, ids(300, 100)...))
}

// The next process repairs a file that is damaged or cut anywhere. The process after it writes nothing.
func TestFileIsNotTrusted(t *testing.T) {
	for at := int64(0); at < 11_000; at += 901 {
		for _, cut := range []bool{false, true} {
			file := fileIn(t)
			f := overwrite(t, fill(t, file, 1, 2, 3))
			_, err := f.WriteAt([]byte("damage"), at)
			must(t, err)
			if cut {
				must(t, f.Truncate(at))
			}

			fill(t, file, 1, 2, 3)
			mended := sizeOf(t, file)
			fill(t, file, 1, 2, 3)
			if size := sizeOf(t, file); size != mended {
				t.Errorf("damage at %d: the file has grown from %d to %d bytes", at, mended, size)
			}
		}
	}
}

// A table sees neither the packs nor the states of its sibling, even while the sibling grows.
func TestSiblings(t *testing.T) {
	file := fileIn(t)
	tab := fill(t, file, 1, 2)
	before := sizeOf(t, file)
	sibling := tab.Sibling()
	sibling.Add(manifest(2, ids(200, 100)...), Removed)
	if sizeOf(t, file) != before {
		t.Error("the sibling has stored the pack again")
	}

	var growing sync.WaitGroup
	defer growing.Wait()
	growing.Go(func() {
		for n := 3; n < 50; n++ {
			tab.Add(manifest(n, ids(200, 100)...), Valid)
		}
		if !tab.Has(id(200), nil) {
			t.Error("the table has the state of its sibling")
		}
	})

	if _, found := sibling.Lookup(id(100)); found || sibling.Packs() != 1 || sibling.Len() != 100 {
		t.Errorf("the sibling has %d packs with %d chunks", sibling.Packs(), sibling.Len())
	}
	must(t, sibling.Visit(func(c chunk.ID, l Loc) {
		if all := sibling.All(c); len(all) != 1 || all[0] != l || l.Slot >= 100 || sibling.Has(c, nil) {
			t.Errorf("visited %+v, found %+v", l, all)
		}
	}))
}
