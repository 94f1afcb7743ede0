package s3

import (
	"bytes"
	"cmp"
	"context"
	"crypto/md5" // S3 services compute ETags with MD5; it protects nothing
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/minio/minio-go/v7"
	"golang.org/x/sync/errgroup"

	"coffer/upstream"
)

func (s *Backend) StartMultipart(ctx context.Context, name string, o upstream.PutOptions) (string, error) {
	key, err := s.key(name)
	err = errors.Join(err, upstream.CheckMeta(o.Meta))
	var id string
	if err == nil {
		err = s.do(ctx, func() error {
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

func (s *Backend) PutPart(ctx context.Context, name, id string, number int, body io.Reader, size int64) (_ string, err error) {
	defer upstream.Describe(&err, "putting part %d of %q", number, name)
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
	err = s.retry.Do(ctx, func(error) bool { return src.rewind != nil }, func() error {
		return classify(ctx, src.send(func(r io.Reader) (err error) {
			done, err = s.core.PutObjectPart(ctx, s.bucket, key, id, number, r, size, minio.PutObjectPartOptions{})
			return answered(done.ETag, err)
		}))
	})
	return unquote(done.ETag), err
}

func (s *Backend) CompleteMultipart(ctx context.Context, name, id string, parts []upstream.Part, o upstream.PutOptions) (upstream.Info, error) {
	info, err := s.complete(ctx, name, id, parts, o)
	if o.IfMatch != "" && errors.Is(err, upstream.ErrNotExist) {
		if cond := s.checkConditions(ctx, name, o); errors.Is(cond, upstream.ErrExists) { // the upload exists, but the object does not
			err = cond
		}
	}
	upstream.Describe(&err, "completing upload of %q", name)
	return info, err
}

func (s *Backend) complete(ctx context.Context, name, id string, parts []upstream.Part, o upstream.PutOptions) (upstream.Info, error) {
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
			done, err = s.core.CompleteMultipartUpload(ctx, s.bucket, key, id, list, opts)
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

// joinedETag returns the ETag that an S3 service gives to an object of these parts. It returns "" if
// their ETags are not MD5s.
func joinedETag(parts []upstream.Part) string {
	sum := md5.New()
	for _, p := range parts {
		b, err := hex.DecodeString(p.ETag)
		if err != nil || len(b) != md5.Size {
			return ""
		}
		sum.Write(b)
	}
	return fmt.Sprintf("%x-%d", sum.Sum(nil), len(parts))
}

func (s *Backend) AbortMultipart(ctx context.Context, name, id string) error {
	key, err := s.key(name)
	if err == nil {
		err = s.do(ctx, func() error {
			return s.core.AbortMultipartUpload(ctx, s.bucket, key, id)
		})
	}
	if err != nil && !errors.Is(err, upstream.ErrNotExist) {
		return fmt.Errorf("aborting upload of %q: %w", name, err)
	}
	return nil
}

// ListMultipart implements [upstream.ObjectBackend]. MinIO lists uploads only if the prefix is the whole name
// of an object.
func (s *Backend) ListMultipart(ctx context.Context, prefix string, fn func(upstream.Upload) error) error {
	var uploads []upstream.Upload
	key, id := "", ""
	for {
		var page minio.ListMultipartUploadsResult
		err := s.do(ctx, func() (err error) {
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

// upload stores an object in parts. send sends the parts, and returns them with the sum of their sizes.
func (s *Backend) upload(ctx context.Context, name string, o upstream.PutOptions, send sendParts) (info upstream.Info, err error) {
	id, err := s.StartMultipart(ctx, name, o)
	if err != nil {
		return info, err
	}
	parts, size, err := send(id)
	if err == nil {
		info, err = s.CompleteMultipart(ctx, name, id, parts, o)
	}
	if err == nil && info.Size != size {
		err = fmt.Errorf("storage has %d bytes of %d: %w", info.Size, size, upstream.ErrDamaged)
	}
	if err != nil {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), 30*time.Second)
		defer cancel()
		return upstream.Info{}, errors.Join(err, s.AbortMultipart(ctx, name, id))
	}
	return info, nil
}

type sendParts func(id string) (parts []upstream.Part, size int64, err error)

// readPart returns the next partSize bytes of body, or fewer at its end. The library's own upload of a stream is not
// used, because it takes a body that was cut off for a complete one.
func readPart(body io.Reader) ([]byte, error) {
	data, err := io.ReadAll(io.LimitReader(body, partSize))
	if err != nil {
		return nil, &bodyError{err}
	}
	return data, nil
}

// putUnknown stores a body of unknown size.
func (s *Backend) putUnknown(ctx context.Context, name string, body io.Reader, o upstream.PutOptions) (upstream.Info, error) {
	next, err := readPart(body)
	if err == nil && len(next) < partSize {
		return s.put(ctx, name, bytes.NewReader(next), int64(len(next)), o)
	}
	if err == nil {
		err = s.checkConditions(ctx, name, o) // avoids a useless upload; CompleteMultipart checks again
	}
	if err != nil {
		return upstream.Info{}, err
	}
	return s.upload(ctx, name, o, func(id string) (_ []upstream.Part, size int64, err error) {
		g, ctx := errgroup.WithContext(ctx)
		g.SetLimit(3)
		parts, n := make([]upstream.Part, upstream.MaxParts+1), 0 // PutPart refuses the last number
		for ; len(next) > 0 && n < len(parts) && ctx.Err() == nil; n++ {
			part, data := &parts[n], next
			part.Number, size = n+1, size+int64(len(data))
			g.Go(func() (err error) {
				part.ETag, err = s.PutPart(ctx, name, id, part.Number, bytes.NewReader(data), int64(len(data)))
				return err
			})
			next, err = readPart(body)
		}
		stopped := ctx.Err() // an upload that has stopped early must not be completed
		return parts[:n], size, cmp.Or(err, g.Wait(), stopped)
	})
}
