package install_test

import (
	"strings"
	"testing"

	"coffer/app/cli"
	"coffer/test/clitest"
	"coffer/test/need"
	"coffer/test/testuser"
)

// The pack of the newest snapshot has its root directory, so nothing of that snapshot can be restored.
func TestRecoverBeyondRepair(t *testing.T) {
	need.Slow(t)
	old := clitest.NewSetUpUser(t)
	old.SaveLetter("january")
	testuser.Shell(t, old.Home, "cp -r target/repo/*/packs target/earlier")
	old.SaveLetter("june")
	old.RemoveParity("target")
	old.Corrupt("target/repo/*/packs/*/*")
	testuser.Shell(t, old.Home, "cp -r target/earlier/* target/repo/*/packs; rm -r target/earlier")

	p := clitest.NewUser(t)
	said := p.Coffer(cli.ExitDamaged, "recover", "--yes", "--target", old.Path("target"), "--paper-key", old.Home+".key")
	if strings.Contains(said, "Your files are back") || !strings.Contains(said, "because the backup is damaged") {
		t.Errorf("the recovery says:\n%s", said)
	}

	// The earlier backup is intact, but the later version of the letter stays lost.
	hint := clitest.RestoreHint.FindStringSubmatch(said)
	if hint == nil {
		t.Fatalf("there is no hint in\n%s", said)
	}
	p.WantOutput("Some of your later work may be missing", cli.ExitDamaged, strings.Fields(hint[1])...)
	p.WantFile("letter", "january")
}

// Nobody can tell how many files only the unreadable snapshot had.
func TestRecoverWithoutNewestSnapshot(t *testing.T) {
	need.Slow(t)
	old := clitest.NewSetUpUser(t)
	old.SaveLetter("january")
	testuser.Shell(t, old.Home, "cp -a target/repo/*/snapshots target/earlier")
	old.SaveLetter("june")
	old.RemoveParity("target")
	old.Corrupt("target/repo/*/snapshots/*")
	testuser.Shell(t, old.Home, "cp -a target/earlier/* target/repo/*/snapshots; rm -r target/earlier")

	p := clitest.NewUser(t)
	p.WantOutput("Some of your files may be missing or old", cli.ExitDamaged,
		"recover", "--yes", "--target", old.Path("target"), "--paper-key", old.Home+".key")
	p.WantFile("letter", "january")
}
