package parity

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"iter"
	"regexp"
	"slices"
	"sync"

	"coffer/upstream"
	"coffer/upstream/layout"
)

// A parity file is a table of contents, the records, and the same table again.
const (
	magic     = "cofferP1"
	entrySize = 40
	headSize  = len(magic) + 4 // magic, number of entries
	footSize  = 4 + sumSize    // number of entries, checksum

	// FileSize is the size at which a writer starts the next parity file.
	FileSize = 8 << 20

	maxEntries = 1 << 17 // FileSize is reached earlier, even with the smallest records
	maxLength  = 1 << 50
)

var protected = sync.OnceValue(func() *regexp.Regexp {
	return regexp.MustCompile(`^(?:repo/([0-9a-f]{32})/(?:packs|index|snapshots|tombstones|older|newer)|s3/([0-9a-f]{32}))/`)
})

// Folder returns the folder that holds the parity files of a repository.
func Folder(repository string) string { return "repo/" + repository + "/parity/" }

// FolderOf returns the folder that holds an object's parity records, or "" if the object gets no parity. Only encrypted
// objects get parity. Key files are excluded because parity could reconstruct a deleted one. Revoked recovery sheets
// would then unlock the backups again.
func FolderOf(name string) string {
	match := protected().FindStringSubmatch(name)
	if match == nil {
		return ""
	}
	return Folder(match[1] + match[2])
}

// File is the whole file of an object, including its metadata and tail. At a block that the disk cannot read, ReadAt
// returns the bytes before it and [upstream.ErrDamaged].
type File interface {
	io.ReaderAt
	io.Closer
	Length() int64
}

// Key identifies the span of an object's file that a parity record protects.
type Key struct {
	name   [16]byte // hash of the object's name
	length int64    // of its file
	span   int64
}

// Keys returns the IDs of the parity records for the named object, given the length of its file. Each record protects
// one fixed-size section of the file. They are computed on demand, because a sparse file can have any length.
// A file that is too long for the format has none.
func Keys(name string, length int64) iter.Seq[Key] {
	return func(yield func(Key) bool) {
		if length > maxLength {
			return
		}
		for key := firstKey(name, length); key.offset() < length; key.span++ {
			if !yield(key) {
				return
			}
		}
	}
}

func firstKey(name string, length int64) Key {
	sum := sha256.Sum256([]byte(name))
	return Key{name: [16]byte(sum[:]), length: length}
}

func (k Key) offset() int64 { return k.span * spanSize }

func (k Key) shape() shape { return shape(min(spanSize, k.length-k.offset())) }

// Encode computes the parity record for one section of the file. k selects the section.
func (k Key) Encode(file io.ReaderAt) ([]byte, error) {
	record, err := encode(io.NewSectionReader(file, k.offset(), int64(k.shape())), k.shape())
	if err == io.EOF {
		err = io.ErrUnexpectedEOF
	}
	return record, err
}

// Entry describes a record in a parity file.
type Entry struct {
	Key
	Written int64 // Unix nanoseconds; of several records with the same key, the latest counts

	at int64 // offset of the record
}

// Read returns the record of e from its parity file, with zeros in place of unreadable blocks.
func (e Entry) Read(file io.ReaderAt) ([]byte, error) {
	raw := make([]byte, e.shape().recordSize())
	_, err := salvage(file, raw, e.at)
	return raw, err
}

// Builder assembles a parity file. The zero value is empty.
type Builder struct {
	entries []byte
	records [][]byte
	size    int
}

// Add appends a parity record and its entry e to the file. The record must come from [Key.Encode] or [Entry.Read].
func (b *Builder) Add(e Entry, record []byte) {
	b.entries = append(b.entries, e.name[:]...)
	for _, n := range []int64{e.length, e.span, e.Written} {
		b.entries = binary.LittleEndian.AppendUint64(b.entries, uint64(n))
	}
	b.records = append(b.records, record)
	b.size += 2*entrySize + len(record)
}

// Size returns the approximate size of the file in bytes. It is 0 if there are no records.
func (b *Builder) Size() int { return b.size }

// Bytes returns the content of the parity file.
func (b *Builder) Bytes() []byte {
	count := binary.LittleEndian.AppendUint32(nil, uint32(len(b.records)))
	table := slices.Concat([]byte(magic), count, b.entries, count)
	table = binary.LittleEndian.AppendUint32(table, checksum(table))
	return bytes.Join(slices.Concat([][]byte{table}, b.records, [][]byte{table}), nil)
}

// Table is the table of contents of a parity file. It has no entries if the file is unusable.
type Table struct {
	Entries []Entry
	Size    int64 // of the parity file, in bytes
	Damaged bool  // one of the two copies is damaged

	Inaccessible bool // the file could not be opened, although it may be intact
}

// ReadTable reads a parity file's table of contents, which is stored twice. If one copy is damaged, it uses the other
// and sets Damaged. If both are, it returns a table with no entries and no error.
func ReadTable(file File) (Table, error) {
	t := Table{Size: file.Length() - layout.TailSize}
	for _, atEnd := range []bool{false, true} {
		entries, err := readEntries(file, t.Size, atEnd)
		switch {
		case errors.Is(err, upstream.ErrDamaged):
			t.Damaged = true
		case err != nil:
			return Table{}, err
		default:
			t.Entries = entries
		}
	}
	t.Damaged = t.Damaged && t.Entries != nil
	return t, nil
}

var errTable = fmt.Errorf("invalid table in a parity file: %w", upstream.ErrDamaged)

// readEntries reads a parity file's table of contents. The file has a copy of the table at each end, and atEnd
// selects which one to read. The table is accepted only if the two copies and the listed records add up to exactly
// the file's size. This bounds all later reads and allocations.
func readEntries(file io.ReaderAt, size int64, atEnd bool) ([]Entry, error) {
	if size < int64(2*(headSize+footSize)) {
		return nil, errTable
	}

	countAt := int64(len(magic))
	if atEnd {
		countAt = size - footSize
	}
	var field [4]byte
	if _, err := salvage(file, field[:], countAt); err != nil {
		return nil, err
	}
	count := int64(binary.LittleEndian.Uint32(field[:]))
	tableSize := int64(headSize) + count*entrySize + footSize
	if count > maxEntries || 2*tableSize > size {
		return nil, errTable
	}

	var tableAt int64
	if atEnd {
		tableAt = size - tableSize
	}
	raw := make([]byte, tableSize)
	if _, err := salvage(file, raw, tableAt); err != nil {
		return nil, err
	}
	sumAt := len(raw) - sumSize
	if !bytes.HasPrefix(raw, []byte(magic)) || checksum(raw[:sumAt]) != binary.LittleEndian.Uint32(raw[sumAt:]) {
		return nil, errTable
	}

	var entries []Entry
	at := tableSize
	for b := range slices.Chunk(raw[headSize:len(raw)-footSize], entrySize) {
		number := func(off int) int64 { return int64(binary.LittleEndian.Uint64(b[off:])) }
		e := Entry{name: [16]byte(b), length: number(16), span: number(24), Written: number(32), at: at}
		if e.length <= 0 || e.length > maxLength || e.span < 0 || e.span >= ceilDiv(e.length, spanSize) {
			return nil, errTable
		}
		entries = append(entries, e)
		at += int64(e.shape().recordSize())
	}
	if at+tableSize != size {
		return nil, errTable
	}
	return entries, nil
}
