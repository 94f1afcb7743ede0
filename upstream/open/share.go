package open

import (
	"context"
	"errors"
	"fmt"
	"io"
	"sync"
	"time"

	"coffer/upstream"
)

// Folder is a backend that stores objects in a directory.
type Folder interface {
	upstream.ObjectBackend
	Open(ctx context.Context) error
	Create(ctx context.Context) error
	CreateFolders(ctx context.Context, names []string) error
}

// guardedFolder routes every call to a [Folder] through a [Guard]. It does not embed the Folder, so that newly added
// methods cannot bypass the guard.
type guardedFolder struct {
	folder Folder
	guard  *Guard
}

// guardFolder wraps folder so that guard times out its calls if the network share hangs.
func guardFolder(folder Folder, guard *Guard) *guardedFolder {
	return &guardedFolder{folder: folder, guard: guard}
}

func (f *guardedFolder) EventuallyConsistent() bool { return f.folder.EventuallyConsistent() }

func (f *guardedFolder) Locker() upstream.Locker { return f.folder.Locker() }

func (f *guardedFolder) Parity() upstream.Parity { return guardedParity{f.folder.Parity(), f.guard} }

// guardedParity is like [guardedFolder], for the parity of the folder.
type guardedParity struct {
	parity upstream.Parity
	guard  *Guard
}

func (p guardedParity) Pending() int64 { return p.parity.Pending() }

func (p guardedParity) Protect(ctx context.Context) error {
	return p.guard.Do(ctx, func() error { return p.parity.Protect(ctx) })
}

func (p guardedParity) Backfill(ctx context.Context, repository fmt.Stringer, limit time.Duration) (int64, error) {
	return Guarded(ctx, p.guard, func() (int64, error) { return p.parity.Backfill(ctx, repository, limit) })
}

func (p guardedParity) Compact(ctx context.Context, repository fmt.Stringer, purge bool) error {
	return p.guard.Do(ctx, func() error { return p.parity.Compact(ctx, repository, purge) })
}

func (p guardedParity) Verify(ctx context.Context, name string) error {
	return p.guard.Do(ctx, func() error { return p.parity.Verify(ctx, name) })
}

func (p guardedParity) Repair(ctx context.Context, name string) error {
	return p.guard.Do(ctx, func() error { return p.parity.Repair(ctx, name) })
}

func (f *guardedFolder) Open(ctx context.Context) error {
	return f.guard.Do(ctx, func() error { return f.folder.Open(ctx) })
}

func (f *guardedFolder) Create(ctx context.Context) error {
	return f.guard.Do(ctx, func() error { return f.folder.Create(ctx) })
}

func (f *guardedFolder) CreateFolders(ctx context.Context, names []string) error {
	return f.guard.Do(ctx, func() error { return f.folder.CreateFolders(ctx, names) })
}

// Close closes the folder. It waits only a few seconds for an unresponsive share, because the program may be exiting.
func (f *guardedFolder) Close() error { return f.guard.Do(canceledContext(), f.folder.Close) }

func (f *guardedFolder) Free(ctx context.Context) (int64, error) {
	return Guarded(ctx, f.guard, func() (int64, error) { return f.folder.Free(ctx) })
}

func (f *guardedFolder) Head(ctx context.Context, name string) (upstream.Info, error) {
	return Guarded(ctx, f.guard, func() (upstream.Info, error) { return f.folder.Head(ctx, name) })
}

func (f *guardedFolder) Delete(ctx context.Context, name string) error {
	return f.guard.Do(ctx, func() error { return f.folder.Delete(ctx, name) })
}

func (f *guardedFolder) Put(
	ctx context.Context, name string, body io.Reader, size int64, o upstream.PutOptions,
) (upstream.Info, error) {
	return guardedWrite(ctx, f.guard, body, func(body io.Reader) (upstream.Info, error) {
		return f.folder.Put(ctx, name, body, size, o)
	})
}

// Get opens an object for reading. On a network share, both opening and reading time out if the share stops
// responding.
func (f *guardedFolder) Get(ctx context.Context, name string, off, n int64) (io.ReadCloser, upstream.Info, error) {
	if !f.guard.active() {
		return f.folder.Get(ctx, name, off, n)
	}

	d, err := Guarded(ctx, f.guard, func() (*download, error) {
		file, info, err := f.folder.Get(ctx, name, off, n)
		return &download{ReadCloser: file, info: info}, err
	})
	if err != nil {
		return nil, upstream.Info{}, err
	}
	return &guardedReader{ctx: ctx, guard: f.guard, file: d.ReadCloser}, d.info, nil
}

// List lists objects, and times out if the network share stops responding. It never calls fn after returning, even if
// a timed-out listing is still running in the background.
func (f *guardedFolder) List(ctx context.Context, prefix, after string, fn func(upstream.Info) error) error {
	var l loan
	defer l.end()
	return f.guard.Do(ctx, func() error { return f.folder.List(ctx, prefix, after, lendFunc(&l, fn)) })
}

func (f *guardedFolder) Copy(ctx context.Context, dst, src string, o upstream.PutOptions) (upstream.Info, error) {
	return Guarded(ctx, f.guard, func() (upstream.Info, error) { return f.folder.Copy(ctx, dst, src, o) })
}

