//go:build unix

package store_test

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"os"
	"runtime"
	"testing"

	"coffer/backup/backuptest"
	"coffer/backup/internal/pack"
	"coffer/backup/internal/store"
	"coffer/backup/maintenance"
	"coffer/backup/snapshot"
	"coffer/test/need"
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
	f := backuptest.NewFixture(t)
	f.Config.Format = store.DefaultFormat
	f.Config.Format.ChunksInMemory = 1000
	samples := describePhotos(t, f.Reopen().Store)
	st := f.Reopen().Store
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
	f := backuptest.NewFixture(t)
	f.Config.CacheDir = ""
	f.Config.Format.ChunksInMemory = 2
	writer := f.Reopen()
	name := func(n int) string { return fmt.Sprintf("file%02d", n) }
	content := func(n int) []byte { return backuptest.Random(uint64(n), 9000) }

	var old []string
	for n := range 12 {
		f.Write(name(n), content(n))
		f.Write("waste", backuptest.Random(uint64(100+n), 9000))
		s, _ := f.Backup()
		old = append(old, s.ID)
	}
	must(t, os.Remove(f.Src+"/waste"))
	last, _ := f.Backup()

	reader := f.Reopen()
	backuptest.ReadAll(t, reader, last, name(0), 0, 9000)
	_, err := writer.Forget(t.Context(), snapshot.ForgetOptions{IDs: old})
	must(t, err)
	for range 2 {
		_, err = writer.Prune(t.Context(), maintenance.PruneOptions{Immediate: true})
		must(t, err)
	}

	for n := range 12 {
		if !bytes.Equal(backuptest.ReadAll(t, reader, last, name(n), 0, 9000), content(n)) {
			t.Errorf("%s differs", name(n))
		}
	}
}

// The file of the table is damaged while a process uses it. That is no damage of the repository.
func TestCheckWithDamagedTable(t *testing.T) {
	f := backuptest.NewFixture(t)
	f.Config.Format.ChunksInMemory = 2
	f.Reopen()
	f.Write("file", backuptest.Random(1, 200_000))
	f.Backup()
	must(t, f.Repo.Store.Refresh(t.Context()))

	path := f.Repo.Store.CacheFile("table")
	info, err := os.Stat(path)
	must(t, err)
	file, err := os.OpenFile(path, os.O_WRONLY, 0)
	must(t, err)
	defer file.Close()
	_, err = file.WriteAt(make([]byte, info.Size()/2), info.Size()/4)
	must(t, err)

	report, err := f.Repo.Check(t.Context(), maintenance.CheckOptions{ReadData: true})
	if err != nil || len(report.Problems) > 0 || report.Snapshots != 1 {
		t.Errorf("%+v, %v", report, err)
	}
}
