package objects

import (
	"bytes"
	"io"
	"os"
	"path/filepath"
	"testing"

	"coffer/proxy/internal/index"
	"coffer/test/backendtest"
	"coffer/test/need"
	"coffer/test/testdisk"
	"coffer/upstream/folder"
	"coffer/upstream/layout"
)

// One bad block in a file, even in its envelope, loses no object, and a full comparison heals it.
func TestParity(t *testing.T) {
	need.Slow(t)
	s := newStore(t)
	s.bucket("bucket", "")
	contents := map[string][]byte{"small": []byte("letter"), "large": backendtest.Bytes(300 << 10)}
	for key, data := range contents {
		s.must(s.put(key, data))
	}
	s.must(s.backend.Parity().Protect(t.Context()))

	dir := filepath.Join(filepath.Dir(s.config.Dir), "storage")
	disk := testdisk.Mount(t, dir)
	backend, err := folder.Open(disk.Dir)
	s.must(err)
	defer backend.Close()
	s.config.Backend = backend

	for _, key := range []string{"small", "large", ""} {
		path := layout.Path(s.fileOf(key, ""))
		intact, err := os.ReadFile(filepath.Join(dir, path))
		s.must(err)
		for _, off := range []int{0, len(intact) / 2, len(intact) - 50} {
			for _, unreadable := range []bool{true, false} {
				if unreadable {
					disk.Break(path, int64(off))
				} else {
					rotten := bytes.Clone(intact)
					rotten[off] ^= 1
					s.must(os.WriteFile(filepath.Join(dir, path), rotten, 0o600))
				}

				s.reopen(true)
				if key != "" && (!bytes.Equal(s.get(key), contents[key]) || !bytes.Equal(s.getWithWriteTo(key), contents[key])) {
					t.Errorf("%q is wrong after damage at %d", key, off)
				}

				s.must(s.Compare(t.Context(), All))
				s.expect("after a comparison", "large small, lost:")
				if healed, err := os.ReadFile(filepath.Join(disk.Dir, path)); err != nil || !bytes.Equal(healed, intact) {
					t.Fatalf("%q is not healed at %d: %v", key, off, err)
				}
			}
		}
	}
}

// A rename copies the file and deletes the source, together with the only record that could repair it.
func TestCopyHealsSource(t *testing.T) {
	s := newStore(t)
	s.bucket("bucket", "")
	content := backendtest.Bytes(10_000)
	s.must(s.put("source", content))
	s.must(s.backend.Parity().Protect(t.Context()))

	file := filepath.Join(filepath.Dir(s.config.Dir), "storage", layout.Path(s.fileOf("source", "")))
	rotten, err := os.ReadFile(file)
	s.must(err)
	rotten[5000] ^= 1
	s.must(os.WriteFile(file, rotten, 0o600))

	source, err := s.Find(t.Context(), "bucket", "source", "")
	s.must(err)
	w := &Write{Bucket: "bucket", Key: "copy"}
	s.must(s.PrepareWrite(t.Context(), w))
	_, err = s.Copy(t.Context(), w, source, func(*index.Object) error { return nil })
	s.must(err)
	s.remove("source")
	if !bytes.Equal(s.get("copy"), content) {
		t.Error("the copy is wrong")
	}
}

// getWithWriteTo is like get, but uses [io.WriterTo].
func (s *testStore) getWithWriteTo(key string) []byte {
	v, err := s.Find(s.t.Context(), "bucket", key, "")
	s.must(err)
	body, err := s.Open(s.t.Context(), v, 0, v.Object.Size)
	s.must(err)
	defer body.Close()

	var data bytes.Buffer
	_, err = io.Copy(&data, body)
	s.must(err)
	return data.Bytes()
}
