package s3

import (
	"bytes"
	"context"
	"crypto/md5" // S3 stores compute ETags with MD5; it protects nothing
	"encoding/base64"
	"encoding/hex"
	"errors"
	"fmt"
	"hash"
	"hash/crc32"
	"io"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/minio/minio-go/v7"
	"golang.org/x/sync/errgroup"

	"coffer/upstream"
	"coffer/upstream/limit"
	"coffer/upstream/retry"
)

func (s *Bucket) StartMultipart(ctx context.Context, name string, o upstream.PutOptions) (string, error) {
	key, err := s.key(name)
	err = errors.Join(err, upstream.CheckMeta(o.Meta))
	var id string
	if err == nil {
		err = s.do(ctx, "start", retry.Always, func(ctx context.Context) error {
			id, err = s.core.NewMultipartUpload(ctx, s.bucket, key, s.writeOptions(name, o))
			return err
		})
	}
	if err == nil && id == "" {
		err = fmt.Errorf("storage gives no upload id: %w", upstream.ErrDamaged)
	}
	if err != nil {
		return "", fmt.Errorf("starting upload of %q: %w", name, err)
	}
	return id, nil
}

func (s *Bucket) PutPart(ctx context.Context, name, id string, number int, body io.Reader, size int64) (string, error) {
	etag, err := s.putPart(ctx, name, id, number, body, size)
	if err != nil {
		return "", fmt.Errorf("putting part %d of %q: %w", number, name, err)
	}
	return etag, nil
}

func (s *Bucket) putPart(ctx context.Context, name, id string, number int, body io.Reader, size int64) (string, error) {
	key, err := s.key(name)
	if err != nil {
		return "", err
	}
	if number < 1 || number > upstream.MaxParts || size < 0 || size > upstream.MaxPut {
		return "", fmt.Errorf("part %d has %d bytes, want parts 1 to %d with at most %d bytes", number, size, upstream.MaxParts, int64(upstream.MaxPut))
	}
	src, err := newSource(body, size)
	if err != nil {
		return "", err
	}
	var done minio.ObjectPart
	var want features
	if s.local && size > 0 {
		want = checksums
	}
	err = s.do(ctx, "part", func(error) bool { return src.rewind != nil }, func(ctx context.Context) error {
		return s.negotiate(want, src.rewind != nil, func(use features) error {
			return src.send(func(r io.Reader) (err error) {
				var opts minio.PutObjectPartOptions
				if use&checksums != 0 {
					summed := newSummedReader(r)
					r, opts.Trailer, opts.DisableContentSha256 = summed, summed.trailer, true
				}
				done, err = s.core.PutObjectPart(ctx, s.bucket, key, id, number, r, size, opts)
				return answered(done.ETag, err)
			})
		})
	})
	return unquote(done.ETag), err
}

// summedReader appends the CRC32C of its bytes as a trailer.
type summedReader struct {
	r       io.Reader
	sum     hash.Hash
	trailer http.Header
}

func newSummedReader(r io.Reader) *summedReader {
	s := &summedReader{r, crc32.New(castagnoli), make(http.Header, 1)}
	s.tell() // a placeholder of the right length; Read replaces it
	return s
}

func (s *summedReader) tell() {
	s.trailer.Set("X-Amz-Checksum-Crc32c", base64.StdEncoding.EncodeToString(s.sum.Sum(nil)))
}

func (s *summedReader) Read(p []byte) (int, error) {
	n, err := s.r.Read(p)
	s.sum.Write(p[:n])
	if err == io.EOF {
		s.tell()
	}
	return n, err
}

func (s *Bucket) CompleteMultipart(ctx context.Context, name, id string, parts []upstream.Part, o upstream.PutOptions) (upstream.Info, error) {
	info, err := s.complete(ctx, name, id, parts, o)
	if o.IfMatch != "" && errors.Is(err, upstream.ErrNotExist) {
		if cond := s.condition(ctx, name, o); errors.Is(cond, upstream.ErrExists) { // the upload exists, but the object does not
			err = cond
		}
	}
	if err != nil {
		return upstream.Info{}, fmt.Errorf("completing upload of %q: %w", name, err)
	}
	return info, nil
}

func (s *Bucket) complete(ctx context.Context, name, id string, parts []upstream.Part, o upstream.PutOptions) (upstream.Info, error) {
	key, err := s.key(name)
	if err = errors.Join(err, upstream.CheckParts(parts)); err != nil {
		return upstream.Info{}, err
	}
	list := make([]minio.CompletePart, len(parts))
	for i, p := range parts {
		list[i] = minio.CompletePart{PartNumber: p.Number, ETag: p.ETag}
	}
	lost := false // an attempt without an answer may have succeeded
	again := func(err error) bool {
		lost = lost || !noEffect(err)
		return true
	}
	var done minio.UploadInfo
	err = s.retry.Do(ctx, again, func() error {
		return s.write(ctx, name, o, 0, true, func(use features) (err error) {
			var opts minio.PutObjectOptions
			setConditions(&opts, o, use)
			done, err = s.core.CompleteMultipartUpload(limit.WithKind(ctx, "complete"), s.bucket, key, id, list, opts)
			return err
		})
	})
	want := joinedETag(parts)
	if err != nil && !(lost && want != "" && (errors.Is(err, upstream.ErrNotExist) || errors.Is(err, upstream.ErrExists))) {
		return upstream.Info{}, err
	}
	info, headErr := s.Head(ctx, name) // the response does not contain the size
	if err != nil && (headErr != nil || info.ETag != want) {
		return upstream.Info{}, err // the object at name is from another upload
	}
	if headErr == nil && err == nil && info.ETag != unquote(done.ETag) {
		headErr = fmt.Errorf("the object was replaced immediately after the upload: %w", upstream.ErrUnavailable)
	}
	return info, headErr
}

