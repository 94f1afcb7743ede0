//go:build unix

package folder

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"coffer/upstream"
	"coffer/upstream/layout"
)

// Files that an attacker puts into the folder cannot redirect reads and writes, or block them.
func TestHostileFolder(t *testing.T) {
	f, dir := newTestFolder(t)
	outside := t.TempDir()
	frame, _ := layout.NewTail(6, nil)
	if err := os.WriteFile(filepath.Join(outside, "secret="), append([]byte("secret"), frame...), 0o600); err != nil {
		t.Fatal(err)
	}
	err := errors.Join(
		os.Symlink(outside, filepath.Join(dir, "link")),
		os.Symlink(filepath.Join(outside, "secret="), filepath.Join(dir, "file=")),
		syscall.Mkfifo(filepath.Join(dir, "fifo="), 0o600),
		os.Mkdir(filepath.Join(dir, "dir="), 0o700),
		os.WriteFile(filepath.Join(dir, "README.txt"), nil, 0o600),
	)
	if err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{"link/secret", "file", "fifo", "dir"} {
		if _, _, err := f.Get(t.Context(), name, 0, -1); err == nil || errors.Is(err, upstream.ErrNotExist) {
			t.Errorf("%s: %v, want an error that is not ErrNotExist", name, err)
		}
	}
	if _, err := f.Put(t.Context(), "link/new", strings.NewReader("x"), 1, upstream.PutOptions{}); err == nil {
		t.Error("an object was written through a link that leads out of the folder")
	}
	if entries, err := os.ReadDir(outside); err != nil || len(entries) != 1 {
		t.Errorf("outside: %v, %v", entries, err)
	}
	if err := f.List(t.Context(), "", "", func(i upstream.Info) error { t.Errorf("listed: %+v", i); return nil }); err != nil {
		t.Error(err)
	}
}
