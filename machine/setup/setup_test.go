package setup

import (
	"errors"
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"coffer/internal/config"
	"coffer/seal"
)

// If the state folder cannot be read, for example because it belongs to root, the error says so.
func TestUnreadableState(t *testing.T) {
	dir := t.TempDir()
	if err := os.MkdirAll(filepath.Join(dir, "state/backup.key"), 0o700); err != nil { // also root cannot read a folder as a file
		t.Fatal(err)
	}
	settings := &config.Settings{StateDir: filepath.Join(dir, "state"), Targets: []config.Target{{Name: "disk", Path: filepath.Join(dir, "disk")}}}
	if _, err := Create(t.Context(), filepath.Join(dir, "coffer.toml"), settings, seal.NewKey()); !errors.Is(err, syscall.EISDIR) {
		t.Errorf("got %v", err)
	}
}

// A second setup must not replace the settings that lead to the backups.
func TestCreateKeepsSettings(t *testing.T) {
	file := filepath.Join(t.TempDir(), "coffer.toml")
	if err := os.WriteFile(file, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	settings := &config.Settings{StateDir: t.TempDir(), Targets: []config.Target{{Name: "disk", Path: t.TempDir()}}}
	if _, err := Create(t.Context(), file, settings, seal.NewKey()); !errors.Is(err, ErrSetUp) {
		t.Errorf("got %v, want %v", err, ErrSetUp)
	}
}
