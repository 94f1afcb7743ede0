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
//	16      8     cleaned: [Ledger.CleanUp] has handled all entries before this offset
//	24      8     mark: random, and the same in all entries. No client knows it, so no payload can look like an entry
//	32            payload
type entryFile struct {
	handle  *os.File
	size    int64  // on the disk
	pending []byte // appended, not written yet
	cleaned int64  // for the header of the next entry
	mark    uint64 // for all headers
	err     error  // error of the first failed write; then the file is not used any more
}

// header is the decoded header of an entry; see [entryFile].
type header struct {
	size     uint32
	checksum uint32
	synced   int64
	cleaned  int64
	mark     uint64
}

const (
	headerSize = 32
	maxPayload = 1 << 20
)

// ErrStopped wraps the error of the first failed write to the ledger.
var ErrStopped = errors.New("the ledger cannot be written")

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// openFile opens or creates the file and hands each entry to replay. It removes an incomplete write at the end.
func openFile(path string, replay func(offset int64, h header, payload []byte) error) (*entryFile, error) {
	handle, err := os.OpenFile(path, os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return nil, err
	}

	f := &entryFile{handle: handle, mark: rand.Uint64()}
	if err := f.load(replay); err != nil {
		return nil, errors.Join(err, handle.Close())
	}

	// The last process may have been killed before it synced the last entries.
	return f, errors.Join(handle.Sync(), durable.SyncDir(filepath.Dir(path)))
}

// load passes each intact entry to replay, leaving f.size at the offset of the next entry.
func (f *entryFile) load(replay func(offset int64, h header, payload []byte) error) error {
	r := bufio.NewReaderSize(f.handle, 1<<20)
	buffer := make([]byte, 4096)
	for {
		h, payload, err := readEntry(r, buffer)

		// A clean end of file also ends up here, with nothing to drop.
		if err == errDamaged {
			return f.dropTornWrite()
		}
		if err != nil {
			return f.errorAt(f.size, err)
		}
		if err := replay(f.size, h, payload); err != nil {
			return f.errorAt(f.size, err)
		}

		f.cleaned = h.cleaned
		f.mark = h.mark
		f.size += headerSize + int64(h.size)
	}
}

func (f *entryFile) errorAt(offset int64, err error) error {
	return fmt.Errorf("%s at byte %d: %w", f.handle.Name(), offset, err)
}

var errDamaged = errors.New("the entry is damaged")

// readEntry reads the next entry, into buffer if it fits. If the entry is incomplete, or the file ends before it, the
// error is errDamaged.
func readEntry(r io.Reader, buffer []byte) (h header, payload []byte, err error) {
	raw := buffer[:headerSize]
	if err := readFull(r, raw); err != nil {
		return h, nil, err
	}
	h = parseHeader(raw)

	raw = append(raw, make([]byte, min(h.size, maxPayload))...)
	if err := readFull(r, raw[headerSize:]); err != nil {
		return h, nil, err
	}
	if !h.matches(raw) {
		return h, nil, errDamaged
	}
	return h, raw[headerSize:], nil
}

// readFull fills b, or returns errDamaged if r ends too early.
func readFull(r io.Reader, b []byte) error {
	_, err := io.ReadFull(r, b)
	if err == io.EOF || err == io.ErrUnexpectedEOF {
		return errDamaged
	}
	return err
}

// dropTornWrite truncates the file to f.size, removing an incomplete write left by a crash. If a later intact entry
// shows that the damaged bytes had already been synced, the file is corrupt. dropTornWrite then returns an error
// instead, because truncating would lose counted guesses.
func (f *entryFile) dropTornWrite() error {
	info, err := f.handle.Stat()
	if err != nil || info.Size() == f.size {
		return err
	}
	rest, err := io.ReadAll(io.NewSectionReader(f.handle, f.size, info.Size()-f.size))
	if err != nil {
		return err
	}

	// The size in a damaged header cannot be trusted, so a later entry may begin at any byte.
	for i := 1; i+headerSize <= len(rest); i++ {
		if f.startsWithLaterEntry(rest[i:]) {
			return fmt.Errorf("%s is damaged at byte %d: this server cannot know which guesses it has counted; replace it",
				f.handle.Name(), f.size)
		}
	}
	return f.handle.Truncate(f.size)
}

// startsWithLaterEntry helps to tell corruption from a torn final write. It reports whether b starts with an intact
// entry that proves that the damaged data, at offset f.size, had already been synced to disk.
func (f *entryFile) startsWithLaterEntry(b []byte) bool {
	h := parseHeader(b)

	// The mark is unknown if the first entry is the damaged one.
	markFits := h.mark == f.mark || f.size == 0
	isComplete := int64(h.size) <= int64(len(b)-headerSize)
	return h.synced > f.size && markFits && isComplete && h.matches(b[:headerSize+h.size])
}

func parseHeader(b []byte) header {
	return header{
		size:     binary.BigEndian.Uint32(b),
		checksum: binary.BigEndian.Uint32(b[4:]),
		synced:   int64(binary.BigEndian.Uint64(b[8:])),
		cleaned:  int64(binary.BigEndian.Uint64(b[16:])),
		mark:     binary.BigEndian.Uint64(b[24:]),
	}
}

// matches reports whether raw is an intact entry with the header h.
func (h header) matches(raw []byte) bool {
	return h.size > 0 && len(raw) == headerSize+int(h.size) && crc32.Checksum(raw[8:], castagnoli) == h.checksum
}

// next returns the offset of the next entry.
func (f *entryFile) next() int64 { return f.size + int64(len(f.pending)) }

// append buffers an entry until the next [entryFile.sync].
func (f *entryFile) append(payload []byte) {
	start := len(f.pending)
	b := binary.BigEndian.AppendUint32(f.pending, uint32(len(payload)))
	b = binary.BigEndian.AppendUint32(b, 0)
	b = binary.BigEndian.AppendUint64(b, uint64(f.size))
	b = binary.BigEndian.AppendUint64(b, uint64(f.cleaned))
	b = binary.BigEndian.AppendUint64(b, f.mark)
	b = append(b, payload...)

	// The checksum replaces the zero above.
	binary.BigEndian.PutUint32(b[start+4:], crc32.Checksum(b[start+8:], castagnoli))
	f.pending = b
}

// sync writes the buffered entries and makes them durable.
func (f *entryFile) sync() error {
	if f.err != nil || len(f.pending) == 0 {
		return f.err
	}

	if _, err := f.handle.WriteAt(f.pending, f.size); err != nil {
		return f.fail(err)
	}
	if err := f.handle.Sync(); err != nil {
		return f.fail(err)
	}

	f.size += int64(len(f.pending))
	f.pending = f.pending[:0]
	return nil
}

// fail stops all use of the file, because its content is unknown after a failed write.
func (f *entryFile) fail(err error) error {
	f.err = fmt.Errorf("%w: %w", ErrStopped, err)
	return f.err
}

// read returns the payload of the entry at an offset.
func (f *entryFile) read(offset int64) ([]byte, error) {
	if f.err != nil {
		return nil, f.err
	}

	_, payload, err := readEntry(io.NewSectionReader(f.handle, offset, f.size-offset), make([]byte, 1024))
	if err != nil {
		return nil, f.errorAt(offset, err)
	}
	return payload, nil
}

func (f *entryFile) close() error { return f.handle.Close() }
