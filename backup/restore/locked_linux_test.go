package restore

import (
	"maps"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"coffer/test/testuser"
)

// A directory with mode 000 locks out even its owner. The preview, the restore and its undo must get past that.
func TestExactWithLockedDirectories(t *testing.T) {
	if !testuser.Isolate(t, "unshare", "--map-user=1000", "--map-group=1000") {
		return
	}
	f := newFixture(t)
	f.write(map[string]string{"docs/letter": "saved"})
	f.backup()
	before := map[string]string{"docs/letter": "encrypted", "docs/note": "pay", "extra/deep/file": "mine"}
	f.write(before)

	locked := []string{"", "docs", "extra", "extra/deep"}
	lock := func() {
		for _, dir := range slices.Backward(locked) {
			must(t, os.Chmod(filepath.Join(f.dir, dir), 0))
		}
	}
	unlock := func(after string) {
		for _, dir := range locked {
			info, err := os.Stat(filepath.Join(f.dir, dir))
			must(t, err)
			if info.Mode().Perm() != 0 {
				t.Errorf("after %s, %q has mode %v", after, dir, info.Mode())
			}
			must(t, os.Chmod(filepath.Join(f.dir, dir), 0o700))
		}
	}

	lock()
	found := make(map[string]DiffKind)
	s := Snapshot{Root: &f.saved.Root, Users: f.saved.Users, Groups: f.saved.Groups, TopDir: f.dir}
	failed, err := Preview(t.Context(), f.st, s, Options{To: f.dir, Exact: true}, func(d Difference) {
		found[filepath.Base(d.Path)] = d.Kind
	})
	if err != nil || len(failed) > 0 {
		t.Fatalf("the preview fails: %v, %v", failed, err)
	}
	if want := (map[string]DiffKind{"letter": Modified, "note": Extra, "file": Extra}); !maps.Equal(found, want) {
		t.Errorf("the preview finds %v, want %v", found, want)
	}
	unlock("the preview")

	lock()
	f.restore(func(o *Options) { o.Exact = true })
	if got, err := os.ReadFile(filepath.Join(f.dir, "docs", "letter")); string(got) != "saved" {
		t.Errorf("the letter is %q, %v", got, err)
	}
	for _, name := range []string{"extra", "docs/note"} {
		if _, err := os.Lstat(filepath.Join(f.dir, name)); !os.IsNotExist(err) {
			t.Errorf("%s is still there: %v", name, err)
		}
	}

	f.undo(0)
	unlock("the undo")
	f.want(before)
}
