package index

import (
	"errors"
	"fmt"
	"testing"

	"github.com/cockroachdb/pebble/v2"

	"coffer/seal"
	"coffer/test/testfiles"
)

// Neither a lookup nor a listing reads the versions in between, which the test proves by destroying one. The index starts
// without pointers, like that of 1.0.0-rc.5.
func TestOtherVersionsAreNotRead(t *testing.T) {
	dir, keys := t.TempDir(), seal.NewKey().Keys(seal.NewID())
	ix, _, err := Open(dir, keys, 0)
	testfiles.Must(t, err)
	batch := ix.NewBatch()
	for generation := range uint64(5) {
		batch.MarkObject("bucket", "key", &Object{Generation: generation + 1, Version: fmt.Sprint(generation + 1)}, false, 0)
	}
	batch.MarkObject("bucket", "next", &Object{Generation: 6}, false, 0)
	ix.head.HasPointers = false
	testfiles.Must(t, errors.Join(batch.Commit(), ix.writeHead(), ix.Close()))

	ix, _, err = Open(dir, keys, 0)
	testfiles.Must(t, err)
	defer ix.Close()
	testfiles.Must(t, ix.db.Set(versionKey(rowObject, "bucket", "key", 3), []byte("junk"), pebble.NoSync))

	if o, err := ix.Version("bucket", "key", "1"); err != nil || o == nil || o.Generation != 1 {
		t.Errorf("the oldest version is %+v, %v", o, err)
	}
	if o, err := ix.Version("bucket", "key", NullVersion); err != nil || o != nil {
		t.Errorf("an absent version is %+v, %v", o, err)
	}
	if page, err := ix.List("bucket", Query{Max: 10}); err != nil || len(page.Entries) != 2 {
		t.Errorf("the listing is %+v, %v", page, err)
	}
}
