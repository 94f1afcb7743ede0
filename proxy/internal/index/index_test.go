package index

import (
	"errors"
	"reflect"
	"slices"
	"testing"

	"github.com/cockroachdb/pebble/v2"

	"coffer/seal"
	"coffer/test/testfiles"
)

// testIndex is an index that a test can close and open again.
type testIndex struct {
	*Index
	t    *testing.T
	dir  string
	keys *seal.Keys
}

func newTestIndex(t *testing.T) *testIndex {
	ix := &testIndex{t: t, dir: t.TempDir(), keys: seal.NewKey().Keys(seal.NewID())}
	ix.open(1)
	t.Cleanup(func() { testfiles.Must(t, ix.Close()) })
	return ix
}

func (ix *testIndex) open(epoch uint64) (complete bool) {
	ix.t.Helper()
	var err error
	ix.Index, complete, err = Open(ix.dir, ix.keys, epoch)
	testfiles.Must(ix.t, err)
	return complete
}

func (ix *testIndex) reopen(epoch uint64) (complete bool) {
	ix.t.Helper()
	testfiles.Must(ix.t, ix.Close())
	return ix.open(epoch)
}

func (ix *testIndex) commit(change func(*Batch)) {
	ix.t.Helper()
	c := ix.NewBatch()
	change(c)
	testfiles.Must(ix.t, c.Commit())
}

// want returns a function that compares the results of a lookup with a value.
func (ix *testIndex) want(want any) func(got any, err error) {
	return func(got any, err error) {
		ix.t.Helper()
		if err != nil || !reflect.DeepEqual(got, want) {
			ix.t.Errorf("got %+v, %v, want %+v", got, err, want)
		}
	}
}

func TestNewEpochNeedsComparison(t *testing.T) {
	ix := newTestIndex(t)
	if ix.reopen(1) {
		t.Error("a new index is complete")
	}
	testfiles.Must(t, ix.MarkComplete())
	if !ix.reopen(1) {
		t.Error("the index has forgotten its comparison")
	}
	for range 2 {
		if ix.reopen(2) {
			t.Error("the index is complete, although another gateway may have written")
		}
	}
}

func TestGenerationsIncreaseAcrossRestarts(t *testing.T) {
	ix := newTestIndex(t)
	const observed = 5 * generationBlock
	ix.ObserveGeneration(observed)
	testfiles.Must(t, ix.MarkComplete())

	last := uint64(observed)
	for range 2 {
		ix.reopen(1)
		for range generationBlock + 2 {
			next, err := ix.NextGeneration()
			if err != nil || next <= last || next != ix.LastGeneration() {
				t.Fatalf("%d follows %d: %v", next, last, err)
			}
			last = next
		}
	}
}

func TestIntentsSurviveUntilResolved(t *testing.T) {
	ix := newTestIndex(t)
	finished := Intent{Bucket: "bucket", Key: "key", FileGeneration: 1}
	interrupted := Intent{Bucket: "bucket", Key: "key", Version: "v", FileGeneration: 2}
	testfiles.Must(t, errors.Join(ix.LogIntent(finished), ix.LogIntent(interrupted)))
	ix.commit(func(c *Batch) { c.Resolve(finished.Name) })
	unresolved := func() []Name { return ix.AllUnresolved(func(Name) bool { return true }) }

	for range 2 {
		ix.reopen(1)
		if got, _ := ix.Unresolved(interrupted.Name); got != interrupted || len(unresolved()) != 1 {
			t.Fatalf("got %+v among %v", got, unresolved())
		}
	}

	ix.commit(func(c *Batch) { c.Resolve(interrupted.Name) })
	if got := unresolved(); len(got) > 0 {
		t.Errorf("%v is still unresolved", got)
	}
}

func TestVersionsOfKey(t *testing.T) {
	ix := newTestIndex(t)
	null := &Object{Generation: 1, Size: 3, PartCount: 2}
	parts := []seal.PartInfo{{Size: 1}, {Size: 2}}
	marker := &Object{Generation: 256, Version: "v", DeleteMarker: true}
	ix.commit(func(c *Batch) {
		c.ReplaceObject("bucket", "key", nil, null, parts)
		c.ReplaceObject("bucket", "key", nil, marker, nil)
		c.ReplaceObject("bucket", "key2", nil, &Object{Generation: 300}, nil)
	})
	ix.want(marker)(ix.Newest("bucket", "key"))
	ix.want(null)(ix.Version("bucket", "key", NullVersion))
	ix.want(parts)(ix.Parts("bucket", "key", null))
	ix.want(false)(ix.Empty("bucket"))
	ix.want(true)(ix.Empty("buck"))

	next := &Object{Generation: 400}
	ix.commit(func(c *Batch) { c.ReplaceObject("bucket", "key", null, next, nil) })
	ix.want(next)(ix.Newest("bucket", "key"))
	ix.want((*Object)(nil))(ix.Object("bucket", "key", null.Generation))
	if _, err := ix.Parts("bucket", "key", null); !errors.Is(err, ErrDamaged) {
		t.Errorf("the parts of a replaced version: %v", err)
	}
}

