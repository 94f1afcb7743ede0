package seal

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"sort"
)

// ReadStart reads the first n bytes of an object without a footer, or all bytes if it has fewer. It needs only one
// request, while [OpenObject] needs another one for the header. name is the name that the object is bound to, or "".
func ReadStart(ctx context.Context, src Source, sealedSize, n int64, k *Keys, name string) (_ *ObjectReader, err error) {
	size, err := PlainSize(sealedSize)
	if err != nil {
		return nil, err
	}
	body, err := src(ctx, 0, SealedSize(min(size, chunks(n)*ChunkSize)))
	if err != nil {
		return nil, err
	}
	defer func() {
		if err != nil {
			body.Close()
		}
	}()
	raw := make([]byte, headerSize)
	if _, err := io.ReadFull(body, raw); err != nil {
		return nil, fmt.Errorf("reading header: %w", noEOF(err))
	}
	key, h, err := openHeader(k, raw, name)
	if err != nil {
		return nil, err
	}
	if h.flags&flagFooter != 0 {
		return nil, fmt.Errorf("object has a footer: %w", ErrCorrupt)
	}
	b, err := key.Object(nil, []Part{{Size: size, Salt: h.partSalt}}, Record{})
	if err != nil {
		return nil, err
	}
	r := &ObjectReader{o: b, body: body, buf: getBuffer(), headless: true, left: min(n, size)}
	r.endChunk = chunks(r.left) - 1
	r.begin(0)
	return r, nil
}

// NewReader reads n bytes of the plaintext from offset off. If n is negative, it reads to the end. It fetches only the
// chunks that contain the range. It verifies all bytes before it returns them. Only io.EOF shows that the range is
// complete.
func (b *Object) NewReader(ctx context.Context, off, n int64) (*ObjectReader, error) {
	return b.newReader(ctx, off, n, 0)
}

// NewWholeReader reads the whole object, which has sealedSize bytes in the backend, with one request. It returns the
// last chunk only after it has verified the footer. So readers notice a damaged footer, although they do not need it.
func (b *Object) NewWholeReader(ctx context.Context, sealedSize int64) (*ObjectReader, error) {
	return b.newReader(ctx, 0, -1, sealedSize-b.sealed[len(b.parts)])
}

// newReader reads n bytes from off. footer is the size of the footer in bytes. The reader verifies the footer at the
// end, unless footer is 0.
func (b *Object) newReader(ctx context.Context, off, n, footer int64) (*ObjectReader, error) {
	if off < 0 || off > b.rec.Size {
		return nil, fmt.Errorf("offset %d in an object of %d bytes", off, b.rec.Size)
	}
	if n < 0 || n > b.rec.Size-off {
		n = b.rec.Size - off
	}
	if n == 0 && b.rec.Size > 0 {
		return &ObjectReader{err: io.EOF}, nil
	}
	r := &ObjectReader{o: b, left: n, end: len(b.parts) - 1, footer: footer}
	if off > 0 { // offset 0 begins with the first part, even if it is empty, to verify it
		r.part = sort.Search(len(b.parts), func(i int) bool { return b.plain[i]+b.parts[i].Size > off })
	}
	if off+n < b.rec.Size {
		r.end = sort.Search(len(b.parts), func(i int) bool { return b.plain[i]+b.parts[i].Size >= off+n })
		r.endChunk = (off + n - b.plain[r.end] - 1) / ChunkSize
	} else {
		r.endChunk = chunks(b.parts[r.end].Size) - 1
	}
	first := (off - b.plain[r.part]) / ChunkSize
	r.skip = off - b.plain[r.part] - first*ChunkSize
	r.headless = first > 0
	r.begin(uint64(first))
	from, to := b.sealed[r.part], min(b.sealed[r.end]+headerSize+(r.endChunk+1)*chunkSealed, b.sealed[r.end+1])
	if r.headless {
		from += headerSize + first*chunkSealed
	}
	body, err := b.src(ctx, from, to-from+footer)
	if err != nil {
		return nil, err
	}
	r.body, r.buf = body, getBuffer()
	return r, nil
}

