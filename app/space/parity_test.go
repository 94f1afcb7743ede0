package space_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"coffer/app/cli"
	"coffer/test/clitest"
	"coffer/test/need"
)

func TestForgetNowRemovesParity(t *testing.T) {
	need.Slow(t)
	p := clitest.NewSetUpUser(t)
	p.SaveLetter("secret")
	files, err := filepath.Glob(p.Path("target/repo/*/snapshots/*"))
	p.Check(err)
	snapshot, err := os.ReadFile(files[0])
	p.Check(err)
	copies := func() (n int) {
		parity, err := filepath.Glob(p.Path("target/repo/*/parity/*"))
		p.Check(err)
		for _, file := range parity {
			content, err := os.ReadFile(file)
			p.Check(err)
			n += strings.Count(string(content), string(snapshot))
		}
		return n
	}

	p.SaveLetter("harmless")
	before := copies()
	p.Coffer(cli.ExitOK, "forget", "--yes", "--now", filepath.Base(files[0])[:8])
	if after := copies(); before != 1 || after != 0 {
		t.Errorf("the parity had %d copies of the snapshot, and now has %d", before, after)
	}
}
