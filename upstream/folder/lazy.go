package folder

import (
	"context"
	"errors"
	"fmt"
	"io"
	"sync"
	"time"

	"coffer/internal/safepath"
	"coffer/upstream"
)

// idleTimeout is how long an unused folder stays open. Open files prevent a disk from
// being unmounted.
const idleTimeout = time.Second

// Lazy is a lazily opened backend for a disk that may be mounted and unmounted at any time. It opens the folder on
// demand and closes it when idle. While the disk is not mounted, every call returns [upstream.ErrUnavailable] and
// creates nothing.
type Lazy struct {
	// Verify can reject the folder each time it is opened. That is often enough, because an open folder is unaffected
	// by another disk being mounted at its path. Set Verify before first use.
	Verify func(context.Context, upstream.Backend) error

	find func() (string, error) // where the folder is now
	mode mode

	health health

	mu      sync.Mutex
	backend *Backend // nil while closed
	users   int      // calls that use backend
	idle    *time.Timer
}

// NewLazy returns a [Lazy] without opening the folder. It calls find for the path on every open, because the disk's
// mount point may change.
func NewLazy(find func() (string, error)) *Lazy { return &Lazy{find: find} }

// NewLazyReader is like [NewLazy], but opening the folder creates and removes no files. The caller must only read.
func NewLazyReader(find func() (string, error)) *Lazy { return &Lazy{find: find, mode: modeRead} }

// Open checks that the folder contains a backend.
func (l *Lazy) Open(context.Context) error {
	return l.do(func(*Backend) error { return nil })
}

// Create creates the folder and the files of an empty backend, unless they exist.
func (l *Lazy) Create(context.Context) error {
	dir, err := l.find()
	if err != nil {
		return fmt.Errorf("%w: %w", upstream.ErrUnavailable, err)
	}
	b, err := Create(dir)
	if err != nil {
		return err
	}
	return b.Close()
}

// acquire returns the open folder. The caller calls release after its last use.
func (l *Lazy) acquire() (*Backend, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.backend == nil {
		b, err := l.open()
		if err != nil {
			return nil, err
		}
		l.backend = b
	}
	l.users++
	return l.backend, nil
}

// open finds, opens and verifies the folder.
func (l *Lazy) open() (*Backend, error) {
	dir, err := l.find()
	if err != nil {
		return nil, fmt.Errorf("%w: %w", upstream.ErrUnavailable, err)
	}
	b, err := open(dir, l.mode, &l.health)
	if refused, ok := errors.AsType[*safepath.LinkError](err); ok {
		// Waiting or plugging in a disk would not help.
		return nil, refused
	}
	if err != nil {
		return nil, fmt.Errorf("%w: %w", upstream.ErrUnavailable, err)
	}
	if l.Verify == nil {
		return b, nil
	}

	if err := l.Verify(context.Background(), b); err != nil {
		_ = b.Close() // nothing was written through it
		return nil, err
	}
	return b, nil
}

// release ends a use of the folder. The folder closes when it has been idle for a while.
func (l *Lazy) release() {
	l.mu.Lock()
	defer l.mu.Unlock()

	l.users--
	if l.users > 0 {
		return
	}

	if l.idle == nil {
		l.idle = time.AfterFunc(idleTimeout, func() { _ = l.Close() })
		return
	}
	l.idle.Reset(idleTimeout)
}

// Close closes the folder if no call uses it. The next call opens it again.
func (l *Lazy) Close() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.backend == nil || l.users > 0 {
		return nil
	}
	b := l.backend
	l.backend = nil
	return b.Close()
}

func (l *Lazy) EventuallyConsistent() bool { return false }

func (l *Lazy) Locker() upstream.Locker { return nil }

// with calls fn with the open folder.
func with[T any](l *Lazy, fn func(*Backend) (T, error)) (T, error) {
	b, err := l.acquire()
	if err != nil {
		var zero T
		return zero, err
	}
	defer l.release()
	return fn(b)
}

// do is like [with], but fn returns only an error.
func (l *Lazy) do(fn func(*Backend) error) error {
	_, err := with(l, func(b *Backend) (struct{}, error) { return struct{}{}, fn(b) })
	return err
}

// CreateFolders opens the folder if necessary and calls [Backend.CreateFolders].
func (l *Lazy) CreateFolders(ctx context.Context, names []string) error {
	return l.do(func(b *Backend) error { return b.CreateFolders(ctx, names) })
}

func (l *Lazy) Free(ctx context.Context) (int64, error) {
	return with(l, func(b *Backend) (int64, error) { return b.Free(ctx) })
}

func (l *Lazy) Put(
	ctx context.Context, name string, body io.Reader, size int64, o upstream.PutOptions,
) (upstream.Info, error) {
	return with(l, func(b *Backend) (upstream.Info, error) { return b.Put(ctx, name, body, size, o) })
}

// Get implements [upstream.Backend]. The reader stays valid after the folder is closed.
func (l *Lazy) Get(ctx context.Context, name string, off, n int64) (r io.ReadCloser, info upstream.Info, err error) {
	err = l.do(func(b *Backend) (err error) {
		r, info, err = b.Get(ctx, name, off, n)
		return err
	})
	return r, info, err
}

func (l *Lazy) Head(ctx context.Context, name string) (upstream.Info, error) {
	return with(l, func(b *Backend) (upstream.Info, error) { return b.Head(ctx, name) })
}

func (l *Lazy) List(ctx context.Context, prefix, after string, fn func(upstream.Info) error) error {
	return l.do(func(b *Backend) error { return b.List(ctx, prefix, after, fn) })
}

func (l *Lazy) Delete(ctx context.Context, name string) error {
	return l.do(func(b *Backend) error { return b.Delete(ctx, name) })
}

func (l *Lazy) Copy(ctx context.Context, dst, src string, o upstream.PutOptions) (upstream.Info, error) {
	return with(l, func(b *Backend) (upstream.Info, error) { return b.Copy(ctx, dst, src, o) })
}

func (l *Lazy) StartMultipart(ctx context.Context, name string, o upstream.PutOptions) (string, error) {
	return with(l, func(b *Backend) (string, error) { return b.StartMultipart(ctx, name, o) })
}

func (l *Lazy) PutPart(ctx context.Context, name, id string, number int, body io.Reader, size int64) (string, error) {
	return with(l, func(b *Backend) (string, error) { return b.PutPart(ctx, name, id, number, body, size) })
}

func (l *Lazy) CompleteMultipart(
	ctx context.Context, name, id string, parts []upstream.Part, o upstream.PutOptions,
) (upstream.Info, error) {
	return with(l, func(b *Backend) (upstream.Info, error) { return b.CompleteMultipart(ctx, name, id, parts, o) })
}

// ReadParts opens the folder if necessary and calls [Backend.ReadParts].
func (l *Lazy) ReadParts(
	name, id string, parts []upstream.Part, use func(body *io.SectionReader, meta map[string]string) error,
) error {
	return l.do(func(b *Backend) error { return b.ReadParts(name, id, parts, use) })
}

func (l *Lazy) AbortMultipart(ctx context.Context, name, id string) error {
	return l.do(func(b *Backend) error { return b.AbortMultipart(ctx, name, id) })
}

func (l *Lazy) ListMultipart(ctx context.Context, prefix string, fn func(upstream.Upload) error) error {
	return l.do(func(b *Backend) error { return b.ListMultipart(ctx, prefix, fn) })
}
