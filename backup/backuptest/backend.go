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

func (b *CrashingBackend) call(do func() error) error {
	n := b.Left.Add(-1)
	if n < -1 || (n == -1 && !b.Late) {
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

func (b *CrashingBackend) Put(
	ctx context.Context, name string, body io.Reader, size int64, o upstream.PutOptions,
) (i upstream.Info, err error) {
	err = b.call(func() error {
		i, err = b.Backend.Put(ctx, name, body, size, o)
		return err
	})
	return i, err
}

func (b *CrashingBackend) Get(
	ctx context.Context, name string, off, n int64,
) (rc io.ReadCloser, i upstream.Info, err error) {
	err = b.call(func() error {
		rc, i, err = b.Backend.Get(ctx, name, off, n)
		return err
	})
	if err != nil && rc != nil {
		rc.Close()
	}
	return rc, i, err
}

func (b *CrashingBackend) Head(ctx context.Context, name string) (i upstream.Info, err error) {
	err = b.call(func() error {
		i, err = b.Backend.Head(ctx, name)
		return err
	})
	return i, err
}

func (b *CrashingBackend) List(ctx context.Context, prefix, after string, fn func(upstream.Info) error) error {
	return b.call(func() error { return b.Backend.List(ctx, prefix, after, fn) })
}

func (b *CrashingBackend) Delete(ctx context.Context, name string) error {
	return b.call(func() error { return b.Backend.Delete(ctx, name) })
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

func (p *OnPut) Put(ctx context.Context, name string, body io.Reader, size int64, o upstream.PutOptions) (upstream.Info, error) {
	if strings.HasPrefix(name, p.Prefix) && p.done.CompareAndSwap(false, true) {
		p.Do()
	}
	return p.Backend.Put(ctx, name, body, size, o)
}

// Meter is a Backend that counts reading requests.
type Meter struct {
	upstream.Backend
	Lists     atomic.Int64
	PackGets  atomic.Int64
	PackBytes atomic.Int64 // that the gets of packs have asked for
}

func (m *Meter) List(ctx context.Context, prefix, after string, fn func(upstream.Info) error) error {
	m.Lists.Add(1)
	return m.Backend.List(ctx, prefix, after, fn)
}

func (m *Meter) Get(ctx context.Context, name string, off, n int64) (io.ReadCloser, upstream.Info, error) {
	body, info, err := m.Backend.Get(ctx, name, off, n)
	if strings.HasPrefix(name, PackDir) {
		if n < 0 {
			n = info.Size
		}
		m.PackGets.Add(1)
		m.PackBytes.Add(min(n, info.Size-max(off, 0)))
	}
	return body, info, err
}

// Meter reopens the repository, and returns a Meter of its requests from now on.
func (f *Fixture) Meter() *Meter {
	m := &Meter{Backend: f.Backend}
	f.Config.Backend = m
	f.Reopen()
	return m
}
