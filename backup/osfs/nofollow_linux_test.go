package osfs

import (
	"os"
	"path/filepath"
	"testing"

	"coffer/backup/tree"
)

// Another user of the directory can replace a new FIFO or device by a symlink. The mode must not be
// set where the link leads.
func TestApplyFollowsNothing(t *testing.T) {
	dir := t.TempDir()
	victim := filepath.Join(dir, "victim")
	if err := os.WriteFile(victim, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	if err := os.Symlink(victim, filepath.Join(dir, "fifo")); err != nil {
		t.Fatal(err)
	}
	d, err := Open(dir)
	if err != nil {
		t.Fatal(err)
	}
	defer d.Close()

	e := &tree.Entry{Name: "fifo", Type: tree.FIFO, Mode: 0o666, UID: uint32(os.Geteuid()), GID: uint32(os.Getegid())}
	if err := d.Apply(e.Name, e); err == nil {
		t.Error("a symlink is taken for a FIFO")
	}
	if st, err := os.Stat(victim); err != nil || st.Mode().Perm() != 0o600 {
		t.Errorf("the target of the symlink has mode %v, %v; want 0600", st.Mode(), err)
	}

	if err := os.Remove(filepath.Join(dir, "fifo")); err != nil {
		t.Fatal(err)
	}
	if err := d.Make(e); err != nil {
		t.Fatal(err)
	}
	if err := d.Apply(e.Name, e); err != nil {
		t.Fatal(err)
	}
	if st, err := os.Lstat(filepath.Join(dir, "fifo")); err != nil || st.Mode().Perm() != 0o666 {
		t.Errorf("the FIFO has mode %v, %v; want 0666", st.Mode(), err)
	}
}
