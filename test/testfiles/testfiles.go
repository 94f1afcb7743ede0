// Package testfiles writes and compares trees of files in tests.
package testfiles

import (
	"crypto/sha256"
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"coffer/backup/osfs"
	"coffer/backup/tree"
)

// Must ends the test if err is not nil.
func Must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// Write writes a file below dir, and creates the directories above it.
func Write[T string | []byte](t testing.TB, dir, name string, content T) {
	t.Helper()
	p := filepath.Join(dir, name)
	Must(t, os.MkdirAll(filepath.Dir(p), 0o755))
	Must(t, os.WriteFile(p, []byte(content), 0o644))
}

// Describe returns everything that a backup saves of a tree, by path. Paths start with "/", and "" is dir itself. Hard
// links refer to the first of their names. Describe leaves out the paths in skip, in which a final "*" stands for any ending.
func Describe(t testing.TB, dir string, skip ...string) map[string]string {
	t.Helper()
	all, first := make(map[string]string), make(map[uint64]string)
	var visit func(d *osfs.Dir, name, path string)
	visit = func(d *osfs.Dir, name, path string) {
		var e tree.Entry
		Must(t, d.Stat(name, &e))
		skipped := slices.ContainsFunc(skip, func(pattern string) bool {
			prefix, anyEnding := strings.CutSuffix(pattern, "*")
			return path == pattern || (anyEnding && strings.HasPrefix(path, prefix))
		})
		if e.Type == 0 || (skipped && name != "") {
			return
		}

		Must(t, d.Details(name, &e))
		text := fmt.Sprintf("type %d mode %o owner %d:%d mtime %v dev %d:%d xattrs %q to %q", e.Type, e.Mode, e.UID, e.GID, e.Mtime, e.Major, e.Minor, e.Xattrs, e.Target)
		switch {
		case name == "":
			names, err := d.Names()
			Must(t, err)
			for _, n := range names {
				visit(d, n, path+"/"+n)
			}
		case e.Type == tree.Dir:
			sub, err := d.Dir(name)
			Must(t, err)
			defer sub.Close()
			visit(sub, "", path)
		case e.Type == tree.File:
			text += content(t, d, name, e.Size)
		}

		if other, ok := first[e.Inode]; ok {
			text += " same as " + other
		} else if e.Flags&tree.Linked != 0 {
			first[e.Inode] = path
		}
		if !skipped {
			all[path] = text
		}
	}

	d, err := osfs.Open(dir)
	Must(t, err)
	defer d.Close()
	visit(d, "", "")
	return all
}

func content(t testing.TB, d *osfs.Dir, name string, size int64) string {
	f, err := d.File(name)
	Must(t, err)
	defer f.Close()
	holes, err := f.Holes(size)
	Must(t, err)
	sum := sha256.New()
	_, err = io.Copy(sum, f)
	Must(t, err)
	return fmt.Sprintf(" size %d sparse %v content %.8x", size, len(holes) > 0, sum.Sum(nil))
}

// WantEqual reports a test error for each path that differs between got and want or is missing from either.
func WantEqual(t testing.TB, got, want map[string]string) {
	t.Helper()
	paths := maps.Clone(got)
	maps.Copy(paths, want)
	for _, p := range slices.Sorted(maps.Keys(paths)) {
		g, has := got[p]
		if w, wanted := want[p]; g != w || has != wanted {
			t.Errorf("%q:\n got %v %.500q\nwant %v %.500q", p[max(0, len(p)-100):], has, g, wanted, w)
		}
	}
}

// FastTempDir returns a temporary folder whose name starts with prefix. It is in memory if possible, because coffer syncs
// each file that it writes.
func FastTempDir(t testing.TB, prefix string) string {
	dir, err := os.MkdirTemp("/dev/shm", prefix)
	if err != nil {
		return t.TempDir()
	}

	t.Cleanup(func() {
		if err := os.RemoveAll(dir); err != nil {
			t.Error(err)
		}
	})
	return dir
}

// MarkVaultServer gives dir, which it creates if necessary, the settings and the modes of a vault server's folder. It
// returns dir.
func MarkVaultServer(t testing.TB, dir string) string {
	t.Helper()
	Must(t, os.MkdirAll(dir, 0o700))
	Must(t, os.Chmod(dir, 0o700))
	Must(t, os.WriteFile(filepath.Join(dir, "server.json"), []byte(`{"format": 1, "listen": ":8470", "hsm": {}}`), 0o600))
	return dir
}
