package machine

import (
	"testing"

	"coffer/internal/config"
)

// Metadata neither replaces access keys that work, nor writes elsewhere, nor runs a command.
func TestHostileMetadata(t *testing.T) {
	got, err := TargetsOfMetadata([]byte(`{"targets": [{"name": "typed", "access_key": "old"}, {"name": "../x", "path": "/x", "access_key": "x"},
		{"name": "a", "url": "rclone::sftp,ssh=evil:"}, {"name": "b", "url": "rclone:nas,ssh=evil:"}, {"name": "good", "url": "rclone:drive:a,b"}]}`), config.Target{Name: "typed"})
	if err != nil || len(got) != 1 || got[0].Name != "good" {
		t.Errorf("got %v: %v", got, err)
	}
}
