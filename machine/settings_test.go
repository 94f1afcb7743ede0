package machine

import (
	"bytes"
	"os"
	"path/filepath"
	"testing"

	"coffer/internal/config"
	"coffer/keyring"
)

// The service continues after a mistake in the settings file. Its backups must not contain the mistake, or a recovery
// would fail.
func TestExportValidSettings(t *testing.T) {
	dir := t.TempDir()
	file, u := filepath.Join(dir, "coffer.toml"), &config.Settings{StateDir: dir, Targets: []config.Target{{Name: "d", Path: "/d"}}}
	if err := config.Write(file, u); err != nil {
		t.Fatal(err)
	}
	m, err := New(file, u, keyring.At(dir), Options{})
	if err != nil {
		t.Fatal(err)
	}
	want := m.exportSettings(m.Settings.Policies(), false)
	for _, text := range []string{"hots = 'x'", "host = 'no target'"} {
		if err := os.WriteFile(file, []byte(text), 0o600); err != nil || !bytes.Equal(m.exportSettings(m.Settings.Policies(), false), want) {
			t.Errorf("got %s, %v", m.exportSettings(m.Settings.Policies(), false), err)
		}
	}
}
