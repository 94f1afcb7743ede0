package sources_test

import (
	"slices"
	"strings"
	"testing"

	"coffer/app/cli"
	"coffer/test/clitest"
	"coffer/test/need"
	"coffer/test/testuser"
)

func TestExcludeFullPathOnlyInItsFolder(t *testing.T) {
	p := clitest.NewSetUpUser(t)
	other := t.TempDir()
	p.Coffer(cli.ExitOK, "add", other)
	p.Write("debug.log", "noise")

	p.Coffer(cli.ExitOK, "exclude", p.Path("debug.log"))
	for _, f := range p.Open().Settings.Folders {
		if got, want := slices.Contains(f.Exclude, p.Path("debug.log")), f.Path == p.Home; got != want {
			t.Errorf("%s has the patterns %q", f.Path, f.Exclude)
		}
	}
}

// "coffer exclude" lists the btrfs snapshots that backups exclude.
func TestExcludeListsSnapshots(t *testing.T) {
	need.Disks(t)
	need.Programs(t, "mkfs.btrfs")
	testuser.LockDisks(t)
	p := clitest.NewSetUpUser(t)
	testuser.Shell(t, p.Home, "mkdir disk; truncate -s 128M image; mkfs.btrfs -q image; mount -o loop image disk")
	defer testuser.Shell(t, p.Home, "umount --lazy disk")
	testuser.Shell(t, p.Path("disk"), "btrfs subvolume create home; btrfs subvolume snapshot -r home frozen")
	if got := p.Coffer(cli.ExitOK, "exclude"); !strings.HasSuffix(got, "  snapshot  ~/disk/frozen\n") {
		t.Error(got)
	}
}

func TestExcludeSaysWhatHasNoEffect(t *testing.T) {
	p := clitest.NewSetUpUser(t)
	p.Write("Season [2019]/film", "")

	if out := p.Coffer(cli.ExitOK, "exclude", p.Path("Season [2019]")); strings.Contains(out, "matches nothing") {
		t.Errorf("an existing folder:\n%s", out)
	}
	p.WantOutput(`"*.ios" matches nothing`, cli.ExitOK, "exclude", "*.ios")
	p.WantOutput(`"*.iso" is not among the patterns`, cli.ExitOK, "exclude", "--undo", "*.iso")
	p.WantOutput("coffer remove", cli.ExitUsage, "exclude", p.Home)

	p.Sh("rm -r Season*")
	if out := p.Coffer(cli.ExitOK, "exclude", "--undo", p.Path("Season [2019]")); strings.Contains(out, "Season") {
		t.Errorf("after the undo:\n%s", out)
	}
}
