package upkeep

import (
	"testing"
	"time"

	"coffer/backup/snapshot"
)

// The restore test uses the backup that a restore would take, and not a later checkpoint that lacks its files.
func TestRestoreTestUsesCurrentBackup(t *testing.T) {
	complete := &snapshot.Snapshot{Host: "pc", Source: "~", Path: "/home/anna", Time: time.Unix(1, 0)}
	checkpoint := &snapshot.Snapshot{Host: "pc", Source: "~", Path: "/home/ann", Time: time.Unix(2, 0), Incomplete: true}
	foreign := &snapshot.Snapshot{Host: "other", Source: "~", Path: "/home/anna", Time: time.Unix(3, 0)}

	got := currentSnapshots(nil, []*snapshot.Snapshot{complete, checkpoint, foreign}, "pc")
	if got["~"] != complete {
		t.Errorf("got %+v", got["~"])
	}
}