func TestLostVersionsAreListed(t *testing.T) {
	ix := newTestIndex(t)
	o := &Object{Generation: 1, Version: "v"}
	for what, solve := range map[string]func(*Batch){
		"found":    func(c *Batch) { c.MarkObject("bucket", "key", o, false, 0) },
		"dropped":  func(c *Batch) { c.DropObject("bucket", "key", o) },
		"replaced": func(c *Batch) { c.ReplaceObject("bucket", "key", o, &Object{Generation: 2, Version: "v"}, nil) },
	} {
		ix.commit(func(c *Batch) { c.MarkObject("bucket", "key", o, true, 0) })
		ix.want([]Name{{"bucket", "key", "v"}})(ix.Lost(10))

		ix.commit(solve)
		if lost, err := ix.Lost(10); len(lost) > 0 || err != nil {
			t.Errorf("%s: %v is still lost: %v", what, lost, err)
		}
	}
}

func TestTombstones(t *testing.T) {
	ix := newTestIndex(t)
	names := []Name{{Bucket: "bucket"}, {"bucket", "a\x00b", ""}, {"bucket", "a\x00b", "v"}}
	for i, name := range names {
		ix.want(Tombstone{})(ix.Tombstone(name))
		ix.commit(func(c *Batch) { c.PutTombstone(name, Tombstone{Generation: uint64(i + 1)}) })
	}

	var listed []Name
	err := ix.EachTombstone(func(name Name, _ Tombstone) error {
		listed = append(listed, name)
		ix.want(Tombstone{Generation: uint64(len(listed))})(ix.Tombstone(name))
		return nil
	})
	if err != nil || !slices.Equal(listed, names) {
		t.Errorf("got %q, %v, want %q", listed, err, names)
	}
}

func TestUploadedParts(t *testing.T) {
	ix := newTestIndex(t)
	upload := &Upload{ID: "id", BackendID: "backend"}
	parts := []UploadedPart{{Number: 2, ETag: "second attempt"}, {Number: 256}}
	ix.commit(func(c *Batch) {
		c.PutUpload("bucket", "key", upload)
		c.PutPart("id", &parts[1])
		c.PutPart("id", &UploadedPart{Number: 2, ETag: "first attempt"})
		c.PutPart("id", &parts[0])
	})
	ix.want(upload)(ix.Upload("bucket", "key", "id"))
	ix.want(parts)(ix.UploadedParts("id"))

	ix.commit(func(c *Batch) { c.DropUpload("bucket", "key", "id", parts) })
	ix.want((*UploadedPart)(nil))(ix.UploadedPart("id", 2))
	if _, err := ix.Upload("bucket", "key", "id"); !errors.Is(err, ErrNoUpload) {
		t.Errorf("a dropped upload: %v", err)
	}
}

// A value is bound to its row, so that someone who can write to the index cannot swap two objects.
func TestMovedRowIsRefused(t *testing.T) {
	ix := newTestIndex(t)
	ix.commit(func(c *Batch) { c.ReplaceObject("bucket", "a", nil, &Object{Generation: 1}, nil) })
	value, err := ix.raw(versionKey(rowObject, "bucket", "a", 1))
	testfiles.Must(t, err)
	testfiles.Must(t, ix.db.Set(versionKey(rowObject, "bucket", "b", 1), value, pebble.NoSync))

	if o, err := ix.Newest("bucket", "b"); !errors.Is(err, ErrDamaged) || !ix.Damaged() {
		t.Errorf("got %+v, %v", o, err)
	}
}

// The order of writes decides which file is kept. New tags give a version a new file, but not a new place in that order.
func TestOrderOfWrites(t *testing.T) {
	ordered := []*Object{
		{Generation: 1, FileGeneration: 1}, {Generation: 1, FileGeneration: 9}, {Generation: 5, FileGeneration: 1},
	}
	for i, a := range ordered {
		for j, b := range ordered {
			if a.NewerThan(b) != (i > j) || a.Same(b) != (i == j) {
				t.Errorf("write %d against write %d: newer %t, same %t", i, j, a.NewerThan(b), a.Same(b))
			}
		}
	}
}

// Raising the format is a change to the local state, which an update of Pebble must not make by itself.
func TestDiskFormat(t *testing.T) {
	if got := newTestIndex(t).db.FormatMajorVersion(); got != 24 {
		t.Errorf("the index has Pebble's format %d, want 24", got)
	}
}
