package index

import (
	"bytes"
	"strings"
	"testing"

	"github.com/fxamacker/cbor/v2"

	"coffer/seal"
	"coffer/test/testfiles"
)

// Loading a file has the same result as importing each of its records, whatever their order.
func TestLoader(t *testing.T) {
	row := func(key, version string, generation uint64) Record {
		return Record{Bucket: "bucket", Key: key, Version: version, Object: &Object{Generation: generation, FileGeneration: generation}}
	}
	parts, lost, large := row("b", "", 3), row("c", "", 4), row("bb", "", 7)
	parts.Object.PartCount, parts.Parts = 1, []seal.PartInfo{{Number: 1, Size: 9}}
	lost.Object.Lost = true
	large.Object.ETag = strings.Repeat("x", loadChunk)
	tombstone := Record{Bucket: "bucket", Key: "a", DeletedUpTo: 5}

	for name, tt := range map[string]struct {
		known, records []Record
		wantLoaded     int
	}{
		"sorted":              {nil, []Record{row("a", "z", 2), row("a", "y", 1), parts, large, lost}, 5},
		"unsorted":            {nil, []Record{row("a", "", 2), row("b", "", 3), row("a", "", 1)}, 2},
		"a version twice":     {nil, []Record{row("a", "", 2), row("a", "", 1)}, 1},
		"deleted meanwhile":   {nil, []Record{row("a", "", 2), tombstone, row("b", "", 3)}, 1},
		"an index with a row": {[]Record{row("a", "", 2)}, []Record{row("a", "", 1)}, 0},
		"with a tombstone":    {[]Record{tombstone}, []Record{row("a", "", 1)}, 0},
	} {
		t.Run(name, func(t *testing.T) {
			got, want := newTestIndex(t), newTestIndex(t)
			got.importAll(tt.known...)
			want.importAll(tt.known...)
			want.importAll(tt.records...)

			loader, err := got.NewLoader()
			testfiles.Must(t, err)
			count := 0
			for _, r := range tt.records {
				loaded, err := loader.Load(&r)
				testfiles.Must(t, err)
				if loaded {
					count++
				} else {
					got.importAll(r)
				}
			}
			testfiles.Must(t, loader.Close())

			got.reopen(1)
			if count != tt.wantLoaded || !bytes.Equal(got.dump(), want.dump()) {
				t.Errorf("%d records were loaded, want %d; the index has\n%.900q\nwant\n%.900q", count, tt.wantLoaded, got.dump(), want.dump())
			}
		})
	}
}

func (ix *testIndex) importAll(records ...Record) {
	for _, r := range records {
		_, err := ix.Import(&r)
		testfiles.Must(ix.t, err)
	}
}

// dump returns the keys and decrypted values of all rows but the head.
func (ix *testIndex) dump() (all []byte) {
	rows, err := ix.db.NewIter(nil)
	testfiles.Must(ix.t, err)
	defer rows.Close()
	for ok := rows.First(); ok; ok = rows.Next() {
		if rows.Key()[0] == rowMeta {
			continue
		}
		var plain cbor.RawMessage
		testfiles.Must(ix.t, ix.decode(rows.Key(), rows.Value(), &plain))
		all = append(append(all, rows.Key()...), plain...)
	}
	return all
}
