// Package staging emulates multipart uploads and copies in order to turn a plain backend, such as an SSH server or a
// cloud drive, into an [upstream.ObjectBackend]. It also serves backends that require parts of equal size.
//
// A [Backend] collects an upload's parts in a local directory and sends them as one object on completion, and it
// copies an object by downloading and uploading it. No write succeeds until the backend has the whole object, so
// losing the local directory affects only unfinished uploads.
//
// The wrapped backend must support metadata and conditional writes. All methods are safe for concurrent use.
package staging

import (
	"context"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"sync/atomic"
	"syscall"

	"coffer/internal/errhint"
	"coffer/upstream"
	"coffer/upstream/folder"
)

// minFree is the number of bytes that parts leave free on the local disk, because other files need it, too.
const minFree = 256 << 20

// Backend is an [upstream.ObjectBackend] that keeps its objects in a backend, and its unfinished uploads on the local
// disk.
type Backend struct {
	upstream.Backend

	uploads  *folder.Lazy // contains no objects; removes what a killed process has left behind
	inFlight atomic.Int64 // the size of all parts that are being written
}

// New wraps b, staging uploads in dir, which is created on demand and must not be shared with another backend.
func New(b upstream.Backend, dir string) *Backend {
	if b.EventuallyConsistent() {
		b = &eventualBackend{Backend: b, dir: filepath.Join(dir, "recent")}
	}

	find := func() (string, error) { return filepath.Join(dir, "uploads"), nil }
	return &Backend{Backend: b, uploads: folder.NewLazy(find)}
}

// Close closes the local folder and the backend.
func (b *Backend) Close() error { return errors.Join(b.uploads.Close(), b.Backend.Close()) }

// DeleteBulk implements [upstream.BulkDeleter], for buckets whose multipart uploads are staged.
func (b *Backend) DeleteBulk(ctx context.Context, names []string) (deleted map[string]bool) {
	return upstream.DeleteBulk(ctx, b.Backend, names)
}

// Copy implements [upstream.ObjectBackend] by streaming a download of src into an upload of dst, without using the
// local disk.
func (b *Backend) Copy(ctx context.Context, dst, src string, o upstream.PutOptions) (_ upstream.Info, err error) {
	defer upstream.WrapError(&err, "copying %q to %q", src, dst)

	body, info, err := b.Get(ctx, src, 0, -1)
	if err != nil {
		return upstream.Info{}, err
	}
	defer body.Close()

	if err := o.CheckSource(info); err != nil {
		return upstream.Info{}, err
	}
	return b.putLarge(ctx, dst, body, info.Size, o)
}

// putLarge is like Put, but accepts any size. Large objects are declared as being of unknown size, so that a bucket
// backend splits them into parts.
func (b *Backend) putLarge(
	ctx context.Context, name string, body io.Reader, size int64, o upstream.PutOptions,
) (upstream.Info, error) {
	if size > upstream.MaxPut/2 {
		o.SizeHint = size
		return b.Put(ctx, name, body, -1, o)
	}
	return b.Put(ctx, name, body, size, o)
}

// StartMultipart implements [upstream.ObjectBackend]. It creates the upload on the local disk, without contacting the
// remote backend.
func (b *Backend) StartMultipart(ctx context.Context, name string, o upstream.PutOptions) (string, error) {
	if err := b.prepare(ctx); err != nil {
		return "", err
	}

	id, err := b.uploads.StartMultipart(ctx, name, o)
	return id, localError(err)
}

// PutPart implements [upstream.ObjectBackend]. If the local disk has no room, the error is [syscall.ENOSPC].
func (b *Backend) PutPart(
	ctx context.Context, name, id string, number int, body io.Reader, size int64,
) (string, error) {
	if err := b.prepare(ctx); err != nil {
		return "", err
	}

	// Parts that are being written at the same time need room, too.
	inFlight := b.inFlight.Add(size)
	defer b.inFlight.Add(-size)
	free, err := b.uploads.Free(ctx)
	if err != nil {
		return "", err
	}
	if free-inFlight < minFree {
		return "", fmt.Errorf("collecting part %d of %q on the local disk: %w", number, name, syscall.ENOSPC)
	}

	etag, err := b.uploads.PutPart(ctx, name, id, number, body, size)
	return etag, localError(err)
}

// CompleteMultipart implements [upstream.ObjectBackend]. It uploads the locally staged parts as one object, so it can
// take a long time. After an error, the parts are kept so that the caller can try again.
func (b *Backend) CompleteMultipart(
	ctx context.Context, name, id string, parts []upstream.Part, o upstream.PutOptions,
) (info upstream.Info, err error) {
	if err := b.prepare(ctx); err != nil {
		return upstream.Info{}, err
	}

	err = b.uploads.ReadParts(name, id, parts, func(body *io.SectionReader, meta map[string]string) error {
		o.Meta = meta
		info, err = b.putLarge(ctx, name, body, body.Size(), o)
		return err
	})
	if err != nil {
		return upstream.Info{}, err
	}

	// The object is stored. If the parts cannot be removed now, the folder removes them after a week.
	_ = b.uploads.AbortMultipart(context.WithoutCancel(ctx), name, id)
	return info, nil
}

// AbortMultipart implements [upstream.ObjectBackend]. It deletes the locally staged parts, without contacting the
// remote backend.
func (b *Backend) AbortMultipart(ctx context.Context, name, id string) error {
	if err := b.prepare(ctx); err != nil {
		return err
	}
	return localError(b.uploads.AbortMultipart(ctx, name, id))
}

// ListMultipart implements [upstream.ObjectBackend]. It lists only the uploads of this machine.
func (b *Backend) ListMultipart(ctx context.Context, prefix string, fn func(upstream.Upload) error) error {
	if err := b.prepare(ctx); err != nil {
		return err
	}
	return b.uploads.ListMultipart(ctx, prefix, fn)
}

// prepare creates the folder of the uploads, unless it exists.
func (b *Backend) prepare(ctx context.Context) error {
	if b.uploads.Open(ctx) == nil {
		return nil
	}
	return localError(b.uploads.Create(ctx))
}

// localError converts an error of the local folder, so that a full local disk does not look like a full target.
func localError(err error) error {
	if errors.Is(err, upstream.ErrFull) {
		return errhint.Reword(syscall.ENOSPC, "collecting an upload on the local disk: "+err.Error())
	}
	return err
}
