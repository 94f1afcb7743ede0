package vault

import (
	"os"
	"path/filepath"
	"testing"

	"coffer/internal/config"
)

// A note neither replaces access keys that work, nor writes elsewhere, nor runs a command.
func TestHostileNote(t *testing.T) {
	file := filepath.Join(t.TempDir(), "coffer.toml")
	got, err := TargetsOfNote(file, []byte(`{"targets": [{"name": "typed", "access_key": "old"}, {"name": "../x", "access_key": "x"},
		{"name": "a", "url": "rclone::sftp,ssh=evil:"}, {"name": "b", "url": "rclone:nas,ssh=evil:"}, {"name": "good", "url": "rclone:drive:a,b"}]}`), config.Target{Name: "typed"})
	if written, _ := os.ReadDir(filepath.Dir(file)); err != nil || len(written) > 0 || len(got) != 1 || got[0].Name != "good" {
		t.Errorf("got %v, wrote %v: %v", got, written, err)
	}
}
