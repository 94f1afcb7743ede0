//go:build unix

package scan_test

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"coffer/backup"
	"coffer/backup/backuptest"
	"coffer/backup/osfs"
)

// The folder of a running server appears in a source that has been backed up before.
func TestVaultServerIsExcluded(t *testing.T) {
	f := backuptest.NewFixture(t)
	f.Write("vault/keys/a5/key", []byte("key"))
	f.Write("web/server.json", []byte(`{"format": 1, "listen": ":80"}`))
	f.Backup()

	vault := f.MarkVaultServer("vault")
	_, report := f.Backup()
	if got, want := list(f), []string{"/vault", "/web", "/web/server.json"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
	if !slices.Equal(report.Excluded, []string{vault}) {
		t.Errorf("the backup reports %q as newly excluded", report.Excluded)
	}

	excluded, err := backup.FindExcluded(t.Context(), backup.Input{Source: "s", Path: f.Src})
	if err != nil || len(excluded.Largest) != 1 || excluded.Largest[0].Path != vault || excluded.Files != 2 || excluded.IncludedFiles != 1 {
		t.Errorf("got %+v, %v", excluded, err)
	}

	if _, _, err := f.Repo.Backup(t.Context(), backup.BackupOptions{Source: "v", Path: vault}); !errors.Is(err, osfs.ErrVaultServer) {
		t.Errorf("a backup of the folder itself: %v", err)
	}
}

// Whoever may write to somebody else's folder must not be able to hide it from the backup.
func TestPlantedVaultSettingsHideNothing(t *testing.T) {
	f := backuptest.NewFixture(t)
	settings := func(dir string) string { return filepath.Join(dir, osfs.VaultSettings) }
	plant := map[string]func(dir string) error{
		"group":    func(dir string) error { return os.Chmod(dir, 0o770) },
		"sticky":   func(dir string) error { return os.Chmod(dir, os.ModeSticky|0o707) },
		"writable": func(dir string) error { return os.Chmod(settings(dir), 0o666) },
		"link": func(dir string) error {
			return errors.Join(os.Rename(settings(dir), filepath.Join(dir, "real")), os.Symlink("real", settings(dir)))
		},
	}
	if os.Geteuid() == 0 {
		plant["owner"] = func(dir string) error { return os.Chown(settings(dir), 1234, 1234) }
	}
	for name, change := range plant {
		f.Write(name+"/letter", nil)
		must(t, change(f.MarkVaultServer(name)))
	}

	f.Backup()
	saved := list(f)
	for name := range plant {
		if !slices.Contains(saved, "/"+name+"/letter") {
			t.Errorf("the folder %q is hidden", name)
		}
	}
}
