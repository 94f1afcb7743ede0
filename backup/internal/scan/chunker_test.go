//go:build unix

package scan

import (
	"bytes"
	"crypto/rand"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"coffer/backup/internal/chunk"
	"coffer/backup/osfs"
	"coffer/backup/tree"
	"coffer/test/testsqlite"
)

// entry returns the entry of a file in the top directory of a result.
func (f *fixture) entry(r *Result, name string) *tree.Entry {
	f.Helper()
	e, err := f.st.Child(f.Context(), r.Root.Subtree, name)
	must(f.T, err)
	return &e
}

// newBytes returns the size of the chunks that only the later version of a file has.
func (f *fixture) newBytes(earlier, later *tree.Entry) (size int64) {
	f.Helper()
	spans, err := f.st.Spans(f.Context(), later)
	must(f.T, err)
	for _, s := range spans {
		if !s.Hole && !slices.Contains(earlier.Content, s.ID) {
			size += s.Len
		}
	}
	return size
}

func TestChangedRowCostsItsPages(t *testing.T) {
	f := newFixture(t)
	db := filepath.Join(f.src, "db")
	testsqlite.Query(t, db, testsqlite.Create)
	before := f.entry(f.scan(), "db")

	testsqlite.Query(t, db, "update t set n = 1 where i = 1500;")
	r := f.scan()
	f.wantRows(r, "ok 2999|0 1|1", 0)

	// The row is in one chunk, and the counter of changes in another.
	if got := f.newBytes(before, f.entry(r, "db")); got == 0 || got > 2*databaseChunkSize {
		t.Errorf("one row of a database of %d bytes costs %d bytes", before.Size, got)
	}
}

// A hole does not shift the later chunks, and an import cuts a database in the same way as a scan.
func TestChunksOfSparseDatabase(t *testing.T) {
	f := newFixture(t)
	const hole = 3*databaseChunkSize + 4096
	content := make([]byte, 20*databaseChunkSize)
	rand.Read(content)
	copy(content, osfs.Magic[""])
	clear(content[databaseChunkSize:][:hole])
	f.write("full", string(content))

	sparse, err := os.Create(filepath.Join(f.src, "sparse"))
	must(t, err)
	defer sparse.Close()
	_, err = sparse.Write(content[:databaseChunkSize])
	must(t, err)
	_, err = sparse.WriteAt(content[databaseChunkSize+hole:], databaseChunkSize+hole)
	must(t, err)

	r := f.scan()
	f.want(r, map[string]string{"full": string(content), "sparse": string(content)})
	full := f.entry(r, "full")
	if got := f.newBytes(full, f.entry(r, "sparse")); got > databaseChunkSize {
		t.Errorf("the hole changes %d bytes", got)
	}

	imported := tree.Entry{Name: "full", Type: tree.File, Size: -1}
	intake := NewIntake(t.Context(), f.st)
	must(t, intake.File(&imported, bytes.NewReader(content)))
	must(t, intake.Finish())
	if !slices.Equal(imported.Content, full.Content) {
		t.Error("an import gives other chunks than a scan")
	}
}

func TestOnlySmallBusyFileIsReadAgain(t *testing.T) {
	for size, attempts := range map[int64]int64{2 << 20: readAttempts, largeFile: 1} {
		f := newFixture(t)
		f.write("db", string(bytes.Repeat([]byte{1}, int(size))))
		modified := time.Now()
		r := f.scan(f.writeDuringRead(1000, func() {
			modified = modified.Add(time.Second)
			must(t, os.Chtimes(filepath.Join(f.src, "db"), modified, modified))
		}))

		if r.Report.Read != attempts*size {
			t.Errorf("a file of %d bytes: %d bytes were read, want %d attempts", size, r.Report.Read, attempts)
		}
		if !r.Partial || f.entry(r, "db").Flags&tree.Changed == 0 {
			t.Errorf("a file of %d bytes is not marked as changed", size)
		}
	}
}

// The boundaries do not depend on the window, which is at first too small for the largest chunks.
func TestWindowKeepsBoundaries(t *testing.T) {
	f := newFixture(t)
	cutter := f.st.Cutter()
	largest := cutter.Params().Max
	content := make([]byte, 6*largest)
	rand.Read(content)
	clear(content[largest:][:3*largest])

	var want []chunk.ID
	for rest := content; len(rest) > 0; {
		n := cutter.Cut(rest)
		want = append(want, f.st.Sum(rest[:n]))
		rest = rest[n:]
	}

	intake, got := NewIntake(t.Context(), f.st), &knownIDs{store: f.st}
	must(t, intake.chunker.add(bytes.NewReader(content), new(cursor), got))
	must(t, intake.Finish())
	if !slices.Equal(got.ids, want) {
		t.Errorf("the %d chunks differ from the %d that the cutter makes", len(got.ids), len(want))
	}
}
