package setup

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"coffer/internal/errhint"
)

func TestNewTarget(t *testing.T) {
	dir := t.TempDir()
	for _, name := range []string{"Backup/photos", "Music", "empty"} {
		if err := os.MkdirAll(filepath.Join(dir, name), 0o700); err != nil {
			t.Fatal(err)
		}
	}
	for typed, near := range map[string]string{"Bakcup": "Backup", "backup": "Backup", "Bakup/photos": "Backup/photos", "Documents": ""} {
		_, err := NewTarget(filepath.Join(dir, typed))
		want := "Did you mean " + filepath.Join(dir, near) + "?"
		if got := errhint.Of(err).String(); !errors.Is(err, ErrNoFolder) || (got == want) == (near == "") {
			t.Errorf("%s: got %v, %s; want %q", typed, err, got, near)
		}
	}
	for address, want := range map[string][2]string{
		filepath.Join(dir, "empty"):            {"empty", filepath.Join(dir, "empty")},
		filepath.Join(dir, "Backup"):           {"Backup", filepath.Join(dir, "Backup", "coffer")}, // next to other files
		"https://s3.example.org/anna-backups/": {"anna-backups", "https://s3.example.org/anna-backups/"},
	} {
		got, err := NewTarget(address)
		if err != nil || got.Name != want[0] || got.Path+got.URL != want[1] {
			t.Errorf("%s: got %+v, %v", address, got, err)
		}
	}
}