// joinedETag returns the ETag that an S3 store gives to an object of these parts. It returns "" if
// their ETags are not MD5s.
func joinedETag(parts []upstream.Part) string {
	sum := md5.New()
	for _, p := range parts {
		b, err := hex.DecodeString(p.ETag)
		if err != nil || !isMD5(p.ETag) {
			return ""
		}
		sum.Write(b)
	}
	return fmt.Sprintf("%x-%d", sum.Sum(nil), len(parts))
}

func (s *Bucket) AbortMultipart(ctx context.Context, name, id string) error {
	key, err := s.key(name)
	if err == nil {
		err = s.do(ctx, "abort", retry.Always, func(ctx context.Context) error {
			return s.core.AbortMultipartUpload(ctx, s.bucket, key, id)
		})
	}
	if err != nil && !errors.Is(err, upstream.ErrNotExist) {
		return fmt.Errorf("aborting upload of %q: %w", name, err)
	}
	return nil
}

// abandon aborts a failed upload, even if ctx is done.
func (s *Bucket) abandon(ctx context.Context, name, id string) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), 30*time.Second)
	defer cancel()
	return s.AbortMultipart(ctx, name, id)
}

// ListMultipart implements [upstream.Multipart]. MinIO lists uploads only if the prefix is the whole name
// of an object.
func (s *Bucket) ListMultipart(ctx context.Context, prefix string, fn func(upstream.Upload) error) error {
	var uploads []upstream.Upload
	key, id := "", ""
	for {
		var page minio.ListMultipartUploadsResult
		err := s.do(ctx, "list", retry.Always, func(ctx context.Context) (err error) {
			page, err = s.core.ListMultipartUploads(ctx, s.bucket, s.prefix+prefix, key, id, "", 1000)
			return err
		})
		if err != nil {
			return fmt.Errorf("listing uploads: %w", err)
		}
		for _, u := range page.Uploads {
			if name, ok := strings.CutPrefix(u.Key, s.prefix); ok && strings.HasPrefix(name, prefix) {
				uploads = append(uploads, upstream.Upload{Name: name, ID: u.UploadID, Started: u.Initiated})
			}
		}
		if !page.IsTruncated || page.NextKeyMarker == key && page.NextUploadIDMarker == id {
			break
		}
		key, id = page.NextKeyMarker, page.NextUploadIDMarker
	}
	slices.SortStableFunc(uploads, func(a, b upstream.Upload) int { return strings.Compare(a.Name, b.Name) })
	for _, u := range uploads {
		if err := fn(u); err != nil {
			return err
		}
	}
	return nil
}

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// partBuffers hold the parts of bodies of unknown size.
var partBuffers = sync.Pool{New: func() any { b := make([]byte, partSize); return &b }}

// putUnknown stores a body of unknown size.
func (s *Bucket) putUnknown(ctx context.Context, name string, body io.Reader, o upstream.PutOptions) (upstream.Info, error) {
	first := partBuffers.Get().(*[]byte)
	n, end, err := upstream.Fill(body, *first)
	if end {
		defer partBuffers.Put(first)
		return s.put(ctx, name, bytes.NewReader((*first)[:n]), int64(n), o)
	}
	if err == nil {
		err = s.condition(ctx, name, o) // avoids a useless upload; CompleteMultipart checks again
	} else {
		err = &bodyError{err}
	}
	if err != nil {
		partBuffers.Put(first)
		return upstream.Info{}, err
	}
	id, err := s.StartMultipart(ctx, name, o)
	if err != nil {
		partBuffers.Put(first)
		return upstream.Info{}, err
	}
	parts, total, err := s.sendParts(ctx, name, id, first, body)
	var info upstream.Info
	if err == nil {
		info, err = s.CompleteMultipart(ctx, name, id, parts, o)
	}
	if err == nil && info.Size != total {
		err = fmt.Errorf("storage has %d bytes of %d: %w", info.Size, total, upstream.ErrDamaged)
	}
	if err != nil {
		return upstream.Info{}, errors.Join(err, s.abandon(ctx, name, id))
	}
	return info, nil
}

// sendParts uploads a full buffer, and then the rest of body.
func (s *Bucket) sendParts(ctx context.Context, name, id string, first *[]byte, body io.Reader) ([]upstream.Part, int64, error) {
	g, gctx := errgroup.WithContext(ctx)
	g.SetLimit(3)
	var mu sync.Mutex
	var parts []upstream.Part
	var total int64
	buffer, size, end := first, partSize, false
	for number := 1; ; number++ {
		if number > upstream.MaxParts {
			_ = g.Wait() // the error below is more useful
			return nil, 0, fmt.Errorf("body is longer than %d parts of %d bytes", upstream.MaxParts, partSize)
		}
		full, data := buffer, (*buffer)[:size]
		g.Go(func() error {
			defer partBuffers.Put(full)
			etag, err := s.putPart(gctx, name, id, number, bytes.NewReader(data), int64(len(data)))
			mu.Lock()
			defer mu.Unlock()
			parts = append(parts, upstream.Part{Number: number, ETag: etag})
			return err
		})
		total += int64(size)
		if end || gctx.Err() != nil {
			break
		}
		buffer = partBuffers.Get().(*[]byte)
		var err error
		if size, end, err = upstream.Fill(body, *buffer); err != nil {
			partBuffers.Put(buffer)
			_ = g.Wait() // err is more useful
			return nil, 0, &bodyError{err}
		}
		if size == 0 {
			partBuffers.Put(buffer)
			break
		}
	}
	if err := g.Wait(); err != nil {
		return nil, 0, err
	}
	slices.SortFunc(parts, func(a, b upstream.Part) int { return a.Number - b.Number })
	return parts, total, nil
}
