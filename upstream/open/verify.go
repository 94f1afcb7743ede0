package open

import (
	"context"
	"errors"
	"io"
	"sync/atomic"
	"time"

	"coffer/upstream"
)

// verifiedFor is how long a successful verification is cached. Swapping a server's disk takes longer than this.
const verifiedFor = 5 * time.Second

// verify wraps b to detect when different storage appears at its address. The wrapper calls the check function around
// writes and before reporting an object as missing. It implements [upstream.ObjectBackend] if b does.
func verify(b Backend, check func(context.Context, upstream.Backend) error) Backend {
	v := &verified{Backend: b, check: check}
	if backend, ok := b.(upstream.ObjectBackend); ok {
		return &verifiedObjects{verified: v, backend: backend}
	}
	return v
}

// verified wraps a remote backend and checks its identity before every write and before reporting an object as
// missing. Other reads need no check, because a different target cannot have the same objects.
type verified struct {
	Backend
	check func(context.Context, upstream.Backend) error

	// last is the time of the last success, in Unix nanoseconds, because the monotonic clock stops during sleep.
	last     atomic.Int64
	renewing atomic.Bool // a caller is repeating a check that is still valid
}

// ensureVerified checks that the backend is still the expected target, unless that was checked very recently. One caller
// renews the result early, because all concurrent writes would otherwise send a request of their own when it expires.
func (v *verified) ensureVerified(ctx context.Context) error {
	now := time.Now().UnixNano()
	age := time.Duration(now - v.last.Load())
	if age >= 0 && age < verifiedFor {
		if age < verifiedFor/2 || v.renewing.Swap(true) {
			return nil
		}
		defer v.renewing.Store(false)
	}

	if err := v.check(ctx, v.Backend); err != nil {
		v.last.Store(0) // after an early renewal, the other writers would still trust the previous result
		return err
	}
	v.last.Store(now)
	return nil
}

// confirmAbsence verifies the backend's identity if err is [upstream.ErrNotExist], because the object may seem to be
// missing only because a different target is now at this address. It returns the verification error if there is one,
// and otherwise err.
func (v *verified) confirmAbsence(ctx context.Context, err error) error {
	if !errors.Is(err, upstream.ErrNotExist) {
		return err
	}
	if refused := v.ensureVerified(ctx); refused != nil {
		return refused
	}
	return err
}

// change calls write, verifying the backend's identity both before and, since a write can be slow, after it.
func (v *verified) change(ctx context.Context, write func() (upstream.Info, error)) (upstream.Info, error) {
	if err := v.ensureVerified(ctx); err != nil {
		return upstream.Info{}, err
	}
	info, err := write()
	if err != nil {
		return info, err
	}
	return info, v.ensureVerified(ctx)
}

func (v *verified) Put(
	ctx context.Context, name string, body io.Reader, size int64, o upstream.PutOptions,
) (upstream.Info, error) {
	return v.change(ctx, func() (upstream.Info, error) { return v.Backend.Put(ctx, name, body, size, o) })
}

func (v *verified) Delete(ctx context.Context, name string) error {
	_, err := v.change(ctx, func() (upstream.Info, error) { return upstream.Info{}, v.Backend.Delete(ctx, name) })
	return err
}

// DeleteBulk implements [upstream.BulkDeleter].
func (v *verified) DeleteBulk(ctx context.Context, names []string) (deleted map[string]bool) {
	_, err := v.change(ctx, func() (upstream.Info, error) {
		deleted = upstream.DeleteBulk(ctx, v.Backend, names)
		return upstream.Info{}, nil
	})
	if err != nil {
		return nil
	}
	return deleted
}

func (v *verified) Get(ctx context.Context, name string, off, n int64) (io.ReadCloser, upstream.Info, error) {
	body, info, err := v.Backend.Get(ctx, name, off, n)
	return body, info, v.confirmAbsence(ctx, err)
}

func (v *verified) Head(ctx context.Context, name string) (upstream.Info, error) {
	info, err := v.Backend.Head(ctx, name)
	return info, v.confirmAbsence(ctx, err)
}

func (v *verified) CreateFolders(ctx context.Context, names []string) error {
	creator, ok := v.Backend.(folderCreator)
	if !ok {
		return nil
	}
	if err := v.ensureVerified(ctx); err != nil {
		return err
	}
	return creator.CreateFolders(ctx, names)
}

// verifiedObjects is like verified, for an [upstream.ObjectBackend]. The parts of an upload need no check, because only
// the backend that has started it accepts them.
type verifiedObjects struct {
	*verified
	backend upstream.ObjectBackend
}

func (v *verifiedObjects) Copy(ctx context.Context, dst, src string, o upstream.PutOptions) (upstream.Info, error) {
	return v.change(ctx, func() (upstream.Info, error) { return v.backend.Copy(ctx, dst, src, o) })
}

func (v *verifiedObjects) StartMultipart(ctx context.Context, name string, o upstream.PutOptions) (string, error) {
	if err := v.ensureVerified(ctx); err != nil {
		return "", err
	}
	return v.backend.StartMultipart(ctx, name, o)
}

func (v *verifiedObjects) PutPart(
	ctx context.Context, name, id string, number int, body io.Reader, size int64,
) (string, error) {
	return v.backend.PutPart(ctx, name, id, number, body, size)
}

func (v *verifiedObjects) CompleteMultipart(
	ctx context.Context, name, id string, parts []upstream.Part, o upstream.PutOptions,
) (upstream.Info, error) {
	return v.change(ctx, func() (upstream.Info, error) { return v.backend.CompleteMultipart(ctx, name, id, parts, o) })
}

func (v *verifiedObjects) AbortMultipart(ctx context.Context, name, id string) error {
	return v.backend.AbortMultipart(ctx, name, id)
}

func (v *verifiedObjects) ListMultipart(ctx context.Context, prefix string, fn func(upstream.Upload) error) error {
	return v.backend.ListMultipart(ctx, prefix, fn)
}
