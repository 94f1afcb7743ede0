package targets_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"coffer/app/cli"
	"coffer/test/clitest"
	"coffer/test/need"
	"coffer/test/testfiles"
	"coffer/test/testuser"
)

func TestMoveSharedDisk(t *testing.T) {
	need.Slow(t)
	for _, copier := range []string{"coffer", "user"} {
		t.Run(copier, func(t *testing.T) {
			small, big := clitest.UsedDisk(t, "Small"), clitest.UsedDisk(t, "Big")
			family := clitest.FamilyAt(t, small, nil, "anna", "ben")
			if copier == "user" {
				// The copy lacks the hidden files, and its packs are cut off.
				testuser.Shell(t, small, "cp -r coffer* "+big)
				testuser.Shell(t, big, "rm -r */.coffer; truncate -s 100 */repo/*/packs/*/*=")
			}

			// The folders keep the names on the printed sheets, although the second person moves first.
			for _, name := range []string{"ben", "anna"} {
				p := family[name]
				want := filepath.Join(big, filepath.Base(p.Settings().Targets[0].Path))
				p.Write("late", name)
				p.Coffer(cli.ExitOK, "backup")
				p.Flow(clitest.Script{clitest.TitleTarget: clitest.Click("A folder"), "A folder": clitest.Enter(big), "": clitest.Click("Not now")},
					"page", "target", "move").WantStatus(t, cli.ExitOK)
				if targets := p.Settings().Targets; len(targets) != 1 || targets[0].Path != want {
					t.Errorf("the targets are %v", targets)
				}
				p.Coffer(cli.ExitOK, "check")
			}

			testfiles.Must(t, os.RemoveAll(small))
			for name, p := range family {
				p.WantHistoryRecovered(name, big)
			}
		})
	}
}

func TestMoveKeepsDamagedTarget(t *testing.T) {
	need.Slow(t)
	p := clitest.NewSetUpUser(t)
	p.SaveLetter("dear")
	testuser.Shell(t, p.Home, "rm -r .cache target/repo/*/parity target/repo/*/packs/*/*=")
	big := t.TempDir()
	for range 2 {
		p.WantIncomplete("The move is not finished", "target", "move", big)
	}
	if targets := p.Settings().Targets; len(targets) != 2 {
		t.Errorf("the targets are %v", targets)
	}

	// The first suggestion ends the move.
	_, suggested, _ := strings.Cut(p.Coffer(cli.ExitIncomplete, "target", "move", big), ": coffer ")
	suggested, _, _ = strings.Cut(suggested, "\n")
	p.WantIncomplete(`Keep "target"`, strings.Fields(suggested)...)
	if targets := p.Settings().Targets; len(targets) != 1 || targets[0].Path != big {
		t.Errorf("the targets are %v", targets)
	}
	p.WantOutput("dear", cli.ExitOK, "restore", "~/letter", "--to", "-")
}

func TestMoveToOutdatedCopy(t *testing.T) {
	need.Slow(t)
	small, big := clitest.UsedDisk(t, "Small"), clitest.UsedDisk(t, "Big")
	p := clitest.FamilyAt(t, small, nil, "anna")["anna"]
	testuser.Shell(t, small, "cp -r coffer "+big)
	p.WantOutput("coffer target move Small", cli.ExitFailed, "target", "add", big)

	p.Write("late", "only on the small disk")
	p.Coffer(cli.ExitOK, "backup")
	p.Check(os.RemoveAll(small))
	p.WantOutput("The copy is missing 1 backup", cli.ExitFailed, "target", "add", big)
	p.WantOutput("The copy is missing 1 backup", cli.ExitIncomplete, "target", "move", big, "--force")
	p.Coffer(cli.ExitOK, "check")
	p.WantHistoryRecovered("anna", big)
}
