package table

import (
	"bytes"
	"encoding/binary"
	"errors"
	"hash/crc32"
	"io"
	"os"
	"path/filepath"

	"coffer/backup/internal/pack"
)

// A block in the file begins with the name of its pack, the length of the block, and a checksum of both.
const (
	nameSize   = len(pack.Name{})
	headerSize = nameSize + 4 + crc32.Size
)

// blockFile is the spill file for blocks, each of which encodes one pack's manifest (see pool.go). All processes
// share it so that each block is written only once.
//
// The file is append-only, though it may be deleted. Its content is not trusted: a process uses a stored block only
// if it matches the one it computed from the index.
type blockFile struct {
	file     *os.File
	found    map[pack.Name]int64 // offsets of the blocks that were in the file when it was opened
	writeErr error               // why a write has failed; the next process could not find blocks after it
}

// openBlockFile opens the file at path, creating a new one if it is missing or damaged.
func openBlockFile(path string) (*blockFile, error) {
	f, err := scanBlockFile(path)
	if !errors.Is(err, ErrDamaged) {
		return f, err
	}
	if err := os.Remove(path); err != nil {
		return nil, err
	}
	return scanBlockFile(path)
}

// scanBlockFile opens or creates the file, and finds its blocks. It returns ErrDamaged if a header is wrong.
func scanBlockFile(path string) (*blockFile, error) {
	// Windows can delete an open file only if it was opened in this way.
	root, err := os.OpenRoot(filepath.Dir(path))
	if err != nil {
		return nil, err
	}
	defer root.Close()
	file, err := root.OpenFile(filepath.Base(path), os.O_CREATE|os.O_RDWR|os.O_APPEND, 0o600)
	if err != nil {
		return nil, err
	}

	f := &blockFile{file: file, found: make(map[pack.Name]int64)}
	if err := f.scan(); err != nil {
		return nil, errors.Join(ErrDamaged, err, file.Close())
	}
	return f, nil
}

// scan reads the headers of all blocks.
func (f *blockFile) scan() error {
	info, err := f.file.Stat()
	if err != nil {
		return err
	}

	header := make([]byte, headerSize)
	for at := int64(0); at < info.Size(); {
		if _, err := f.file.ReadAt(header, at); err != nil {
			return err
		}
		at += int64(headerSize)
		f.found[pack.Name(header)] = at
		at += int64(binary.LittleEndian.Uint32(header[nameSize:]))
		if !checksumOK(header, 0) || at > info.Size() {
			return ErrDamaged
		}
	}
	return nil
}

// findOrAppend returns the offset of the block in the file, appending it unless an identical copy is known to be there.
// The block is the encoded table of contents of the named pack.
func (f *blockFile) findOrAppend(name pack.Name, block []byte) (int64, error) {
	if at, ok := f.found[name]; ok && f.has(at, block) {
		return at, nil
	}
	if f.writeErr != nil {
		return 0, f.writeErr
	}

	b := append(make([]byte, 0, headerSize+len(block)), name[:]...)
	b = appendChecksum(appendNumbers(b, uint32(len(block))), headerSize, 0)
	if _, err := f.file.Write(append(b, block...)); err != nil {
		f.writeErr = err
		return 0, err
	}

	// Other processes append, too, so only the position after the write tells where the block is.
	end, err := f.file.Seek(0, io.SeekCurrent)
	if err != nil {
		return 0, err
	}

	// On a network share, the appends of two processes may overlap.
	at := end - int64(len(block))
	if !f.has(at, block) {
		return 0, ErrDamaged
	}
	return at, nil
}

// has reports whether the file contains exactly this block at the given offset.
func (f *blockFile) has(at int64, block []byte) bool {
	stored := make([]byte, len(block))
	_, err := f.file.ReadAt(stored, at)
	return err == nil && bytes.Equal(stored, block)
}

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// appendChecksum appends the checksum of the row at the end of b. size is the row's length including the checksum.
func appendChecksum(b []byte, size int, seed uint32) []byte {
	return appendNumbers(b, crc32.Update(seed, castagnoli, b[len(b)-(size-crc32.Size):]))
}

// checksumOK reports whether the checksum at the end of row is correct.
func checksumOK(row []byte, seed uint32) bool {
	end := len(row) - crc32.Size
	return crc32.Update(seed, castagnoli, row[:end]) == numberAt(row[end:], 0)
}

// appendNumbers appends numbers of four bytes each.
func appendNumbers(b []byte, numbers ...uint32) []byte {
	for _, n := range numbers {
		b = binary.LittleEndian.AppendUint32(b, n)
	}
	return b
}

// numberAt returns the i'th little-endian uint32 in b.
func numberAt(b []byte, i int) uint32 { return binary.LittleEndian.Uint32(b[4*i:]) }
