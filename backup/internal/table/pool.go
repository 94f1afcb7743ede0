package table

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"math/bits"
	"os"
	"slices"
	"sync"
	"sync/atomic"

	"coffer/backup/internal/chunk"
	"coffer/backup/internal/pack"
)

// The block of a pack has a row for each chunk, and then one for each segment. Each row ends with a checksum.
const (
	idSize      = len(chunk.ID{})
	chunkSize   = idSize + 4*4 + crc32.Size // id, segment, offset, length and stored size
	segmentSize = 4*4 + crc32.Size          // offset, stored size, plain size and flags

	flagTree       = 1
	flagCompressed = 2

	tagByte = 8 // the bytes of an id before it choose the slot
)

// ErrDamaged means that a table's spill file cannot be read. It does not imply damage to the repository.
var ErrDamaged = errors.New("the chunk table in the cache folder is damaged")

// pool contains the packs of a Table and its siblings. It only grows, and is safe for concurrent use.
type pool struct {
	conf   Config
	broken atomic.Bool

	mu          sync.RWMutex // protects the rest
	packs       []*entry
	firstChunks []uint32 // for each pack, the number of chunks in the packs before it
	byName      map[pack.Name]*entry
	chunks      int

	// slots is a hash table with linear probing, in which each slot holds a chunk's number plus one. The matching tag
	// is one byte of the ID, which lets lookups skip most collisions without reading a row.
	slots []uint32
	tags  []byte

	file  *blockFile // nil until the first block needs it; it never changes afterwards
	bytes int64      // that all blocks would take in the file
}

// entry is the immutable record of a pack in a pool.
type entry struct {
	name     pack.Name
	size     uint32
	number   uint32 // in the pool
	chunks   uint32
	segments uint32
	block    *[]byte // nil if the block is in the file, as most are; a slice would enlarge each entry by a third
	at       int64   // offset of the block in the file
}

func newPool(c Config) *pool {
	const slots = 16
	return &pool{conf: c, byName: make(map[pack.Name]*entry), slots: make([]uint32, slots), tags: make([]byte, slots)}
}

// seed returns the checksum seed for the row at the given offset in a block, so that a row read from the wrong place
// fails verification.
func seed(name pack.Name, offset int) uint32 { return numberAt(name[:], 0) + uint32(offset) }

// encode converts a pack's manifest to a block, which has one checksummed row per chunk followed by one per segment.
func encode(r *pack.Manifest) []byte {
	segments := SegmentInfos(r)
	b := make([]byte, 0, r.Len()*chunkSize+len(segments)*segmentSize)

	r.Each(func(i int, off uint32, c pack.Chunk) {
		// share is the chunk's part of the compressed segment, in proportion to its length and rounded up.
		plain := uint64(max(segments[i].Plain, 1))
		share := (uint64(c.Len)*uint64(segments[i].Stored) + plain - 1) / plain
		start := len(b)
		b = appendNumbers(append(b, c.ID[:]...), uint32(i), off, c.Len, uint32(share))
		b = appendChecksum(b, chunkSize, seed(r.Name, start))
	})

	for _, p := range segments {
		var flags uint32
		if p.Tree {
			flags |= flagTree
		}
		if p.Compressed {
			flags |= flagCompressed
		}
		start := len(b)
		b = appendNumbers(b, p.Off, p.Stored, p.Plain, flags)
		b = appendChecksum(b, segmentSize, seed(r.Name, start))
	}
	return b
}

// find returns the pack with this name, or nil.
func (p *pool) find(name pack.Name) *entry {
	p.mu.RLock()
	defer p.mu.RUnlock()
	return p.byName[name]
}

// add returns the pack that r describes. It adds the pack if it is new.
func (p *pool) add(r *pack.Manifest) *entry {
	p.mu.Lock()
	defer p.mu.Unlock()
	if e := p.byName[r.Name]; e != nil {
		return e
	}

	block := encode(r)
	e := &entry{
		name:     r.Name,
		size:     r.Size,
		number:   uint32(len(p.packs)),
		chunks:   uint32(r.Len()),
		segments: uint32(len(r.Segments)),
		block:    &block,
	}
	p.bytes += int64(headerSize + len(block))

	// Beyond conf.Spill chunks, new blocks go to the file, if there is one.
	if p.chunks+r.Len() > p.conf.Spill && p.conf.File != "" {
		p.spill(e)
	}

	p.grow(p.chunks + r.Len())
	p.insertChunks(p.chunks, block[:r.Len()*chunkSize])
	p.packs = append(p.packs, e)
	p.firstChunks = append(p.firstChunks, uint32(p.chunks))
	p.byName[r.Name] = e
	p.chunks += r.Len()
	return e
}

