package machine

import (
	"testing"

	"coffer/backup/snapshot"
	"coffer/internal/config"
)

// The old key stays in use until the new one has a complete backup of each folder that the old one has.
func TestRotationIsComplete(t *testing.T) {
	type backups = []*snapshot.Snapshot
	m := &Machine{Settings: &config.Settings{Folders: []config.Folder{{Name: "home"}, {Name: "photos"}}}}
	home, photos := &snapshot.Snapshot{Source: "home"}, &snapshot.Snapshot{Source: "photos"}
	checkpoint := &snapshot.Snapshot{Source: "home", Incomplete: true}
	for _, c := range []struct {
		name      string
		old, next backups
		want      bool
	}{
		{"a folder is missing", backups{home, photos}, backups{photos}, false},
		{"only a checkpoint", backups{home}, backups{checkpoint}, false},
		{"a checkpoint after a backup", backups{home}, backups{home, checkpoint}, true},
		{"the old key has only a checkpoint", backups{checkpoint, photos}, backups{photos}, true},
	} {
		if _, got := m.rotationRemaining(c.old, c.next); got != c.want {
			t.Errorf("%s: got %t", c.name, got)
		}
	}
}
