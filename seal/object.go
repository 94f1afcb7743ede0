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

// Object provides random access to a sealed object whose header and footer have been verified. It is safe for
// concurrent use.
type Object struct {
	key           *ObjectKey
	source        Source
	record        Record
	parts         []PartInfo // an object of one part has one entry, with number 0
	plainOffsets  []int64    // offset of each part in the plaintext
	sealedOffsets []int64    // offset of each part in the sealed object, and the end of the last part
}

// OpenObject opens an encrypted object for reading, and verifies its header and footer. Pass the same name as when the
// object was encrypted, or "" if it had none.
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
	key, err := OpenObjectKey(k, raw, name)
	if err != nil {
		return nil, header{}, err
	}
	h, err := parseHeader(raw)
	return key, h, err
}

// Object opens an encrypted object without fetching its header or footer. The caller supplies the part list and
// metadata instead, and must get them from a trusted index. For a single-part object, use the result of [Object.Parts]
// or [Writer.Part].
func (o *ObjectKey) Object(src Source, parts []PartInfo, rec Record) (*Object, error) {
	// A multipart object has numbered parts. Any other object has one part without a number.
	if len(parts) == 0 || isSinglePart(parts) == o.header.isMultipart() {
		return nil, fmt.Errorf("%d parts: %w", len(parts), ErrCorrupt)
	}

	object := &Object{key: o, source: src, record: rec.clone(), parts: slices.Clone(parts)}
	var plainSize, sealedSize int64
	for _, part := range parts {
		if part.Size < 0 || part.Size > maxSize-plainSize {
			return nil, fmt.Errorf("part %d: size %d: %w", part.Number, part.Size, ErrCorrupt)
		}
		object.plainOffsets = append(object.plainOffsets, plainSize)
		object.sealedOffsets = append(object.sealedOffsets, sealedSize)
		plainSize += part.Size
		sealedSize += part.Sealed()
	}

	object.sealedOffsets = append(object.sealedOffsets, sealedSize)
	object.record.Size = plainSize
	return object, nil
}

// isSinglePart reports whether parts describes an object that is not multipart.
func isSinglePart(parts []PartInfo) bool { return len(parts) == 1 && parts[0].Number == 0 }

// fetchHead fetches the start of an encrypted object, including at least the header, and returns it with the Source
// to use for further reads. A small object is fetched whole, and the returned Source then reads from memory.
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

// memorySource returns a Source that reads from sealed.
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

// noEOF converts io.EOF to io.ErrUnexpectedEOF so that callers do not mistake truncation for the end of the object.
func noEOF(err error) error {
	if err == io.EOF {
		return io.ErrUnexpectedEOF
	}
	return err
}

// open returns the Object stored in src, given the header of its first part. It reads the footer, if there is one,
// and verifies that the parts match the size of the object.
func (o *ObjectKey) open(ctx context.Context, src Source, sealedSize int64, first header) (*Object, error) {
	var record Record
	partsSize := sealedSize
	if o.header.hasFooter() {
		footer, err := o.fetchFooter(ctx, src, sealedSize)
		if err != nil {
			return nil, err
		}
		record, err = o.openFooter(footer, first.partSalt)
		if err != nil {
			return nil, err
		}
		partsSize -= int64(len(footer))
	}

	parts, err := o.listParts(record, first, partsSize)
	if err != nil {
		return nil, err
	}
	object, err := o.Object(src, parts, record)
	if err != nil {
		return nil, err
	}

	if object.partsEnd() != partsSize {
		return nil, fmt.Errorf("parts of %d bytes, not %d: %w", partsSize, object.partsEnd(), ErrCorrupt)
	}
	return object, nil
}

// listParts returns the parts of an object. It fails if the footer's record is inconsistent with the first part.
// partsSize is the encrypted size of the object without its footer.
func (o *ObjectKey) listParts(record Record, first header, partsSize int64) ([]PartInfo, error) {
	if o.header.isMultipart() {
		if record.Parts[0].Salt != first.partSalt || record.Parts[0].Number != int(first.number) {
			return nil, fmt.Errorf("first part does not match the footer: %w", ErrCorrupt)
		}
		return record.Parts, nil
	}

	plainSize, err := PlainSize(partsSize)
	if err != nil {
		return nil, err
	}
	if o.header.hasFooter() && record.Size != plainSize {
		return nil, fmt.Errorf("footer says %d bytes, not %d: %w", record.Size, plainSize, ErrCorrupt)
	}
	return []PartInfo{{Size: plainSize, Salt: first.partSalt}}, nil
}

// fetchFooter fetches the footer, which takes a second request only if it is longer than suffixSize.
func (o *ObjectKey) fetchFooter(ctx context.Context, src Source, sealedSize int64) ([]byte, error) {
	afterHeader := sealedSize - headerSize
	n := min(suffixSize, afterHeader)
	suffix, err := fetch(ctx, src, sealedSize-n, n)
	if err != nil {
		return nil, err
	}

	size, _, err := parseTail(suffix, o.maxFooter())
	if err != nil {
		return nil, err
	}
	footerSize := int64(size)
	if footerSize > afterHeader {
		return nil, fmt.Errorf("footer of %d bytes: %w", footerSize, ErrCorrupt)
	}

	if footerSize <= n {
		return suffix[n-footerSize:], nil
	}
	return fetch(ctx, src, sealedSize-footerSize, footerSize)
}

// partsEnd returns the offset in the sealed object at which the last part ends, and the footer starts.
func (o *Object) partsEnd() int64 { return o.sealedOffsets[len(o.parts)] }

// Key returns the data key of the object.
func (o *Object) Key() *ObjectKey { return o.key }

// Size returns the size of the plaintext in bytes.
func (o *Object) Size() int64 { return o.record.Size }

// Record returns the content of the footer. Without a footer, only Size is set.
func (o *Object) Record() Record { return o.record.clone() }

// Parts returns the parts of the object. Keeping them in a trusted index lets [ObjectKey.Object] reopen the object
// without a request.
func (o *Object) Parts() []PartInfo { return slices.Clone(o.parts) }
