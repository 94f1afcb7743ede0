package open

import (
	"context"
	"errors"
	"fmt"
	"io"

	"coffer/upstream"
)

// ErrReadOnly means that a caller tried to change a backend that was opened only for reading.
var ErrReadOnly = errors.New("the target is open read-only")

// reader contains the methods of [Backend] that change nothing.
type reader interface {
	Open(ctx context.Context) error
	Get(ctx context.Context, name string, off, n int64) (io.ReadCloser, upstream.Info, error)
	Head(ctx context.Context, name string) (upstream.Info, error)
	List(ctx context.Context, prefix, after string, fn func(upstream.Info) error) error
	EventuallyConsistent() bool
	Free(ctx context.Context) (int64, error)
	Close() error
}

// readOnly refuses all changes. It does not embed [Backend], so a new method that writes cannot pass through it.
type readOnly struct{ reader }

func (readOnly) Create(context.Context) error { return fmt.Errorf("creating: %w", ErrReadOnly) }

func (readOnly) Put(
	_ context.Context, name string, _ io.Reader, _ int64, _ upstream.PutOptions,
) (upstream.Info, error) {
	return upstream.Info{}, fmt.Errorf("putting %q: %w", name, ErrReadOnly)
}

func (readOnly) Delete(_ context.Context, name string) error {
	return fmt.Errorf("deleting %q: %w", name, ErrReadOnly)
}

func (readOnly) Locker() upstream.Locker { return nil }

func (readOnly) Parity() upstream.Parity { return nil }
