package table

import (
	"encoding/binary"
	"slices"

	"coffer/backup/chunk"
)

// recent is a hash table of the newest entries. Its entries are in pages and never move, so the table grows without
// copies.
type recent struct {
	slots []uint32 // number of the entry plus 1; 0 for an empty slot
	pages [][]entry
	n     int
}

const pageEntries = 1 << 10

func (r *recent) clear() {
	*r = recent{slots: make([]uint32, 1<<10)}
}

func (r *recent) len() int { return r.n }

func (r *recent) entry(i int) *entry { return &r.pages[i/pageEntries][i%pageEntries] }

// home returns the slot where the search for an id begins. The first bytes of an id are its hash, because ids are
// uniform.
func (r *recent) home(id *chunk.ID) int { return int(prefix(id) & uint64(len(r.slots)-1)) }

// each calls yield with each entry of an id and its number. It stops and returns false if yield returns false.
func (r *recent) each(id *chunk.ID, yield func(entry, int) bool) bool {
	for i := r.home(id); r.slots[i] != 0; i = (i + 1) & (len(r.slots) - 1) {
		if at := int(r.slots[i] - 1); r.entry(at).id == *id && !yield(*r.entry(at), at) {
			return false
		}
	}
	return true
}

func (r *recent) add(e *entry) {
	if r.n >= len(r.slots)/4*3 {
		r.slots = make([]uint32, 2*len(r.slots))
		for at := range r.n {
			r.link(at)
		}
	}
	if r.n%pageEntries == 0 {
		r.pages = append(r.pages, make([]entry, pageEntries))
	}
	*r.entry(r.n) = *e
	r.link(r.n)
	r.n++
}

// link gives an entry the first free slot.
func (r *recent) link(at int) {
	i := r.home(&r.entry(at).id)
	for r.slots[i] != 0 {
		i = (i + 1) & (len(r.slots) - 1)
	}
	r.slots[i] = uint32(at + 1)
}

// sorted returns the numbers of the entries in the order of their ids.
func (r *recent) sorted() []uint32 {
	order := make([]uint32, r.n)
	for i := range order {
		order[i] = uint32(i)
	}
	slices.SortFunc(order, func(a, b uint32) int { return compare(&r.entry(int(a)).id, &r.entry(int(b)).id) })
	return order
}

// prefix returns the first bytes of an id. They decide almost every comparison.
func prefix(id *chunk.ID) uint64 { return binary.BigEndian.Uint64(id[:]) }

func compare(a, b *chunk.ID) int {
	if x, y := prefix(a), prefix(b); x != y {
		if x < y {
			return -1
		}
		return 1
	}
	return slices.Compare(a[8:], b[8:])
}
