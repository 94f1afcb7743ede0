package room

import (
	"slices"
	"testing"

	"coffer/backup/snapshot"
)

// No suggestion may treat the last complete backup of a folder as superseded.
func TestOnlyCompleteBackupSupersedes(t *testing.T) {
	old, last := &snapshot.Snapshot{Source: "home"}, &snapshot.Snapshot{Source: "home"}
	checkpoint := &snapshot.Snapshot{Source: "home", Incomplete: true}
	photos := &snapshot.Snapshot{Source: "photos"}
	older, current := splitLast([]*snapshot.Snapshot{photos, old, last, checkpoint})
	if !slices.Equal(older, []*snapshot.Snapshot{old}) || len(current) != 3 {
		t.Errorf("%d snapshots are superseded and %d are current, want 1 and 3", len(older), len(current))
	}
}
