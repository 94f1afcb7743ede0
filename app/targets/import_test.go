package targets_test

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"coffer/app/cli"
	"coffer/test/clitest"
	"coffer/test/need"
)

// After a key was stolen, the history moves to backups with a new key.
func TestImportWithAnotherKey(t *testing.T) {
	old, p := clitest.NewSetUpUser(t), clitest.NewSetUpUser(t)
	old.Write("letter", "dear")
	old.Coffer(cli.ExitOK, "backup")
	p.WantTranscript("✓ Imported 1 backup to \"target\"; 0 were already there.\nTo see the backups of …: coffer history --from …", "import", old.Path("target"), "--paper-key", old.Home+".key")
	p.Coffer(cli.ExitWrongKey, "import", old.Path("target"), "--paper-key", p.Home+".key")

	// A new target gets no history, which includes the imported one.
	p.AddSecondTarget()
	p.WantOutput("1 backup of other computers", cli.ExitOK, "target", "remove", "target")
}

// If an import could not read a file, the next import says so again, and how to repeat it.
func TestImportIncomplete(t *testing.T) {
	need.Slow(t)
	old, p := clitest.NewSetUpUser(t), clitest.NewSetUpUser(t)
	old.Write("letter", strings.Repeat("dear ", 10000))
	old.Coffer(cli.ExitOK, "backup")
	packs, err := filepath.Glob(old.Path("target/repo/*/packs/*/*"))
	if err != nil || len(packs) != 1 {
		t.Fatalf("%q, %v", packs, err)
	}
	whole, err := os.ReadFile(packs[0])
	if err != nil {
		t.Fatal(err)
	}
	old.RemoveParity("target")
	damaged := slices.Clone(whole)
	damaged[100] ^= 1
	if err := os.WriteFile(packs[0], damaged, 0o600); err != nil {
		t.Fatal(err)
	}
	args := []string{"import", old.Path("target"), "--paper-key", old.Home + ".key"}
	p.Coffer(cli.ExitIncomplete, args...)
	if err := os.WriteFile(packs[0], whole, 0o600); err != nil {
		t.Fatal(err)
	}
	_, id, ok := strings.Cut(p.Coffer(cli.ExitIncomplete, args...), "coffer forget ")
	if !ok {
		t.Fatal("the second import does not say that a file is missing")
	}
	p.Coffer(cli.ExitOK, "forget", "--yes", strings.Fields(id)[0])
	p.Coffer(cli.ExitOK, args...)
}
