package durable_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"coffer/internal/durable"
)

// The file has its old or its new content, and the temporary file is gone in any case.
func TestWriteFile(t *testing.T) {
	dir := t.TempDir()
	path := filepath.Join(dir, strings.Repeat("n", 255))
	for _, data := range []string{"old", "new and longer", ""} {
		if err := durable.WriteFile(path, []byte(data), 0o640); err != nil {
			t.Fatal(err)
		}
		got, err := os.ReadFile(path)
		if err != nil || string(got) != data {
			t.Fatalf("got %q, %v, want %q", got, err, data)
		}
	}
	info, err := os.Stat(path)
	if err != nil || info.Mode() != 0o640 {
		t.Errorf("mode %v, %v, want 0640", info.Mode(), err)
	}
	expectNames(t, dir, 1)
}

// After a failed write, the old file is unchanged.
func TestWriteFileFails(t *testing.T) {
	dir := t.TempDir()
	path := filepath.Join(dir, "taken")
	if err := os.MkdirAll(filepath.Join(path, "child"), 0o700); err != nil {
		t.Fatal(err)
	}
	err := durable.WriteFile(path, []byte("x"), 0o600) // a file cannot replace a folder
	if err == nil || !strings.Contains(err.Error(), path) {
		t.Errorf("got %v, want an error that names %s", err, path)
	}
	expectNames(t, dir, 1)
	if err := durable.WriteFile(filepath.Join(dir, "absent", "f"), nil, 0o600); err == nil {
		t.Error("a file was written into a folder that is not there")
	}
}

func TestMkdirAll(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "a", "b", "c")
	for range 2 {
		if err := durable.MkdirAll(dir, 0o700); err != nil {
			t.Fatal(err)
		}
	}
	if info, err := os.Stat(dir); err != nil || !info.IsDir() {
		t.Fatalf("%s: %v", dir, err)
	}
	file := filepath.Join(dir, "file")
	if err := durable.WriteFile(file, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	if err := durable.MkdirAll(filepath.Join(file, "x"), 0o700); err == nil {
		t.Error("a folder was made beneath a file")
	}
}

func expectNames(t *testing.T, dir string, want int) {
	t.Helper()
	entries, err := os.ReadDir(dir)
	if err != nil || len(entries) != want {
		t.Errorf("%d names in the folder, %v, want %d: %v", len(entries), err, want, entries)
	}
}

// The temporary file of an interrupted write may hold the same secret as the file itself.
func TestRemove(t *testing.T) {
	dir := t.TempDir()
	for _, name := range []string{"keys", ".keys.tmpABC", "keys.lock"} {
		if err := os.WriteFile(filepath.Join(dir, name), nil, 0o600); err != nil {
			t.Fatal(err)
		}
	}

	if err := durable.Remove(filepath.Join(dir, "keys")); err != nil {
		t.Fatal(err)
	}
	expectNames(t, dir, 1)
	if _, err := os.Stat(filepath.Join(dir, "keys.lock")); err != nil {
		t.Error(err)
	}
}
