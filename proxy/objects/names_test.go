package objects

import (
	"fmt"
	"maps"
	"math"
	"path"
	"slices"
	"strings"
	"testing"

	"coffer/seal"
	"coffer/upstream/layout"
)

// FuzzStoredName: if splitName accepts a name, its parts spell this name and no other.
func FuzzStoredName(f *testing.F) {
	s := &Store{keys: seal.NewKey().Keys(seal.NewID())}
	for _, version := range []string{"", strings.Repeat("0f", 16)} {
		at, err := s.locate("bucket", "some/key", version)
		if err != nil {
			f.Fatal(err)
		}
		f.Add(at.file(1 << epochBits))
		f.Add(at.file(format2Bit | 1<<epochBits))
	}
	f.Fuzz(func(t *testing.T, name string) {
		n, err := s.splitName(name)
		if err != nil {
			return
		}
		var again string
		switch {
		case n.bucket != "":
			again = s.prefix() + n.bucket + "/" + bucketObject
		default:
			again = s.keyPrefix(n.key) + encodeVersion(n.version)
		}
		if again = withGeneration(again, n.generation); again != name {
			t.Errorf("%q is %+v, which has the name %q", name, n, again)
		}
	})
}

// OneDrive refuses paths of 400 characters, and the user's folder needs some of them. A file must not get a folder of
// its own either, because empty folders stay on a drive.
func TestPathsAreShort(t *testing.T) {
	s := &Store{keys: seal.NewKey().Keys(seal.NewID())}
	bucket := strings.Repeat("b", 63)
	for _, key := range []string{"", "a", strings.Repeat("/", 1024), strings.Repeat("Ä", 512)} {
		at, err := s.locate(bucket, key, newRandomID())
		if err != nil {
			t.Fatal(err)
		}
		path := layout.Path(at.file(math.MaxUint64))
		if len(path) > 200 || strings.Count(path, "/") != 4 {
			t.Errorf("%.10q has the path %s", key, path)
		}
	}
}

func TestKeysAreSpreadEvenly(t *testing.T) {
	s := &Store{keys: seal.NewKey().Keys(seal.NewID())}
	const perFolder = 10
	folders := make(map[string]int)
	for i := range 1024 * perFolder {
		at, err := s.locate("bucket", fmt.Sprint("urn:oid:", i), "")
		if err != nil {
			t.Fatal(err)
		}
		folders[path.Dir(at.name)]++
	}

	// The chance that a good hash fails is below 10⁻¹⁵.
	if fullest := slices.Max(slices.Collect(maps.Values(folders))); len(folders) > 1024 || fullest > 5*perFolder {
		t.Errorf("%d folders, and the fullest has %d files", len(folders), fullest)
	}
}
