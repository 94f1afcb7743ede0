package catalog_test

import (
	"crypto/rand"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"coffer/app/cli"
	"coffer/backup/report"
	"coffer/machine/catalog"
	"coffer/test/clitest"
	"coffer/test/need"
)

func TestDamagedFilesComeFromOtherTarget(t *testing.T) {
	need.Slow(t)
	p := clitest.NewSetUpUser(t)
	p.AddSecondTarget()
	for range 30 {
		p.Write("notes/"+rand.Text(), rand.Text())
	}
	p.Coffer(cli.ExitOK, "backup")

	// The directories are still in the cache. The second target has the later snapshot, so the restore chooses it.
	p.Coffer(cli.ExitOK, "find", p.Path("notes"))
	p.RemoveParity("second")
	p.Corrupt("second/repo/*/packs/*/*")
	p.Check(os.RemoveAll(p.Path("notes")))

	said := p.Coffer(cli.ExitDamaged, "restore", p.Path("notes"))
	if strings.Count(said, "\n") > 8 || !strings.Contains(said, `on "target"`) {
		t.Errorf("the restore must summarize the damage, and name the other target:\n%s", said)
	}
	p.RunHint(said)
	if notes, err := os.ReadDir(p.Path("notes")); err != nil || len(notes) != 30 {
		t.Errorf("%d notes are back: %v", len(notes), err)
	}
}

func TestDamagedFilesComeFromOfflineTarget(t *testing.T) {
	need.Slow(t)
	p := clitest.NewSetUpUser(t)
	p.AddSecondTarget()
	p.SaveLetter("dear")
	p.RemoveParity("target")
	p.Corrupt("target/repo/*/packs/*/*")
	p.Check(os.Remove(p.Path("letter")))

	offline := filepath.Join(t.TempDir(), "second")
	p.Check(os.Rename(p.Path("second"), offline))
	said := p.Coffer(cli.ExitDamaged, "restore", p.Path("letter"))
	p.Check(os.Rename(offline, p.Path("second")))

	p.RunHint(said)
	p.WantFile("letter", "dear")
}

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
