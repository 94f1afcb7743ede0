package seal

import (
	"context"
	"errors"
	"fmt"
	"io"
	"sort"
)

// ReadStart returns a reader for up to n bytes of plaintext from the start of an object. Unlike [OpenObject], it
// fetches the header and the data in one request, but it works only for objects without a footer. Pass the same name as
// when the object was encrypted, or "" if it had none.
func ReadStart(ctx context.Context, src Source, sealedSize, n int64, k *Keys, name string) (*ObjectReader, error) {
	plainSize, err := PlainSize(sealedSize)
	if err != nil {
		return nil, err
	}

	// Only a whole chunk can be verified, so round n up.
	wholeChunks := min(plainSize, chunks(n)*ChunkSize)
	body, err := src(ctx, 0, SealedSize(wholeChunks))
	if err != nil {
		return nil, err
	}
	object, err := openStream(body, plainSize, k, name)
	if err != nil {
		body.Close()
		return nil, err
	}

	r := &ObjectReader{object: object, body: body, buf: getBuffer(), pastHeader: true, left: min(n, plainSize)}
	r.endChunk = chunks(r.left) - 1
	r.startPart(0)
	return r, nil
}

// openStream reads and verifies an object's header from body. The object must not have a footer. The result has no
// Source, because its chunks are read from the rest of body.
func openStream(body io.Reader, plainSize int64, k *Keys, name string) (*Object, error) {
	raw := make([]byte, headerSize)
	if _, err := io.ReadFull(body, raw); err != nil {
		return nil, fmt.Errorf("reading header: %w", noEOF(err))
	}

	key, h, err := openHeader(k, raw, name)
	if err != nil {
		return nil, err
	}
	if h.hasFooter() {
		return nil, fmt.Errorf("object has a footer: %w", ErrCorrupt)
	}
	return key.Object(nil, []PartInfo{{Size: plainSize, Salt: h.partSalt}}, Record{})
}

// NewReader returns a reader for n bytes of plaintext starting at off, or for the rest of the object if n is
// negative. It fetches only the chunks that overlap the range and verifies them before returning any of their bytes.
// The range is complete only once the reader has returned io.EOF.
func (o *Object) NewReader(ctx context.Context, off, n int64) (*ObjectReader, error) {
	return o.newReader(ctx, off, n, 0)
}

// NewWholeReader returns a reader that fetches the whole object in one request. sealedSize is the object's encrypted
// size. The reader verifies the footer before returning the last chunk, so that a damaged footer cannot go unnoticed.
func (o *Object) NewWholeReader(ctx context.Context, sealedSize int64) (*ObjectReader, error) {
	return o.newReader(ctx, 0, -1, sealedSize-o.partsEnd())
}

// newReader returns a reader for n bytes of plaintext starting at offset off. The reader verifies the footer at the
// end, unless footerSize is 0.
func (o *Object) newReader(ctx context.Context, off, n, footerSize int64) (*ObjectReader, error) {
	size := o.record.Size
	if off < 0 || off > size {
		return nil, fmt.Errorf("offset %d in an object of %d bytes", off, size)
	}
	if n < 0 || n > size-off {
		n = size - off
	}

	// An empty range needs no request, except in an empty object, whose single empty chunk must be verified.
	if n == 0 && size > 0 {
		return &ObjectReader{err: io.EOF}, nil
	}

	first := o.firstChunk(off)
	last := o.lastChunk(off + n)
	r := &ObjectReader{
		object:     o,
		part:       first.part,
		pastHeader: first.chunk > 0,
		endPart:    last.part,
		endChunk:   last.chunk,
		skip:       off - o.plainOffsets[first.part] - first.chunk*ChunkSize,
		left:       n,
		footerSize: footerSize,
	}
	r.startPart(uint64(first.chunk))

	// The header of the first part is fetched only if the range starts right after it.
	from := o.sealedOffsets[first.part]
	if r.pastHeader {
		from = o.chunkOffset(first)
	}

	// The last chunk of a part may be shorter than the others.
	to := min(o.chunkOffset(last)+chunkSealed, o.sealedOffsets[last.part+1])

	body, err := o.source(ctx, from, to-from+footerSize)
	if err != nil {
		return nil, err
	}
	r.body = body
	r.buf = getBuffer()
	return r, nil
}

// chunkPosition identifies a chunk within an object.
type chunkPosition struct {
	part  int   // index in Object.parts
	chunk int64 // number of the chunk in this part
}

// firstChunk returns the position of the chunk that contains the plaintext offset off. Offset 0 always maps to the
// first part, even an empty one, so that the reader verifies that part too.
func (o *Object) firstChunk(off int64) chunkPosition {
	if off == 0 {
		return chunkPosition{}
	}
	part := sort.Search(len(o.parts), func(i int) bool { return o.plainOffsets[i]+o.parts[i].Size > off })
	return chunkPosition{part, (off - o.plainOffsets[part]) / ChunkSize}
}

// lastChunk returns the position of the last chunk of a plaintext range, given the range's exclusive end offset. The
// end of the object always maps to the last part, even an empty one.
func (o *Object) lastChunk(end int64) chunkPosition {
	if end >= o.record.Size {
		part := len(o.parts) - 1
		return chunkPosition{part, chunks(o.parts[part].Size) - 1}
	}
	part := sort.Search(len(o.parts), func(i int) bool { return o.plainOffsets[i]+o.parts[i].Size >= end })
	return chunkPosition{part, (end - 1 - o.plainOffsets[part]) / ChunkSize}
}

