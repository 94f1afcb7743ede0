package s3

import (
	"bytes"
	"context"
	"crypto/md5" // Content-MD5 only detects errors of transmission
	"encoding/base64"
	"errors"
	"fmt"
	"hash"
	"io"
	"sync"
	"time"

	"github.com/minio/minio-go/v7"

	"coffer/upstream"
)

// Put implements [upstream.Backend]. A large body of unknown size is sent as a multipart upload, with at most four
// parts buffered in memory.
func (b *Backend) Put(
	ctx context.Context, name string, body io.Reader, size int64, o upstream.PutOptions,
) (upstream.Info, error) {
	info, err := b.put(ctx, name, body, size, o)

	// No ETag matches an absent object.
	if o.IfMatch != "" && errors.Is(err, upstream.ErrNotExist) {
		err = fmt.Errorf("%w: %w", upstream.ErrExists, err)
	}
	upstream.WrapError(&err, "putting %q", name)
	return info, err
}

// put stores an object with one PUT request, and repeats the request if the body can be rewound. It passes a body of
// unknown size to putUnknown.
func (b *Backend) put(
	ctx context.Context, name string, body io.Reader, size int64, o upstream.PutOptions,
) (upstream.Info, error) {
	// Refuse an invalid request before the body is read.
	_, err := b.key(name)
	if err := errors.Join(err, upstream.CheckMeta(o.Meta), b.checkClass()); err != nil {
		return upstream.Info{}, err
	}
	if size < 0 {
		return b.putUnknown(ctx, name, body, o)
	}

	src, err := newSource(body, size)
	if err != nil {
		return upstream.Info{}, err
	}

	// Retries happen at two levels: retry.Put repeats the write while the service is unavailable, and within each
	// attempt, write drops any features that the service rejects.
	return b.retry.Put(ctx, b, name, src.body, func() (upstream.Info, error) {
		// Ask for a CRC32C if the body can be read twice. S3 also demands a checksum for an object with a lock.
		var desired features
		alwaysSummed := src.canReadTwice() || b.locks(name)
		if alwaysSummed || b.needsChecksums(ctx) {
			desired = checksums
		}

		var etag string
		err := b.write(ctx, name, o, desired, src.rewind != nil, func(enabled features) (err error) {
			etag, err = b.sendObject(ctx, name, src, o, enabled)
			return err
		})
		switch {
		case desired == 0:
			err = b.noteChecksumDemand(err)
		case !alwaysSummed:
			err = b.noteChecksumRefusal(err)
		}
		if err != nil {
			return upstream.Info{}, err
		}
		return upstream.Info{Name: name, Size: size, ModTime: time.Now(), ETag: etag, Meta: o.Meta}, nil
	})
}

// sendObject uploads src in a single PUT request and returns the ETag. It uses only the given optional S3 features. See
// [Backend] for how the checksum is chosen.
func (b *Backend) sendObject(
	ctx context.Context, name string, src *source, o upstream.PutOptions, enabled features,
) (etag string, err error) {
	options := b.writeOptions(name, o)
	setConditions(&options, o, enabled)

	// A body that can be read twice gets its checksum in a header, whereas a stream can only send it in a trailer.
	// DisableContentSha256 skips computing the body's SHA-256.
	var crc, md5Sum string
	unsigned := !src.canReadTwice() && b.sendsUnsignedChunks()
	switch {
	case src.canReadTwice() && enabled&checksums != 0:
		// The library sends this key of the metadata as a header.
		crc, err = src.checksum(minio.ChecksumCRC32C.Hasher())
		options.UserMetadata["x-amz-checksum-crc32c"] = crc
		options.DisableContentSha256 = true
	case src.canReadTwice():
		md5Sum, err = src.checksum(md5.New())
		options.DisableContentSha256 = true
	case unsigned:
		options.Checksum = minio.ChecksumCRC32C
		options.DisableContentSha256 = true
	case enabled&checksums != 0:
		// The library sends this checksum in a trailer.
		options.Checksum = minio.ChecksumCRC32C
	}
	if err != nil {
		return "", err
	}

	var done minio.UploadInfo
	err = src.send(func(r io.Reader) (err error) {
		done, err = b.core.PutObject(ctx, b.bucket, b.prefix+name, r, src.size, md5Sum, "", options)
		return requireETag(done.ETag, err)
	})

	if unsigned {
		err = b.checkUnsignedChunks(ctx, done, err)
	}

	// A service that echoes the checksum supports it, so later streams may use unsigned chunks.
	if crc != "" && done.ChecksumCRC32C == crc {
		b.echoesCRC.Store(true)
	}
	return unquote(done.ETag), err
}

