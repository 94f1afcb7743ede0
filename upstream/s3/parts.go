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

	"coffer/internal/errhint"
	"coffer/upstream"
)

func (b *Backend) StartMultipart(ctx context.Context, name string, o upstream.PutOptions) (id string, err error) {
	defer upstream.WrapError(&err, "starting upload of %q", name)

	key, err := b.key(name)
	if err := errors.Join(err, upstream.CheckMeta(o.Meta), b.checkClass()); err != nil {
		return "", err
	}

	err = b.do(ctx, func() (err error) {
		id, err = b.core.NewMultipartUpload(ctx, b.bucket, key, b.writeOptions(name, o))
		return err
	})
	if err != nil {
		return "", err
	}
	if id == "" {
		return "", fmt.Errorf("storage returned no upload id: %w", upstream.ErrDamaged)
	}
	return id, nil
}

// PutPart implements [upstream.ObjectBackend]. It repeats a failed request only if body can seek.
func (b *Backend) PutPart(
	ctx context.Context, name, id string, number int, body io.Reader, size int64,
) (_ string, err error) {
	defer upstream.WrapError(&err, "putting part %d of %q", number, name)

	key, err := b.key(name)
	if err != nil {
		return "", err
	}
	if number < 1 || number > upstream.MaxParts || size < 0 {
		return "", fmt.Errorf("part %d has %d bytes, want parts 1 to %d of known size", number, size, upstream.MaxParts)
	}
	src, err := newSource(body, size)
	if err != nil {
		return "", err
	}

	var done minio.ObjectPart
	again := func(error) bool { return src.rewind != nil }
	err = b.retry.Do(ctx, again, func() error {
		send := func(r io.Reader, options minio.PutObjectPartOptions) (err error) {
			done, err = b.core.PutObjectPart(ctx, b.bucket, key, id, number, r, size, options)
			return requireETag(done.ETag, err)
		}
		if b.needsChecksums(ctx) {
			return b.noteChecksumRefusal(classify(ctx, src.sendPartWithChecksum(send)))
		}
		err := src.send(func(r io.Reader) error { return send(r, minio.PutObjectPartOptions{}) })
		return b.noteChecksumDemand(classify(ctx, err))
	})
	return unquote(done.ETag), err
}

func (b *Backend) CompleteMultipart(
	ctx context.Context, name, id string, parts []upstream.Part, o upstream.PutOptions,
) (upstream.Info, error) {
	info, err := b.complete(ctx, name, id, parts, o)

	// With IfMatch, this error may also mean that the upload exists, but the object does not.
	if o.IfMatch != "" && errors.Is(err, upstream.ErrNotExist) {
		if unmet := b.checkConditions(ctx, name, o); errors.Is(unmet, upstream.ErrExists) {
			err = unmet
		}
	}

	upstream.WrapError(&err, "completing upload of %q", name)
	return info, err
}

// complete finishes a multipart upload and returns the new object's Info. If a response is lost, it retries and uses
// the ETag to recognize an object created by the earlier attempt.
func (b *Backend) complete(
	ctx context.Context, name, id string, parts []upstream.Part, o upstream.PutOptions,
) (upstream.Info, error) {
	key, err := b.key(name)
	if err := errors.Join(err, upstream.CheckParts(parts)); err != nil {
		return upstream.Info{}, err
	}
	list := make([]minio.CompletePart, len(parts))
	for i, part := range parts {
		list[i] = minio.CompletePart{PartNumber: part.Number, ETag: part.ETag}
	}

	responseLost := false
	var conflict error
	again := func(err error) bool {
		responseLost = responseLost || !notExecuted(err)
		if responseOf(err).Code == conditionalConflict {
			conflict = err
		}
		return true
	}
	var done minio.UploadInfo
	err = b.retry.Do(ctx, again, func() error {
		const noChecksum features = 0
		const canResend = true
		return b.write(ctx, name, o, noChecksum, canResend, func(enabled features) (err error) {
			var options minio.PutObjectOptions
			setConditions(&options, o, enabled)
			done, err = b.core.CompleteMultipartUpload(ctx, b.bucket, key, id, list, options)
			return err
		})
	})

	// An attempt whose response was lost may have succeeded, in which case the upload is gone or the condition no
	// longer holds.
	if responseLost && (errors.Is(err, upstream.ErrNotExist) || errors.Is(err, upstream.ErrExists)) {
		if info, ok := b.findCompleted(ctx, name, parts); ok {
			return info, nil
		}
	}

	// Amazon discards an upload whose completion has conflicted, so the caller must start again.
	if conflict != nil && errors.Is(err, upstream.ErrNotExist) {
		return upstream.Info{}, conflict
	}
	if err != nil {
		return upstream.Info{}, err
	}

	// The response does not contain the size.
	info, err := b.Head(ctx, name)
	if err != nil {
		return info, err
	}

	// Some releases of Ceph return an empty ETag, although the object has the usual one.
	want := cmp.Or(unquote(done.ETag), multipartETag(parts), info.ETag)
	if info.ETag != want {
		return info, fmt.Errorf("the object was replaced immediately after the upload: %w", upstream.ErrUnavailable)
	}
	return info, nil
}

