package backuptest

import (
	"context"
	"fmt"
	"io"
	"strings"
	"sync/atomic"

	"coffer/upstream"
)

// CrashingBackend is a Backend that fails after a number of calls, as if the process was killed or the network failed.
// If Late is set, the first failing call still takes effect.
type CrashingBackend struct {
	upstream.Backend
	Left atomic.Int64 // calls that are still answered
	Late bool
}

var errDead = fmt.Errorf("dead: %w", upstream.ErrUnavailable)

func (d *CrashingBackend) call(do func() error) error {
	n := d.Left.Add(-1)
	if n < -1 || (n == -1 && !d.Late) {
		return errDead
	}
	if err := do(); err != nil {
		return err
	}
	if n == -1 {
		return errDead
	}
	return nil
}

func (d *CrashingBackend) Put(
	ctx context.Context, name string, body io.Reader, size int64, o upstream.PutOptions,
) (i upstream.Info, err error) {
	err = d.call(func() error {
		i, err = d.Backend.Put(ctx, name, body, size, o)
		return err
	})
	return i, err
}

func (d *CrashingBackend) Get(
	ctx context.Context, name string, off, n int64,
) (rc io.ReadCloser, i upstream.Info, err error) {
	err = d.call(func() error {
		rc, i, err = d.Backend.Get(ctx, name, off, n)
		return err
	})
	if err != nil && rc != nil {
		rc.Close()
	}
	return rc, i, err
}

func (d *CrashingBackend) Head(ctx context.Context, name string) (i upstream.Info, err error) {
	err = d.call(func() error {
		i, err = d.Backend.Head(ctx, name)
		return err
	})
	return i, err
}

func (d *CrashingBackend) List(ctx context.Context, prefix, after string, fn func(upstream.Info) error) error {
	return d.call(func() error { return d.Backend.List(ctx, prefix, after, fn) })
}

func (d *CrashingBackend) Delete(ctx context.Context, name string) error {
	return d.call(func() error { return d.Backend.Delete(ctx, name) })
}

// LateBackend may list objects late.
type LateBackend struct{ upstream.Backend }

func (LateBackend) EventuallyConsistent() bool { return true }

// OnPut is a Backend that calls Do once, before it writes the first object whose name starts with Prefix.
type OnPut struct {
	upstream.Backend
	Prefix string
	Do     func()

	done atomic.Bool
}

func (b *OnPut) Put(ctx context.Context, name string, body io.Reader, size int64, o upstream.PutOptions) (upstream.Info, error) {
	if strings.HasPrefix(name, b.Prefix) && b.done.CompareAndSwap(false, true) {
		b.Do()
	}
	return b.Backend.Put(ctx, name, body, size, o)
}
