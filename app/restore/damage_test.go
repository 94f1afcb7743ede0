package restore_test

import (
	"crypto/rand"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"coffer/app/cli"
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
	if strings.Contains(said, "coffer add") {
		t.Errorf("the restore says that the letter is not in a backed-up folder:\n%s", said)
	}

	p.RunHint(said)
	p.WantFile("letter", "dear")
}
