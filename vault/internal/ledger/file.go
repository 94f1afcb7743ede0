package ledger

import (
	"bufio"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"math/rand/v2"
	"os"
	"path/filepath"

	"coffer/internal/durable"
)

// entryFile is an append-only file of entries. An entry has a header and a payload:
//
//	offset  size  field, big-endian
//	0       4     size of the payload
//	4       4     CRC-32C of all that follows
//	8       8     synced: size of the file when the write of this entry began; all bytes before were synced
//	16      8     settled: [Ledger.CleanUp] has handled all entries before this place
//	24      8     mark: random, and the same in all entries. No client knows it, so no payload can look like an entry
//	32            payload
type entryFile struct {
	handle  *os.File
	size    int64  // on the disk
	pending []byte // appended, not written yet
	cleaned int64
	mark    uint64
	err     error // error of the first failed write; then the file is not used any more
}

type header struct {
	size, sum       uint32
	synced, cleaned int64
	mark            uint64
}

const (
	headerSize = 32
	maxPayload = 1 << 20
)

// ErrStopped wraps the error of the first failed write to the ledger.
var ErrStopped = errors.New("the ledger cannot be written")

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// openFile opens or creates the file and hands each entry to replay. It removes an incomplete write at the end.
func openFile(path string, replay func(at int64, h header, payload []byte) error) (*entryFile, error) {
	f, err := os.OpenFile(path, os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return nil, err
	}
	l := &entryFile{handle: f, mark: rand.Uint64()}
	if err := l.load(replay); err != nil {
		f.Close()
		return nil, err
	}
	// The last process may have been killed before it synced the last entries.
	return l, errors.Join(f.Sync(), durable.SyncDir(filepath.Dir(path)))
}

func (l *entryFile) load(replay func(at int64, h header, payload []byte) error) error {
	r := bufio.NewReaderSize(l.handle, 1<<20)
	for buffer := make([]byte, 4096); ; {
		h, payload, err := readEntry(r, buffer)
		if err == errDamaged {
			return l.dropTornWrite()
		}
		if err == nil {
			err = replay(l.size, h, payload)
		}
		if err != nil {
			return fmt.Errorf("%s at byte %d: %w", l.handle.Name(), l.size, err)
		}
		l.cleaned, l.mark = h.cleaned, h.mark
		l.size += headerSize + int64(h.size)
	}
}

var errDamaged = errors.New("the line is damaged")

// readEntry reads the next entry, into buffer if it fits. If the entry is incomplete, the error is errDamaged.
func readEntry(r io.Reader, buffer []byte) (h header, payload []byte, err error) {
	line := buffer[:headerSize]
	if _, err = io.ReadFull(r, line); err == nil {
		h = parseHeader(line)
		line = append(line, make([]byte, min(h.size, maxPayload))...)
		_, err = io.ReadFull(r, line[headerSize:])
	}
	if err == io.EOF || err == io.ErrUnexpectedEOF || err == nil && !h.fits(line) {
		err = errDamaged
	}
	return h, line[headerSize:], err
}

// dropTornWrite removes an incomplete write at the end. If a later entry shows that the damaged bytes were synced, cut
// returns an error, because removing them would lose guesses.
func (l *entryFile) dropTornWrite() error {
	info, err := l.handle.Stat()
	if err != nil || info.Size() == l.size {
		return err
	}
	rest, err := io.ReadAll(io.NewSectionReader(l.handle, l.size, info.Size()-l.size))
	if err != nil {
		return err
	}
	for i := 1; i+headerSize <= len(rest); i++ {
		h := parseHeader(rest[i:])
		possible := h.mark == l.mark || l.size == 0 // without the first entry, the mark is unknown
		if h.synced > l.size && possible && int64(h.size) <= int64(len(rest)-i-headerSize) && h.fits(rest[i:][:headerSize+h.size]) {
			return fmt.Errorf("%s is damaged at byte %d: this server cannot know which guesses it has counted; replace it", l.handle.Name(), l.size)
		}
	}
	return l.handle.Truncate(l.size)
}

func parseHeader(b []byte) header {
	n := binary.BigEndian
	return header{n.Uint32(b), n.Uint32(b[4:]), int64(n.Uint64(b[8:])), int64(n.Uint64(b[16:])), n.Uint64(b[24:])}
}

// fits reports whether entry is whole and has the header h.
func (h header) fits(line []byte) bool {
	return h.size > 0 && len(line) == headerSize+int(h.size) && crc32.Checksum(line[8:], castagnoli) == h.sum
}

// next returns the offset of the next entry.
func (l *entryFile) next() int64 { return l.size + int64(len(l.pending)) }

// append adds an entry, which [file.sync] writes.
func (l *entryFile) append(payload []byte) {
	n, start := binary.BigEndian, len(l.pending)
	b := n.AppendUint32(l.pending, uint32(len(payload)))
	b = n.AppendUint32(b, 0)
	b = n.AppendUint64(b, uint64(l.size))
	b = n.AppendUint64(b, uint64(l.cleaned))
	b = n.AppendUint64(b, l.mark)
	b = append(b, payload...)
	n.PutUint32(b[start+4:], crc32.Checksum(b[start+8:], castagnoli))
	l.pending = b
}

// sync writes what was appended. When it returns nil, the entries are on the disk.
func (l *entryFile) sync() error {
	if l.err != nil || len(l.pending) == 0 {
		return l.err
	}
	if _, err := l.handle.WriteAt(l.pending, l.size); err != nil {
		return l.fail(err)
	}
	if err := l.handle.Sync(); err != nil {
		return l.fail(err)
	}
	l.size += int64(len(l.pending))
	l.pending = l.pending[:0]
	return nil
}

// fail stops all use of the file, because its content is unknown after a failed write.
func (l *entryFile) fail(err error) error {
	l.err = fmt.Errorf("%w: %w", ErrStopped, err)
	return l.err
}

// read returns the payload of the entry at an offset.
func (l *entryFile) read(at int64) ([]byte, error) {
	if l.err != nil {
		return nil, l.err
	}
	_, payload, err := readEntry(io.NewSectionReader(l.handle, at, l.size-at), make([]byte, 1024))
	if err != nil {
		return nil, fmt.Errorf("%s at byte %d: %w", l.handle.Name(), at, err)
	}
	return payload, nil
}

func (l *entryFile) close() error { return l.handle.Close() }
