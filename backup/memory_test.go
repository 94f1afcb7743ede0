//go:build unix

package backup

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"os"
	"runtime"
	"testing"

	"coffer/backup/internal/pack"
	"coffer/backup/internal/store"
	"coffer/backup/maintenance"
	"coffer/backup/snapshot"
	"coffer/test/need"
	"coffer/upstream"
)

// describePhotos publishes index objects for 250 GB of photos, whose packs do not exist. It returns the last chunk of
// each object.
func describePhotos(t *testing.T, st *store.Store) (samples []pack.Chunk) {
	random := rand.NewChaCha8([32]byte{})
	for range 20 {
		var x pack.Index
		var c pack.Chunk
		for range 500 {
			rec := &pack.Manifest{Size: 24 << 20}
			random.Read(rec.Name[:])
			for range 21 {
				c.Len = 1 << 20
				random.Read(c.ID[:])
				rec.Segments = append(rec.Segments, pack.Segment{Stored: c.Len, Chunks: []pack.Chunk{c}})
			}
			x.Manifests = append(x.Manifests, rec)
		}
		_, _, err := st.PutIndex(t.Context(), &x)
		must(t, err)
		samples = append(samples, c)
	}
	return samples
}

func liveBytes() int64 {
	// The second collection empties the pools.
	runtime.GC()
	runtime.GC()
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return int64(m.HeapAlloc)
}

// A reader needs a few bytes for each chunk, and a writer some more. A second start writes nothing to the table's file.
func TestMemoryOfIndex(t *testing.T) {
	need.Slow(t)
	const chunks = 20 * 500 * 21
	f := newFixture(t)
	f.conf.Format = store.DefaultFormat
	f.conf.Format.ChunksInMemory = 1000
	samples := describePhotos(t, f.reopen().Store)
	st := f.reopen().Store
	written, err := os.Stat(st.CacheFile("table"))
	must(t, err)
	before := liveBytes()

	for _, c := range samples {
		_, err := st.Locate(t.Context(), c.ID)
		must(t, err)
	}
	if per := (liveBytes() - before) / chunks; per > 15 {
		t.Errorf("a reader keeps %d bytes for each chunk", per)
	}

	must(t, st.Refresh(t.Context()))
	if per := (liveBytes() - before) / chunks; per > 25 {
		t.Errorf("a writer keeps %d bytes for each chunk", per)
	}
	if used := st.Used(); used < chunks<<20 {
		t.Errorf("a writer knows only %d bytes of packs", used)
	}

	now, err := os.Stat(st.CacheFile("table"))
	must(t, err)
	if !os.SameFile(written, now) || now.Size() > written.Size()*101/100 {
		t.Errorf("the file of the table was written again: %d bytes, then %d", written.Size(), now.Size())
	}
}

// A reader that has skimmed the index finds its chunks after prunes have moved them, and have merged the index.
func TestSkimmedIndexIsPruned(t *testing.T) {
	f := newFixture(t)
	f.conf.CacheDir = ""
	f.conf.Format.ChunksInMemory = 2
	writer := f.reopen()
	name := func(n int) string { return fmt.Sprintf("file%02d", n) }
	content := func(n int) []byte { return random(uint64(n), 9000) }

	var old []string
	for n := range 12 {
		f.write(name(n), content(n))
		f.write("waste", random(uint64(100+n), 9000))
		s, _ := f.backup()
		old = append(old, s.ID)
	}
	must(t, os.Remove(f.src+"/waste"))
	last, _ := f.backup()

	reader := f.reopen()
	readAll(t, reader, last, name(0), 0, 9000)
	_, err := writer.Forget(t.Context(), snapshot.ForgetOptions{IDs: old})
	must(t, err)
	for range 2 {
		_, err = writer.Prune(t.Context(), maintenance.PruneOptions{Immediate: true})
		must(t, err)
	}

	for n := range 12 {
		if !bytes.Equal(readAll(t, reader, last, name(n), 0, 9000), content(n)) {
			t.Errorf("%s differs", name(n))
		}
	}
}

// A prune rewrites an index object that mostly describes deleted packs, even if it has no others to merge it with.
func TestIndexShrinks(t *testing.T) {
	f := newFixture(t)
	indexBytes := func() (sum int64) {
		must(t, f.repo.Store.List(t.Context(), store.IndexDir, func(_ pack.Name, i upstream.Info) { sum += i.Size }))
		return sum
	}
	f.write("large", random(1, 1<<20))
	f.write("letter", []byte("hello"))
	first, _ := f.backup()
	before := indexBytes()

	must(t, os.Remove(f.src+"/large"))
	last, _ := f.backup()
	_, err := f.repo.Forget(t.Context(), snapshot.ForgetOptions{IDs: []string{first.ID}})
	must(t, err)
	for range 2 {
		_, err = f.repo.Prune(t.Context(), maintenance.PruneOptions{Immediate: true})
		must(t, err)
	}

	if after := indexBytes(); after > before/4 {
		t.Errorf("the index had %d bytes, and still has %d", before, after)
	}
	f.loseCache()
	if got := readAll(t, f.repo, last, "letter", 0, 5); string(got) != "hello" {
		t.Errorf("the letter is %q", got)
	}
}

// The file of the table is damaged while a process uses it. That is no damage of the repository.
func TestCheckWithDamagedTable(t *testing.T) {
	f := newFixture(t)
	f.conf.Format.ChunksInMemory = 2
	f.reopen()
	f.write("file", random(1, 200_000))
	f.backup()
	must(t, f.repo.Store.Refresh(t.Context()))

	path := f.repo.Store.CacheFile("table")
	info, err := os.Stat(path)
	must(t, err)
	file, err := os.OpenFile(path, os.O_WRONLY, 0)
	must(t, err)
	defer file.Close()
	_, err = file.WriteAt(make([]byte, info.Size()/2), info.Size()/4)
	must(t, err)

	report, err := f.repo.Check(t.Context(), maintenance.CheckOptions{ReadData: true})
	if err != nil || len(report.Problems) > 0 || report.Snapshots != 1 {
		t.Errorf("%+v, %v", report, err)
	}
}
