// Package pack encodes and decodes packs and index objects. It does no I/O.
//
//	pack    = segment* zero* footer tail
//	footer  = manifest, without the name
//	tail    = length of footer 4, magic "cpk1" 4      (integers little-endian)
//
// A segment is one or more chunks compressed together, and zero padding hides the exact size of the pack. A manifest
// lists a pack's segments and chunks, and is stored both in the footer and in an index object.
package pack

import (
	"bytes"
	"crypto/rand"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"fmt"
	"math/bits"
	"slices"

	"github.com/zeebo/blake3"

	"coffer/backup/internal/chunk"
	"coffer/backup/internal/field"
)

// ErrFormat means that the data does not have the expected format.
var ErrFormat = errors.New("invalid format")

// Name identifies an object in a repository.
type Name [16]byte

// NewName returns a random name for a new object. The content is mixed in because two virtual machines started from
// the same memory image may generate the same random bytes.
func NewName(plain []byte) (n Name) {
	var random [32]byte
	rand.Read(random[:])
	h := blake3.New()
	h.Write(random[:])
	h.Write(plain)
	h.Sum(random[:0])
	copy(n[:], random[:])
	return n
}

// Compare orders names by their bytes.
func (n Name) Compare(other Name) int { return bytes.Compare(n[:], other[:]) }

// String returns 32 hex digits.
func (n Name) String() string { return hex.EncodeToString(n[:]) }

// ParseName is the inverse of [Name.String].
func ParseName(s string) (n Name, err error) {
	b, err := hex.DecodeString(s)
	if err != nil || len(b) != len(n) || hex.EncodeToString(b) != s {
		return n, fmt.Errorf("%q is not 32 hex digits", s)
	}
	return Name(b), nil
}

// Limits for untrusted input.
const (
	MaxPlain  = 128 << 20 // size of a pack before encryption, in bytes
	MaxChunks = 1 << 20   // in one segment
	TailSize  = 8
)

const magic = "cpk1"

// minSize is the size of the smallest pack that a writer makes. It hides the size of a small change.
const minSize = 4 << 10

// Padded rounds the size n up, so that the result reveals little about the true size (Padmé, Nikitin et al., 2019).
// The padding is at most 12%, and falls to about 2% for sizes around 24 MiB.
func Padded(n int) int {
	if n < 2 {
		return n
	}

	// mask has the low bits that become zero. Of the exp bits below the highest one, only about log2(exp) remain.
	exp := bits.Len(uint(n)) - 1
	mask := 1<<(exp-bits.Len(uint(exp))) - 1
	return (n + mask) &^ mask
}

// PaddedTrailer returns the bytes that follow the segments of a pack: the padding, the footer and the tail. The first
// argument is the total size of the segments in bytes. PaddedTrailer also sets r.Size to the size of the whole pack.
func PaddedTrailer(segments int, r *Manifest) []byte {
	r.Size = 0
	total := Padded(max(minSize, segments+len(r.Trailer())))

	// This does not change the length of the footer, because the size has a fixed width.
	r.Size = uint32(total)
	footer := r.Trailer()
	return append(make([]byte, total-segments-len(footer), total-segments), footer...)
}

// Trailer returns the footer and the tail of the pack.
func (m *Manifest) Trailer() []byte {
	b := m.appendBody(nil)
	b = binary.LittleEndian.AppendUint32(b, uint32(len(b)))
	return append(b, magic...)
}

// ParseTail returns the length of the footer, which is in front of the tail.
func ParseTail(tail []byte) (int, error) {
	if len(tail) != TailSize || string(tail[4:]) != magic {
		return 0, fmt.Errorf("tail of pack: %w", ErrFormat)
	}
	n := binary.LittleEndian.Uint32(tail)
	if n > MaxPlain {
		return 0, fmt.Errorf("footer of %d bytes: %w", n, ErrFormat)
	}
	return int(n), nil
}

// ParseFooter parses the footer of pack n. size is the length of the pack.
func ParseFooter(n Name, footer []byte, size int64) (*Manifest, error) {
	d := decoder{field.NewReader(footer, ErrFormat)}
	r := &Manifest{Name: n}
	d.body(r)
	if err := d.End(); err != nil {
		return nil, fmt.Errorf("footer of pack: %w", err)
	}

	if int64(r.Size) != size || r.storedSize() > size-int64(len(footer))-TailSize {
		return nil, fmt.Errorf("footer of pack: size mismatch: %w", ErrFormat)
	}
	return r, nil
}

// Manifest describes a pack: its segments in order, and their chunks.
type Manifest struct {
	Name     Name
	Size     uint32 // of the pack before encryption, in bytes
	Segments []Segment
}

// Segment describes chunks that are compressed together.
type Segment struct {
	Tree       bool   // contains directories, not file contents
	Compressed bool   // with zstd
	Stored     uint32 // bytes in the pack
	Chunks     []Chunk
}

