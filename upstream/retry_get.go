package upstream

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
)

// progress is the number of bytes after which a broken download does not count as a failed attempt. Some networks cut
// every long answer.
const progress = 64 << 10

// Opener makes one attempt of [Backend.Get].
type Opener func(off, n int64) (io.ReadCloser, Info, error)

// Get is like [RetryPolicy.Do] for open. If a read fails with [ErrUnavailable], the reader opens the rest of the
// range, unless the object has been replaced.
func (p *RetryPolicy) Get(ctx context.Context, off, n int64, open Opener) (io.ReadCloser, Info, error) {
	d := &download{policy: p, ctx: ctx, open: open}
	info, err := d.request(off, n)
	if err != nil {
		return nil, Info{}, err
	}
	d.info = info
	d.off, d.left = CutRange(off, n, info.Size)
	d.from = d.off
	return d, info, nil
}

type download struct {
	io.ReadCloser // the current answer
	policy        *RetryPolicy
	ctx           context.Context
	open          Opener
	info          Info

	from      int64 // offset at which the current answer began
	off, left int64
	breaks    int   // since the last answer that made progress
	err       error // returned by all further reads
}

func (d *download) request(off, n int64) (info Info, err error) {
	err = d.policy.Do(d.ctx, RetryAlways, func() error {
		body, found, err := d.open(off, n)
		if err == nil {
			d.ReadCloser, info = body, found
		}
		return err
	})
	return info, err
}

func (d *download) Read(p []byte) (int, error) {
	for d.left > 0 && d.err == nil {
		n, err := d.ReadCloser.Read(p[:min(int64(len(p)), d.left)])
		d.off, d.left = d.off+int64(n), d.left-int64(n)
		if err != nil && d.left > 0 {
			if err = d.resume(err); err != nil {
				d.err = fmt.Errorf("reading %q: stopped %d bytes before the end: %w", d.info.Name, d.left, err)
			}
		}
		if n > 0 || len(p) == 0 {
			return n, nil
		}
	}
	return 0, cmp.Or(d.err, io.EOF)
}

// resume replaces the answer that has failed with cause. A refusal or a cancellation does not become
// [io.ErrUnexpectedEOF], because callers would take the object for damaged.
func (d *download) resume(cause error) error {
	if cause == io.EOF {
		return fmt.Errorf("the object has become shorter: %w", io.ErrUnexpectedEOF)
	}
	if d.off-d.from >= progress {
		d.breaks = 0
	}
	if d.breaks++; d.breaks > d.policy.Retries || !errors.Is(cause, ErrUnavailable) {
		return cause
	}
	_ = d.Close() // it is broken anyway
	d.ReadCloser, d.from = io.NopCloser(nil), d.off
	info, err := d.request(d.off, d.left)
	if err == nil && (info.ETag != d.info.ETag || info.Size != d.info.Size) {
		err = fmt.Errorf("the object was replaced: %w", ErrUnavailable)
	}
	return err
}
