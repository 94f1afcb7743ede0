package index

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"coffer/seal"
)

// If files of the index are damaged or missing, Open creates a new index, at the latest after the damage was noticed.
func TestDamaged(t *testing.T) {
	keys := seal.NewKey().Keys(seal.NewID())
	for _, name := range []string{"MANIFEST-*", "OPTIONS-*", "marker.manifest*", "*.sst"} {
		for _, damage := range []func(string) error{os.Remove, flip} {
			dir := t.TempDir()
			use := func(fn func(ix *Index, complete bool)) {
				t.Helper()
				ix, complete, err := Open(dir, keys, 0)
				if err != nil {
					t.Fatalf("%s: %v", name, err)
				}
				fn(ix, complete)
				if err := ix.Close(); err != nil {
					t.Errorf("%s: %v", name, err)
				}
			}
			use(func(ix *Index, _ bool) {
				c := ix.NewBatch()
				for i := range 1000 {
					c.PutBucket(fmt.Sprint("bucket", i), &Bucket{})
				}
				for _, step := range []func() error{c.Commit, ix.MarkComplete, ix.db.Flush} {
					if err := step(); err != nil {
						t.Fatal(err)
					}
				}
			})
			files, err := filepath.Glob(filepath.Join(dir, "index", "*", name))
			if err != nil || len(files) == 0 {
				t.Fatalf("%s: no files, %v", name, err)
			}
			for _, f := range files {
				if err := damage(f); err != nil {
					t.Fatal(err)
				}
			}
			damaged := false
			use(func(ix *Index, _ bool) {
				err := ix.Buckets(func(string, *Bucket) bool { return true })
				if damaged = ix.Damaged(); damaged != (err != nil) {
					t.Errorf("%s: damaged: %t, %v", name, damaged, err)
				}
			})
			use(func(_ *Index, complete bool) {
				if complete && damaged {
					t.Errorf("%s: the damaged index is still there", name)
				}
			})
		}
	}
}

// flip changes some bytes of a file.
func flip(name string) error {
	data, err := os.ReadFile(name)
	for i := 10; i < len(data); i += 1 + len(data)/10 {
		data[i] ^= 0x55
	}
	if err == nil {
		err = os.WriteFile(name, data, 0o600)
	}
	return err
}
