package table

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"os"
	"slices"
	"sort"
	"sync"
	"sync/atomic"

	"coffer/backup/chunk"
	"coffer/backup/pack"
)

// A run is a file that never changes. It contains the following records. Numbers are sizes in bytes, and
// integers are little-endian.
//
//	head      4096   magic "cofrun1\n"; then 8 each: number of entries, number of the first pack, number
//	                 of packs, number of segments, length of the filter in words; CRC-32C 4 of the head
//	blocks    4096   78 entries of 52, zeros, CRC-32C 4
//	packs     32     name 16, size 4, number of its first segment 4, number of its segments 4, and a
//	                 CRC-32C 4 of the pack and its segments, without the number of the first segment
//	segments  16     offset 4, stored size 4, plain size 4, flags 4 (1: directories, 2: zstd)
//	first     8      for each block, the first 8 bytes of its first id
//	filter    8      words of the Bloom filter
//	checksum  4      CRC-32C of first and filter
const (
	runMagic    = "cofrun1\n"
	blockSize   = 4096
	entrySize   = 52
	perBlock    = (blockSize - 4) / entrySize
	packSize    = 32
	segmentSize = 16
	headNumbers = 5
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

var errRun = errors.New("is damaged")

type run struct {
	f         *os.File
	n         int // entries
	firstPack int
	packs     int
	segs      int
	first     []uint64
	filter    filter
	found     atomic.Int32           // number of lookups that passed the filter
	cached    atomic.Pointer[[]byte] // all blocks, verified; nil: read them from the file
}

// After cacheAfter lookups in a run, all its blocks stay in memory, if they have at most maxCached bytes. A
// backup looks up each unchanged file, and a system call for each lookup would take a quarter of its time.
const (
	cacheAfter = 1000
	maxCached  = 16 << 20
)

func (r *run) blocks() int { return (r.n + perBlock - 1) / perBlock }

func (r *run) packsAt() int64 { return int64(1+r.blocks()) * blockSize }

func (r *run) segsAt() int64 { return r.packsAt() + int64(r.packs)*packSize }

func (r *run) firstAt() int64 { return r.segsAt() + int64(r.segs)*segmentSize }

// openRun opens a file and reads the parts that stay in memory.
func openRun(path string) (*run, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	r := &run{f: f}
	if err := r.readHead(); err != nil {
		f.Close()
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	return r, nil
}

func (r *run) readHead() error {
	var head [blockSize]byte
	if _, err := r.f.ReadAt(head[:], 0); err != nil {
		return err
	}
	end := len(runMagic) + 8*headNumbers
	if string(head[:len(runMagic)]) != runMagic || crc32.Checksum(head[:end], castagnoli) != binary.LittleEndian.Uint32(head[end:]) {
		return errRun
	}
	info, err := r.f.Stat()
	if err != nil {
		return err
	}
	number := func(i int) int { return int(binary.LittleEndian.Uint64(head[len(runMagic)+8*i:])) }
	r.n, r.firstPack, r.packs, r.segs = number(0), number(1), number(2), number(3)
	words := number(4)
	for i := range headNumbers {
		if number(i) < 0 || int64(number(i)) > info.Size() {
			return errRun
		}
	}
	if info.Size() != r.firstAt()+int64(r.blocks()+words)*8+4 || words == 0 || words%blockWords != 0 {
		return errRun
	}
	all := make([]uint64, r.blocks()+words)
	if err := readWords(r.f, r.firstAt(), all); err != nil {
		return err
	}
	r.first, r.filter = all[:r.blocks()], filter(all[r.blocks():])
	return nil
}

func (r *run) cache() error {
	b := make([]byte, r.blocks()*blockSize)
	if _, err := r.f.ReadAt(b, blockSize); err != nil {
		return err
	}
	for i := range r.blocks() {
		if err := r.checkBlock(i, b[i*blockSize:]); err != nil {
			return err
		}
	}
	r.cached.Store(&b)
	return nil
}

// readWords reads words from offset off and verifies the checksum after them.
func readWords(f *os.File, off int64, words []uint64) error {
	buf := make([]byte, 64<<10)
	sum := uint32(0)
	for at := 0; at < len(words); {
		b := buf[:min(len(buf), 8*(len(words)-at))]
		if _, err := f.ReadAt(b, off+int64(at)*8); err != nil {
			return err
		}
		sum = crc32.Update(sum, castagnoli, b)
		for ; len(b) > 0; b = b[8:] {
			words[at] = binary.LittleEndian.Uint64(b)
			at++
		}
	}
	if _, err := f.ReadAt(buf[:4], off+int64(len(words))*8); err != nil {
		return err
	}
	if binary.LittleEndian.Uint32(buf) != sum {
		return errRun
	}
	return nil
}

var blockPool = sync.Pool{New: func() any { return new([blockSize]byte) }}

// each calls yield with each entry of an id and its number, until yield returns false.
func (r *run) each(id *chunk.ID, yield func(entry, int) bool) error {
	if !r.filter.has(id) {
		return nil
	}
	if r.found.Add(1) == cacheAfter && r.blocks() <= maxCached/blockSize {
		if err := r.cache(); err != nil {
			return err
		}
	}
	buffer := blockPool.Get().(*[blockSize]byte)
	defer blockPool.Put(buffer)
	after, _ := slices.BinarySearch(r.first, prefix(id))
	for i := max(after-1, 0); i < len(r.first) && r.first[i] <= prefix(id); i++ { // rarely more than once
		b, err := r.block(i, buffer)
		if err != nil {
			return err
		}
		n := min(perBlock, r.n-i*perBlock)
		k := sort.Search(n, func(k int) bool { return compare((*chunk.ID)(b[k*entrySize:]), id) >= 0 })
		for ; k < n && chunk.ID(b[k*entrySize:]) == *id; k++ {
			if !yield(decodeEntry(b[k*entrySize:]), i*perBlock+k) {
				return nil
			}
		}
	}
	return nil
}

// cursor reads the entries of a run in the order of their ids.
type cursor struct {
	entry
	r      *run
	at     int
	block  []byte
	buffer [blockSize]byte
	err    error
}

// next moves to the next entry. It returns false at the end, and after an error.
func (c *cursor) next() bool {
	if c.at < c.r.n && c.at%perBlock == 0 {
		c.block, c.err = c.r.block(c.at/perBlock, &c.buffer)
	}
	if c.at == c.r.n || c.err != nil {
		return false
	}
	c.entry = decodeEntry(c.block[c.at%perBlock*entrySize:])
	c.at++
	return true
}

// block returns block i. It may use the memory of buffer.
func (r *run) block(i int, buffer *[blockSize]byte) ([]byte, error) {
	if all := r.cached.Load(); all != nil {
		return (*all)[i*blockSize:][:blockSize], nil
	}
	if _, err := r.f.ReadAt(buffer[:], int64(1+i)*blockSize); err != nil {
		return nil, fmt.Errorf("%s, block %d: %w", r.f.Name(), i, err)
	}
	return buffer[:], r.checkBlock(i, buffer[:])
}

func (r *run) checkBlock(i int, b []byte) error {
	if crc32.Checksum(b[:blockSize-4], castagnoli) != binary.LittleEndian.Uint32(b[blockSize-4:]) {
		return fmt.Errorf("%s, block %d: %w", r.f.Name(), i, errRun)
	}
	return nil
}

func decodeEntry(b []byte) entry {
	number := func(i int) uint32 { return binary.LittleEndian.Uint32(b[32+4*i:]) }
	return entry{chunk.ID(b), number(0), number(1), number(2), number(3), number(4)}
}

func (e *entry) encode(b []byte) {
	copy(b, e.id[:])
	for i, v := range [...]uint32{e.pack, e.seg, e.off, e.ln, e.stored} {
		binary.LittleEndian.PutUint32(b[32+4*i:], v)
	}
}

// segments returns the segments of a pack. n is the number of the pack in the table.
func (r *run) segments(n int, name pack.Name) ([]Place, error) {
	var p [packSize]byte
	if _, err := r.f.ReadAt(p[:], r.packsAt()+int64(n-r.firstPack)*packSize); err != nil {
		return nil, fmt.Errorf("%s, pack %s: %w", r.f.Name(), name, err)
	}
	first, count := int(binary.LittleEndian.Uint32(p[20:])), int(binary.LittleEndian.Uint32(p[24:]))
	if pack.Name(p[:16]) != name || first > r.segs || count > r.segs-first {
		return nil, fmt.Errorf("%s, pack %s: %w", r.f.Name(), name, errRun)
	}
	b := make([]byte, count*segmentSize)
	if _, err := r.f.ReadAt(b, r.segsAt()+int64(first)*segmentSize); err != nil && err != io.EOF {
		return nil, fmt.Errorf("%s, pack %s: %w", r.f.Name(), name, err)
	}
	if packSum(p[:], b) != binary.LittleEndian.Uint32(p[28:]) {
		return nil, fmt.Errorf("%s, pack %s: %w", r.f.Name(), name, errRun)
	}
	places := make([]Place, count)
	for i := range places {
		s := b[i*segmentSize:]
		flags := binary.LittleEndian.Uint32(s[12:])
		places[i] = Place{Off: binary.LittleEndian.Uint32(s), Stored: binary.LittleEndian.Uint32(s[4:]),
			Plain: binary.LittleEndian.Uint32(s[8:]), Tree: flags&1 != 0, Compressed: flags&2 != 0}
	}
	return places, nil
}

// packSum is the checksum of a pack. It excludes the number of the first segment, because a merge
// changes that.
func packSum(p, segments []byte) uint32 {
	sum := crc32.Checksum(p[:20], castagnoli)
	sum = crc32.Update(sum, castagnoli, p[24:28])
	return crc32.Update(sum, castagnoli, segments)
}

func appendPlaces(b []byte, places []Place) []byte {
	for _, p := range places {
		var flags uint32
		if p.Tree {
			flags |= 1
		}
		if p.Compressed {
			flags |= 2
		}
		for _, v := range [...]uint32{p.Off, p.Stored, p.Plain, flags} {
			b = binary.LittleEndian.AppendUint32(b, v)
		}
	}
	return b
}
