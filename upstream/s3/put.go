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

// Put implements [upstream.Backend]. It sends a long body of unknown size as a multipart upload, with
// at most four buffers.
func (s *Backend) Put(ctx context.Context, name string, body io.Reader, size int64, o upstream.PutOptions) (upstream.Info, error) {
	info, err := s.put(ctx, name, body, size, o)
	if o.IfMatch != "" && errors.Is(err, upstream.ErrNotExist) {
		err = fmt.Errorf("%w: %w", upstream.ErrExists, err) // the ETag does not match an absent object
	}
	upstream.Describe(&err, "putting %q", name)
	return info, err
}

func (s *Backend) put(ctx context.Context, name string, body io.Reader, size int64, o upstream.PutOptions) (upstream.Info, error) {
	key, err := s.key(name)
	if err = errors.Join(err, upstream.CheckMeta(o.Meta)); err != nil {
		return upstream.Info{}, err
	}
	if size < 0 {
		return s.putUnknown(ctx, name, body, o)
	}
	if size > upstream.MaxPut {
		return upstream.Info{}, fmt.Errorf("the object has %d bytes, and one upload can have at most %d", size, int64(upstream.MaxPut))
	}
	src, err := newSource(body, size)
	if err != nil {
		return upstream.Info{}, err
	}
	var want features
	if src.summable() || size > 0 && s.locks(name) { // object lock requires a checksum
		want = checksums
	}
	return s.retry.Put(ctx, s, name, src.body, func() (upstream.Info, error) {
		var done minio.UploadInfo
		err := s.write(ctx, name, o, want, src.rewind != nil, func(use features) (err error) {
			opts := s.writeOptions(name, o)
			setConditions(&opts, o, use)
			var crc, digest string
			unsigned := !src.summable() && s.sendsUnsignedChunks()
			switch {
			case src.summable() && use&checksums != 0:
				crc, err = src.checksum(minio.ChecksumCRC32C.Hasher())
				opts.UserMetadata["x-amz-checksum-crc32c"], opts.DisableContentSha256 = crc, true // the library sends it as a header
			case src.summable():
				digest, err = src.checksum(md5.New())
				opts.DisableContentSha256 = true
			case unsigned:
				opts.Checksum = minio.ChecksumCRC32C
				opts.DisableContentSha256 = true
			case use&checksums != 0:
				opts.Checksum = minio.ChecksumCRC32C // in a trailer
			}
			if err != nil {
				return err
			}

			err = src.send(func(r io.Reader) (err error) {
				done, err = s.core.PutObject(ctx, s.bucket, key, r, size, digest, "", opts)
				return answered(done.ETag, err)
			})
			if unsigned {
				return s.checkUnsignedChunks(ctx, done, err)
			}
			if crc != "" && done.ChecksumCRC32C == crc {
				s.verifies.Store(true)
			}
			return err
		})
		if err != nil {
			return upstream.Info{}, err
		}
		return upstream.Info{Name: name, Size: size, ModTime: time.Now(), ETag: unquote(done.ETag), Meta: o.Meta}, nil
	})
}

// answered returns err, or an error if a successful answer has no ETag. Such an answer
// does not come from an S3 service, or the service failed after it had begun to answer.
func answered(etag string, err error) error {
	if err == nil && etag == "" {
		err = foreignAnswer(errors.New("no ETag"))
	}
	return err
}

// writeOptions returns the attributes of a new object.
func (s *Backend) writeOptions(name string, o upstream.PutOptions) minio.PutObjectOptions {
	opts := minio.PutObjectOptions{UserMetadata: metaHeaders(o.Meta), StorageClass: s.class}
	if s.locks(name) {
		opts.Mode, opts.RetainUntilDate = s.lock.mode(), s.lock.until()
	}
	return opts
}

// metaHeaders returns complete header names, because the library would treat a key such as "expires"
// as a standard header.
func metaHeaders(meta map[string]string) map[string]string {
	headers := make(map[string]string, len(meta)+1)
	for k, v := range meta {
		headers["x-amz-meta-"+k] = v
	}
	return headers
}

