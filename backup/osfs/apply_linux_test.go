package osfs

import (
	"os"
	"path/filepath"
	"testing"

	"coffer/backup/tree"
	"coffer/test/testuser"
)

// Extended attributes are also restored and removed for files and directories that are read-only. Root may always
// change them, so the test runs itself again as another user.
func TestApplyReadOnly(t *testing.T) {
	if !testuser.Isolate(t, testuser.DropPrivileges...) {
		return
	}

	dir := t.TempDir()
	acl := []byte("\x02\x00\x00\x00" + // only the owner may read
		"\x01\x00\x04\x00\xff\xff\xff\xff" + "\x04\x00\x00\x00\xff\xff\xff\xff" + "\x10\x00\x04\x00\xff\xff\xff\xff" + "\x20\x00\x00\x00\xff\xff\xff\xff")

	for _, typ := range []tree.Type{tree.File, tree.Dir} {
		e := &tree.Entry{Name: "x", Type: typ, Mode: 0o440, Xattrs: []tree.Xattr{{Name: aclPrefix + "access", Value: acl}, {Name: "user.from", Value: []byte("there")}}}
		d, err := Open(dir)
		if err != nil {
			t.Fatal(err)
		}
		defer d.Close()
		path, name := dir, ""
		if typ == tree.File {
			path, name = filepath.Join(dir, "file"), "file"
			if err := os.WriteFile(path, nil, 0o600); err != nil {
				t.Fatal(err)
			}
		}

		if err := d.Apply(name, e); err != nil {
			t.Error(err)
		}
		if st, err := os.Stat(path); err != nil || st.Mode().Perm() != 0o440 {
			t.Errorf("%s has mode %v, %v", path, st.Mode(), err)
		}
		var got tree.Entry
		if err := d.Details(name, &got); err != nil || len(got.Xattrs) != 2 {
			t.Errorf("%s has %v, %v", path, got.Xattrs, err)
		}

		e.Xattrs, got.Xattrs = nil, nil
		if err := d.Apply(name, e); err != nil {
			t.Error(err)
		}
		if err := d.Details(name, &got); err != nil || len(got.Xattrs) != 0 {
			t.Errorf("%s still has %v, %v", path, got.Xattrs, err)
		}
	}

	if err := os.Chmod(dir, 0o700); err != nil { // so that it can be removed
		t.Fatal(err)
	}
}
