package main

import (
	"testing"

	"coffer/machine"
	"coffer/machine/catalog"
)

// The first backup to a new target was interrupted. So "latest" is the complete backup at the other target.
func TestMountedLatestIsCompleteBackup(t *testing.T) {
	p := withFilesFolder(t)
	p.run(exitOK, "backup")
	_, complete := p.lastBackup("target")
	p.addSecondTarget()
	p.backUpWithOffline("target")
	p.makeLastCheckpoint("second")

	m, err := machine.Open(p.path(".config/coffer/coffer.toml"), machine.Options{})
	p.check(err)
	h, err := catalog.Open(t.Context(), m, catalog.Query{})
	p.check(err)
	all, err := new(cli).mountedBackups(t.Context(), h)
	p.check(err)
	if len(all) != 1 || all[0].ID != complete.ID || !all[0].latest {
		t.Errorf("got %+v, want only %s", all, complete.ID)
	}
}