// spill frees memory by moving the encoded manifest of the new pack e to the spill file. If that fails, for example
// on a full disk, the manifest stays in memory.
func (p *pool) spill(e *entry) {
	if p.file == nil {
		file, err := openBlockFile(p.conf.File)
		if err != nil {
			return
		}
		p.file = file
	}

	at, err := p.file.findOrAppend(e.name, *e.block)
	if err != nil {
		return
	}
	e.at = at
	e.block = nil
}

// grow enlarges the hash table if this many chunks would fill more than four fifths of it.
func (p *pool) grow(chunks int) {
	if chunks < len(p.slots)/5*4 {
		return
	}

	// The new hash table is three fifths full. All known chunks must be inserted again.
	p.slots = make([]uint32, chunks*5/3)
	p.tags = make([]byte, len(p.slots))
	for n, e := range p.packs {
		// On error, chunkRows has marked the pool as broken.
		if rows, err := p.chunkRows(e); err == nil {
			p.insertChunks(int(p.firstChunks[n]), rows)
		}
	}
}

// homeSlot returns the slot where the search for an id begins. Ids are keyed hashes, so nobody can choose ids that
// collide.
func (p *pool) homeSlot(id []byte) int {
	// The upper half of the product maps the first 8 bytes evenly to a slot, without a division.
	slot, _ := bits.Mul64(binary.LittleEndian.Uint64(id), uint64(len(p.slots)))
	return int(slot)
}

// next returns the slot after slot i.
func (p *pool) next(i int) int {
	if i+1 == len(p.slots) {
		return 0
	}
	return i + 1
}

// insertChunks adds one pack's chunks to the hash table, numbering them consecutively from n. rows holds one encoded
// record per chunk. The table stores each number plus one, because 0 marks a free slot.
func (p *pool) insertChunks(n int, rows []byte) {
	for row := range slices.Chunk(rows, chunkSize) {
		i := p.homeSlot(row)
		for p.slots[i] != 0 {
			i = p.next(i)
		}
		n++
		p.slots[i] = uint32(n)
		p.tags[i] = row[tagByte]
	}
}

// each calls fn for every stored copy of a chunk, passing the pack, the chunk's index in that pack and the encoded
// row that describes its location. The pool is locked during the calls, so fn must not use it.
func (p *pool) each(id chunk.ID, fn func(e *entry, n int, row []byte)) {
	p.mu.RLock()
	defer p.mu.RUnlock()
	for i := p.homeSlot(id[:]); p.slots[i] != 0; i = p.next(i) {
		if p.tags[i] != id[tagByte] {
			continue
		}

		// Because the slot holds the chunk's number plus one, the search finds the first pack that starts after the
		// chunk.
		after, _ := slices.BinarySearch(p.firstChunks, p.slots[i])
		e := p.packs[after-1]
		n := int(p.slots[i] - 1 - p.firstChunks[after-1])
		row, err := p.read(e, n*chunkSize, 1, chunkSize)
		if err == nil && chunk.ID(row) == id {
			fn(e, n, row)
		}
	}
}

func (p *pool) chunkRows(e *entry) ([]byte, error) { return p.read(e, 0, int(e.chunks), chunkSize) }

func (p *pool) segmentRows(e *entry) ([]byte, error) {
	return p.read(e, int(e.chunks)*chunkSize, int(e.segments), segmentSize)
}

// read returns consecutive fixed-size rows from the encoded table of contents of pack e. The offset and row size are in
// bytes. Rows read from disk are verified by checksum, and any error marks the pool as broken.
func (p *pool) read(e *entry, offset, count, size int) ([]byte, error) {
	if e.block != nil {
		return (*e.block)[offset : offset+count*size], nil
	}

	rows := make([]byte, count*size)
	if _, err := p.file.file.ReadAt(rows, e.at+int64(offset)); err != nil {
		p.broken.Store(true)
		return nil, fmt.Errorf("%w: %w", ErrDamaged, err)
	}
	for at := 0; at < len(rows); at += size {
		if !checksumOK(rows[at:at+size], seed(e.name, offset+at)) {
			p.broken.Store(true)
			return nil, ErrDamaged
		}
	}
	return rows, nil
}

// trim implements [Table.Trim].
func (p *pool) trim() {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.file != nil {
		p.file.found = nil
	}

	if info, err := os.Stat(p.conf.File); err == nil && info.Size() > 2*p.bytes {
		// If this fails, the next call tries again.
		_ = os.Remove(p.conf.File)
	}
}
