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

// Get implements [upstream.Backend]. It resumes a broken download.
func (b *Backend) Get(ctx context.Context, name string, off, n int64) (io.ReadCloser, upstream.Info, error) {
	return b.getVersion(ctx, name, "", off, n)
}

// getVersion is like Get for a specific version of an object, or the current one if version is empty.
func (b *Backend) getVersion(
	ctx context.Context, name, version string, off, n int64,
) (_ io.ReadCloser, _ upstream.Info, err error) {
	defer upstream.WrapError(&err, "getting %q", name)

	return b.retry.Get(ctx, off, n, func(off, n int64) (io.ReadCloser, upstream.Info, error) {
		if n == 0 {
			return b.getEmpty(ctx, name, version, off, n)
		}

		// S3 rejects ranges that start past the end, and any range of an empty object.
		body, info, err := b.get(ctx, name, version, off, n)
		if errors.Is(err, errRange) {
			return b.getEmpty(ctx, name, version, off, n)
		}
		return body, info, err
	})
}

// getEmpty handles a Get for an empty byte range, which S3 cannot express. It sends a HEAD request and returns an empty
// body. Ranges that the service has rejected end up here too. If such a range turns out not to be empty, the error is
// [upstream.ErrDamaged].
func (b *Backend) getEmpty(
	ctx context.Context, name, version string, off, n int64,
) (io.ReadCloser, upstream.Info, error) {
	info, err := b.stat(ctx, name, version)
	if err != nil {
		return nil, upstream.Info{}, err
	}
	if _, length := upstream.ClipRange(off, n, info.Size); length > 0 {
		return nil, upstream.Info{}, fmt.Errorf("storage rejected the range: %w", upstream.ErrDamaged)
	}
	return http.NoBody, info, nil
}

// get sends a single GET request, without retries, for n bytes of an object at offset off. n must not be 0. The
// returned body may be longer than requested.
func (b *Backend) get(ctx context.Context, name, version string, off, n int64) (io.ReadCloser, upstream.Info, error) {
	key, err := b.key(name)
	if err != nil {
		return nil, upstream.Info{}, err
	}

	options := rangeOptions(off, n)
	options.VersionID = version
	r, found, header, err := b.core.GetObject(ctx, b.bucket, key, options)
	if err != nil {
		return nil, upstream.Info{}, classify(ctx, err)
	}
	found.Size, err = checkRange(header.Get("Content-Range"), found.Size, off, n)
	if err != nil {
		return nil, upstream.Info{}, errors.Join(err, r.Close())
	}

	read := func(p []byte) (int, error) {
		// net/http closes the connection in the background, and until then goes on delivering data.
		if err := ctx.Err(); err != nil {
			return 0, err
		}

		// Treat EOF as a broken connection, so that a truncated download is resumed. [upstream.RetryPolicy.Get]
		// ignores the error at the end of the range.
		n, err := r.Read(p)
		if err == io.EOF {
			err = io.ErrUnexpectedEOF
		}
		return n, classify(ctx, err)
	}
	return body{r, read}, s3Info(name, found), nil
}

// rangeOptions converts the range of a Get to a header.
func rangeOptions(off, n int64) minio.GetObjectOptions {
	var options minio.GetObjectOptions
	switch {
	case off < 0:
		options.Set("Range", fmt.Sprintf("bytes=%d", off))
	case n > 0:
		options.Set("Range", fmt.Sprintf("bytes=%d-%d", off, off+n-1))
	case off > 0:
		options.Set("Range", fmt.Sprintf("bytes=%d-", off))
	}
	return options
}

// checkRange verifies that a response of length bytes starts at the requested offset, and returns the size of the
// whole object. An empty contentRange means that the response is the whole object.
func checkRange(contentRange string, length, off, n int64) (size int64, err error) {
	var start int64
	size = length
	if contentRange != "" {
		start, size, err = parseContentRange(contentRange)
		if err != nil {
			return 0, err
		}
	}

	wantStart, _ := upstream.ClipRange(off, n, size)
	if size < 0 || start != wantStart {
		return 0, fmt.Errorf("storage sent from byte %d of %d, not from %d: %w", start, size, off, upstream.ErrDamaged)
	}
	return size, nil
}

// parseContentRange parses "bytes 0-9/100" (RFC 9110, section 14.4).
func parseContentRange(s string) (start, size int64, err error) {
	// An empty range has no valid form. MinIO sends "0--1/0".
	if strings.HasPrefix(s, "bytes ") && strings.HasSuffix(s, "/0") {
		return 0, 0, nil
	}

	span, total, hasSlash := strings.Cut(strings.TrimPrefix(s, "bytes "), "/")
	first, last, hasDash := strings.Cut(span, "-")
	start, startErr := strconv.ParseInt(first, 10, 64)
	end, endErr := strconv.ParseInt(last, 10, 64)
	size, sizeErr := strconv.ParseInt(total, 10, 64)

	wellFormed := hasSlash && hasDash && errors.Join(startErr, endErr, sizeErr) == nil
	if !wellFormed || start < 0 || end < start || size <= end {
		return 0, 0, fmt.Errorf("storage sent Content-Range %.40q: %w", s, upstream.ErrDamaged)
	}
	return start, size, nil
}
