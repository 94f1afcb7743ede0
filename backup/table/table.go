// Package table finds the packs and segments that contain a chunk. It knows every place of a chunk, and never moves or
// forgets one. Only the [State] of a pack changes.
//
// A Table keeps the places of its first chunks in memory, in 52 bytes each. It writes the others to a
// temporary file. A hash table in memory finds them, and takes 7 to 14 bytes for each chunk.
package table

import (
	"cmp"
	"encoding/binary"
	"slices"
	"sync/atomic"

	"coffer/backup/chunk"
	"coffer/backup/pack"
)

// Loc says where a chunk is.
type Loc struct {
	Pack    int    // number of the pack in the Table
	Segment int    // number of the segment in the pack
	Off     uint32 // offset in the decompressed segment
	Len     uint32
	Stored  uint32 // its share of the compressed segment, in bytes
	Slot    int    // number of this entry, less than Len
}

// State says whether the chunks of a pack count as stored. Better states are smaller.
type State uint8

const (
	Valid   State = iota
	Removed       // a removal names the pack, which may still exist
	Lost          // the pack is missing or damaged, or no index object describes it
)

// Place describes a segment.
type Place struct {
	Off        uint32 // offset in the pack before encryption
	Stored     uint32 // size in the pack
	Plain      uint32 // decompressed size
	Tree       bool
	Compressed bool
}

// Info describes a pack of a Table.
type Info struct {
	Name     pack.Name
	Size     uint32 // of the pack before encryption, in bytes
	Segments []Place
}

// Config limits the memory of a Table.
type Config struct {
	Dir   string // folder for temporary files; "": keep everything in memory
	Spill int    // number of chunks in memory
}

// Table finds chunks. Methods that only read are safe for concurrent use.
type Table struct {
	packs    []packEntry
	byName   map[pack.Name]int
	chunks   records // id, then pack, segment, offset, length and stored size
	segments records // offset, stored size, plain size and flags

	// slots is a hash table with linear probing. A slot contains the number of a chunk's record plus one, and its tag is
	// one byte of the id. So a lookup rarely reads the record of another chunk.
	slots []uint32
	tags  []byte

	broken atomic.Bool
}

type packEntry struct {
	name       pack.Name
	size       uint32
	state      State
	first, end int // its records in Table.segments
}

const (
	idSize  = len(chunk.ID{})
	tagByte = 8 // the bytes before it choose the slot

	flagTree       = 1
	flagCompressed = 2
)

// New returns an empty Table.
func New(c Config) *Table {
	return &Table{byName: make(map[pack.Name]int), chunks: records{conf: &c, size: idSize + 5*4}, segments: records{conf: &c, size: 4 * 4},
		slots: make([]uint32, 1), tags: make([]byte, 1)}
}

// Len returns the number of places. It is greater than each Slot.
func (t *Table) Len() int { return t.chunks.n }

// Packs returns the number of packs.
func (t *Table) Packs() int { return len(t.packs) }

// Name returns the name of pack n, which is less than Packs.
func (t *Table) Name(n int) pack.Name { return t.packs[n].name }

// Size returns the size of pack n before encryption.
func (t *Table) Size(n int) uint32 { return t.packs[n].size }

// Number returns the number of a pack, if the Table has it.
func (t *Table) Number(name pack.Name) (int, bool) {
	n, ok := t.byName[name]
	return n, ok
}

// State returns the state of pack n.
func (t *Table) State(n int) State { return t.packs[n].state }

// SetState changes the state of pack n.
func (t *Table) SetState(n int, s State) { t.packs[n].state = s }

// Pack describes pack n with its segments.
func (t *Table) Pack(n int) (Info, error) {
	p := &t.packs[n]
	info := Info{Name: p.name, Size: p.size}
	err := t.segments.each(p.first, p.end, func(_ int, b []byte) {
		flags := number(b, 3)
		info.Segments = append(info.Segments, Place{number(b, 0), number(b, 1), number(b, 2), flags&flagTree != 0, flags&flagCompressed != 0})
	})
	return info, t.note(err)
}