// ObjectReader reads one range. It is not safe for concurrent use.
type ObjectReader struct {
	o        *Object
	body     io.ReadCloser
	buf      *buffer // each chunk is opened in place
	part     int     // index of the part being read
	headless bool    // the header of this part was verified or skipped
	chunk    *chunker
	end      int // index of the part with the last chunk of the range
	endChunk int64
	skip     int64 // bytes of the first chunk before the range
	left     int64 // bytes of the range that are not in plain yet
	footer   int64 // bytes of the footer, which is verified after the range; 0 if it is not read
	plain    []byte
	err      error
}

// begin prepares for the chunks of the current part.
func (r *ObjectReader) begin(first uint64) {
	p := r.o.parts[r.part]
	r.chunk = newChunker(r.o.key.partCipher(p.Salt, uint16(p.Number)))
	r.chunk.next = first
}

// checkHeader verifies the header of the current part. Another header means that the backend has exchanged the part.
func (r *ObjectReader) checkHeader() error {
	if _, err := io.ReadFull(r.body, r.buf[:headerSize]); err != nil {
		return fmt.Errorf("reading header: %w", noEOF(err))
	}
	h, err := parseHeader(r.buf[:headerSize])
	if err != nil {
		return err
	}
	p := r.o.parts[r.part]
	if h.partSalt != p.Salt || int(h.number) != p.Number || !r.o.key.holds(h) {
		return fmt.Errorf("header of part %d: %w", p.Number, ErrCorrupt)
	}
	return nil
}

// checkFooter verifies the footer, which follows the last chunk.
func (r *ObjectReader) checkFooter() error {
	footer := make([]byte, r.footer)
	if _, err := io.ReadFull(r.body, footer); err != nil {
		return fmt.Errorf("reading footer: %w", noEOF(err))
	}
	rec, err := r.o.key.openFooter(footer, r.o.parts[0].Salt)
	if err == nil && rec.Size != r.o.rec.Size {
		err = fmt.Errorf("footer says %d bytes, not %d: %w", rec.Size, r.o.rec.Size, ErrCorrupt)
	}
	return err
}

// advance opens the next chunk.
func (r *ObjectReader) advance() error {
	if r.part > r.end {
		return io.EOF
	}
	if !r.headless {
		if err := r.checkHeader(); err != nil {
			return err
		}
		r.headless = true
	}
	p := r.o.parts[r.part]
	i := int64(r.chunk.next)
	last, done := i == chunks(p.Size)-1, r.part == r.end && i == r.endChunk
	sealed := r.buf[:min(ChunkSize, p.Size-i*ChunkSize)+tagSize]
	if _, err := io.ReadFull(r.body, sealed); err != nil {
		return fmt.Errorf("reading chunk %d: %w", i, noEOF(err))
	}
	plain, err := r.chunk.open(sealed, sealed, last)
	if err != nil {
		return fmt.Errorf("part %d: %w", p.Number, err)
	}
	if done && r.footer > 0 {
		if err := r.checkFooter(); err != nil {
			return err
		}
	}
	plain, r.skip = plain[r.skip:], 0
	r.plain = plain[:min(r.left, int64(len(plain)))]
	r.left -= int64(len(r.plain))
	if done {
		r.part = r.end + 1
	} else if last {
		r.part++
		r.headless = false
		r.begin(0)
	}
	return nil
}

// fill opens chunks until there is plaintext to return. Otherwise, it returns an error or io.EOF.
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
func (r *ObjectReader) WriteTo(w io.Writer) (total int64, err error) {
	for err == nil && r.fill() == nil {
		var n int
		n, err = w.Write(r.plain)
		total, r.plain = total+int64(n), nil
	}
	if r.err == io.EOF {
		return total, err
	}
	return total, cmp.Or(err, r.err)
}

// Close frees the buffer and closes the source.
func (r *ObjectReader) Close() error {
	if r.buf == nil {
		return nil // closed before, or nothing was fetched
	}
	r.buf.free()
	r.buf, r.plain, r.err = nil, nil, errors.New("reader is closed")
	return r.body.Close()
}
