// Package table finds the packs and segments that contain a chunk. It knows every place of a chunk, and never moves or
// forgets one. Only the [State] of a pack changes.
//
// A Table keeps the places of the newest chunks in memory, in about sixty bytes for each chunk. It writes the others to
// sorted files, called runs. Of a run, only a filter and the first id of each block stay in memory: about two bytes for
// each chunk. A small run stays in memory completely if many lookups need it. Runs of similar size are merged. The next
// process uses the files again. If they are lost, they are rebuilt from the index objects.
package table

import (
	"cmp"
	"slices"
	"sync/atomic"

	"go.uber.org/zap"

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
	Slot    int    // number of this entry, less than Len; valid until something is added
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
	Dir     string // folder for the files, created if necessary; "": keep everything in memory
	Private bool   // only this process uses the files, and deletes them
	Spill   int    // number of chunks in memory; 0: 262,144
	Log     *zap.Logger
}

const defaultSpill = 1 << 18

// Table finds chunks. Methods that only read are safe for concurrent use.
type Table struct {
	conf    Config
	packs   []packEntry
	byName  map[pack.Name]uint32
	objects map[pack.Name][]uint32 // index objects that were added completely, with their packs

	runs   []*run // oldest first
	recent recent
	places [][]Place // segments of the packs that are in no run

	broken atomic.Bool // a file cannot be read
	alone  bool        // other processes do not use the files of this one
}

type packEntry struct {
	name  pack.Name
	size  uint32
	state State
}

// entry is a chunk and its place.
type entry struct {
	id                         chunk.ID
	pack, seg, off, ln, stored uint32
}

// New returns a Table with the chunks in the files of an earlier process.
func New(c Config) *Table {
	if c.Spill == 0 {
		c.Spill = defaultSpill
	}
	if c.Log == nil {
		c.Log = zap.NewNop()
	}
	t := &Table{conf: c, alone: c.Private}
	t.clear()
	if c.Dir != "" && !c.Private {
		t.load()
	}
	return t
}

func (t *Table) clear() {
	t.packs, t.byName, t.objects = nil, make(map[pack.Name]uint32), make(map[pack.Name][]uint32)
	t.runs, t.places = nil, nil
	t.recent.clear()
}

// Len returns the number of places. It is greater than each Slot.
func (t *Table) Len() int {
	n := t.recent.len()
	for _, r := range t.runs {
		n += r.n
	}
	return n
}

// Packs returns the number of packs.
func (t *Table) Packs() int { return len(t.packs) }

// Name returns the name of pack n, which is less than Packs.
func (t *Table) Name(n int) pack.Name { return t.packs[n].name }

// Size returns the size of pack n before encryption.
func (t *Table) Size(n int) uint32 { return t.packs[n].size }

func (t *Table) Number(n pack.Name) (int, bool) {
	i, ok := t.byName[n]
	return int(i), ok
}

func (t *Table) State(n int) State { return t.packs[n].state }

func (t *Table) SetState(n int, s State) { t.packs[n].state = s }

func (t *Table) Pack(n int) (Info, error) {
	info := Info{Name: t.packs[n].name, Size: t.packs[n].size}
	if first := len(t.packs) - len(t.places); n >= first {
		info.Segments = t.places[n-first]
		return info, nil
	}
	var err error
	for _, r := range t.runs {
		if n < r.firstPack+r.packs {
			info.Segments, err = r.segments(n, info.Name)
			break
		}
	}
	if err != nil {
		t.damaged(err)
	}
	return info, err
}

