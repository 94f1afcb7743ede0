package upstream

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
)

// minProgress is the number of bytes after which a broken download does not count as a failed attempt. Some networks
// cut every long answer.
const minProgress = 64 << 10

// Opener makes one attempt of [Backend.Get].
type Opener func(off, n int64) (io.ReadCloser, Info, error)

// Get calls open for a range, with the repetitions of [RetryPolicy.Do], and returns a reader of the range. If a read
// fails with [ErrUnavailable], the reader calls open again for the rest. It fails if the object was replaced meanwhile.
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

// download reads a range of an object, and resumes after a broken connection.
type download struct {
	io.ReadCloser // the current answer
	policy        *RetryPolicy
	ctx           context.Context
	open          Opener
	info          Info

	from   int64 // offset at which the current answer began
	off    int64 // of the next byte
	left   int64 // bytes of the range that were not read yet
	breaks int   // since the last answer that made progress
	err    error // returned by all further reads
}

// request opens a range, and makes it the current answer.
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

// Read resumes a broken download. If that fails, it returns the bytes that have arrived, and the next call returns the
// error.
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

// resume requests the rest of the range after a read has failed with cause. It returns an error if cause is not
// [ErrUnavailable], if the download has broken too often, or if the object has changed. A refusal or a cancellation
// does not become [io.ErrUnexpectedEOF], because callers would take the object for damaged.
func (d *download) resume(cause error) error {
	if cause == io.EOF {
		return fmt.Errorf("the object has become shorter: %w", io.ErrUnexpectedEOF)
	}

	// Only breaks without progress between them count towards the limit of retries.
	if d.off-d.from >= minProgress {
		d.breaks = 0
	}
	d.breaks++
	if d.breaks > d.policy.Retries || !errors.Is(cause, ErrUnavailable) {
		return cause
	}

	// The answer is broken anyway. If the request fails, the caller closes the placeholder.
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
