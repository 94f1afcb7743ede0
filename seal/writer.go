package seal

import (
	"errors"
	"fmt"
	"io"
)

// Writer seals a single-part object. It holds back the last chunk until [Writer.Close], so an unfinished object
// cannot be opened. To abandon an object, for example after a checksum mismatch, do not close the Writer.
type Writer struct {
	part   *PartWriter
	record Record
}

// NewWriter returns a Writer that seals a new object to w. Nothing is written until the first chunk is full.
func NewWriter(w io.Writer, k *Keys, o Options) (*Writer, error) {
	key, err := NewObjectKey(k, o)
	if err != nil {
		return nil, err
	}
	return key.NewWriter(w)
}

// NewWriter returns a Writer that seals a single-part object to w, including its footer if it has one. After a failed
// write, call it again to start over.
func (o *ObjectKey) NewWriter(w io.Writer) (*Writer, error) {
	if o.header.isMultipart() {
		return nil, errors.New("sealing a multipart object as one stream")
	}
	p, err := o.newPartWriter(w, 0)
	if err != nil {
		return nil, err
	}
	return &Writer{part: p}, nil
}

// ObjectKey returns the data key of the object.
func (w *Writer) ObjectKey() *ObjectKey { return w.part.key }

// SetRecord sets the attributes for the footer. Call it before Close. The Writer sets Size and Parts.
func (w *Writer) SetRecord(r Record) { w.record = r }

// Write seals and writes all chunks that are complete.
func (w *Writer) Write(p []byte) (int, error) { return w.part.Write(p) }

// Close writes the last chunk and the footer. It does not close the underlying writer.
func (w *Writer) Close() error {
	key := w.part.key
	if !key.header.hasFooter() {
		return w.part.Close()
	}

	// Seal the footer first: a record that is too large must not leave an incomplete object.
	w.record.Size = w.part.size
	w.record.Parts = nil
	footer, err := key.sealFooter(w.record, w.part.salt[:])
	if err != nil {
		return err
	}

	if err := w.part.Close(); err != nil {
		return err
	}
	if _, err := w.part.dst.Write(footer); err != nil {
		return fmt.Errorf("writing footer: %w", err)
	}
	return nil
}

// PartWriter seals one part of a multipart object. Parts may be sealed in any order and concurrently.
// Each attempt has a random salt, and so its own key.
type PartWriter struct {
	dst         io.Writer
	key         *ObjectKey
	salt        [32]byte
	number      uint16
	chunker     *chunker
	buf         *buffer
	buffered    int   // number of bytes of plaintext in buf, at most ChunkSize
	size        int64 // number of bytes of plaintext so far
	wroteHeader bool  // the header is written
	err         error // returned by all later calls
}

var errClosed = errors.New("writer is closed")

// NewPartWriter returns a writer that encrypts one part of a multipart object to w. The part number must be between 1
// and [MaxParts].
func (o *ObjectKey) NewPartWriter(w io.Writer, number int) (*PartWriter, error) {
	if !o.header.isMultipart() {
		return nil, errors.New("sealing a part of an object that is not multipart")
	}
	if number < 1 || number > MaxParts {
		return nil, fmt.Errorf("part number %d is not between 1 and %d", number, MaxParts)
	}
	return o.newPartWriter(w, uint16(number))
}

func (o *ObjectKey) newPartWriter(w io.Writer, number uint16) (*PartWriter, error) {
	p := &PartWriter{dst: w, key: o, number: number}
	if _, err := io.ReadFull(o.random, p.salt[:]); err != nil {
		return nil, fmt.Errorf("generating a part salt: %w", err)
	}
	p.chunker = newChunker(o.partCipher(p.salt, number))
	return p, nil
}

// Write seals and writes b in chunks. The most recent chunk stays buffered even when it is full, because the final
// chunk of a part uses a different nonce and only [PartWriter.Close] knows that no more data follows.
func (p *PartWriter) Write(b []byte) (int, error) {
	if p.err != nil {
		return 0, p.err
	}
	if p.buf == nil {
		p.buf = getBuffer()
	}

	total := len(b)
	for len(b) > 0 {
		// Complete chunks are sealed without a copy.
		if p.buffered == 0 && len(b) > ChunkSize {
			if err := p.flush(b[:ChunkSize], moreFollows); err != nil {
				return total - len(b), err
			}
			p.size += ChunkSize
			b = b[ChunkSize:]
			continue
		}

		if p.buffered == ChunkSize {
			if err := p.flush(p.buf[:ChunkSize], moreFollows); err != nil {
				return total - len(b), err
			}
			p.buffered = 0
		}

		n := copy(p.buf[p.buffered:ChunkSize], b)
		p.buffered += n
		p.size += int64(n)
		b = b[n:]
	}
	return total, nil
}

// The values for the parameter last of flush.
const (
	moreFollows = false
	endOfPart   = true
)

// flush encrypts and writes one chunk, preceded by the header if it is the first. The plaintext may be a slice of
// p.buf, which flush overwrites.
func (p *PartWriter) flush(plain []byte, last bool) error {
	if !p.wroteHeader {
		h := p.key.header
		h.partSalt = p.salt
		h.number = p.number
		if _, err := p.dst.Write(h.append(make([]byte, 0, headerSize))); err != nil {
			return p.fail(fmt.Errorf("writing header: %w", err))
		}
		p.wroteHeader = true
	}

	sealed := p.chunker.seal(p.buf[:], plain, last)
	if _, err := p.dst.Write(sealed); err != nil {
		return p.fail(fmt.Errorf("writing chunk %d: %w", p.chunker.next-1, err))
	}
	return nil
}

// fail makes all later calls return err, because a part cannot continue after a failed write.
func (p *PartWriter) fail(err error) error {
	p.err = err
	if p.buf != nil {
		p.buf.free()
		p.buf = nil
	}
	return err
}

// Close seals and writes the last chunk.
func (p *PartWriter) Close() error {
	if p.err != nil {
		return p.err
	}
	if p.buf == nil {
		p.buf = getBuffer()
	}

	if err := p.flush(p.buf[:p.buffered], endOfPart); err != nil {
		return err
	}

	// This frees the buffer, and makes later calls fail.
	_ = p.fail(errClosed)
	return nil
}

// Part returns the number, size and salt of the written part, for [ObjectKey.Footer]. Call it after Close. The MD5 and
// Checksum fields are left for the caller to fill in.
func (p *PartWriter) Part() PartInfo {
	return PartInfo{Number: int(p.number), Size: p.size, Salt: p.salt}
}

// Part returns the size and salt of the object's only part, which [ObjectKey.Object] needs to decrypt it. Call it
// after Close.
func (w *Writer) Part() PartInfo { return w.part.Part() }
