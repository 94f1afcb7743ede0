package upstream

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"sync"
)

// ClipRange converts the range of a Get to an offset and a length within an object of size bytes. A negative off counts
// from the end, and a negative n means the rest of the object.
func ClipRange(off, n, size int64) (int64, int64) {
	if off < 0 {
		off = max(size+off, 0)
	}
	off = min(off, size)
	if n < 0 || n > size-off {
		n = size - off
	}
	return off, n
}

// Rewinder returns a function that moves body back to its current position. It returns nil if body cannot seek.
func Rewinder(body io.Reader) func() error {
	seeker, ok := body.(io.Seeker)
	if !ok {
		return nil
	}

	// Some bodies have the method but cannot seek, such as an os.File that is a pipe.
	start, err := seeker.Seek(0, io.SeekCurrent)
	if err != nil {
		return nil
	}

	return func() error {
		_, err := seeker.Seek(start, io.SeekStart)
		return err
	}
}

// PutWithReserve calls put, which stores body. While that fails with [ErrFull], it calls release, which reports whether it has
// freed some of the backend's reserved space, and tries again, at most the given number of times. A body that cannot seek gets
// only one attempt.
func PutWithReserve(body io.Reader, retries int, put func() (Info, error), release func() bool) (Info, error) {
	rewind := Rewinder(body)
	for ; ; retries-- {
		info, err := put()
		mayRetry := errors.Is(err, ErrFull) && retries > 0 && rewind != nil
		if !mayRetry || !release() || rewind() != nil {
			return info, err
		}
	}
}

type copyBuffer [256 << 10]byte

var copyBuffers = sync.Pool{New: func() any { return new(copyBuffer) }}

// CopyBody writes size bytes of body to w, or the whole body if size is -1.
func CopyBody(ctx context.Context, w io.Writer, body io.Reader, size int64) (total int64, err error) {
	// A body in memory is written with one call, and without a copy.
	if b, ok := body.(*bytes.Reader); ok && size == int64(b.Len()) {
		return b.WriteTo(w)
	}
	if size >= 0 {
		body = ExactBody(body, size)
	}

	buffer := copyBuffers.Get().(*copyBuffer)
	defer copyBuffers.Put(buffer)
	for {
		n, end, err := Fill(body, buffer[:])
		if err != nil {
			return total, fmt.Errorf("reading the body: %w", err)
		}
		if _, err := w.Write(buffer[:n]); err != nil {
			return total, err
		}
		if err := ctx.Err(); err != nil {
			return total, err
		}

		total += int64(n)
		if end {
			return total, nil
		}
	}
}

// Fill reads from r until buffer is full or r ends. The boolean result reports whether r returned io.EOF. Unlike
// io.ReadFull, Fill accepts short input without an error, so callers can tell a normal end from a truncated HTTP body.
func Fill(r io.Reader, buffer []byte) (n int, end bool, err error) {
	for n < len(buffer) && err == nil {
		var m int
		m, err = r.Read(buffer[n:])
		n += m
	}
	if err == io.EOF {
		return n, true, nil
	}
	return n, false, err
}

// ExactBody wraps r, which must yield exactly size bytes. If it is shorter or longer, the reader fails before
// returning the last byte, so that the receiver never sees a complete body.
func ExactBody(r io.Reader, size int64) io.Reader { return &exactReader{body: r, left: size} }

type exactReader struct {
	body io.Reader
	left int64
	err  error // returned by all further reads
}

// Read reads from the body, and fails if the body is not of the expected size. It returns the final bytes only after
// confirming that no more data follows.
func (e *exactReader) Read(p []byte) (n int, err error) {
	if e.err != nil {
		return 0, e.err
	}

	if e.left > 0 {
		n, err = e.body.Read(p[:min(int64(len(p)), e.left)])
		e.left -= int64(n)
	}
	switch {
	case e.left > 0 && err == io.EOF:
		err = fmt.Errorf("body is shorter than its size: %w", io.ErrUnexpectedEOF)
	case e.left == 0 && err == nil:
		err = e.expectEnd()
	}

	e.err = err
	if err != nil && err != io.EOF {
		return 0, err
	}
	return n, err
}

// expectEnd returns io.EOF if the body has no more bytes, and another error otherwise.
func (e *exactReader) expectEnd() error {
	if _, err := io.ReadFull(e.body, make([]byte, 1)); err != nil {
		return err
	}
	return errors.New("body is longer than its size")
}
