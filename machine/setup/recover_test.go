package setup

import (
	"errors"
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"coffer/internal/config"
	"coffer/machine"
	"coffer/seal"
)

// Secrets from a newer backup replace those from an older one, but not those that the user has typed.
func TestImportSecrets(t *testing.T) {
	file := filepath.Join(t.TempDir(), "coffer.toml")
	if err := machine.SaveSecret(file, "secrets/typed", "typed"); err != nil {
		t.Fatal(err)
	}
	r := &Recovery{file: file, targets: []*candidateTarget{{Target: config.Target{Name: "disk"}}}, secrets: make(map[string]bool)}
	for _, value := range []string{"old", "new"} {
		if _, err := r.importSettings([]byte(`{"secrets": {"typed": "` + value + `", "saved": "` + value + `"}}`)); err != nil {
			t.Fatal(err)
		}
	}
	for name, want := range map[string]string{"typed": "typed\n", "saved": "new\n"} {
		if got, err := os.ReadFile(filepath.Join(filepath.Dir(file), "secrets", name)); err != nil || string(got) != want {
			t.Errorf("%s: got %q, %v", name, got, err)
		}
	}
}

// The target that a recovery uses keeps its object lock, and the S3 endpoint keeps its target.
func TestImportTargets(t *testing.T) {
	r := &Recovery{file: filepath.Join(t.TempDir(), "coffer.toml"), targets: []*candidateTarget{{Target: config.Target{URL: "https://h/b"}}}}
	u, err := r.importSettings([]byte(`{"settings": "s3.listen = ':1'\ntarget = [{name = 'disk', path = '/d'}, ` +
		`{name = 'b', url = 'https://h/b', storage_class = 'COLD', lock = {mode = 'compliance', days = 30}}]"}`))
	if err != nil || u.Targets[0].Lock.Days != 30 || u.Targets[0].StorageClass != "COLD" || u.S3.Target != "disk" {
		t.Errorf("got %+v, %v", u, err)
	}
}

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

func TestAccessKeyAtAbsolutePath(t *testing.T) {
	target := &config.Target{AccessKeyFile: filepath.Join(t.TempDir(), "key")}
	if err := os.WriteFile(target.AccessKeyFile, []byte("key"), 0o600); err != nil {
		t.Fatal(err)
	}
	r := &Recovery{file: filepath.Join(t.TempDir(), "coffer.toml")}
	if !r.hasAccessKeys(*target) {
		t.Error("the access key was not found")
	}
}
