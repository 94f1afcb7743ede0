package s3

import (
	"encoding/base64"
	"hash"
	"net/http"
	"slices"
	"strings"

	"github.com/minio/minio-go/v7"
)

// Algorithm is one of S3's object checksums.
type Algorithm = minio.ChecksumType

// DefaultAlgorithm is used if the client chooses none, as AWS does.
const DefaultAlgorithm = minio.ChecksumCRC64NVME

// Types of the checksum of a multipart object.
const (
	FullObject = "FULL_OBJECT" // of all bytes
	Composite  = "COMPOSITE"   // of the checksums of the N parts, followed by "-N"
)

// Algorithms lists all algorithms. The library gives each of them one bit.
var Algorithms = func() (all []Algorithm) {
	for a := Algorithm(1); a.IsSet(); a <<= 1 {
		all = append(all, a)
	}
	return all
}()

// ParseAlgorithm returns the algorithm of that name, in upper or lower case, or [minio.ChecksumNone].
func ParseAlgorithm(s string) Algorithm {
	i := slices.IndexFunc(Algorithms, func(a Algorithm) bool { return strings.EqualFold(s, a.String()) })
	if i < 0 {
		return minio.ChecksumNone
	}
	return Algorithms[i]
}

// EncodeChecksum returns the checksum in h as S3 writes it.
func EncodeChecksum(h hash.Hash) string { return base64.StdEncoding.EncodeToString(h.Sum(nil)) }

// ErrUnknownAlgorithm rejects an unsupported checksum algorithm and lists the valid ones.
var ErrUnknownAlgorithm = ErrInvalidRequest.WithMessage(
	"Checksum Algorithm provided is unsupported. Please try again with any of the valid types: %v", Algorithms)

// ChecksumSpec is the checksum that a request declares about its body.
type ChecksumSpec struct {
	Algorithm Algorithm
	Value     string // "" if it follows in the trailer, or if the client sends none
	Trailer   bool
	Chosen    bool // the client chose the algorithm
}

// DeclaredChecksum reads the checksum that a request declares in x-amz-checksum-*, x-amz-trailer and
// x-amz-sdk-checksum-algorithm. If they name no algorithm, the result has [DefaultAlgorithm].
func DeclaredChecksum(h http.Header) (ChecksumSpec, error) {
	d := ChecksumSpec{Algorithm: DefaultAlgorithm}

	// The algorithm can be specified by a checksum header, by the list of trailers, and by the SDK header.
	var names []string
	for header := range h {
		name, ok := strings.CutPrefix(header, "X-Amz-Checksum-")
		isOption := name == "Mode" || name == "Type" || name == "Algorithm"
		if ok && !isOption {
			names = append(names, name)
			d.Value = h.Get(header)
		}
	}
	hasValue := len(names) > 0
	for _, trailer := range SplitList(strings.ToLower(h.Get("X-Amz-Trailer"))) {
		if name, ok := strings.CutPrefix(trailer, "x-amz-checksum-"); ok {
			names = append(names, name)
			d.Trailer = true
		}
	}
	if name := h.Get("X-Amz-Sdk-Checksum-Algorithm"); name != "" {
		names = append(names, name)
	}

	// All names must mean the same algorithm.
	for _, name := range names {
		algorithm := ParseAlgorithm(name)
		if !algorithm.IsSet() {
			return d, ErrUnknownAlgorithm
		}
		if d.Chosen && algorithm != d.Algorithm {
			return d, ErrInvalidRequest.WithMessage(
				"Expecting a single x-amz-checksum- header. Multiple checksum Types are not allowed.")
		}
		d.Algorithm = algorithm
		d.Chosen = true
	}

	if hasValue && !minio.NewChecksumString(d.Algorithm, d.Value).IsSet() {
		return d, ErrInvalidRequest.WithMessage("Value for %s header is invalid.", d.Algorithm.Key())
	}
	return d, nil
}

// SplitList splits a comma-separated header and drops empty elements.
func SplitList(s string) []string {
	var out []string
	for part := range strings.SplitSeq(s, ",") {
		part = strings.TrimSpace(part)
		if part != "" {
			out = append(out, part)
		}
	}
	return out
}

// PartSum is the checksum of a part, and its size in bytes.
type PartSum struct {
	Sum  string // base64
	Size int64
}

// Combine computes the checksum of a multipart object from the checksums of its parts. If kind is FullObject, which
// works only for CRCs, the result is the checksum of the whole content. If kind is Composite, it is the checksum of
// the concatenated part checksums.
func Combine(a Algorithm, kind string, parts []PartSum) (string, error) {
	if kind == Composite {
		h := a.Hasher()
		for _, part := range parts {
			h.Write(minio.NewChecksumString(a, part.Sum).Raw())
		}
		return EncodeChecksum(h), nil
	}

	// Fill in every CRC field; the library reads only the one that matches the algorithm.
	list := make([]minio.ObjectPart, len(parts))
	for i, part := range parts {
		list[i] = minio.ObjectPart{
			PartNumber: i + 1, Size: part.Size,
			ChecksumCRC32: part.Sum, ChecksumCRC32C: part.Sum, ChecksumCRC64NVME: part.Sum,
		}
	}
	sum, err := a.FullObjectChecksum(list)
	if err != nil {
		return "", err
	}
	return sum.Encoded(), nil
}

// ChecksumXML returns the XML elements that describe a checksum. If kind is empty, the ChecksumType element is
// omitted.
func ChecksumXML(algorithm, value, kind string) string {
	elements := "<Checksum" + algorithm + ">" + value + "</Checksum" + algorithm + ">"
	if kind != "" {
		elements += "<ChecksumType>" + kind + "</ChecksumType>"
	}
	return elements
}
