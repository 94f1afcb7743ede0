package cli_test

import (
	"testing"

	"coffer/app/cli"
	"coffer/machine"
	"coffer/machine/catalog"
	"coffer/test/clitest"
)

// The first backup to a new target was interrupted. So "latest" is the complete backup at the other target.
func TestMountedLatestIsCompleteBackup(t *testing.T) {
	p := clitest.WithFilesFolder(t)
	p.Coffer(cli.ExitOK, "backup")
	_, complete := p.LastBackup("target")
	p.AddSecondTarget()
	p.BackUpWithOffline("target")
	p.MakeLastCheckpoint("second")

	m, err := machine.Open(p.Path(".config/coffer/coffer.toml"), machine.Options{})
	p.Check(err)
	h, err := catalog.Open(t.Context(), m, catalog.Query{})
	p.Check(err)
	all, err := cli.MountedBackups(t.Context(), h)
	p.Check(err)
	if len(all) != 1 || all[0].ID != complete.ID || !all[0].IsLatest() {
		t.Errorf("got %+v, want only %s", all, complete.ID)
	}
}