// Chunk describes a chunk of a segment. Its offset is the sum of the lengths before it.
type Chunk struct {
	ID  chunk.ID
	Len uint32
}

// Plain returns the decompressed size of the segment.
func (s *Segment) Plain() (n int) {
	for i := range s.Chunks {
		n += int(s.Chunks[i].Len)
	}
	return n
}

// Each calls fn for each chunk, with the number of its segment and its offset there.
func (m *Manifest) Each(fn func(segment int, off uint32, c Chunk)) {
	for i := range m.Segments {
		off := uint32(0)
		for _, c := range m.Segments[i].Chunks {
			fn(i, off, c)
			off += c.Len
		}
	}
}

// Len returns the number of chunks.
func (m *Manifest) Len() (n int) {
	for i := range m.Segments {
		n += len(m.Segments[i].Chunks)
	}
	return n
}

// maxEncodedLen returns an upper bound on the number of bytes that [Manifest.Append] writes. It allows 5 bytes for each
// uvarint. The name, size and count take 16+4+5 bytes, each segment 1+5+5, and each chunk 32+5.
func (m *Manifest) maxEncodedLen() int { return 25 + 11*len(m.Segments) + 37*m.Len() }

// storedSize returns the size of all segments in the pack.
func (m *Manifest) storedSize() (n int64) {
	for i := range m.Segments {
		n += int64(m.Segments[i].Stored)
	}
	return n
}

// Flags of a segment.
const (
	flagTree       = 1
	flagCompressed = 2
)

// Append appends the encoded manifest:
//
//	manifest = name 16, size 4, uvarint count, segment*
//	segment  = flags 1 (1 tree, 2 zstd), uvarint stored, uvarint count, chunk*
//	chunk    = id 32, uvarint length
func (m *Manifest) Append(b []byte) []byte {
	b = slices.Grow(b, m.maxEncodedLen())
	return m.appendBody(append(b, m.Name[:]...))
}

// appendBody appends the manifest without its name.
func (m *Manifest) appendBody(b []byte) []byte {
	b = binary.LittleEndian.AppendUint32(b, m.Size)
	b = binary.AppendUvarint(b, uint64(len(m.Segments)))
	for i := range m.Segments {
		s := &m.Segments[i]
		var flags byte
		if s.Tree {
			flags |= flagTree
		}
		if s.Compressed {
			flags |= flagCompressed
		}

		b = append(b, flags)
		b = binary.AppendUvarint(b, uint64(s.Stored))
		b = binary.AppendUvarint(b, uint64(len(s.Chunks)))
		for j := range s.Chunks {
			b = append(b, s.Chunks[j].ID[:]...)
			b = binary.AppendUvarint(b, uint64(s.Chunks[j].Len))
		}
	}
	return b
}

// Index is the content of an index object: the packs it describes, and the older index objects it
// replaces.
type Index struct {
	Replaces  []Name
	Manifests []*Manifest
}

// Split divides idx into one or more indexes of about size bytes each. The list of superseded indexes, idx.Replaces, goes
// into the last one only.
func (idx *Index) Split(size int) []*Index {
	parts := []*Index{{}}
	filled := 0
	for _, r := range idx.Manifests {
		if filled >= size {
			parts = append(parts, &Index{})
			filled = 0
		}
		last := parts[len(parts)-1]
		last.Manifests = append(last.Manifests, r)
		filled += r.maxEncodedLen()
	}
	parts[len(parts)-1].Replaces = idx.Replaces
	return parts
}

// Append appends the encoded index: uvarint count, name*; uvarint count, manifest*.
func (idx *Index) Append(b []byte) []byte {
	// The two counts have at most 5 bytes each, and a name has 16.
	size := 10 + 16*len(idx.Replaces)
	for _, r := range idx.Manifests {
		size += r.maxEncodedLen()
	}
	b = slices.Grow(b, size)

	b = binary.AppendUvarint(b, uint64(len(idx.Replaces)))
	for _, n := range idx.Replaces {
		b = append(b, n[:]...)
	}
	b = binary.AppendUvarint(b, uint64(len(idx.Manifests)))
	for _, r := range idx.Manifests {
		b = r.Append(b)
	}
	return b
}

// ParseIndex is the inverse of [Index.Append].
func ParseIndex(b []byte) (*Index, error) {
	d := decoder{field.NewReader(b, ErrFormat)}
	x := &Index{}
	for range d.Length(16) {
		x.Replaces = append(x.Replaces, Name(d.Bytes(16)))
	}

	// A manifest has at least a name, a size and a count.
	const minManifest = 16 + 4 + 1
	for range d.Length(minManifest) {
		if d.Err() != nil {
			break
		}
		x.Manifests = append(x.Manifests, d.manifest())
	}

	if err := d.End(); err != nil {
		return nil, fmt.Errorf("index: %w", err)
	}
	return x, nil
}
