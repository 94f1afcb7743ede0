package cache

import (
	"bufio"
	"cmp"
	"errors"
	"io/fs"
	"os"
	"sync"
	"syscall"

	"coffer/seal"
)

// noPolling has no effect on a regular file, but saves the four system calls with which package os would try to make it pollable.
const noPolling = syscall.O_NONBLOCK

// bufferSize is large enough to read or write a small object with one system call. Whole chunks bypass the buffer.
const bufferSize = 16 << 10

var writeBuffers = sync.Pool{New: func() any { return bufio.NewWriterSize(nil, bufferSize) }}

// Writer adds a range of an object to the cache. Each block becomes readable with its last byte.
type Writer struct {
	cache    *Cache
	object   seal.ObjectID
	off, end int64 // what remains to be written; equal once the Writer has given up

	block  *block // nil between blocks
	file   *os.File
	buffer *bufio.Writer
}

// NewWriter returns a Writer for the n bytes at offset off of a sealed object, which the caller must close. It keeps nothing if
// n is negative or too large for the cache.
func (c *Cache) NewWriter(id seal.ObjectID, off, n int64) *Writer {
	if !c.Accepts(n) {
		n = 0
	}
	return &Writer{cache: c, object: id, off: off, end: off + n}
}

// Accepts reports whether the cache keeps a transfer of n bytes.
func (c *Cache) Accepts(n int64) bool {
	if c.maxSize == 0 {
		return false
	}
	c.measuring.Do(c.Trim)
	_, limit := c.Size()
	return n > 0 && n <= limit/transferShare
}

// Write never fails, because a transfer must not depend on the cache.
func (w *Writer) Write(p []byte) (int, error) {
	for rest := p; len(rest) > 0 && w.off < w.end; {
		n, err := w.writeBlock(rest)
		if err != nil {
			w.Close()
		}
		if !errors.Is(err, errNoRoom) {
			w.cache.warn(err)
		}
		rest = rest[n:]
	}
	return len(p), nil
}

// errNoRoom means that blocks that are in use fill the cache.
var errNoRoom = errors.New("the cache is full")

// writeBlock writes as much of p as belongs to the current block.
func (w *Writer) writeBlock(p []byte) (int, error) {
	if w.block == nil {
		if err := w.startBlock(); err != nil {
			return 0, err
		}
	}

	n, err := w.buffer.Write(p[:min(int64(len(p)), w.block.end()-w.off)])
	w.off += int64(n)
	if err != nil || w.off < w.block.end() {
		return n, err
	}
	if err := cmp.Or(w.buffer.Flush(), w.closeFile()); err != nil {
		return n, err
	}

	w.cache.update(func() []*block { return w.cache.insert(w.block) })
	w.block = nil
	return n, nil
}

// startBlock makes room for the next block, and creates its file.
func (w *Writer) startBlock() (err error) {
	c := w.cache
	b := &block{object: w.object, off: w.off, size: min(w.end-w.off, maxBlock)}
	c.update(func() []*block {
		evicted, ok := c.evict(b.object, b.cost())
		if ok {
			c.serial++
			b.serial = c.serial
			c.account(b, 1)
			w.block = b
		}
		return evicted
	})
	if w.block == nil {
		return errNoRoom
	}

	w.file, err = c.create(b)
	if err != nil {
		return err
	}
	w.buffer = writeBuffers.Get().(*bufio.Writer)
	w.buffer.Reset(w.file)
	return nil
}

// create creates the file of b, and also the directory, which the user may delete at any time.
func (c *Cache) create(b *block) (*os.File, error) {
	const flags = os.O_WRONLY | os.O_CREATE | os.O_EXCL | noPolling
	f, err := os.OpenFile(c.path(b), flags, 0o600)
	if !errors.Is(err, fs.ErrNotExist) {
		return f, err
	}
	if err := os.Mkdir(c.dir, 0o700); err != nil && !errors.Is(err, fs.ErrExist) {
		return nil, err
	}
	return os.OpenFile(c.path(b), flags, 0o600)
}

func (w *Writer) closeFile() error {
	f := w.file
	if f == nil {
		return nil
	}
	writeBuffers.Put(w.buffer)
	w.file = nil
	w.buffer = nil
	return f.Close()
}

// Close discards an unfinished block, and makes w ignore further writes.
func (w *Writer) Close() {
	w.end = w.off
	if w.block == nil {
		return
	}
	_ = w.closeFile() // the file is deleted
	w.cache.update(func() []*block { return []*block{w.block} })
	w.block = nil
}

// Move turns the blocks of the object from into blocks of the object to, in which they start off bytes later. It lets the parts
// of an upload be written before their place in the object is known.
func (c *Cache) Move(from, to seal.ObjectID, off int64) {
	var blocks []*block
	c.update(func() []*block {
		blocks = c.removeObject(from)
		return nil
	})

	for _, b := range blocks {
		moved := &block{object: to, off: off + b.off, size: b.size, serial: b.serial}
		err := os.Rename(c.path(b), c.path(moved))
		c.update(func() []*block {
			if err != nil {
				return []*block{b}
			}
			return c.insert(moved)
		})
	}
}