// requireETag returns err, or a new error if a successful response has no ETag. Such a response either did not come
// from an S3 service or failed partway through.
func requireETag(etag string, err error) error {
	if err == nil && etag == "" {
		return notFromS3(errors.New("no ETag"))
	}
	return err
}

// writeOptions returns the attributes of a new object.
func (b *Backend) writeOptions(name string, o upstream.PutOptions) minio.PutObjectOptions {
	opts := minio.PutObjectOptions{UserMetadata: metaHeaders(o.Meta), StorageClass: b.class}
	if b.locks(name) {
		opts.Mode = b.lock.mode()
		opts.RetainUntilDate = b.lock.until()
	}
	return opts
}

// metaHeaders returns meta with the prefix "x-amz-meta-" before each key. The library would add the prefix itself, but
// not to a key such as "expires", which it treats as a standard header.
func metaHeaders(meta map[string]string) map[string]string {
	headers := make(map[string]string, len(meta)+1)
	for k, v := range meta {
		headers["x-amz-meta-"+k] = v
	}
	return headers
}

// setConditions copies the IfAbsent and IfMatch preconditions from o to the request options. It does nothing unless
// conditional writes are enabled.
func setConditions(opts *minio.PutObjectOptions, o upstream.PutOptions, enabled features) {
	if enabled&conditions == 0 {
		return
	}
	if o.IfAbsent {
		opts.SetMatchETagExcept("*")
	}
	if o.IfMatch != "" {
		opts.SetMatchETag(o.IfMatch)
	}
}

// source is a body of known size. If it can be rewound, it can be sent several times.
type source struct {
	body   io.Reader
	size   int64
	rewind func() error // nil if the body can be read only once
}

// newSource wraps the body of one request, which has the given size. If size is 0, it immediately verifies that the
// body really is empty.
func newSource(body io.Reader, size int64) (*source, error) {
	if size > upstream.MaxPut {
		return nil, fmt.Errorf("%w: %d bytes, want at most %d", upstream.ErrTooLarge, size, int64(upstream.MaxPut))
	}

	// The library does not read an empty body, so it would not notice one that is longer.
	if size == 0 {
		if _, err := upstream.CopyBody(context.Background(), io.Discard, body, 0); err != nil {
			return nil, &bodyError{err}
		}
		body = bytes.NewReader(nil)
	}
	return &source{body: body, size: size, rewind: upstream.Rewinder(body)}, nil
}

// A body of up to maxReadTwice bytes is read twice: first for its checksum, then to send it. A body in memory is always
// read twice.
const maxReadTwice = 64 << 20

// canReadTwice reports whether the body can cheaply be read once for its checksum and again for the upload. The body
// must be rewindable, and either in memory or no larger than maxReadTwice.
func (s *source) canReadTwice() bool {
	// In-memory readers such as bytes.Reader have a Len method.
	_, memory := s.body.(interface{ Len() int })
	return s.rewind != nil && (memory || s.size <= maxReadTwice)
}

// checksum returns the sum of the body in base64. Call it only if canReadTwice is true.
func (s *source) checksum(sum hash.Hash) (string, error) {
	if err := s.rewind(); err != nil {
		return "", &bodyError{err}
	}
	if _, err := upstream.CopyBody(context.Background(), sum, s.body, s.size); err != nil {
		return "", &bodyError{err}
	}
	return base64.StdEncoding.EncodeToString(sum.Sum(nil)), nil
}

// send rewinds the body if possible and passes it to fn. Errors from reading the body are wrapped in bodyError.
func (s *source) send(fn func(io.Reader) error) error {
	if s.rewind != nil {
		if err := s.rewind(); err != nil {
			return &bodyError{err}
		}
	}

	sent := &sentBody{exact: upstream.ExactBody(s.body, s.size)}
	err := fn(sent)

	// A body that can be rewound may be sent again, so wait until package http has stopped reading it.
	readErr := sent.stop(s.rewind != nil)
	if err != nil && readErr != nil {
		return &bodyError{readErr}
	}
	return err
}

// sentBody guards a request body, which net/http may keep reading after the request has failed.
type sentBody struct {
	reading sync.Mutex // held during a read of the caller's reader
	exact   io.Reader

	mu      sync.Mutex
	stopped bool
	err     error // of the caller's reader
}

