package seal

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"slices"
)

const (
	footerMagic = "\x89footer\n"
	footerUnit  = 512 // the size of a footer without its tail is a multiple of this
	footerSalt  = 32  // bytes of the salt with which a footer starts
	tailSize    = 32

	// Footer sizes are limited because a reader has to buffer the whole footer.
	maxFooter      = 128*footerUnit + tailSize  // one part: 64 KiB
	maxFooterParts = 4096*footerUnit + tailSize // with a table of parts: 2 MiB
)

// ErrTooLarge means that attributes do not fit into a footer or an envelope.
var ErrTooLarge = errors.New("attributes are too large")

// footerSizeFor returns the size of a footer with a record of n bytes.
func footerSizeFor(n int) int {
	units := (footerSalt + n + tagSize + footerUnit - 1) / footerUnit
	return units*footerUnit + tailSize
}

// FooterSize returns the size of the footer that contains r, in bytes.
func FooterSize(r Record) (int, error) {
	b, err := r.encode()
	if err != nil {
		return 0, err
	}
	return footerSizeFor(len(b)), nil
}

// Footer encrypts r as the object's footer, after setting r.Size and r.Parts. The parts must be sorted by number; for a
// single-part object, pass the result of [Writer.Part]. Each call derives a new subkey from o, so calling Footer again
// with different parts never reuses a key and nonce.
func (o *ObjectKey) Footer(parts []PartInfo, r Record) ([]byte, error) {
	multipart := o.header.isMultipart()
	partsFit := isSinglePart(parts) || (multipart && len(parts) > 0)
	if !o.header.hasFooter() || !partsFit {
		return nil, fmt.Errorf("an object with these options cannot have a footer for %d parts", len(parts))
	}

	if !multipart {
		r.Parts = nil
		r.Size = parts[0].Size
		return o.sealFooter(r, parts[0].Salt[:])
	}

	r.Parts = parts
	r.Size = 0
	for _, part := range parts {
		r.Size += part.Size
	}
	return o.sealFooter(r, nil)
}

// sealFooter encrypts r as an object's footer: a random salt, the padded ciphertext and a fixed-size tail.
//
// For a single-part object, pass the content's salt as partSalt, which ties the footer to that content. For a multipart
// object, pass nil, because r already lists the salts.
func (o *ObjectKey) sealFooter(r Record, partSalt []byte) ([]byte, error) {
	plain, err := r.encode()
	if err != nil {
		return nil, fmt.Errorf("footer: %w", err)
	}
	size := footerSizeFor(len(plain))
	if size > o.maxFooter() {
		return nil, fmt.Errorf("footer of %d bytes, at most %d: %w", size, o.maxFooter(), ErrTooLarge)
	}

	var salt [footerSalt]byte
	if _, err := io.ReadFull(o.random, salt[:]); err != nil {
		return nil, fmt.Errorf("generating a footer salt: %w", err)
	}
	tail := makeTail(size, len(r.Parts))
	padded := make([]byte, size-footerSalt-tagSize-tailSize)
	copy(padded, plain)

	footer := append(make([]byte, 0, size), salt[:]...)
	footer = sealOnce(o.footerCipher(salt), footer, padded, slices.Concat(partSalt, tail))
	return append(footer, tail...), nil
}

// maxFooter returns the limit for the size of this object's footer.
func (o *ObjectKey) maxFooter() int {
	if o.header.isMultipart() {
		return maxFooterParts
	}
	return maxFooter
}

// makeTail returns the 32 bytes that end a footer: the footer's total size, the number of parts, zero padding and a
// magic string.
func makeTail(size, parts int) []byte {
	b := binary.BigEndian.AppendUint32(nil, uint32(size))
	b = binary.BigEndian.AppendUint32(b, uint32(parts))
	b = append(b, make([]byte, 16)...)
	return append(b, footerMagic...)
}

// parseTail parses the last 32 bytes of a footer, which hold the footer's size and the object's number of parts. It
// returns [ErrCorrupt] if they are malformed or the size exceeds limit.
func parseTail(b []byte, limit int) (size, parts int, err error) {
	if len(b) < tailSize {
		return 0, 0, fmt.Errorf("footer is truncated: %w", ErrCorrupt)
	}

	tail := b[len(b)-tailSize:]
	length := binary.BigEndian.Uint32(tail)
	count := binary.BigEndian.Uint32(tail[4:])

	validLength := length <= uint32(limit) && length >= footerUnit+tailSize && length%footerUnit == tailSize
	if !validLength || count > MaxParts || !bytes.Equal(tail, makeTail(int(length), int(count))) {
		return 0, 0, fmt.Errorf("tail of the footer: %w", ErrCorrupt)
	}
	return int(length), int(count), nil
}

// openFooter decrypts and verifies an object's footer, and returns the metadata in it. partSalt is the salt from the
// header of the object's first part.
func (o *ObjectKey) openFooter(footer []byte, partSalt [32]byte) (Record, error) {
	size, parts, err := parseTail(footer, o.maxFooter())
	if err != nil {
		return Record{}, err
	}
	if size != len(footer) {
		return Record{}, fmt.Errorf("footer length: %w", ErrCorrupt)
	}

	salt := [footerSalt]byte(footer)
	sealed := footer[footerSalt : size-tailSize]

	// As in sealFooter, the associated data is the tail, preceded by the part's salt in a single-part object.
	associated := footer[size-tailSize:]
	if !o.header.isMultipart() {
		associated = slices.Concat(partSalt[:], associated)
	}
	padded, err := openOnce(o.footerCipher(salt), nil, sealed, associated)
	if err != nil {
		return Record{}, fmt.Errorf("footer cannot be decrypted: %w", ErrCorrupt)
	}

	record, recordSize, err := decodeRecord(padded)
	if err != nil {
		return Record{}, err
	}
	listsParts := parts > 0
	if len(record.Parts) != parts || listsParts != o.header.isMultipart() {
		return Record{}, fmt.Errorf("count of parts: %w", ErrCorrupt)
	}
	if footerSizeFor(recordSize) != size {
		return Record{}, fmt.Errorf("footer padding: %w", ErrCorrupt)
	}
	return record, nil
}