// findCompleted checks whether a multipart upload has already been completed. It returns the named object's Info and
// reports whether the object has the ETag that the given parts would produce.
func (b *Backend) findCompleted(ctx context.Context, name string, parts []upstream.Part) (_ upstream.Info, ok bool) {
	want := multipartETag(parts)
	if want == "" {
		return upstream.Info{}, false
	}
	info, err := b.Head(ctx, name)
	return info, err == nil && info.ETag == want
}

// multipartETag computes the ETag that S3 assigns to an object assembled from the given parts. It returns "" if any
// part's ETag is not an MD5 hash.
func multipartETag(parts []upstream.Part) string {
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

func (b *Backend) AbortMultipart(ctx context.Context, name, id string) (err error) {
	defer upstream.WrapError(&err, "aborting upload of %q", name)

	key, err := b.key(name)
	if err != nil {
		return err
	}

	err = b.do(ctx, func() error { return b.core.AbortMultipartUpload(ctx, b.bucket, key, id) })
	if errors.Is(err, upstream.ErrNotExist) {
		return nil
	}
	return err
}

// ListMultipart implements [upstream.ObjectBackend]. MinIO lists uploads only if the prefix is the whole name
// of an object.
func (b *Backend) ListMultipart(ctx context.Context, prefix string, fn func(upstream.Upload) error) error {
	uploads, err := b.uploads(ctx, prefix)
	if IsDenied(err) {
		err = errhint.With(err, "Give the access key the permission s3:ListBucketMultipartUploads.")
	}
	if err != nil {
		return fmt.Errorf("listing uploads: %w", err)
	}

	slices.SortStableFunc(uploads, func(x, y upstream.Upload) int { return strings.Compare(x.Name, y.Name) })
	for _, upload := range uploads {
		if err := fn(upload); err != nil {
			return err
		}
	}
	return nil
}

// uploads returns the unfinished uploads whose names start with prefix.
func (b *Backend) uploads(ctx context.Context, prefix string) ([]upstream.Upload, error) {
	var uploads []upstream.Upload
	var keyMarker, idMarker string
	for {
		var page minio.ListMultipartUploadsResult
		err := b.do(ctx, func() (err error) {
			page, err = b.core.ListMultipartUploads(ctx, b.bucket, b.prefix+prefix, keyMarker, idMarker, "", 1000)
			return err
		})
		if err != nil {
			return nil, err
		}

		for _, u := range page.Uploads {
			if name, ok := strings.CutPrefix(u.Key, b.prefix); ok && strings.HasPrefix(name, prefix) {
				uploads = append(uploads, upstream.Upload{Name: name, ID: u.UploadID, Started: u.Initiated})
			}
		}

		// A service that returns the same markers again would cause an endless loop.
		advances := page.NextKeyMarker != keyMarker || page.NextUploadIDMarker != idMarker
		if !page.IsTruncated || !advances {
			return uploads, nil
		}
		keyMarker = page.NextKeyMarker
		idMarker = page.NextUploadIDMarker
	}
}

// upload stores an object in parts: it starts an upload, calls send, completes the upload, and checks the size of the
// object. After an error, it aborts the upload, even if ctx is done.
func (b *Backend) upload(
	ctx context.Context, name string, o upstream.PutOptions, send sendParts,
) (upstream.Info, error) {
	id, err := b.StartMultipart(ctx, name, o)
	if err != nil {
		return upstream.Info{}, err
	}
	abort := func(cause error) error {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), 30*time.Second)
		defer cancel()
		return errors.Join(cause, b.AbortMultipart(ctx, name, id))
	}

	parts, size, err := send(id)
	if err != nil {
		return upstream.Info{}, abort(err)
	}

	info, err := b.CompleteMultipart(ctx, name, id, parts, o)
	if err != nil {
		return upstream.Info{}, abort(err)
	}
	if info.Size != size {
		err := fmt.Errorf("storage has %d bytes of %d: %w", info.Size, size, upstream.ErrDamaged)
		return upstream.Info{}, abort(err)
	}
	return info, nil
}