func (f *guardedFolder) StartMultipart(ctx context.Context, name string, o upstream.PutOptions) (string, error) {
	return Guarded(ctx, f.guard, func() (string, error) { return f.folder.StartMultipart(ctx, name, o) })
}

func (f *guardedFolder) PutPart(
	ctx context.Context, name, id string, number int, body io.Reader, size int64,
) (string, error) {
	return guardedWrite(ctx, f.guard, body, func(body io.Reader) (string, error) {
		return f.folder.PutPart(ctx, name, id, number, body, size)
	})
}

func (f *guardedFolder) CompleteMultipart(
	ctx context.Context, name, id string, parts []upstream.Part, o upstream.PutOptions,
) (upstream.Info, error) {
	return Guarded(ctx, f.guard, func() (upstream.Info, error) {
		return f.folder.CompleteMultipart(ctx, name, id, parts, o)
	})
}

func (f *guardedFolder) AbortMultipart(ctx context.Context, name, id string) error {
	return f.guard.Do(ctx, func() error { return f.folder.AbortMultipart(ctx, name, id) })
}

// ListMultipart lists unfinished uploads, timing out if the network share hangs. Like [guardedFolder.List], it never
// calls fn after returning.
func (f *guardedFolder) ListMultipart(ctx context.Context, prefix string, fn func(upstream.Upload) error) error {
	var l loan
	defer l.end()
	return f.guard.Do(ctx, func() error { return f.folder.ListMultipart(ctx, prefix, lendFunc(&l, fn)) })
}

// download contains the results of a Get.
type download struct {
	io.ReadCloser
	info upstream.Info
}

// guardedReader reads an object through a guard.
type guardedReader struct {
	ctx        context.Context
	guard      *Guard
	file       io.ReadCloser
	buffer     []byte // an abandoned read must not write to the buffer of the caller
	timeoutErr error  // returned by all further reads
}

// maxRead limits the buffer of a reader.
const maxRead = 1 << 20

// Read reads from the file, timing out if the network share stops responding. A read that timed out may keep running,
// so the data goes through r.buffer rather than directly into p. After a timeout all further reads fail, because the
// file and the buffer may still be in use.
func (r *guardedReader) Read(p []byte) (int, error) {
	if r.timeoutErr != nil {
		return 0, r.timeoutErr
	}

	size := min(len(p), maxRead)
	if len(r.buffer) < size {
		r.buffer = make([]byte, size)
	}

	n, err := Guarded(r.ctx, r.guard, func() (int, error) { return r.file.Read(r.buffer[:size]) })
	if errors.Is(err, upstream.ErrUnresponsive) {
		r.timeoutErr = err
		return 0, err
	}
	return copy(p, r.buffer[:n]), err
}

// Close closes the file. If the network share is unresponsive, Close returns an error and closes the file in the
// background.
func (r *guardedReader) Close() error {
	closeFile := sync.OnceValue(r.file.Close)
	err := r.guard.Do(r.ctx, closeFile)
	if errors.Is(err, upstream.ErrUnresponsive) {
		// The guard may not have started the call.
		go func() { _ = closeFile() }()
	}
	return err
}

// loan grants temporary access to a caller's reader or callback. The caller revokes it on return, so that a timed-out
// call that is still running in the background can no longer use them.
type loan struct {
	mu    sync.Mutex
	ended bool
}

// use calls fn unless access has been revoked by [loan.end].
func (l *loan) use(fn func() error) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.ended {
		return upstream.ErrUnresponsive
	}
	return fn()
}

// end revokes access to the caller's reader or callback. It first waits for any call to [loan.use] that is in
// progress.
func (l *loan) end() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.ended = true
}

// lendFunc wraps fn so that it is no longer called once [loan.end] has revoked access.
func lendFunc[T any](l *loan, fn func(T) error) func(T) error {
	return func(item T) error {
		return l.use(func() error { return fn(item) })
	}
}

// guardedWrite calls fn with body and, like [Guarded], times out if the network share stops responding. fn may keep
// running after a timeout, but its reads from body then fail, so the caller can safely reuse body.
func guardedWrite[T any](ctx context.Context, g *Guard, body io.Reader, fn func(io.Reader) (T, error)) (T, error) {
	if !g.active() {
		return fn(body)
	}

	lent := &lentBody{body: body}
	defer lent.end()
	return Guarded(ctx, g, func() (T, error) { return fn(lent) })
}

// lentBody is the body of a write that may be abandoned.
type lentBody struct {
	loan
	body io.Reader
}

func (b *lentBody) Read(p []byte) (n int, err error) {
	err = b.use(func() error {
		n, err = b.body.Read(p)
		return err
	})
	return n, err
}

// Seek implements [io.Seeker], so that the folder backend can rewind the body and repeat a write. It fails if the
// underlying body cannot seek.
func (b *lentBody) Seek(offset int64, whence int) (at int64, err error) {
	seeker, ok := b.body.(io.Seeker)
	if !ok {
		return 0, errors.ErrUnsupported
	}

	err = b.use(func() error {
		at, err = seeker.Seek(offset, whence)
		return err
	})
	return at, err
}
