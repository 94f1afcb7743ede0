package app_test

import (
	"strings"
	"testing"

	"coffer/app/cli"
	"coffer/internal/problem"
	"coffer/test/clitest"
	"coffer/test/need"
)

// The user deletes the only backup while the service cannot make another one.
func TestStatusIsBadWithoutBackup(t *testing.T) {
	need.Slow(t)
	p := clitest.NewSetUpUser(t)
	p.StartService()
	p.SaveLetter("dear")
	p.Coffer(cli.ExitOK, "pause")
	for _, free := range [][]string{{"forget", "--yes"}, {"forget", "--yes", "--now"}} {
		p.Coffer(cli.ExitOK, "backup")
		p.Coffer(cli.ExitOK, append(free, p.BackupIDs("target")...)...)
		p.WantOutput("not backed up yet", cli.ExitOK, "status")
	}
}

// Without the service, the status knows what commands have found.
func TestStatusRemembersCommands(t *testing.T) {
	p := clitest.NewSetUpUser(t)
	p.WantOutput("not backed up yet", cli.ExitFailed, "status")
	p.SaveLetter("dear")
	if got := p.Coffer(cli.ExitFailed, "status"); !strings.Contains(got, "last backed up") || strings.Contains(got, "damaged") {
		t.Errorf("after a backup:\n%s", got)
	}

	p.RemoveParity("target")
	p.Corrupt("target/repo/*/packs/*/*")
	p.Coffer(cli.ExitDamaged, "check")
	p.WantOutput(`Backups on "target" are damaged`, cli.ExitFailed, "status")
	p.WantOutput("The disk may be failing, so replace it: coffer target move target", cli.ExitOK, "backup")

	p.Coffer(cli.ExitOK, "check", "--repair")
	if clitest.HasKind(p.Problems(), problem.Damage) {
		t.Errorf("after the repair: %+v", p.Problems())
	}
}
