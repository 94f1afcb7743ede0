package e2e

import (
	"crypto/rand"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// One bit of an object is flipped. check or restore must name the object, and all restored files must
// be correct.
func TestFlippedBitUpstream(t *testing.T) {
	m := newMachine(t)
	up := t.TempDir()
	random := make([]byte, 3<<20)
	rand.Read(random)
	for name, data := range map[string]string{"a.txt": "milk\nbread\n", "photo.raw": string(random), "deep/er/b.txt": strings.Repeat("words ", 5000)} {
		if err := os.MkdirAll(filepath.Dir(m.path("src", name)), 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(m.path("src", name), []byte(data), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	m.setUp(up, "")
	m.must("coffer", "backup")

	var objects []string
	err := filepath.WalkDir(filepath.Join(up, "repo"), func(path string, d fs.DirEntry, err error) error {
		if err == nil && d.Type().IsRegular() && !strings.HasPrefix(d.Name(), "key") { // a restore needs no key.json
			objects = append(objects, path)
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	if len(objects) < 3 {
		t.Fatalf("only %d objects upstream: %v", len(objects), objects)
	}
	for _, object := range objects {
		data, err := os.ReadFile(object)
		if err != nil {
			t.Fatal(err)
		}
		for _, at := range []int{20, len(data) / 2} {
			data[at] ^= 1
			if err := os.WriteFile(object, data, 0o600); err != nil {
				t.Fatal(err)
			}
			// Use a new machine, because a cache could hide the damage.
			fresh := newMachine(t)
			_, errOut, code := fresh.run("coffer", "recover", "--yes", "--no-files", "--target", up, "--paper-key", m.path("key"))
			if code == 0 {
				_, errOut, code = fresh.run("coffer", "restore", fresh.path("src"), "--to", fresh.path("out"))
			}
			rel, _ := filepath.Rel(up, object)
			name := strings.TrimSuffix(filepath.Base(rel), "=") // upstream/layout/FORMAT.md: a file's name ends with =
			if code == 0 && !indexOnly(rel) {
				t.Errorf("%s flipped at %d: restored without an error", rel, at)
			}
			if code != 0 && !strings.Contains(errOut, name) {
				t.Errorf("%s flipped at %d: the error does not name the object:\n%s", rel, at, errOut)
			}
			checkRestored(t, m.path("src"), fresh.path("out", "src"))
			data[at] ^= 1
		}
		if err := os.WriteFile(object, data, 0o600); err != nil {
			t.Fatal(err)
		}
	}
}

// indexOnly reports whether a restore does not need an object.
func indexOnly(object string) bool {
	return strings.Contains(object, "/index/")
}

// checkRestored fails if a restored file differs from the original. Files may be missing.
func checkRestored(t *testing.T, source, restored string) {
	t.Helper()
	filepath.WalkDir(restored, func(path string, d fs.DirEntry, err error) error {
		if err != nil || !d.Type().IsRegular() {
			return nil
		}
		rel, _ := filepath.Rel(restored, path)
		want, err := os.ReadFile(filepath.Join(source, rel))
		if err != nil {
			return nil // a temporary file of the restore
		}
		if got, _ := os.ReadFile(path); string(got) != string(want) {
			t.Errorf("%s was restored with wrong bytes", rel)
		}
		return nil
	})
}