// Add adds the pack that r describes, and returns its number. A pack that the Table already has keeps its state.
func (t *Table) Add(r *pack.Record, s State) int {
	if n, known := t.byName[r.Name]; known {
		return n
	}
	n, places := len(t.packs), Places(r)
	t.byName[r.Name] = n
	t.packs = append(t.packs, packEntry{r.Name, r.Size, s, t.segments.n, t.segments.n + len(places)})
	b := make([]byte, 0, t.chunks.size)
	for _, p := range places {
		var flags uint32
		if p.Tree {
			flags |= flagTree
		}
		if p.Compressed {
			flags |= flagCompressed
		}
		t.segments.add(appendNumbers(b, p.Off, p.Stored, p.Plain, flags))
	}
	for t.Len()+r.Len() >= len(t.slots)/4*3 {
		t.slots, t.tags = make([]uint32, 2*len(t.slots)), make([]byte, 2*len(t.slots))
		_ = t.note(t.chunks.each(0, t.Len(), t.link))
	}
	r.Each(func(i int, off uint32, c pack.Chunk) {
		plain := uint64(max(places[i].Plain, 1))
		share := (uint64(c.Len)*uint64(places[i].Stored) + plain - 1) / plain
		record := appendNumbers(append(b, c.ID[:]...), uint32(n), uint32(i), off, c.Len, uint32(share))
		t.link(t.Len(), record)
		t.chunks.add(record)
	})
	return n
}

// home returns the slot where the search for an id begins. Ids are keyed hashes, so nobody can choose ids that collide.
func (t *Table) home(id []byte) int {
	return int(binary.LittleEndian.Uint64(id) & uint64(len(t.slots)-1))
}

// link gives record n the first free slot.
func (t *Table) link(n int, record []byte) {
	i := t.home(record)
	for t.slots[i] != 0 {
		i = (i + 1) & (len(t.slots) - 1)
	}
	t.slots[i], t.tags[i] = uint32(n+1), record[tagByte]
}

// Places returns the segments of a pack.
func Places(r *pack.Record) []Place {
	places := make([]Place, len(r.Segments))
	var at uint32
	for i := range r.Segments {
		s := &r.Segments[i]
		places[i] = Place{Off: at, Stored: s.Stored, Plain: uint32(s.Plain()), Tree: s.Tree, Compressed: s.Compressed}
		at += s.Stored
	}
	return places
}

// each calls fn for each place of a chunk.
func (t *Table) each(id chunk.ID, fn func(Loc)) {
	for i := t.home(id[:]); t.slots[i] != 0; i = (i + 1) & (len(t.slots) - 1) {
		if t.tags[i] != id[tagByte] {
			continue
		}
		_ = t.note(t.chunks.each(int(t.slots[i]-1), int(t.slots[i]), func(n int, record []byte) {
			if chunk.ID(record) == id {
				fn(locOf(n, record))
			}
		}))
	}
}

func locOf(n int, record []byte) Loc {
	b := record[idSize:]
	return Loc{Pack: int(number(b, 0)), Segment: int(number(b, 1)), Off: number(b, 2), Len: number(b, 3), Stored: number(b, 4), Slot: n}
}

// compare orders places by the state of their packs, then by name. So concurrent prunes choose the same copy of a
// chunk.
func (t *Table) compare(a, b Loc) int {
	x, y := &t.packs[a.Pack], &t.packs[b.Pack]
	return cmp.Or(cmp.Compare(x.state, y.state), x.name.Compare(y.name), cmp.Compare(a.Slot, b.Slot))
}

// All returns the places of a chunk, the best one first.
func (t *Table) All(id chunk.ID) (all []Loc) {
	t.each(id, func(l Loc) { all = append(all, l) })
	slices.SortFunc(all, t.compare)
	return all
}

// Lookup returns the best place of a chunk.
func (t *Table) Lookup(id chunk.ID) (best Loc, found bool) {
	t.each(id, func(l Loc) {
		if !found || t.compare(l, best) < 0 {
			best, found = l, true
		}
	})
	return best, found
}

// Has reports whether a valid pack contains the chunk. The packs in except do not count.
func (t *Table) Has(id chunk.ID, except map[pack.Name]bool) (has bool) {
	t.each(id, func(l Loc) {
		p := &t.packs[l.Pack]
		has = has || p.state == Valid && !except[p.name]
	})
	return has
}

// Visit calls visit for each place of each chunk. It returns an error if the Table is broken, also if an earlier lookup
// has noticed that.
func (t *Table) Visit(visit func(chunk.ID, Loc)) error {
	err := t.note(t.chunks.each(0, t.Len(), func(n int, record []byte) { visit(chunk.ID(record), locOf(n, record)) }))
	if err == nil && t.Broken() {
		return errDamaged
	}
	return err
}

// Broken reports whether a temporary file could not be read. Then lookups miss some chunks, and the caller needs a new
// Table.
func (t *Table) Broken() bool { return t.broken.Load() }

func (t *Table) note(err error) error {
	if err != nil {
		t.broken.Store(true)
	}
	return err
}

// Close frees the temporary files. Do not use the Table afterwards.
func (t *Table) Close() {
	t.chunks.file.Close()
	t.segments.file.Close()
}
