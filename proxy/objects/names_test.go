package objects

import (
	"strings"
	"testing"

	"coffer/seal"
	"coffer/upstream/folder"
)

// FuzzStoredName: if parseName accepts a name, locate returns the same name for its result.
func FuzzStoredName(f *testing.F) {
	backend, err := folder.Create(f.TempDir())
	if err != nil {
		f.Fatal(err)
	}
	s := &Store{backend: backend, keys: seal.NewKey().Keys(seal.NewID())}
	for _, version := range []string{"", strings.Repeat("0f", 16)} {
		at, err := s.locate("bucket", "some/key", version)
		if err != nil {
			f.Fatal(err)
		}
		f.Add(at.file(1 << epochBits))
	}
	f.Fuzz(func(t *testing.T, name string) {
		at, generation, err := s.parseName(t.Context(), name)
		if err != nil {
			return
		}
		if again, err := s.locate(at.bucket, at.key, at.version); err != nil || again.file(generation) != name {
			t.Errorf("%q is %+v, which has the name %q (%v)", name, at, again.name, err)
		}
	})
}
