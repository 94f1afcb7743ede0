package cli_test

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"coffer/app/cli"
	"coffer/test/clitest"
	"coffer/test/need"
)

// mandoc finds no mistake, and every command has a page.
func TestManual(t *testing.T) {
	need.Programs(t, "mandoc")
	dir := t.TempDir()
	p := clitest.NewUser(t)
	p.Coffer(cli.ExitOK, "man", dir)
	pages, err := filepath.Glob(filepath.Join(dir, "*"))
	if err != nil || len(pages) < 30 {
		t.Fatalf("%d pages, %v", len(pages), err)
	}
	byHand, err := filepath.Glob("../../packaging/man/*.8")
	if err != nil || len(byHand) != 2 {
		t.Fatalf("hand-written pages: %v, %v", byHand, err)
	}
	lint := exec.Command("mandoc", append([]string{"-Tlint", "-W", "error"}, append(pages, byHand...)...)...)
	if out, err := lint.CombinedOutput(); err != nil {
		t.Errorf("mandoc (Debian package mandoc): %v\n%s", err, out)
	}
	for _, page := range pages {
		if text, err := os.ReadFile(page); err != nil || strings.Contains(string(text), p.Home) {
			t.Errorf("%s contains the home folder of the build: %v", page, err)
		}
	}
}

// The help lists exactly the commands that people need.
func TestHelp(t *testing.T) {
	help := clitest.NewUser(t).Coffer(cli.ExitOK, "--help")
	if n := len(regexp.MustCompile(`(?m)^.{12}[a-z0-9]+ +[A-Z]`).FindAllString(help, -1)); n != 29 {
		t.Errorf("%d commands:\n%s", n, help)
	}
	if again := clitest.NewUser(t).Coffer(cli.ExitOK, "help"); again != help {
		t.Errorf("coffer help prints\n%s", again)
	}
	if one := clitest.NewUser(t).Coffer(cli.ExitOK, "help", "key", "print"); !strings.Contains(one, "Usage: coffer key print") {
		t.Errorf("coffer help key print prints\n%s", one)
	}
}

// By itself, pflag prints "--yes[=true|false]".
func TestHelpShowsPlainSwitches(t *testing.T) {
	clitest.NewUser(t).WantOutput("  --yes  ", cli.ExitOK, "load", "--help")
}
