package store

import (
	"context"
	"encoding/binary"
	"errors"
	"io"
	"math/rand/v2"
	"os"
	"path/filepath"
	"sync"
	"testing"

	"coffer/backup/internal/pack"
	"coffer/backup/internal/table"
	"coffer/backup/report"
	"coffer/seal"
	"coffer/test/need"
	"coffer/upstream"
	"coffer/upstream/folder"
)

func newStoreIn(t *testing.T, dir string) *Store {
	t.Helper()
	backend, err := folder.Create(dir)
	if err != nil {
		t.Fatal(err)
	}
	key, err := seal.KeyFromBytes(make([]byte, 32))
	if err != nil {
		t.Fatal(err)
	}
	conf := Config{Backend: backend, Keys: key.Keys(seal.NewID()), CacheDir: t.TempDir()}
	s, err := Open(conf)
	if err != nil {
		t.Fatal(err)
	}
	s.pacer.rate = 1e9 // so that the first pack is not cut short to measure the connection
	return s
}

func onlyPack(t *testing.T, s *Store) (only *pack.Manifest) {
	t.Helper()
	err := s.List(t.Context(), PackDir, func(n pack.Name, i upstream.Info) { only, _ = s.Footer(t.Context(), n, i) })
	if err != nil || only == nil {
		t.Fatalf("no pack: %v", err)
	}
	return only
}

// TestReadSegments: any range of segments can be read separately.
func TestReadSegments(t *testing.T) {
	s := newStoreIn(t, t.TempDir())
	w := s.NewWriter(t.Context())
	const segments, size = 30, 300_000 // longer than a chunk of a sealed object, and not a multiple of it
	random := rand.NewChaCha8([32]byte{})
	for range segments {
		b := make([]byte, size)
		random.Read(b)
		j := NewJob(true)
		j.Add(b, nil, nil)
		if err := w.Submit(j); err != nil {
			t.Fatal(err)
		}
	}
	if err := w.Finish(); err != nil {
		t.Fatal(err)
	}
	rec := onlyPack(t, s)
	places := table.SegmentInfos(rec)
	for first := 0; first < segments; first += 3 {
		for end := first + 1; end <= segments; end += 4 {
			body, err := s.OpenRange(t.Context(), rec.Name, rec.Size, int64(places[first].Off), int64(places[end-1].Off)+int64(places[end-1].Stored))
			if err != nil {
				t.Fatal(err)
			}
			var r SegmentReader
			for i := first; i < end; i++ {
				if data, err := r.Read(body, 0, places[i]); err != nil || s.Sum(data) != rec.Segments[i].Chunks[0].ID {
					t.Fatalf("segment %d of %d to %d: %v", i, first, end, err)
				}
			}
			if err := body.Close(); err != nil {
				t.Error(err)
			}
		}
	}
}

// TestReadPastDamage: segments can be read although the data before them is damaged.
func TestReadPastDamage(t *testing.T) {
	dir := t.TempDir()
	s := newStoreIn(t, dir)
	w := s.NewWriter(t.Context())
	const segments, size = 4, 200_000
	for i := range segments {
		b := make([]byte, size)
		rand.NewChaCha8([32]byte{byte(i)}).Read(b)
		j := NewJob(true)
		j.Add(b, nil, nil)
		if err := w.Submit(j); err != nil {
			t.Fatal(err)
		}
	}
	if err := w.Finish(); err != nil {
		t.Fatal(err)
	}
	rec := onlyPack(t, s)
	file := filepath.Join(dir, filepath.FromSlash(PackName(rec.Name))+"=") // the name in a folder backend
	raw, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	raw[size/2] ^= 1
	if err := errors.Join(os.Chmod(file, 0o600), os.WriteFile(file, raw, 0o600)); err != nil {
		t.Fatal(err)
	}
	for first := range segments {
		place := table.SegmentInfos(rec)[first]
		body, err := s.OpenRange(t.Context(), rec.Name, rec.Size, int64(place.Off), segments*size)
		if err != nil {
			t.Fatalf("from segment %d on: %v", first, err)
		}
		data, err := new(SegmentReader).Read(body, 0, place)
		if (err == nil && s.Sum(data) == rec.Segments[first].Chunks[0].ID) != (first > 0) {
			t.Errorf("segment %d: %v", first, err)
		}
		body.Close()
	}
}

