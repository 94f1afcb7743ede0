package s3

import (
	"fmt"
	"strconv"
	"strings"
)

// Span is a range of an object's bytes.
type Span struct {
	Off, N int64
	Whole  bool // the request has no range, or one that S3 ignores
}

// ParseRange reads the Range header for an object of size bytes. Like S3, it ignores a header with several ranges, or
// with another unit than bytes.
func ParseRange(header string, size int64) (Span, error) {
	all := Span{N: size, Whole: true}
	spec, ok := strings.CutPrefix(header, "bytes=")
	if !ok || strings.Contains(spec, ",") {
		return all, nil
	}
	first, last, ok := strings.Cut(spec, "-")
	if !ok {
		return all, nil
	}
	if first == "" {
		n, err := strconv.ParseUint(last, 10, 63)
		switch {
		case err != nil:
			return all, nil
		case n == 0:
			return all, ErrInvalidRange
		case size == 0:
			return all, nil // RFC 9110 returns the whole object, and no Content-Range can describe an empty one
		}
		n = min(n, uint64(size))
		return Span{Off: size - int64(n), N: int64(n)}, nil
	}
	off, err := strconv.ParseUint(first, 10, 63)
	if err != nil {
		return all, nil
	}
	end := uint64(size)
	if last != "" {
		n, err := strconv.ParseUint(last, 10, 63)
		if err != nil || n < off {
			return all, nil
		}
		end = min(end, n+1)
	}
	if off >= uint64(size) {
		return all, ErrInvalidRange
	}
	return Span{Off: int64(off), N: int64(end - off)}, nil
}

// ParseCopyRange reads the range of a copied part: "bytes=first-last", within the object.
func ParseCopyRange(v string, size int64) (Span, error) {
	var first, last int64
	_, err := fmt.Sscanf(v, "bytes=%d-%d", &first, &last)
	if err != nil || v != fmt.Sprintf("bytes=%d-%d", first, last) || first < 0 || first > last || last >= size {
		return Span{}, ErrInvalidArgument.WithMessage("The x-amz-copy-source-range value must be of the form bytes=first-last, within the source object of size: %d", size)
	}
	return Span{Off: first, N: last - first + 1}, nil
}
