package catalog

import (
	"path/filepath"
	"testing"

	"coffer/internal/disk"
	"coffer/test/testfiles"
)

// No backup has what the user saved after the preflight, so a rewind must not delete it to make room.
func TestChangedFileIsNotDeletedForRoom(t *testing.T) {
	for _, changed := range []bool{false, true} {
		dir := t.TempDir()
		path := filepath.Join(dir, "letter")
		testfiles.Write(t, dir, "letter", "dear")
		pf := &preflight{displaced: make(map[string]*displacedFile)}
		pf.recordDisplaced(path, "")
		if changed {
			testfiles.Write(t, dir, "letter", "dear Anna")
		}
		if err := pf.displaced[path].remove(); disk.Exists(path) != changed || (err != nil) != changed {
			t.Errorf("changed %t: it exists: %t, %v", changed, disk.Exists(path), err)
		}
	}
}

// A rewind that lacks space starts only if the files that it may delete free enough. Later work need not fit.
func TestShortageBlocks(t *testing.T) {
	for _, c := range []struct {
		short             Shortage
		makeRoom, discard bool // whether that option helps
	}{
		{Shortage{Need: 10, Free: 4, Saved: 6}, true, true},
		{Shortage{Need: 10, Free: 4, Saved: 5, Unsaved: 1}, false, true},
		{Shortage{Need: 10, Free: 4, Saved: 4, Unsaved: 1}, false, false},
		{Shortage{Need: 10, Free: 4, LaterWork: 6}, true, true},
	} {
		if s := c.short; !s.blocks(RestoreOptions{}) || s.MakeRoomHelps() != c.makeRoom || s.DiscardHelps() != c.discard {
			t.Errorf("%#v: making room helps: %t, discarding helps: %t", s, s.MakeRoomHelps(), s.DiscardHelps())
		}
	}
}

func TestOnlyEnoughIsDeletedForRoom(t *testing.T) {
	dir := t.TempDir()
	pf := new(Catalog).newPreflight()
	for _, name := range []string{"a", "b", "other disk"} {
		testfiles.Write(t, dir, name, "work")
		pf.recordDisplaced(filepath.Join(dir, name), name)
	}
	pf.disks["other disk"] = 1

	const margin = 256 << 10
	for _, c := range []struct {
		short Shortage
		want  int
	}{
		{Shortage{Free: margin - 1, LaterWork: 1}, 0}, // later work is given up first, because the backups have it
		{Shortage{Free: margin - 1}, 1},
		{Shortage{Need: 1 << 30}, 1},
	} {
		pf.Shortages = []Shortage{c.short}
		got := pf.makeRoom(t.Context(), RestoreOptions{Discard: true})
		if got.Unsaved.Count != c.want || !disk.Exists(filepath.Join(dir, "other disk")) {
			t.Errorf("%#v: %q were deleted, want %d files", c.short, got.Unsaved.Paths, c.want)
		}
	}
}
