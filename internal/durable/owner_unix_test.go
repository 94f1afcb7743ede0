//go:build unix

package durable_test

import (
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"coffer/internal/durable"
	"coffer/test/need"
)

// A file that root writes into another user's folder belongs to that user.
func TestWriteFileOfRoot(t *testing.T) {
	dir, want := t.TempDir(), os.Geteuid()
	if want == 0 {
		want = 1234
		if err := os.Chown(dir, want, want); err != nil {
			t.Fatal(err)
		}
	}
	path := filepath.Join(dir, "key")
	if err := durable.WriteFile(path, []byte("x"), 0o600); err != nil {
		t.Fatal(err)
	}
	info, err := os.Stat(path)
	if err != nil {
		t.Fatal(err)
	}
	if st := info.Sys().(*syscall.Stat_t); int(st.Uid) != want || info.Mode() != 0o600 {
		t.Errorf("got uid %d and mode %v, want %d", st.Uid, info.Mode(), want)
	}
}

// An administrator has allowed a group to read the settings.
func TestWriteFileKeepsGroup(t *testing.T) {
	need.Root(t)
	const group = 1234
	path := filepath.Join(t.TempDir(), "settings")
	if err := os.WriteFile(path, []byte("old"), 0o640); err != nil {
		t.Fatal(err)
	}
	if err := os.Chown(path, 0, group); err != nil {
		t.Fatal(err)
	}

	if err := durable.WriteFile(path, []byte("new"), 0o640); err != nil {
		t.Fatal(err)
	}
	var st syscall.Stat_t
	if err := syscall.Stat(path, &st); err != nil || st.Gid != group {
		t.Errorf("got the group %d, want %d: %v", st.Gid, group, err)
	}
}