// Add adds the pack that r describes, and returns its number. A pack that the Table already has keeps its state.
func (t *Table) Add(r *pack.Record, s State) int {
	if n, known := t.Number(r.Name); known {
		return n
	}
	n, places := len(t.packs), Places(r)
	t.byName[r.Name] = uint32(n)
	t.packs = append(t.packs, packEntry{r.Name, r.Size, s})
	t.places = append(t.places, places)
	r.Each(func(i int, off uint32, c pack.Chunk) {
		plain := uint64(max(places[i].Plain, 1))
		share := (uint64(c.Len)*uint64(places[i].Stored) + plain - 1) / plain
		t.recent.add(&entry{c.ID, uint32(n), uint32(i), off, c.Len, uint32(share)})
	})
	if t.recent.len() >= t.conf.Spill {
		t.Save()
	}
	return n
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

// each calls yield for each place of a chunk, until yield returns false.
func (t *Table) each(id *chunk.ID, yield func(Loc) bool) {
	base := t.Len() - t.recent.len()
	more := t.recent.each(id, func(e entry, at int) bool { return yield(e.loc(base + at)) })
	for i := len(t.runs) - 1; more && i >= 0; i-- {
		r := t.runs[i]
		base -= r.n
		err := r.each(id, func(e entry, at int) bool {
			more = yield(e.loc(base + at))
			return more
		})
		if err != nil {
			t.damaged(err)
		}
	}
}

func (e *entry) loc(slot int) Loc {
	return Loc{Pack: int(e.pack), Segment: int(e.seg), Off: e.off, Len: e.ln, Stored: e.stored, Slot: slot}
}

// compare orders places by the state of their packs, then by name. So concurrent prunes choose the same copy of a
// chunk.
func (t *Table) compare(a, b Loc) int {
	x, y := &t.packs[a.Pack], &t.packs[b.Pack]
	return cmp.Or(cmp.Compare(x.state, y.state), x.name.Compare(y.name), cmp.Compare(a.Slot, b.Slot))
}

// All returns the places of a chunk, the best one first.
func (t *Table) All(id chunk.ID) (all []Loc) {
	t.each(&id, func(l Loc) bool {
		all = append(all, l)
		return true
	})
	slices.SortFunc(all, t.compare)
	return all
}

// Lookup returns the best place of a chunk.
func (t *Table) Lookup(id chunk.ID) (best Loc, found bool) {
	t.each(&id, func(l Loc) bool {
		if !found || t.compare(l, best) < 0 {
			best, found = l, true
		}
		return true
	})
	return best, found
}

// Has reports whether a valid pack contains the chunk. The packs in except do not count.
func (t *Table) Has(id chunk.ID, except map[pack.Name]bool) (has bool) {
	t.each(&id, func(l Loc) bool {
		p := &t.packs[l.Pack]
		has = p.state == Valid && !except[p.name]
		return !has
	})
	return has
}

// Visit calls visit for each place of each chunk.
func (t *Table) Visit(visit func(chunk.ID, Loc)) error {
	slot := 0
	for _, r := range t.runs {
		c := cursor{r: r}
		for ; c.next(); slot++ {
			visit(c.id, c.loc(slot))
		}
		if c.err != nil {
			t.damaged(c.err)
			return c.err
		}
	}
	for i := range t.recent.len() {
		e := t.recent.entry(i)
		visit(e.id, e.loc(slot+i))
	}
	return nil
}

// Objects returns the index objects that Cover recorded, with the numbers of their packs. The caller must not change
// them.
func (t *Table) Objects() map[pack.Name][]uint32 { return t.objects }

// Cover records that all packs of an index object were added.
func (t *Table) Cover(object pack.Name, packs []uint32) { t.objects[object] = packs }

// Uncover records that an index object was deleted.
func (t *Table) Uncover(object pack.Name) { delete(t.objects, object) }

// Broken reports whether a file of the table is damaged. Its chunks are not found until Reset.
func (t *Table) Broken() bool { return t.broken.Load() }

// damaged records that a file is damaged, and keeps other processes from using it.
func (t *Table) damaged(err error) {
	if !t.broken.Swap(true) {
		t.conf.Log.Warn("the cache of the index is damaged, so it will be built again", zap.Error(err))
		t.forgetFiles()
	}
}

// Close closes the files. Do not use the Table afterwards.
func (t *Table) Close() {
	for _, r := range t.runs {
		r.f.Close()
	}
	t.clear()
}

// Reset forgets everything.
func (t *Table) Reset() {
	t.forgetFiles()
	t.clear()
	t.broken.Store(false)
	t.alone = t.conf.Private
}
