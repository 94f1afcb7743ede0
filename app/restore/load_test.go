package restore_test

import (
	"os"
	"strings"
	"testing"

	"coffer/app/cli"
	"coffer/test/clitest"
	"coffer/test/need"
)

// With --yes, nobody reads a warning before the load. An offline target matters only if it may have a newer dump.
func TestLoadWithYesRefusesOldDump(t *testing.T) {
	need.Slow(t)
	p := clitest.NewSetUpUser(t)
	p.AddSecondTarget()
	dump := p.Path("db.sql")

	p.Write("data", "monday")
	p.Coffer(cli.ExitOK, "add", "--as", dump, "--", "sh", "-c", clitest.FakeServer)
	p.Coffer(cli.ExitOK, "backup")
	p.BackUpWithOffline("second")
	p.Check(os.Rename(p.Path("second"), p.Path("away")))
	p.WantOutput("has loaded", cli.ExitOK, "load", dump, "--yes")

	p.Check(os.Rename(p.Path("away"), p.Path("second")))
	p.Write("data", "tuesday")
	p.BackUpWithOffline("target")
	p.Check(os.Rename(p.Path("second"), p.Path("away")))
	p.Check(os.Remove(p.Path("received")))
	p.WantOutput("without --yes", cli.ExitFailed, "load", dump, "--yes")
	p.WantNoFile("received")

	repo, _ := p.LastBackup("target")
	all, err := repo.Snapshots(t.Context())
	p.Check(err)
	for _, s := range all {
		if s.Source == "~/db.sql" {
			p.WantOutput("has loaded", cli.ExitOK, "load", dump, "--yes", "--at", s.ID)
			return
		}
	}
	t.Error("the target has no dump")
}

// The dump of a small database is not much larger than that of the empty server on the new machine.
func TestEmptyServerOfNewMachineKeepsDump(t *testing.T) {
	need.Slow(t)
	empty := strings.Repeat("system table\n", 100)
	shop := empty + strings.Repeat("order\n", 5)
	p := clitest.WithFilesFolder(t)
	p.Write("data", shop)
	p.Coffer(cli.ExitOK, "add", "--as", p.Path("db.sql"), "--", "sh", "-c", clitest.FakeServer)
	p.Coffer(cli.ExitOK, "backup")

	next, _ := p.RecoverOnNewMachine(cli.ExitOK)
	next.Write("data", empty)
	next.WantOutput("shrank by 30 B", cli.ExitFailed, "backup")
	next.WantOutput("If the server is new or has lost its data: coffer load", cli.ExitFailed, "backup")
	next.WantOutput("has loaded", cli.ExitOK, "load", next.Path("db.sql"), "--yes")
	received, err := os.ReadFile(next.Path("received"))
	if err != nil || !strings.HasSuffix(string(received), shop) {
		t.Errorf("the server has not got the orders: %v", err)
	}

	// Once the machine has a dump of its own, the database may shrink.
	next.Write("data", shop)
	next.Coffer(cli.ExitOK, "backup")
	next.Write("data", empty)
	next.Coffer(cli.ExitOK, "backup")
}

// Until there is a dump, a backup of the folder saves any file that has the dump's name.
func TestLoadRefusesPlantedFile(t *testing.T) {
	p := clitest.WithFilesFolder(t)
	dump := p.Path("files/db.sql")
	p.Write("data", "real")
	p.Coffer(cli.ExitOK, "add", "--as", dump, "--", "sh", "-c", clitest.FakeServer)
	p.Write("files/db.sql", "planted")
	p.Coffer(cli.ExitOK, "backup", p.Path("files"))
	p.Check(os.Remove(p.Path("received")))
	p.Check(os.Remove(dump))

	if out := p.Coffer(cli.ExitOK, "restore", p.Path("files")); strings.Contains(out, "coffer load") {
		t.Errorf("the restore recommends the planted file:\n%s", out)
	}
	p.WantOutput("not a dump that coffer made", cli.ExitFailed, "load", dump, "--yes")
	p.WantNoFile("received")
}
