package table

import (
	"encoding/binary"
	"math/rand/v2"
	"runtime"
	"testing"

	"coffer/backup/internal/chunk"
	"coffer/backup/internal/pack"
	"coffer/test/need"
)

// id returns the nth of a series of ids that look random.
func id(n int) (c chunk.ID) {
	r := rand.New(rand.NewPCG(uint64(n), 7))
	for i := 0; i < len(c); i += 8 {
		binary.LittleEndian.PutUint64(c[i:], r.Uint64())
	}
	return c
}

func name(n int) (p pack.Name) {
	binary.BigEndian.PutUint64(p[:], uint64(n)*0x9e3779b97f4a7c15)
	return p
}

// manifest describes a pack that contains some chunks, in segments of ten.
func manifest(n int, ids ...chunk.ID) *pack.Manifest {
	r := &pack.Manifest{Name: name(n), Size: 1 << 20}
	for i, c := range ids {
		if i%10 == 0 {
			r.Segments = append(r.Segments, pack.Segment{Tree: i%20 == 10, Compressed: i%40 < 20})
		}
		s := &r.Segments[len(r.Segments)-1]
		ln := uint32(100 + i)
		s.Chunks = append(s.Chunks, pack.Chunk{ID: c, Len: ln})
		s.Stored += ln / 2
	}
	return r
}

func ids(from, n int) []chunk.ID {
	out := make([]chunk.ID, n)
	for i := range out {
		out[i] = id(from + i)
	}
	return out
}

// holds checks that the table finds a chunk where the record says.
func holds(t *testing.T, tab *Table, c chunk.ID, rec *pack.Manifest) {
	t.Helper()
	l, ok := tab.Lookup(c)
	if !ok || tab.Name(l.Pack) != rec.Name {
		t.Fatalf("chunk %s: %+v %v, want pack %s", c, l, ok, rec.Name)
	}
	info, err := tab.Pack(l.Pack)
	if err != nil || info.Name != rec.Name || len(info.Segments) != len(rec.Segments) {
		t.Fatalf("pack %s: %+v, %v", rec.Name, info, err)
	}
	s := info.Segments[l.Segment]
	want := rec.Segments[l.Segment]
	if s.Tree != want.Tree || s.Compressed != want.Compressed || s.Stored != want.Stored || int(s.Plain) != want.Plain() || l.Off+l.Len > s.Plain {
		t.Fatalf("segment %+v, chunk at %+v, want %+v", s, l, want)
	}
}

// The table finds all chunks that were added, and no others: in memory, in a file, and if no file can be written.
func TestTable(t *testing.T) {
	for _, conf := range []Config{{}, {File: fileIn(t), Spill: 150}, {File: "/dev/full/x"}} {
		tab := New(conf)
		var records []*pack.Manifest
		for n := range 60 {
			records = append(records, manifest(n, ids(n*100, 100)...))
			tab.Add(records[n], Valid)
		}
		if inFile := tab.pool.packs[59].block == nil; inFile != (conf.Spill > 0) {
			t.Errorf("%+v: the last pack is in the file: %t", conf, inFile)
		}
		for i := range 6000 {
			if holds(t, tab, id(i), records[i/100]); tab.Has(id(1<<20+i), nil) {
				t.Fatal("a chunk that nobody added is there")
			}
		}
		slots := make(map[int]bool)
		err := tab.Visit(func(c chunk.ID, l Loc) {
			if got, _ := tab.Lookup(c); got != l || l.Slot >= tab.Len() {
				t.Fatalf("visited %+v, looked up %+v", l, got)
			}
			slots[l.Slot] = true
		})
		if err != nil || len(slots) != 6000 {
			t.Fatalf("visited %d chunks, %v", len(slots), err)
		}
	}
}

