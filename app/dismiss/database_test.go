package dismiss_test

import (
	"testing"

	"coffer/app/cli"
	"coffer/internal/problem"
	"coffer/test/clitest"
)

func TestLiveDatabaseIsReportedUntilDismissed(t *testing.T) {
	p := clitest.WithFilesFolder(t)
	p.Write("files/db/PG_VERSION", "17")
	p.Write("files/db/postmaster.pid", "1")
	p.Coffer(cli.ExitOK, "backup")
	p.WantOutput("coffer dismiss --live-database ~/files/db", cli.ExitFailed, "status")

	p.WantOutput("is not in a folder that is backed up", cli.ExitFailed, "dismiss", "--live-database", "~/db")
	p.Coffer(cli.ExitOK, "dismiss", "--live-database", "~/files/db")
	if found := p.Problems(); clitest.HasKind(found, problem.Database) {
		t.Errorf("the status still has %+v", found)
	}
}
