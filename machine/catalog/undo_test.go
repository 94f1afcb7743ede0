package catalog_test

import (
	"testing"

	"coffer/machine/catalog"
	"coffer/test/clitest"
)

// An undo must not reverse an earlier restore than the user means, nor remove files whose originals are gone.
func TestUndoGuards(t *testing.T) {
	p := clitest.WithFilesFolder(t)
	s := backUp(p, map[string]string{"letter": "saved"})
	p.Sh("mv files/letter files/renamed")
	m := p.Open()
	for _, wantStale := range []bool{false, true} { // the second restore has nothing to do
		finish := catalog.TrackUndo(m)
		mustRestore(p, s.ID, catalog.RestoreOptions{Path: p.Path("files"), Exact: true})
		p.Check(finish())
		if _, stale := catalog.StaleUndo(m); stale != wantStale {
			t.Errorf("the undo log is stale: %t, want %t", stale, wantStale)
		}
	}

	p.Sh("rm -r files/Later*")
	if _, _, err := catalog.Undo(m, false); err == nil {
		t.Error("the undo ignores that an original is gone")
	}
	p.WantFile("files/letter", "saved")
}