// chunkOffset returns the offset of a chunk in the sealed object.
func (o *Object) chunkOffset(at chunkPosition) int64 {
	return o.sealedOffsets[at.part] + headerSize + at.chunk*chunkSealed
}

// ObjectReader reads one range. It is not safe for concurrent use.
type ObjectReader struct {
	object *Object
	body   io.ReadCloser // the sealed bytes of the range
	buf    *buffer       // each chunk is opened in place

	// The current position.
	part       int  // index of the part being read
	pastHeader bool // the header of this part was verified or skipped
	chunker    *chunker

	// The rest of the range.
	endPart    int   // index of the part with the last chunk of the range
	endChunk   int64 // number of this chunk in its part
	skip       int64 // bytes of the first chunk before the range
	left       int64 // bytes of the range that are not in plain yet
	footerSize int64 // bytes of the footer, which is verified after the range; 0 if it is not read

	plain []byte // verified plaintext that was not returned yet
	err   error  // returned after plain
}

// startPart sets up decryption of the current part, starting at the given chunk number.
func (r *ObjectReader) startPart(first uint64) {
	part := r.object.parts[r.part]
	r.chunker = newChunker(r.object.key.partCipher(part.Salt, uint16(part.Number)))
	r.chunker.next = first
}

// checkHeader verifies the header of the current part. A mismatch means that the backend has substituted another
// part.
func (r *ObjectReader) checkHeader() error {
	if _, err := io.ReadFull(r.body, r.buf[:headerSize]); err != nil {
		return fmt.Errorf("reading header: %w", noEOF(err))
	}
	h, err := parseHeader(r.buf[:headerSize])
	if err != nil {
		return err
	}

	part := r.object.parts[r.part]
	if h.partSalt != part.Salt || int(h.number) != part.Number || !r.object.key.ownsPart(h) {
		return fmt.Errorf("header of part %d: %w", part.Number, ErrCorrupt)
	}
	return nil
}

// checkFooter verifies the footer, which follows the last chunk.
func (r *ObjectReader) checkFooter() error {
	footer := make([]byte, r.footerSize)
	if _, err := io.ReadFull(r.body, footer); err != nil {
		return fmt.Errorf("reading footer: %w", noEOF(err))
	}

	record, err := r.object.key.openFooter(footer, r.object.parts[0].Salt)
	if err != nil {
		return err
	}
	if record.Size != r.object.Size() {
		return fmt.Errorf("footer says %d bytes, not %d: %w", record.Size, r.object.Size(), ErrCorrupt)
	}
	return nil
}

// advance decrypts the next chunk of the requested range into r.plain. It returns io.EOF at the end of the range. Along
// the way it verifies part headers and, if requested, the footer.
func (r *ObjectReader) advance() error {
	if r.part > r.endPart {
		return io.EOF
	}
	if !r.pastHeader {
		if err := r.checkHeader(); err != nil {
			return err
		}
		r.pastHeader = true
	}

	part := r.object.parts[r.part]
	number := int64(r.chunker.next)
	endsPart := number == chunks(part.Size)-1
	endsRange := r.part == r.endPart && number == r.endChunk

	sealed := r.buf[:min(ChunkSize, part.Size-number*ChunkSize)+tagSize]
	if _, err := io.ReadFull(r.body, sealed); err != nil {
		return fmt.Errorf("reading chunk %d: %w", number, noEOF(err))
	}
	plain, err := r.chunker.open(sealed, sealed, endsPart)
	if err != nil {
		return fmt.Errorf("part %d: %w", part.Number, err)
	}
	if endsRange && r.footerSize > 0 {
		if err := r.checkFooter(); err != nil {
			return err
		}
	}

	// Cut off the bytes before and after the range.
	plain = plain[r.skip:]
	r.skip = 0
	r.plain = plain[:min(r.left, int64(len(plain)))]
	r.left -= int64(len(r.plain))

	switch {
	case endsRange:
		// The next call returns io.EOF.
		r.part = r.endPart + 1
	case endsPart:
		r.part++
		r.pastHeader = false
		r.startPart(0)
	}
	return nil
}

// fill decrypts chunks until plaintext is available, or returns the error or io.EOF that stopped it.
func (r *ObjectReader) fill() error {
	for len(r.plain) == 0 && r.err == nil {
		r.err = r.advance()
	}
	return r.err
}

// Read returns verified plaintext.
func (r *ObjectReader) Read(p []byte) (int, error) {
	err := r.fill()
	n := copy(p, r.plain)
	r.plain = r.plain[n:]
	return n, err
}

// WriteTo implements [io.WriterTo], so io.Copy needs no buffer.
func (r *ObjectReader) WriteTo(w io.Writer) (int64, error) {
	var total int64
	for {
		err := r.fill()
		if err == io.EOF {
			return total, nil
		}
		if err != nil {
			return total, err
		}

		n, err := w.Write(r.plain)
		total += int64(n)
		r.plain = nil
		if err != nil {
			return total, err
		}
	}
}

// Close frees the buffer and closes the source.
func (r *ObjectReader) Close() error {
	// A reader has no buffer if it is closed, or if it has fetched nothing.
	if r.buf == nil {
		return nil
	}

	r.buf.free()
	r.buf = nil
	r.plain = nil
	r.err = errors.New("reader is closed")
	return r.body.Close()
}
