package seal

import (
	"bytes"
	"encoding/binary"
	"fmt"
)

// Sizes of the header, in bytes.
const (
	// ObjectHeaderSize is the size of the object header, which is the same in all parts of an object.
	ObjectHeaderSize = 152
	headerSize       = 192
)

// Offsets of fields in the header. The package comment has the whole layout.
const (
	offsetID         = 16
	offsetSalt       = 40
	offsetWrapped    = 72
	offsetCommitment = 120
	offsetPartSalt   = 152
	offsetNumber     = 184
	offsetPadding    = 186
)

const (
	magic     = "\x89coffer\n"
	version   = 1
	chunkLog2 = 16
)

// Flags of an object. A changed flag is detected, because the key that seals the data key depends on the flags.
const (
	flagBound     = 1 << 0 // opens only under its name
	flagFooter    = 1 << 1 // ends with a footer
	flagMultipart = 1 << 2 // its parts are listed in the footer
	flagFence     = 1 << 4 // has no effect; 1.0.0-rc.3 set it on the settings of buckets
	flagFence3    = 1 << 5 // has no effect; format 3 of the S3 gateway set it on them
	flagFence4    = 1 << 6 // see [Options.Fence]
	flagsKnown    = flagBound | flagFooter | flagMultipart | flagFence | flagFence3 | flagFence4
)

// ObjectID is the random, public id of an object. Copies have the same id.
type ObjectID [16]byte

// String returns 32 hex digits.
func (i ObjectID) String() string { return fmt.Sprintf("%x", i[:]) }

// header is the header of a part. The fields up to commit are the object header.
type header struct {
	suite   Suite
	flags   byte
	id      ObjectID
	keyID   [8]byte
	salt    [32]byte
	wrapped [48]byte // the sealed data key
	commit  [32]byte // see commitment

	partSalt [32]byte
	number   uint16
}

func (h *header) isBound() bool     { return h.flags&flagBound != 0 }
func (h *header) hasFooter() bool   { return h.flags&flagFooter != 0 }
func (h *header) isMultipart() bool { return h.flags&flagMultipart != 0 }

// appendObject appends the object header.
func (h *header) appendObject(b []byte) []byte {
	b = append(b, magic...)
	b = append(b, version, byte(h.suite), chunkLog2, h.flags)
	b = binary.BigEndian.AppendUint32(b, headerSize)
	b = append(b, h.id[:]...)
	b = append(b, h.keyID[:]...)
	b = append(b, h.salt[:]...)
	b = append(b, h.wrapped[:]...)
	return append(b, h.commit[:]...)
}

// append appends the whole part header.
func (h *header) append(b []byte) []byte {
	b = h.appendObject(b)
	b = append(b, h.partSalt[:]...)
	b = binary.BigEndian.AppendUint16(b, h.number)
	return append(b, 0, 0, 0, 0, 0, 0)
}

// parseObjectHeader parses the first [ObjectHeaderSize] bytes of b. Without a key it cannot tell a newer format from
// damage, so it reports unknown values as corruption; see [isAuthentic].
func parseObjectHeader(b []byte) (header, error) {
	var h header
	if len(b) < ObjectHeaderSize || string(b[:len(magic)]) != magic {
		return h, fmt.Errorf("not a sealed object: %w", ErrCorrupt)
	}

	// The bytes 8 to 11 are the version, the suite, the log2 of the chunk size, and the flags.
	h.suite = Suite(b[9])
	h.flags = b[11]
	hasUnknownFlags := h.flags&^byte(flagsKnown) != 0
	if b[8] != version || !h.suite.known() || b[10] != chunkLog2 || hasUnknownFlags {
		return h, fmt.Errorf("version %d, suite %d, chunk 2^%d, flags %#x: %w", b[8], b[9], b[10], b[11], ErrCorrupt)
	}
	if binary.BigEndian.Uint32(b[12:]) != headerSize {
		return h, fmt.Errorf("header length: %w", ErrCorrupt)
	}
	if h.isMultipart() && !h.hasFooter() {
		return h, fmt.Errorf("parts without a footer: %w", ErrCorrupt)
	}

	rest := b[offsetID:]
	for _, field := range [][]byte{h.id[:], h.keyID[:], h.salt[:], h.wrapped[:], h.commit[:]} {
		n := copy(field, rest)
		rest = rest[n:]
	}
	return h, nil
}

// parseHeader reads the header of a part.
func parseHeader(b []byte) (header, error) {
	h, err := parseObjectHeader(b)
	if err != nil {
		return h, err
	}
	if len(b) < headerSize {
		return h, fmt.Errorf("header is truncated: %w", ErrCorrupt)
	}

	copy(h.partSalt[:], b[offsetPartSalt:])
	h.number = binary.BigEndian.Uint16(b[offsetNumber:])

	// Only the parts of a multipart object have numbers.
	isNumbered := h.number != 0
	if !allZero(b[offsetPadding:headerSize]) || isNumbered != h.isMultipart() || h.number > MaxParts {
		return h, fmt.Errorf("part number: %w", ErrCorrupt)
	}
	return h, nil
}

// allZero reports whether b contains only zeros.
func allZero(b []byte) bool { return len(bytes.TrimLeft(b, "\x00")) == 0 }