// The table knows every place of a chunk. The best one depends on the states and names of the packs, and not on the
// order in which they were added.
func TestSeveralLocations(t *testing.T) {
	packs := []*pack.Manifest{manifest(1, ids(0, 200)...), manifest(2, ids(0, 200)...), manifest(3, ids(0, 200)...)} // 2 has the lowest name
	for _, order := range [][]int{{0, 1, 2}, {0, 2, 1}, {1, 0, 2}, {1, 2, 0}, {2, 0, 1}, {2, 1, 0}} {
		for _, spill := range []int{1 << 30, 300, 10} {
			tab := New(Config{File: fileIn(t), Spill: spill})
			for _, n := range order {
				tab.Add(packs[n], Valid)
			}
			for states, want := range map[[3]State]int{{}: 1, {Valid, Removed, Lost}: 0, {Lost, Lost, Removed}: 2, {Lost, Lost, Lost}: 1} {
				for i, rec := range packs {
					n, _ := tab.Number(rec.Name)
					tab.SetState(n, states[i])
				}
				for _, c := range ids(0, 200) {
					holds(t, tab, c, packs[want])
					if all := tab.All(c); len(all) != 3 || tab.Name(all[0].Pack) != packs[want].Name {
						t.Fatalf("states %v: places %v", states, all)
					}
					if tab.Has(c, nil) != (states[want] == Valid) || tab.Has(c, map[pack.Name]bool{packs[want].Name: true}) != (states == [3]State{}) {
						t.Fatalf("states %v: Has is wrong", states)
					}
				}
			}
		}
	}
}

// Ids with the same first bytes are different chunks.
func TestSamePrefix(t *testing.T) {
	need.Slow(t)
	tab := New(Config{File: fileIn(t), Spill: 500})
	var all []chunk.ID
	for i := range 600 {
		c := id(1)
		binary.BigEndian.PutUint32(c[28:], uint32(i*7))
		all = append(all, c)
	}
	rec := manifest(1, all...)
	tab.Add(rec, Valid)
	for _, c := range all {
		holds(t, tab, c, rec)
	}
	other := all[0]
	other[31]++
	if tab.Has(other, nil) {
		t.Error("an id in between is there")
	}
}

// A table with a damaged file never returns a wrong place, and reports that it is broken.
func TestDamage(t *testing.T) {
	for at := int64(headerSize); at < 50_000; at += 1237 {
		tab := New(Config{File: fileIn(t)})
		tab.Add(manifest(1, ids(0, 1000)...), Valid)
		if _, err := overwrite(t, tab).WriteAt([]byte("damage"), at); err != nil {
			t.Fatal(err)
		}
		for i := range 1000 {
			if l, ok := tab.Lookup(id(i)); ok && l.Len != uint32(100+i) || !ok && !tab.Broken() {
				t.Fatalf("damage at %d: chunk %d is at %+v, %v", at, i, l, ok)
			}
		}
		if tab.Visit(func(chunk.ID, Loc) {}) == nil {
			t.Fatalf("damage at %d: Visit succeeds", at)
		}
	}
}

// bytesPerChunk returns the memory per chunk of a table with n chunks.
func bytesPerChunk(t testing.TB, conf Config, n, perSegment int) float64 {
	t.Helper()
	heap := func() uint64 {
		runtime.GC()
		var m runtime.MemStats
		runtime.ReadMemStats(&m)
		return m.HeapAlloc
	}
	before := heap()
	tab := New(conf)
	for at, packs := 0, 0; at < n; packs++ {
		rec := &pack.Manifest{Name: name(packs), Size: 24 << 20, Segments: make([]pack.Segment, 24)}
		for i := range rec.Segments {
			s := &rec.Segments[i]
			s.Stored, s.Chunks = 1<<20, make([]pack.Chunk, perSegment)
			for j := range s.Chunks {
				s.Chunks[j] = pack.Chunk{ID: id(at), Len: 1 << 20 / uint32(perSegment)}
				at++
			}
		}
		tab.Add(rec, Valid)
	}
	per := float64(heap()-before) / float64(tab.Len())
	if !tab.Has(id(n/2), nil) {
		t.Error("a chunk is missing")
	}
	runtime.KeepAlive(tab)
	return per
}

// The memory per chunk is limited: less than 75 bytes, and 20 for chunks in the file.
func TestBytesPerChunk(t *testing.T) {
	need.Slow(t)
	for _, tt := range []struct {
		conf       Config
		perSegment int
		most       float64
	}{{Config{}, 100, 75}, {Config{File: fileIn(t), Spill: 10_000}, 100, 20}, {Config{File: fileIn(t), Spill: 10_000}, 1, 25}} {
		if per := bytesPerChunk(t, tt.conf, 200_000, tt.perSegment); per > tt.most {
			t.Errorf("%+v, %d chunks per segment: %.1f bytes per chunk, want at most %g", tt.conf, tt.perSegment, per, tt.most)
		} else {
			t.Logf("%d chunks per segment, spill at %d: %.1f bytes per chunk", tt.perSegment, tt.conf.Spill, per)
		}
	}
}
