package app

import (
	"path/filepath"
	"testing"

	"coffer/internal/config"
)

// The settings of a setup are not written yet, but they decide whether the terminal may put the key into a file.
func TestNoPaperInBackups(t *testing.T) {
	home := t.TempDir()
	a := &App{ConfigFile: filepath.Join(home, "coffer.toml")}
	for dir, want := range map[string]bool{home: false, t.TempDir(): true} {
		a.plannedSettings = nil
		if a.MayHoldKey(filepath.Join(dir, "coffer")) {
			t.Error("without settings, the terminal opens papers")
		}
		a.plannedSettings = &config.Settings{Folders: []config.Folder{{Name: "home", Path: home}}}
		if got := a.MayHoldKey(filepath.Join(dir, "coffer")); got != want {
			t.Errorf("in %s: got %v, want %v", dir, got, want)
		}
	}
}
