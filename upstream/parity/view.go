package parity

import (
	"bytes"
	"fmt"
	"io"
	"slices"

	"coffer/upstream"
)

// maxCached limits the bytes of checksums and repaired blocks that an [Index] keeps.
const maxCached = 32 << 20

// spanState is what an [Index] caches about one span of a file. It describes the parity record, so it stays valid if
// the file changes.
type spanState struct {
	sums    checksums
	patches map[int][]byte // see [record.repair]; protected by [Index.mu]
}

// View is the file of an object with its damaged blocks repaired in memory. It is not safe for concurrent use.
//
// A block that differs from its record and is beyond repair is returned as it is stored, because the record may be the
// one that is wrong.
type View struct {
	File
	index *Index
	disk  Disk
	name  string
	first Key
	spans map[Key]*spanState // nil for a span without a record

	Repaired   int // blocks that ReadAt has replaced
	Unverified int // blocks that ReadAt has returned although no record confirms them
}

// View wraps the named object's file in a reader that repairs damaged blocks in memory. Closing the view closes the
// file.
func (idx *Index) View(disk Disk, name string, file File) *View {
	file = idx.withOriginalLength(disk, name, file)
	first := firstKey(name, file.Length())
	return &View{File: file, index: idx, disk: disk, name: name, first: first, spans: make(map[Key]*spanState)}
}

// ReadAt implements [File].
func (v *View) ReadAt(p []byte, off int64) (n int, err error) {
	for n < len(p) && err == nil {
		at := off + int64(n)
		if at >= v.Length() {
			return n, io.EOF
		}

		key := v.first
		key.span = at / spanSize
		from := int(at - key.offset())
		var m int
		m, err = v.readSpan(key, p[n:n+min(len(p)-n, int(key.shape())-from)], from)
		n += m
	}
	return n, err
}

// readSpan fills p from the span (section of the file) identified by key, starting at the given offset within the
// span. Blocks that fail their checksums are repaired from parity where possible.
func (v *View) readSpan(key Key, p []byte, from int) (n int, err error) {
	state, err := v.state(key)
	if err != nil {
		return 0, err
	}
	if state == nil {
		v.Unverified += ceilDiv(len(p), BlockSize)
		return v.File.ReadAt(p, key.offset()+int64(from))
	}

	// Only whole blocks can be compared with their checksums.
	first := from / BlockSize
	start := first * BlockSize
	blocks := make([]byte, min(ceilDiv(from+len(p), BlockSize)*BlockSize, int(key.shape()))-start)
	holes, err := salvage(v.File, blocks, key.offset()+int64(start))
	if err != nil {
		return 0, err
	}

	for i := range shape(len(blocks)).blocks() {
		b := block(blocks, i)
		if state.sums.match(first+i, b) {
			continue
		}

		patch, err := v.patch(key, state, first+i)
		switch {
		case err != nil:
			return 0, err
		case patch != nil:
			copy(b, patch)
			v.Repaired++
		case slices.ContainsFunc(holes, func(at int) bool { return at/BlockSize == i }):
			n := copy(p, blocks[min(from-start, i*BlockSize):i*BlockSize])
			return n, fmt.Errorf("too many unreadable blocks for parity to repair: %w", upstream.ErrDamaged)
		default:
			v.Unverified++
		}
	}
	return copy(p, blocks[from-start:]), nil
}

// state returns the checksums of a span, or nil if it has no record.
func (v *View) state(key Key) (*spanState, error) {
	state, known := v.spans[key]
	if known || FolderOf(v.name) == "" {
		return state, nil
	}

	state, err := v.index.state(v.disk, v.name, key)
	if err != nil {
		return nil, err
	}
	clear(v.spans)
	v.spans[key] = state
	return state, nil
}

func (idx *Index) state(disk Disk, name string, key Key) (*spanState, error) {
	idx.mu.Lock()
	defer idx.mu.Unlock()
	if state := idx.spans[key]; state != nil {
		return state, nil
	}

	raw, _, err := idx.read(disk, name, key)
	if raw == nil || err != nil {
		return nil, err
	}
	sums := parse(raw, key.shape()).sums
	state := &spanState{sums: checksums{bytes.Clone(sums[0]), bytes.Clone(sums[1])}}

	if idx.spans == nil || idx.cached > maxCached {
		idx.spans = make(map[Key]*spanState)
		idx.cached = 0
	}
	idx.spans[key] = state
	idx.cached += 2 * len(sums[0])
	return state, nil
}

// patch returns a repaired copy of the numbered block, or nil if it is beyond repair. The first call repairs and caches
// all damaged blocks in the same section of the file, because one sequential read is faster than many seeks.
func (v *View) patch(key Key, state *spanState, number int) ([]byte, error) {
	x := v.index
	x.mu.Lock()
	defer x.mu.Unlock()
	if patch, tried := state.patches[number]; tried {
		return patch, nil
	}

	raw, _, err := x.read(v.disk, v.name, key)
	if raw == nil || err != nil {
		return nil, err
	}
	span := make([]byte, key.shape())
	if _, err := salvage(v.File, span, key.offset()); err != nil {
		return nil, err
	}

	state.patches = parse(raw, key.shape()).repair(span)
	x.cached += min(len(state.patches)*BlockSize, key.shape().payloadSize())

	// A failing disk may return a block correctly the second time.
	if _, damaged := state.patches[number]; !damaged {
		state.patches[number] = bytes.Clone(block(span, number))
	}
	if state.patches[number] != nil {
		x.Report(v.name)
	}
	return state.patches[number], nil
}