func setConditions(opts *minio.PutObjectOptions, o upstream.PutOptions, use features) {
	if use&conditions == 0 {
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

func newSource(body io.Reader, size int64) (*source, error) {
	if size == 0 { // the library does not read an empty body
		if _, err := upstream.CopyBody(context.Background(), io.Discard, body, 0); err != nil {
			return nil, &bodyError{err}
		}
		body = bytes.NewReader(nil)
	}
	return &source{body: body, size: size, rewind: upstream.Rewinder(body)}, nil
}

// A body of up to maxSummed bytes is read twice: first for its checksum, then to send it. A body in memory is always
// read twice.
const maxSummed = 64 << 20

// summable reports whether the body may be read twice.
func (s *source) summable() bool {
	_, memory := s.body.(interface{ Len() int })
	return s.rewind != nil && (memory || s.size <= maxSummed)
}

// checksum returns the sum of a summable body in base64.
func (s *source) checksum(sum hash.Hash) (string, error) {
	err := s.rewind()
	if err == nil {
		_, err = upstream.CopyBody(context.Background(), sum, s.body, s.size)
	}
	if err != nil {
		return "", &bodyError{err}
	}
	return base64.StdEncoding.EncodeToString(sum.Sum(nil)), nil
}

// send calls fn with the body from its beginning. It marks errors of the body itself as bodyError.
func (s *source) send(fn func(io.Reader) error) error {
	if s.rewind != nil {
		if err := s.rewind(); err != nil {
			return &bodyError{err}
		}
	}
	b := &sentBody{exact: upstream.ExactBody(s.body, s.size)}
	err := fn(b)
	if own := b.stop(s.rewind != nil); own != nil && err != nil {
		return &bodyError{own}
	}
	return err
}

// sentBody is a body that package http may still read after the request has failed.
type sentBody struct {
	reading sync.Mutex // held during a read of the caller's reader
	exact   io.Reader

	mu      sync.Mutex
	stopped bool
	err     error // of the caller's reader
}

func (b *sentBody) Read(p []byte) (int, error) {
	b.reading.Lock()
	defer b.reading.Unlock()
	b.mu.Lock()
	stopped := b.stopped
	b.mu.Unlock()
	if stopped {
		return 0, errors.New("request is over")
	}
	n, err := b.exact.Read(p)
	if err != nil && err != io.EOF {
		b.mu.Lock()
		b.err = err
		b.mu.Unlock()
	}
	return n, err
}

// stop ends all reads and returns the error of the caller's reader. If wait is set, it returns after a running read has
// ended, so that the reader can be used again.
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

// Copy implements [upstream.ObjectBackend]. S3 has no conditions for the destination of a copy. So Copy checks them
// before it copies, which is not atomic.
func (s *Backend) Copy(ctx context.Context, dst, src string, o upstream.PutOptions) (_ upstream.Info, err error) {
	defer upstream.Describe(&err, "copying %q to %q", src, dst)
	from, err := s.key(src)
	to, err2 := s.key(dst)
	if err = errors.Join(err, err2, upstream.CheckMeta(o.Meta)); err != nil {
		return upstream.Info{}, err
	}
	if err := s.checkConditions(ctx, dst, o); err != nil {
		return upstream.Info{}, err
	}
	info, err := s.Head(ctx, src)
	if err == nil {
		err = o.CheckSource(info)
	}
	if err != nil {
		return upstream.Info{}, err
	}
	if info.Size > s.maxCopy {
		return s.copyParts(ctx, dst, to, from, info, o)
	}
	headers := metaHeaders(o.Meta)
	headers["x-amz-metadata-directive"] = "REPLACE"
	headers["x-amz-copy-source-if-match"] = info.ETag // copy the version whose size is known
	headers["Content-Type"] = "application/octet-stream"
	for k, v := range s.writeOptions(dst, upstream.PutOptions{}).Header() {
		headers[k] = v[0]
	}
	var done minio.ObjectInfo
	err = s.do(ctx, func() error {
		done, err = s.core.CopyObject(ctx, s.bucket, from, s.bucket, to, headers, minio.CopySrcOptions{}, minio.PutObjectOptions{})
		return answered(done.ETag, err)
	})
	if err != nil {
		return upstream.Info{}, err
	}
	return upstream.Info{Name: dst, Size: info.Size, ModTime: done.LastModified, ETag: unquote(done.ETag), Meta: o.Meta}, nil
}

// checkConditions returns an error if the conditions of o do not hold.
func (s *Backend) checkConditions(ctx context.Context, name string, o upstream.PutOptions) error {
	return o.CheckConditions(func() (upstream.Info, error) { return s.Head(ctx, name) })
}

// copyParts copies an object that is too large for one request.
func (s *Backend) copyParts(ctx context.Context, dst, to, from string, info upstream.Info, o upstream.PutOptions) (upstream.Info, error) {
	return s.upload(ctx, dst, o, func(id string) (parts []upstream.Part, size int64, err error) {
		for off := int64(0); off < info.Size && err == nil; off += s.maxCopy {
			var done minio.CompletePart
			err = s.do(ctx, func() (err error) {
				done, err = s.core.CopyObjectPart(ctx, s.bucket, from, s.bucket, to, id, len(parts)+1,
					off, min(s.maxCopy, info.Size-off), map[string]string{"x-amz-copy-source-if-match": info.ETag})
				return answered(done.ETag, err)
			})
			parts = append(parts, upstream.Part{Number: len(parts) + 1, ETag: unquote(done.ETag)})
		}
		return parts, info.Size, err
	})
}
