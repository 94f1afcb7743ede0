package seal

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/fxamacker/cbor/v2"
)

// Record is the content of a footer: attributes that the backend must not see, and the table of parts.
// Strings may contain any bytes, as in S3. This package uses only Size and Parts.
type Record struct {
	Size      int64             // size of the plaintext; set by this package
	Parts     []PartInfo        // in the order of their numbers; nil for an object of one part
	ETag      string            // of the plaintext, without quotes
	Checksums []Checksum        // of the plaintext
	Headers   map[string]string // such as content-type; names in lower case
	Meta      map[string]string // user metadata, names without x-amz-meta-
	Created   time.Time         // stored in nanoseconds; zero is not stored
	Writer    string            // which program or installation wrote it
	Bucket    string            // bucket and key when the object was written,
	Key       string            // to recover objects without their envelopes
}

// PartInfo is one row of the table of parts.
type PartInfo struct {
	_        struct{} `cbor:",toarray"`
	Number   int      // 1 to MaxParts
	Size     int64    // plaintext, in bytes
	Salt     [32]byte // random for each attempt to write the part
	MD5      []byte   // of the plaintext, 16 bytes, or nil
	Checksum []byte   // of the plaintext, by the algorithm of the object, or nil
}

// Sealed returns the size of the part after sealing, in bytes.
func (p PartInfo) Sealed() int64 { return SealedSize(p.Size) }

// Checksum is a checksum in S3's notation.
type Checksum struct {
	_     struct{} `cbor:",toarray"`
	Type  string   // "FULL_OBJECT" or "COMPOSITE"
	Algo  string   // "CRC32", "CRC64NVME", "SHA256", ...
	Value string   // base64, with "-N" when composite
}

// wireRecord is the encoding of Record in CBOR.
type wireRecord struct {
	Size      int64             `cbor:"1,keyasint"`
	Parts     []PartInfo        `cbor:"2,keyasint,omitempty"`
	ETag      string            `cbor:"3,keyasint,omitempty"`
	Checksums []Checksum        `cbor:"4,keyasint,omitempty"`
	Headers   map[string]string `cbor:"5,keyasint,omitempty"`
	Meta      map[string]string `cbor:"6,keyasint,omitempty"`
	Created   int64             `cbor:"8,keyasint,omitempty"`
	Writer    string            `cbor:"9,keyasint,omitempty"`
	Bucket    string            `cbor:"10,keyasint,omitempty"`
	Key       string            `cbor:"11,keyasint,omitempty"`
}

// The encoding is deterministic CBOR (RFC 8949, 4.2.1). Strings are byte strings, because names and
// headers need not be UTF-8.
var (
	encMode = func() cbor.EncMode {
		o := cbor.CoreDetEncOptions()
		o.String = cbor.StringToByteString
		o.NilContainers = cbor.NilContainerAsEmpty
		return must(o.EncMode())
	}()
	decMode = must(cbor.DecOptions{
		DupMapKey:          cbor.DupMapKeyEnforcedAPF,
		IndefLength:        cbor.IndefLengthForbidden,
		TagsMd:             cbor.TagsForbidden,
		ExtraReturnErrors:  cbor.ExtraDecErrorUnknownField,
		ByteStringToString: cbor.ByteStringToStringAllowed,
		MaxNestedLevels:    4,
		MaxArrayElements:   MaxParts,
		MaxMapPairs:        1024,
	}.DecMode())
)

// encode checks r, and returns its canonical encoding.
func (r Record) encode() ([]byte, error) {
	if err := r.check(); err != nil {
		return nil, err
	}

	w := wireRecord{
		Size: r.Size, Parts: r.Parts, ETag: r.ETag, Checksums: r.Checksums, Headers: r.Headers, Meta: r.Meta,
		Writer: r.Writer, Bucket: r.Bucket, Key: r.Key,
	}
	if !r.Created.IsZero() {
		w.Created = r.Created.UnixNano()
	}

	b, err := encMode.Marshal(w)
	if err != nil {
		return nil, fmt.Errorf("encoding record: %w", err)
	}
	return b, nil
}

// decodeKnown decodes the CBOR map at the start of data into a struct. It skips unlisted keys, so that later versions
// can add fields. The first result is the encoded map without the skipped keys. The second is the data after the map.
func decodeKnown(data []byte, wire any, keys ...uint64) (known, rest []byte, err error) {
	rest, err = decMode.UnmarshalFirst(data, wire)
	if !errors.As(err, new(*cbor.UnknownFieldError)) {
		return data[:len(data)-len(rest)], rest, err
	}

	// The map has unknown keys. The caller can only check that the known part is canonical, so check the whole map
	// here. Then decode it again without these keys.
	var fields map[uint64]cbor.RawMessage
	rest, err = decMode.UnmarshalFirst(data, &fields)
	if err != nil {
		return nil, nil, err
	}
	again, err := encMode.Marshal(fields)
	if err != nil || !bytes.Equal(again, data[:len(data)-len(rest)]) {
		return nil, nil, errors.New("the map is not canonical")
	}

	maps.DeleteFunc(fields, func(key uint64, _ cbor.RawMessage) bool { return !slices.Contains(keys, key) })
	known, err = encMode.Marshal(fields)
	if err != nil {
		return nil, nil, err
	}
	return known, rest, decMode.Unmarshal(known, wire)
}

// decodeRecord parses a zero-padded record and returns it with its unpadded size. It ignores unknown keys but rejects
// non-canonical encodings.
func decodeRecord(padded []byte) (Record, int, error) {
	var w wireRecord

	// The numbers are the CBOR keys of wireRecord.
	known, rest, err := decodeKnown(padded, &w, 1, 2, 3, 4, 5, 6, 8, 9, 10, 11)
	if err != nil {
		return Record{}, 0, fmt.Errorf("decoding record (%v): %w", err, ErrCorrupt)
	}

	r := Record{
		Size: w.Size, Parts: w.Parts, ETag: w.ETag, Checksums: w.Checksums, Headers: w.Headers, Meta: w.Meta,
		Writer: w.Writer, Bucket: w.Bucket, Key: w.Key,
	}
	if w.Created != 0 {
		r.Created = time.Unix(0, w.Created).UTC()
	}

	again, err := r.encode()
	if err != nil {
		return Record{}, 0, fmt.Errorf("record (%v): %w", err, ErrCorrupt)
	}
	if !bytes.Equal(again, known) || !allZero(rest) {
		return Record{}, 0, fmt.Errorf("record is not canonical: %w", ErrCorrupt)
	}
	return r, len(padded) - len(rest), nil
}

// check verifies the numbers and sizes in the table of parts.
func (r Record) check() error {
	if r.Size < 0 || r.Size > maxSize {
		return fmt.Errorf("size %d", r.Size)
	}
	if len(r.Parts) == 0 {
		return nil
	}

	var sum int64
	for i, p := range r.Parts {
		ascends := i == 0 || p.Number > r.Parts[i-1].Number
		if p.Number < 1 || p.Number > MaxParts || !ascends {
			return fmt.Errorf("part numbers are not ascending at %d", p.Number)
		}
		if p.Size < 0 || p.Size > r.Size-sum {
			return fmt.Errorf("part %d: size %d", p.Number, p.Size)
		}
		sum += p.Size
	}

	if sum != r.Size {
		return fmt.Errorf("parts of %d bytes in an object of %d", sum, r.Size)
	}
	return nil
}

// clone returns a copy of r with its own lists of parts and checksums.
func (r Record) clone() Record {
	r.Parts = slices.Clone(r.Parts)
	r.Checksums = slices.Clone(r.Checksums)
	return r
}
