package catalog_test

import (
	"os"
	"testing"

	"coffer/backup/report"
	"coffer/machine/catalog"
	"coffer/test/clitest"
)

// A restore is incomplete if a later snapshot is unreadable, or if the content of a file is.
func TestDamageIsGap(t *testing.T) {
	p := clitest.WithFilesFolder(t)
	first := backUp(p, map[string]string{"video": string(clitest.NoiseOf(1, 200<<10))})
	last := backUp(p, map[string]string{"notes": "later"})
	p.RemoveParity("target")
	p.Corrupt("target/repo/*/snapshots/" + last.ID + "*")
	p.Check(os.RemoveAll(p.Path(".cache")))

	o := catalog.RestoreOptions{Path: p.Path("files"), To: p.Path("out")}
	if done := mustRestore(p, "", o); !hasGap(done.Gaps, report.Damage) || len(done.Failed) > 0 {
		t.Errorf("with a damaged later snapshot, the gaps are %v", done.Gaps)
	}
	if gaps := openCatalog(p, catalog.Query{}).ListingGaps(); len(gaps) != 1 {
		t.Errorf("a search has the gaps %v", gaps)
	}

	// The cache has the directories again.
	p.Corrupt("target/repo/*/packs/*/*")
	o.To = p.Path("again")
	if done := mustRestore(p, first.ID, o); !hasGap(done.Gaps, report.Damage) || len(done.Failed) == 0 {
		t.Errorf("with damaged content, the gaps are %v", done.Gaps)
	}
}