// sendParts sends the parts of the upload id, and returns them with the sum of their sizes.
type sendParts func(id string) (parts []upstream.Part, size int64, err error)

// partSizeFor returns the size of the parts for a stream of about sizeHint bytes. It leaves a tenth of the part numbers
// unused, in case the stream is longer.
func partSizeFor(sizeHint int64) int64 {
	return max(usualPartSize, sizeHint/(upstream.MaxParts*9/10))
}

// readPart returns the next partSize bytes of body, or fewer at its end. minio-go's own streaming upload is avoided
// because it mistakes a truncated body for a complete one.
func readPart(body io.Reader, partSize int64) ([]byte, error) {
	data, err := io.ReadAll(io.LimitReader(body, partSize))
	if err != nil {
		return nil, &bodyError{err}
	}
	return data, nil
}

// putUnknown stores a body of unknown size. If the body is shorter than one part, it needs only one PUT request.
// Otherwise, it becomes a multipart upload.
func (b *Backend) putUnknown(
	ctx context.Context, name string, body io.Reader, o upstream.PutOptions,
) (upstream.Info, error) {
	partSize := partSizeFor(o.SizeHint)
	first, err := readPart(body, partSize)
	if err != nil {
		return upstream.Info{}, err
	}
	if int64(len(first)) < partSize {
		return b.put(ctx, name, bytes.NewReader(first), int64(len(first)), o)
	}

	// This check avoids a useless upload. CompleteMultipart checks again.
	if err := b.checkConditions(ctx, name, o); err != nil {
		return upstream.Info{}, err
	}
	return b.upload(ctx, name, o, func(id string) ([]upstream.Part, int64, error) {
		// Drop the closure's reference, so that the buffer can be freed once the first part is sent.
		data := first
		first = nil
		return b.sendStream(ctx, name, id, data, body)
	})
}

// sendStream uploads a stream as the parts of the multipart upload with the given ID. data is the first part, which
// the caller has already read, and body supplies the rest in parts of the same size. Up to three parts are sent
// concurrently while the next is read.
func (b *Backend) sendStream(
	ctx context.Context, name, id string, data []byte, body io.Reader,
) (_ []upstream.Part, size int64, _ error) {
	// Send fewer parts at once if they are larger than usual, because they are held in memory.
	partSize := int64(len(data))
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(int(max(1, 3*usualPartSize/partSize)))

	// Allow one part too many, which PutPart rejects, so that an oversized body results in an error.
	parts := make([]upstream.Part, 0, upstream.MaxParts+1)
	var readErr error
	for len(data) > 0 && len(parts) < cap(parts) && ctx.Err() == nil {
		parts = append(parts, upstream.Part{Number: len(parts) + 1})
		part := &parts[len(parts)-1]
		content := bytes.NewReader(data)
		size += content.Size()
		group.Go(func() (err error) {
			part.ETag, err = b.PutPart(ctx, name, id, part.Number, content, content.Size())
			return err
		})

		data, readErr = readPart(body, partSize)
	}

	// An upload that has stopped early must not be completed. Wait cancels ctx, so this is checked first.
	stopped := ctx.Err()
	sendErr := group.Wait()
	return parts, size, cmp.Or(readErr, sendErr, stopped)
}

// NeedsEqualParts reports whether the service at endpoint requires all parts but the last to be the same size, as
// Cloudflare R2 does. The service itself fails only on completion, when it is too late to change the parts.
func NeedsEqualParts(endpoint string) bool {
	return strings.HasSuffix(strings.TrimSuffix(strings.ToLower(endpoint), ":443"), ".r2.cloudflarestorage.com")
}
