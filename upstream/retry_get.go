package upstream

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
)

// minProgress is how many bytes an interrupted download must have transferred to reset the retry count. Some networks
// cut off every long response.
const minProgress = 64 << 10

// Opener makes one attempt of [Backend.Get].
type Opener func(off, n int64) (io.ReadCloser, Info, error)

// Get returns a reader for a byte range of an object, retrying like [RetryPolicy.Do]. If a read fails with
// [ErrUnavailable], the reader resumes by asking the Opener for the rest of the range. The reader fails if the object
// has been replaced in the meantime.
func (p *RetryPolicy) Get(ctx context.Context, off, n int64, open Opener) (io.ReadCloser, Info, error) {
	d := &download{policy: p, ctx: ctx, open: open}
	info, err := d.request(off, n)
	if err != nil {
		return nil, Info{}, err
	}

	d.info = info
	d.off, d.left = ClipRange(off, n, info.Size)
	d.from = d.off
	return d, info, nil
}

// download reads a range of an object, and resumes after a broken connection.
type download struct {
	io.ReadCloser // the current response
	policy        *RetryPolicy
	ctx           context.Context
	open          Opener
	info          Info

	from   int64 // offset at which the current response began
	off    int64 // of the next byte
	left   int64 // bytes of the range that were not read yet
	breaks int   // interruptions since the download last made progress
	err    error // returned by all further reads
}

// request opens a range and makes it the current response body.
func (d *download) request(off, n int64) (info Info, err error) {
	err = d.policy.Do(d.ctx, RetryAlways, func() error {
		body, found, err := d.open(off, n)
		if err != nil {
			return err
		}
		d.ReadCloser = body
		info = found
		return nil
	})
	return info, err
}

// Read transparently resumes an interrupted download. If that fails, it returns the bytes received so far and reports
// the error on the next call.
func (d *download) Read(p []byte) (int, error) {
	for d.left > 0 && d.err == nil {
		n, err := d.ReadCloser.Read(p[:min(int64(len(p)), d.left)])
		d.off += int64(n)
		d.left -= int64(n)

		if err != nil && d.left > 0 {
			if err := d.resume(err); err != nil {
				d.err = fmt.Errorf("reading %q: stopped %d bytes before the end: %w", d.info.Name, d.left, err)
			}
		}
		if n > 0 || len(p) == 0 {
			return n, nil
		}
	}
	return 0, cmp.Or(d.err, io.EOF)
}

// resume continues a failed download by requesting the remaining bytes. It gives up if the failure is not
// [ErrUnavailable], the retries are exhausted, or the object has changed.
//
// Callers take [io.ErrUnexpectedEOF] as proof of damage, so resume must return it only if the object ended early.
func (d *download) resume(cause error) error {
	if cause == io.EOF {
		return fmt.Errorf("the object has become shorter: %w", io.ErrUnexpectedEOF)
	}

	// Only consecutive failures without progress count towards the retry limit.
	if d.off-d.from >= minProgress {
		d.breaks = 0
	}
	d.breaks++
	if d.breaks > d.policy.Retries || !errors.Is(cause, ErrUnavailable) {
		return cause
	}

	// Discard the broken body, and leave a placeholder for the caller to close in case the new request fails.
	_ = d.Close()
	d.ReadCloser = io.NopCloser(nil)
	d.from = d.off

	info, err := d.request(d.off, d.left)
	if err != nil {
		return err
	}
	if info.ETag != d.info.ETag || info.Size != d.info.Size {
		return fmt.Errorf("the object was replaced: %w", ErrUnavailable)
	}
	return nil
}
