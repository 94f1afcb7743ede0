package main

import (
	"os"
	"testing"
)

// With --yes, nobody reads a warning before the load. An offline target matters only if it may have a newer dump.
func TestLoadWithYesRefusesOldDump(t *testing.T) {
	p := ready(t)
	p.addSecond()
	dump := p.path("db.sql")

	// This shell line stands for both the dump program and the client. It records what the server would get.
	const server = "cat >>~/received; cat ~/data; : mariadb-dump -u root --single-transaction --all-databases " +
		"--routines --events --flush-privileges"
	p.write("data", "monday")
	p.run(exitOK, "add", "--as", dump, "--", "sh", "-c", server)
	p.run(exitOK, "backup")
	p.backsUpWithout("second")
	p.check(os.Rename(p.path("second"), p.path("away")))
	p.says("has loaded", exitOK, "load", dump, "--yes")

	p.check(os.Rename(p.path("away"), p.path("second")))
	p.write("data", "tuesday")
	p.backsUpWithout("target")
	p.check(os.Rename(p.path("second"), p.path("away")))
	p.check(os.Remove(p.path("received")))
	p.says("leave out --yes", exitFailed, "load", dump, "--yes")
	p.lacksFile("received")

	repo, _ := p.lastBackup("target")
	all, err := repo.Snapshots(t.Context())
	p.check(err)
	for _, s := range all {
		if s.Source == "~/db.sql" {
			p.says("has loaded", exitOK, "load", dump, "--yes", "--at", s.ID)
			return
		}
	}
	t.Error("the target has no dump")
}