// TestManySmallChunks: the memory of a Writer does not grow with the number of chunks, even if they
// are small.
func TestManySmallChunks(t *testing.T) {
	need.Slow(t)
	s := newStoreIn(t, t.TempDir())
	const chunks, each = 210_000, 500
	most := 0 // in open packs, in packs on their way, and in packs that no index object describes
	var w *Writer
	s.backend = afterPut{s.backend, func() {
		w.mu.Lock()
		defer w.mu.Unlock()
		held := len(w.reserved)
		s.mu.RLock()
		for _, rec := range s.pending {
			held += rec.Len()
			if rec.Len() > packChunks {
				t.Errorf("a pack has %d chunks", rec.Len())
			}
		}
		s.mu.RUnlock()
		most = max(most, held)
	}}
	w = s.NewWriter(t.Context())
	for n := 0; n < chunks; n += each {
		j := NewJob(false)
		for i := range each {
			j.Add(binary.BigEndian.AppendUint64(nil, uint64(n+i)), nil, nil)
		}
		if err := w.Submit(j); err != nil {
			t.Fatal(err)
		}
	}
	if err := w.Finish(); err != nil {
		t.Fatal(err)
	}
	if s.table.Len() < chunks {
		t.Errorf("%d chunks are in the index, want %d", s.table.Len(), chunks)
	}
	if limit := indexChunks + 2*cap(w.free)*packChunks; most > limit || most == 0 {
		t.Errorf("%d of %d chunks are held, want at most %d", most, chunks, limit)
	}
	t.Logf("%d of %d chunks were held", most, chunks)
}

// afterPut is a Backend that calls a function after each write.
type afterPut struct {
	upstream.Backend
	do func()
}

func (a afterPut) Put(ctx context.Context, name string, body io.Reader, size int64, o upstream.PutOptions) (upstream.Info, error) {
	i, err := a.Backend.Put(ctx, name, body, size, o)
	a.do()
	return i, err
}

// A backup and a prune in one process can confirm their objects at the same time.
func TestConfirmTwiceAtOnce(t *testing.T) {
	s := newStoreIn(t, t.TempDir())
	for i := range 50 {
		if _, _, err := s.PutIndex(t.Context(), &pack.Index{Replaces: []pack.Name{{byte(i)}}}); err != nil {
			t.Fatal(err)
		}
		var both sync.WaitGroup
		for range 2 {
			both.Go(func() {
				if err := s.Confirm(t.Context()); err != nil {
					t.Error(err)
				}
			})
		}
		both.Wait()
	}
}

// Reading ahead stops before it pushes the next segment out of the cache, however well the data is compressed.
func TestReadAheadFitsCache(t *testing.T) {
	s := newStoreIn(t, t.TempDir())
	w, data := s.NewWriter(t.Context()), make([]byte, cacheBytes/12)
	for i := range 15 {
		j := NewJob(false)
		data[0] = byte(i)
		j.Add(data, nil, nil)
		w.Fail(w.Submit(j))
	}
	if err := w.Finish(); err != nil {
		t.Fatal(err)
	}
	rec := onlyPack(t, s)
	if _, err := s.Chunk(t.Context(), rec.Segments[0].Chunks[0].ID, true); err != nil || !s.segments.has(segmentKey{rec.Name, 1}) {
		t.Errorf("the second segment is not in the cache: %v", err)
	}
}

// Encryption authenticates a pack, but only the chunk's ID shows that the index points to the right bytes in it.
func TestReadPackVerifiesChunkIDs(t *testing.T) {
	s := newStoreIn(t, t.TempDir())
	w := s.NewWriter(t.Context())
	j := NewJob(true)
	j.Add([]byte("right"), nil, nil)
	j.Add([]byte("wrong"), nil, nil)
	w.Fail(w.Submit(j))
	if err := w.Finish(); err != nil {
		t.Fatal(err)
	}
	at, _ := s.Lookup(s.Sum([]byte("wrong")))
	info, err := s.Pack(at.Name)
	if err != nil {
		t.Fatal(err)
	}

	misplaced := ChunkRequest{ID: s.Sum([]byte("right")), Segment: uint32(at.Segment), Off: at.Off, Len: at.Len}
	var r SegmentReader
	err = r.ReadPack(t.Context(), s, info, []ChunkRequest{misplaced}, func(_ int, _ []byte, err error) error { return err })
	if !errors.Is(err, report.ErrCorrupt) {
		t.Errorf("got %v, want ErrCorrupt", err)
	}
}
