package cache

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"os"
	"sync"

	"coffer/seal"
)

var readBuffers = sync.Pool{New: func() any { return bufio.NewReaderSize(nil, bufferSize) }}

// Mode says how a read affects the cache.
type Mode int

const (
	// Keep adds what the read fetches, and marks the blocks that it finds as recently used.
	Keep Mode = iota

	// Peek changes nothing. It suits a reader that passes over everything once, such as a backup.
	Peek
)

// Source returns a source for a sealed object that reads a range from the cache if all of it is there, and otherwise from
// origin. A read that has started is not disturbed if its blocks are dropped, because the origin may no longer have them.
//
// If the file of a block is missing or unreadable, reading fails with [seal.ErrCorrupt].
func (c *Cache) Source(id seal.ObjectID, mode Mode, origin seal.Source) seal.Source {
	return func(ctx context.Context, off, n int64) (io.ReadCloser, error) {
		if blocks := c.pin(id, off, off+n, mode); blocks != nil {
			return &reader{cache: c, blocks: blocks, off: off, end: off + n}, nil
		}

		body, err := origin(ctx, off, n)
		if err != nil || mode == Peek {
			return body, err
		}
		w := c.NewWriter(id, off, n)
		return &fillingReader{Reader: io.TeeReader(body, w), body: body, writer: w}, nil
	}
}

// pin returns the blocks that cover a range, or nil if there is a gap. Their files remain until [Cache.unpin].
func (c *Cache) pin(id seal.ObjectID, off, end int64, mode Mode) (blocks []*block) {
	c.mu.Lock()
	defer c.mu.Unlock()

	for off < end {
		b := c.objects[id].find(off)
		if b == nil {
			return nil
		}
		blocks = append(blocks, b)
		off = b.end()
	}
	for _, b := range blocks {
		b.readers++
		if mode == Keep {
			c.recent.MoveToFront(b.use)
		}
	}
	return blocks
}

// unpin deletes those of the blocks that only this reader has kept.
func (c *Cache) unpin(blocks []*block) {
	c.update(func() (discarded []*block) {
		for _, b := range blocks {
			b.readers--
			if b.use == nil {
				discarded = append(discarded, b)
			}
		}
		return discarded
	})
}

// reader reads a range from pinned blocks.
type reader struct {
	cache    *Cache
	blocks   []*block // those that have not been read to their end
	off, end int64    // what remains to be read

	file   *os.File // of blocks[0]; nil until it is needed
	buffer *bufio.Reader
}

func (r *reader) Read(p []byte) (int, error) {
	if r.off == r.end {
		return 0, io.EOF
	}
	n, err := r.readBlock(p)
	if err != nil {
		// The cause is not wrapped, so that nobody takes it for the end of the data or for an error of the target.
		return n, fmt.Errorf("reading the cache: %v: %w", err, seal.ErrCorrupt)
	}
	return n, nil
}

// readBlock reads from the first block, and releases it at its end.
func (r *reader) readBlock(p []byte) (n int, err error) {
	b := r.blocks[0]
	end := min(r.end, b.end())
	if r.file == nil {
		r.file, err = os.OpenFile(r.cache.path(b), os.O_RDONLY|noPolling, 0)
		if err != nil {
			return 0, err
		}
		r.buffer = readBuffers.Get().(*bufio.Reader)
		r.buffer.Reset(io.NewSectionReader(r.file, r.off-b.off, end-r.off))
	}

	n, err = r.buffer.Read(p)
	r.off += int64(n)
	if r.off < end {
		return n, err
	}
	r.release(1)
	return n, nil
}

// release closes the current file, and unpins the next n blocks.
func (r *reader) release(n int) {
	if r.file != nil {
		_ = r.file.Close() // read-only, so nothing can be lost
		readBuffers.Put(r.buffer)
		r.file = nil
		r.buffer = nil
	}
	r.cache.unpin(r.blocks[:n])
	r.blocks = r.blocks[n:]
}

func (r *reader) Close() error {
	r.release(len(r.blocks))
	r.off = r.end
	return nil
}

// fillingReader adds what it reads from body to the cache.
type fillingReader struct {
	io.Reader
	body   io.Closer
	writer *Writer
}

func (r *fillingReader) Close() error {
	r.writer.Close()
	return r.body.Close()
}
