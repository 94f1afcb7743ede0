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
