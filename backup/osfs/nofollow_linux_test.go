package osfs

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"coffer/backup/tree"
	"coffer/test/need"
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
	if err := d.MakeSpecial(e); err != nil {
		t.Fatal(err)
	}
	if err := d.Apply(e.Name, e); err != nil {
		t.Fatal(err)
	}
	if st, err := os.Lstat(filepath.Join(dir, "fifo")); err != nil || st.Mode().Perm() != 0o666 {
		t.Errorf("the FIFO has mode %v, %v; want 0666", st.Mode(), err)
	}
}

// A user may swap a name between the moment when a restore examines or creates it, and the call to Apply.
func TestApplyRefusesSwappedFile(t *testing.T) {
	need.Root(t)
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, "file"), nil, 0o600); err != nil {
		t.Fatal(err)
	}
	d, err := Open(dir)
	if err != nil {
		t.Fatal(err)
	}
	defer d.Close()

	for name, e := range map[string]tree.Entry{
		"owner":        {Type: tree.File, Mode: 0o644, UID: 54321},
		"setuid":       {Type: tree.File, Mode: 0o4755},
		"capabilities": {Type: tree.File, Mode: 0o755, Xattrs: []tree.Xattr{{Name: "security.capability"}}},
		"FIFO":         {Type: tree.FIFO, Mode: 0o666, UID: 54321},
		"symlink":      {Type: tree.Symlink, UID: 54321},
	} {
		var now tree.Entry
		if err := d.Apply("file", &e); !errors.Is(err, errReplaced) {
			t.Errorf("%s: got %v, want a refusal", name, err)
		}
		if err := d.Stat("file", &now); err != nil || now.UID != 0 || now.Mode != 0o600 {
			t.Fatalf("%s: the file has the owner %d and the mode %o, %v", name, now.UID, now.Mode, err)
		}
	}
}

// A directory is reopened by its name. If that leads elsewhere or nowhere, a backup must not take its files for deleted.
func TestReopenedDirectoryIsTheSame(t *testing.T) {
	top := openWith(t)
	must(t, top.Mkdir("dir"))
	sub, err := top.Dir("dir")
	must(t, err)
	must(t, sub.Close())

	must(t, top.Move("dir", top, "moved"))
	if _, err := sub.Names(); !errors.Is(err, ErrMoved) || errors.Is(err, os.ErrNotExist) {
		t.Errorf("a moved directory: got %v, want only ErrMoved", err)
	}
	must(t, top.Mkdir("dir"))
	if _, err := sub.Names(); !errors.Is(err, ErrMoved) {
		t.Errorf("a replaced directory: got %v, want ErrMoved", err)
	}
}

// A user could plant a hard link to a file of root's, so that a restore changes its mode.
func TestApplyRefusesHardLink(t *testing.T) {
	need.Root(t)
	d := openWith(t, "secret")
	must(t, d.MakeSpecial(&tree.Entry{Name: "fifo", Type: tree.FIFO}))
	for name, kind := range map[string]tree.Type{"secret": tree.File, "fifo": tree.FIFO} {
		must(t, d.Link(name, d, name+" link"))
		if err := d.Apply(name+" link", &tree.Entry{Type: kind, Mode: 0o666}); !errors.Is(err, errHardLink) {
			t.Errorf("%s: got %v, want a refusal", name, err)
		}
	}
}
