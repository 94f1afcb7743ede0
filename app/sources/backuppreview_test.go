package sources_test

import (
	"os"
	"testing"

	"coffer/app/cli"
	"coffer/test/clitest"
	"coffer/test/need"
)

func TestBackupDryRun(t *testing.T) {
	need.Slow(t)
	p := clitest.WithFilesFolder(t)
	p.Write("srv/dir/same", "same")
	p.Write("srv/dir/edited", "old")
	p.Coffer(cli.ExitOK, "add", p.Path("srv"), "--exclude", "*.iso", "--before", "touch "+p.Path("ran"))
	p.WantOutput("2 files new or changed", cli.ExitOK, "backup", "--dry-run", p.Path("srv"))
	p.WantNoFile("ran")
	p.Coffer(cli.ExitOK, "backup")

	p.Write("srv/dir/edited", "newer")
	p.Write("srv/added", "12")
	p.Write("srv/big.iso", "excluded")
	const listTarget = "find target -type f -exec cksum {} + | sort"
	before := p.Sh(listTarget)
	p.WantTranscript(`new ~/srv/added
changed ~/srv/dir/edited
~/srv would be backed up to "target": 3 files, 11 B. 2 files new or changed, 7 B.
This was a dry run. Nothing was saved.`, "backup", "--dry-run", p.Path("srv"))
	if after := p.Sh(listTarget); after != before {
		t.Errorf("the target has changed from\n%s\nto\n%s", before, after)
	}
	p.WantOutput("3 files, 11 B. 2 files new or changed.", cli.ExitOK, "backup", p.Path("srv"))

	p.Check(os.Rename(p.Path("target"), p.Path("away")))
	p.WantGap(`with "target"`, cli.ExitIncomplete, "backup", "--dry-run")
}
