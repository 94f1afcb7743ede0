package targets_test

import (
	"encoding/json"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"coffer/app/cli"
	"coffer/app/targets"
	"coffer/test/clitest"
	"coffer/test/need"
)

func TestCheckWithoutOneTarget(t *testing.T) {
	p := clitest.NewSetUpUser(t)
	p.AddSecondTarget()
	p.SaveLetter("dear")
	p.Check(os.Rename(p.Path("second"), p.Path("away")))

	out, _ := p.Cmd("check", "--json").Output()
	var got targets.CheckResult
	p.Check(json.Unmarshal(out, &got))
	if got.OK || len(got.Gaps) != 1 || got.Gaps[0].Kind != "failed" {
		t.Errorf("got %s", out)
	}
	p.WantOutput(`✓ "target" is intact`, cli.ExitIncomplete, "check")
}

const replaceDiskHint = "The disk may be failing. Replace it"

func TestCheckRepairsAndAdvises(t *testing.T) {
	need.Slow(t)
	old := clitest.NewSetUpUser(t)
	old.SaveLetter("dear")
	for _, pattern := range []string{"packs/*/*", "index/*", "snapshots/*"} {
		old.Corrupt("target/repo/*/" + pattern)
	}

	args := []string{"recover", "--yes", "--target", old.Path("target"), "--paper-key", old.Home + ".key"}
	p := clitest.NewUser(t)
	p.WantOutput(replaceDiskHint, cli.ExitOK, args...)
	p.WantFile("letter", "dear")

	old.WantOutput(replaceDiskHint, cli.ExitOK, "check")
	if out, _ := old.Cmd("status").Output(); !strings.Contains(string(out), replaceDiskHint) {
		t.Errorf("the status does not report the repair:\n%s", out)
	}

	old.RemoveParity("target")
	p = clitest.NewUser(t)
	p.WantOutput("✓ Your files are back.", cli.ExitOK, args...)
	p.WantFile("letter", "dear")
}

// After a repair that found no copy, a check still reports the loss, until a backup stores the files again.
func TestRepairFromFiles(t *testing.T) {
	p := clitest.NewSetUpUser(t)
	p.Write("letter", strings.Repeat("dear ", 10000))
	p.Coffer(cli.ExitOK, "backup")
	packs, err := filepath.Glob(p.Path("target/repo/*/packs/*/*"))
	if err != nil || len(packs) != 1 {
		t.Fatalf("%q, %v", packs, err)
	}
	p.RemoveParity("target")
	if err := os.Truncate(packs[0], 100); err != nil {
		t.Fatal(err)
	}
	if got := p.Coffer(cli.ExitDamaged, "check", "--repair"); !strings.Contains(got, "To replace the damaged data from your current files: coffer backup\n") {
		t.Error(got)
	}
	p.Coffer(cli.ExitOK, "backup")
	p.Coffer(cli.ExitOK, "check")
}
