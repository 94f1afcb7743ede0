package main

import (
	"os"
	"strings"
	"testing"

	"coffer/test/need"
)

// fakeServer is a shell line that stands for both the dump program and the client. Its dump is the file "data", and it
// adds what it gets to the file "received".
const fakeServer = "cat >>~/received; cat ~/data; : mariadb-dump -u root --single-transaction --all-databases " +
	"--routines --events --flush-privileges"

// With --yes, nobody reads a warning before the load. An offline target matters only if it may have a newer dump.
func TestLoadWithYesRefusesOldDump(t *testing.T) {
	need.Slow(t)
	p := newSetUpUser(t)
	p.addSecondTarget()
	dump := p.path("db.sql")

	p.write("data", "monday")
	p.run(exitOK, "add", "--as", dump, "--", "sh", "-c", fakeServer)
	p.run(exitOK, "backup")
	p.backUpWithOffline("second")
	p.check(os.Rename(p.path("second"), p.path("away")))
	p.wantOutput("has loaded", exitOK, "load", dump, "--yes")

	p.check(os.Rename(p.path("away"), p.path("second")))
	p.write("data", "tuesday")
	p.backUpWithOffline("target")
	p.check(os.Rename(p.path("second"), p.path("away")))
	p.check(os.Remove(p.path("received")))
	p.wantOutput("without --yes", exitFailed, "load", dump, "--yes")
	p.wantNoFile("received")

	repo, _ := p.lastBackup("target")
	all, err := repo.Snapshots(t.Context())
	p.check(err)
	for _, s := range all {
		if s.Source == "~/db.sql" {
			p.wantOutput("has loaded", exitOK, "load", dump, "--yes", "--at", s.ID)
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
	p := withFilesFolder(t)
	p.write("data", shop)
	p.run(exitOK, "add", "--as", p.path("db.sql"), "--", "sh", "-c", fakeServer)
	p.run(exitOK, "backup")

	next, _ := p.recoverOnNewMachine(exitOK)
	next.write("data", empty)
	next.wantOutput("shrank by 30 B", exitFailed, "backup")
	next.wantOutput("If the server is new or has lost its data: coffer load", exitFailed, "backup")
	next.wantOutput("has loaded", exitOK, "load", next.path("db.sql"), "--yes")
	received, err := os.ReadFile(next.path("received"))
	if err != nil || !strings.HasSuffix(string(received), shop) {
		t.Errorf("the server has not got the orders: %v", err)
	}

	// Once the machine has a dump of its own, the database may shrink.
	next.write("data", shop)
	next.run(exitOK, "backup")
	next.write("data", empty)
	next.run(exitOK, "backup")
}

// Until there is a dump, a backup of the folder saves any file that has the dump's name.
func TestLoadRefusesPlantedFile(t *testing.T) {
	p := withFilesFolder(t)
	dump := p.path("files/db.sql")
	p.write("data", "real")
	p.run(exitOK, "add", "--as", dump, "--", "sh", "-c", fakeServer)
	p.write("files/db.sql", "planted")
	p.run(exitOK, "backup", p.path("files"))
	p.check(os.Remove(p.path("received")))

	if out := p.run(exitOK, "restore", p.path("files")); strings.Contains(out, "coffer load") {
		t.Errorf("the restore recommends the planted file:\n%s", out)
	}
	p.wantOutput("not a dump that coffer made", exitFailed, "load", dump, "--yes")
	p.wantNoFile("received")
}
