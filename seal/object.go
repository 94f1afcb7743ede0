package seal

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"slices"
)

// Source fetches n bytes of a sealed object from offset off. The backend need not be trusted, because this package
// verifies the data.
type Source func(ctx context.Context, off, n int64) (io.ReadCloser, error)

// wholeSize is the sealed size up to which an object is fetched with one request.
const wholeSize = 128 << 10

// suffixSize is the number of bytes that are fetched from the end of a larger object. Most footers are shorter.
const suffixSize = 16 << 10

// Object reads any range of a sealed object. Its header and footer are verified. It is safe for
// concurrent use.
type Object struct {
	key    *ObjectKey
	src    Source
	rec    Record
	parts  []Part  // an object of one part has one entry, with number 0
	plain  []int64 // offset of each part in the plaintext
	sealed []int64 // offset of each part in the sealed object, and the end of the last part
}

// OpenObject fetches and verifies the header and footer of an object. name is the name that the object
// is bound to, or "".
func OpenObject(ctx context.Context, src Source, sealedSize int64, k *Keys, name string) (*Object, error) {
	src, head, err := fetchHead(ctx, src, sealedSize)
	if err != nil {
		return nil, err
	}
	key, h, err := openHeader(k, head, name)
	if err != nil {
		return nil, err
	}
	return key.open(ctx, src, sealedSize, h)
}

// openHeader verifies the header of a part, and returns the key of its object.
func openHeader(k *Keys, raw []byte, name string) (*ObjectKey, header, error) {
	h, err := parseHeader(raw)
	if err != nil {
		return nil, h, err
	}
	key, err := openObjectKey(k, h, name)
	return key, h, err
}

// Object returns an object whose parts and record are known from a trusted index. It fetches nothing.
// For an object of one part, pass the result of [Object.Parts] or [Writer.Part].
func (o *ObjectKey) Object(src Source, parts []Part, rec Record) (*Object, error) {
	b := &Object{key: o, src: src, rec: rec.clone(), parts: slices.Clone(parts)}
	if len(parts) == 0 || (o.h.flags&flagMultipart == 0) != (len(parts) == 1 && parts[0].Number == 0) {
		return nil, fmt.Errorf("%d parts: %w", len(parts), ErrCorrupt)
	}
	var plain, sealed int64
	for _, p := range parts {
		if p.Size < 0 || p.Size > maxSize-plain {
			return nil, fmt.Errorf("part %d: size %d: %w", p.Number, p.Size, ErrCorrupt)
		}
		b.plain, b.sealed = append(b.plain, plain), append(b.sealed, sealed)
		plain += p.Size
		sealed += p.Sealed()
	}
	b.sealed = append(b.sealed, sealed)
	b.rec.Size = plain
	return b, nil
}

// fetchHead fetches the header. If the object is small, it fetches the whole object, and returns a Source that reads
// from memory.
func fetchHead(ctx context.Context, src Source, size int64) (Source, []byte, error) {
	if size < headerSize+tagSize {
		return nil, nil, fmt.Errorf("%d bytes are too few for a sealed object: %w", size, ErrCorrupt)
	}
	if size > wholeSize {
		head, err := fetch(ctx, src, 0, headerSize)
		return src, head, err
	}
	whole, err := fetch(ctx, src, 0, size)
	return memorySource(whole), whole, err
}

func memorySource(sealed []byte) Source {
	return func(_ context.Context, off, n int64) (io.ReadCloser, error) {
		return io.NopCloser(bytes.NewReader(sealed[off : off+n])), nil
	}
}

// fetch reads exactly n bytes.
func fetch(ctx context.Context, src Source, off, n int64) ([]byte, error) {
	r, err := src(ctx, off, n)
	if err != nil {
		return nil, err
	}
	defer r.Close()
	b := make([]byte, n)
	if _, err := io.ReadFull(r, b); err != nil {
		return nil, fmt.Errorf("fetching %d bytes at %d: %w", n, off, noEOF(err))
	}
	return b, nil
}

// noEOF replaces io.EOF, because callers would take it for the end of the object.
func noEOF(err error) error {
	if err == io.EOF {
		return io.ErrUnexpectedEOF
	}
	return err
}

// open reads the footer, if there is one, and verifies that the parts match the size of the object.
func (o *ObjectKey) open(ctx context.Context, src Source, size int64, h header) (*Object, error) {
	var rec Record
	if o.h.flags&flagFooter != 0 {
		footer, err := o.fetchFooter(ctx, src, size)
		if err != nil {
			return nil, err
		}
		if rec, err = o.openFooter(footer, h.partSalt); err != nil {
			return nil, err
		}
		size -= int64(len(footer))
	}
	parts := rec.Parts
	if o.h.flags&flagMultipart == 0 {
		plain, err := PlainSize(size)
		if err != nil {
			return nil, err
		}
		if o.h.flags&flagFooter != 0 && rec.Size != plain {
			return nil, fmt.Errorf("footer says %d bytes, not %d: %w", rec.Size, plain, ErrCorrupt)
		}
		parts = []Part{{Size: plain, Salt: h.partSalt}}
	} else if parts[0].Salt != h.partSalt || parts[0].Number != int(h.number) {
		return nil, fmt.Errorf("first part does not match the footer: %w", ErrCorrupt)
	}
	b, err := o.Object(src, parts, rec)
	if err != nil {
		return nil, err
	}
	if end := b.sealed[len(parts)]; end != size {
		return nil, fmt.Errorf("parts of %d bytes, not %d: %w", size, end, ErrCorrupt)
	}
	return b, nil
}

// fetchFooter fetches the footer, usually with one request, otherwise with two.
func (o *ObjectKey) fetchFooter(ctx context.Context, src Source, size int64) ([]byte, error) {
	n := min(suffixSize, size-headerSize)
	b, err := fetch(ctx, src, size-n, n)
	if err != nil {
		return nil, err
	}
	want, _, err := parseTail(b, o.maxFooter())
	if err != nil {
		return nil, err
	}
	if int64(want) > size-headerSize {
		return nil, fmt.Errorf("footer of %d bytes: %w", want, ErrCorrupt)
	}
	if int64(want) <= n {
		return b[n-int64(want):], nil
	}
	return fetch(ctx, src, size-int64(want), int64(want))
}

func (b *Object) Key() *ObjectKey { return b.key }

// Size returns the size of the plaintext in bytes.
func (b *Object) Size() int64 { return b.rec.Size }

// Record returns the content of the footer. Without a footer, only Size is set.
func (b *Object) Record() Record { return b.rec.clone() }

// Parts returns the parts of the object. If a trusted index stores them, [ObjectKey.Object] needs no request.
func (b *Object) Parts() []Part { return slices.Clone(b.parts) }