// Read reads from the underlying reader and records any error other than EOF. Once [sentBody.stop] has been called,
// Read fails without using the underlying reader.
func (b *sentBody) Read(p []byte) (int, error) {
	b.reading.Lock()
	defer b.reading.Unlock()

	b.mu.Lock()
	stopped := b.stopped
	b.mu.Unlock()
	if stopped {
		return 0, errors.New("request has ended")
	}

	n, err := b.exact.Read(p)
	if err != nil && err != io.EOF {
		b.mu.Lock()
		b.err = err
		b.mu.Unlock()
	}
	return n, err
}

// stop blocks further reads and returns the underlying reader's error. If wait is set, it also waits for a read in
// progress, so that the reader can be reused.
func (b *sentBody) stop(wait bool) error {
	b.mu.Lock()
	b.stopped = true
	err := b.err
	b.mu.Unlock()

	if wait {
		b.reading.Lock()
		defer b.reading.Unlock()
	}
	return err
}

// Copy implements [upstream.ObjectBackend]. S3 has no conditions on a copy's destination, so they are checked
// beforehand, which is not atomic.
func (b *Backend) Copy(ctx context.Context, dst, src string, o upstream.PutOptions) (_ upstream.Info, err error) {
	defer upstream.WrapError(&err, "copying %q to %q", src, dst)

	_, srcErr := b.key(src)
	_, dstErr := b.key(dst)
	if err := errors.Join(srcErr, dstErr, upstream.CheckMeta(o.Meta), b.checkClass()); err != nil {
		return upstream.Info{}, err
	}
	if err := b.checkConditions(ctx, dst, o); err != nil {
		return upstream.Info{}, err
	}

	original, err := b.Head(ctx, src)
	if err != nil {
		return upstream.Info{}, err
	}
	if err := o.CheckSource(original); err != nil {
		return upstream.Info{}, err
	}

	if original.Size <= b.maxCopy {
		return b.copyWhole(ctx, dst, original, "", o)
	}

	// Google and Storj cannot copy parts, but copy an object of any size in one request.
	info, err := b.copyParts(ctx, dst, original, o)
	if isUnsupported(responseOf(err)) {
		return b.copyWhole(ctx, dst, original, "", o)
	}
	return info, err
}

// copyIfMatch is the header that makes the service copy only the version whose size is known.
const copyIfMatch = "x-amz-copy-source-if-match"

// copyWhole copies a version of an object, or the current one if version is empty, in a single request.
func (b *Backend) copyWhole(
	ctx context.Context, dst string, src upstream.Info, version string, o upstream.PutOptions,
) (upstream.Info, error) {
	headers := metaHeaders(o.Meta)
	headers["x-amz-metadata-directive"] = "REPLACE"
	headers[copyIfMatch] = src.ETag
	headers["Content-Type"] = "application/octet-stream"

	// Add the storage class and the lock of a new object.
	for key, values := range b.writeOptions(dst, upstream.PutOptions{}).Header() {
		headers[key] = values[0]
	}

	var done minio.ObjectInfo
	err := b.do(ctx, func() (err error) {
		done, err = b.core.CopyObject(ctx, b.bucket, b.prefix+src.Name, b.bucket, b.prefix+dst,
			headers, minio.CopySrcOptions{VersionID: version}, minio.PutObjectOptions{})
		return requireETag(done.ETag, err)
	})
	if err != nil {
		return upstream.Info{}, err
	}

	etag := unquote(done.ETag)
	return upstream.Info{Name: dst, Size: src.Size, ModTime: done.LastModified, ETag: etag, Meta: o.Meta}, nil
}

// checkConditions returns an error if the conditions of o do not hold.
func (b *Backend) checkConditions(ctx context.Context, name string, o upstream.PutOptions) error {
	return o.CheckConditions(func() (upstream.Info, error) { return b.Head(ctx, name) })
}

// copyParts copies an object that is too large for one request.
func (b *Backend) copyParts(
	ctx context.Context, dst string, src upstream.Info, o upstream.PutOptions,
) (upstream.Info, error) {
	return b.upload(ctx, dst, o, func(id string) (parts []upstream.Part, size int64, err error) {
		for off := int64(0); off < src.Size; off += b.maxCopy {
			number := len(parts) + 1
			length := min(b.maxCopy, src.Size-off)

			var done minio.CompletePart
			err := b.do(ctx, func() (err error) {
				done, err = b.core.CopyObjectPart(ctx, b.bucket, b.prefix+src.Name, b.bucket, b.prefix+dst,
					id, number, off, length, map[string]string{copyIfMatch: src.ETag})
				return requireETag(done.ETag, err)
			})
			if err != nil {
				return nil, 0, err
			}
			parts = append(parts, upstream.Part{Number: number, ETag: unquote(done.ETag)})
		}
		return parts, src.Size, nil
	})
}
