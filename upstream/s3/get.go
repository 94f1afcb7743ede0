package s3

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"strings"

	"github.com/minio/minio-go/v7"

	"coffer/upstream"
)

func (s *Backend) Get(ctx context.Context, name string, off, n int64) (_ io.ReadCloser, _ upstream.Info, err error) {
	defer upstream.Describe(&err, "getting %q", name)
	return s.retry.Get(ctx, off, n, func(off, n int64) (io.ReadCloser, upstream.Info, error) {
		if n != 0 {
			r, info, err := s.get(ctx, name, off, n)
			if !errors.Is(err, errRange) { // the range begins after the end, or the object is empty
				return r, info, err
			}
		}
		info, err := s.stat(ctx, name)
		if _, left := upstream.CutRange(off, n, info.Size); left > 0 {
			err = fmt.Errorf("storage refuses the range: %w", upstream.ErrDamaged)
		}
		return http.NoBody, info, err
	})
}

// get requests a range. n must not be 0. The answer may be longer than n.
func (s *Backend) get(ctx context.Context, name string, off, n int64) (io.ReadCloser, upstream.Info, error) {
	key, err := s.key(name)
	if err != nil {
		return nil, upstream.Info{}, err
	}
	var o minio.GetObjectOptions
	switch {
	case off < 0:
		o.Set("Range", fmt.Sprintf("bytes=%d", off))
	case n > 0:
		o.Set("Range", fmt.Sprintf("bytes=%d-%d", off, off+n-1))
	case off > 0:
		o.Set("Range", fmt.Sprintf("bytes=%d-", off))
	}
	r, found, header, err := s.core.GetObject(ctx, s.bucket, key, o)
	if err != nil {
		return nil, upstream.Info{}, classify(ctx, err)
	}
	var start int64
	if span := header.Get("Content-Range"); span != "" {
		start, found.Size, err = parseContentRange(span)
	}
	if want, _ := upstream.CutRange(off, n, found.Size); err == nil && (found.Size < 0 || start != want) {
		err = fmt.Errorf("storage sends from byte %d of %d, not from %d: %w", start, found.Size, off, upstream.ErrDamaged)
	}
	if err != nil {
		return nil, upstream.Info{}, errors.Join(err, r.Close())
	}
	return body{r, func(p []byte) (int, error) {
		n, err := r.Read(p)
		if err == io.EOF { // package retry ignores this error at the end of the range
			err = io.ErrUnexpectedEOF
		}
		return n, classify(ctx, err)
	}}, s3Info(name, found), nil
}

// parseContentRange parses "bytes 0-9/100" (RFC 9110, section 14.4).
func parseContentRange(s string) (start, size int64, err error) {
	if strings.HasPrefix(s, "bytes ") && strings.HasSuffix(s, "/0") {
		return 0, 0, nil // an empty range has no valid form; MinIO sends "0--1/0"
	}
	span, total, ok := strings.Cut(strings.TrimPrefix(s, "bytes "), "/")
	first, last, ok2 := strings.Cut(span, "-")
	start, err1 := strconv.ParseInt(first, 10, 64)
	end, err2 := strconv.ParseInt(last, 10, 64)
	size, err3 := strconv.ParseInt(total, 10, 64)
	if !ok || !ok2 || err1 != nil || err2 != nil || err3 != nil || start < 0 || end < start || size <= end {
		return 0, 0, fmt.Errorf("storage sends Content-Range %.40q: %w", s, upstream.ErrDamaged)
	}
	return start, size, nil
}
