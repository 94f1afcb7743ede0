package scan

import (
	"bytes"
	"cmp"
	"errors"
	"io"
	"sync"

	"coffer/backup/internal/chunk"
	"coffer/backup/internal/store"
	"coffer/backup/osfs"
)

// filesPerSegment limits the number of files in a segment, so that tiny files do not wait too long for it to fill up.
const filesPerSegment = 512

// databaseChunkSize is the default chunk size for SQLite databases, in bytes, and a multiple of every page size. SQLite
// updates pages in place, so content-defined chunking would gain nothing.
const databaseChunkSize = 64 << 10

// chunker cuts data into chunks and gives them to the workers of a [store.Writer]. Small files share a segment. It is
// not safe for concurrent use.
type chunker struct {
	writer            *store.Writer
	gate              *sync.RWMutex // see run.gate
	cutter            *chunk.Cutter
	window            []byte        // see [chunker.add]
	segmentSize       int           // size of a full segment, in bytes
	databaseChunkSize int           // size of the chunks of a database, in bytes
	small             [2]*store.Job // segments of small files: compressible and not compressible
}

func newChunker(st *store.Store, w *store.Writer, gate *sync.RWMutex) *chunker {
	cutter := st.Cutter()
	largest := cutter.Params().Max
	return &chunker{
		writer:            w,
		gate:              gate,
		cutter:            cutter,
		window:            make([]byte, largest*3/4),
		segmentSize:       st.SegmentSize(),
		databaseChunkSize: min(cmp.Or(st.DatabaseChunkSize(), databaseChunkSize), largest),
	}
}

// chunkIDs collects the ids of a file's chunks in their order.
type chunkIDs interface {
	// next returns where to store the id of the next chunk, or nil if nobody needs the id. A worker stores the id, and
	// then calls ChunkDone.
	next(data []byte) *chunk.ID
	store.ChunkListener
}

// cursor is the position of a chunker in a file. The caller moves it over holes.
type cursor struct {
	offset    int64
	fixedSize bool // the file is cut at multiples of chunker.databaseChunkSize
}

// isSQLite reports whether a file starting with head is an SQLite database or write-ahead log, which are split into
// fixed-size chunks. It looks only at the content, so identical files deduplicate regardless of their source.
func isSQLite(head []byte) bool {
	return bytes.HasPrefix(head, osfs.Magic[""]) || bytes.HasPrefix(head, osfs.Magic[osfs.WAL])
}

// add splits the data from src into chunks and stores them. The cursor gives the position of src in its file, and is
// advanced. If reading fails, some chunks may already have been stored.
func (c *chunker) add(src io.Reader, file *cursor, ids chunkIDs) error {
	var size int64  // number of bytes read
	var rest []byte // the part of the window that is not cut yet
	ended := false
	window := c.window
	for {
		// Refill the window, so that at least two thirds of it are not cut yet, or it contains the rest of src.
		if !ended && len(rest) < len(window)*2/3 {
			at := copy(window, rest)
			n, err := fill(src, window[at:])
			rest = window[:at+n]
			size += int64(n)

			// An error that only wraps io.EOF is a failure.
			ended = err == io.EOF
			if err != nil && !ended {
				return err
			}
		}
		if len(rest) == 0 {
			return nil
		}

		if file.offset == 0 {
			file.fixedSize = isSQLite(rest)
		}
		n := c.nextBoundary(rest, file)

		// Few chunks are larger than half the maximum, so the window makes room for them only when one turns up.
		if largest := c.cutter.Params().Max; !ended && n == len(rest) && n < largest {
			window = make([]byte, largest*3/2+1)
			continue
		}

		// The chunks of a database and small files share segments.
		small := file.fixedSize || size <= int64(c.cutter.Params().Min)

		// Waiting for the connection must not hold the gate, or a checkpoint would have to wait for this chunk, too.
		err := c.writer.Admit(n, func() error { return c.addChunk(rest[:n], small, ids) })
		if err != nil {
			return err
		}
		rest = rest[n:]
		file.offset += int64(n)
	}
}

// nextBoundary returns the length of the first chunk of data, which begins at the cursor.
func (c *chunker) nextBoundary(data []byte, file *cursor) int {
	if !file.fixedSize {
		return c.cutter.Cut(data)
	}
	step := int64(c.databaseChunkSize)
	return min(len(data), int(step-file.offset%step))
}

// fill reads until b is full or src returns an error. Unlike [io.ReadFull], it never replaces the error: otherwise, a
// connection that breaks with [io.ErrUnexpectedEOF] would look like the end of a file.
func fill(src io.Reader, b []byte) (n int, err error) {
	// Linux refuses to read files in /proc/sys with a buffer of 4 MiB.
	const atOnce = 1 << 20

	for n < len(b) && err == nil {
		var k int
		k, err = src.Read(b[n:min(n+atOnce, len(b))])
		n += k
	}
	return n, err
}

// addChunk queues a chunk for storage. If small is true, the chunk is batched with other small ones.
func (c *chunker) addChunk(data []byte, small bool, ids chunkIDs) error {
	incompressible := chunk.Incompressible(data)

	c.gate.RLock()
	defer c.gate.RUnlock()

	if !small {
		job := store.NewJob(incompressible)
		job.Add(data, ids.next(data), ids)
		return c.writer.Submit(job)
	}

	// Incompressible data is collected in a separate segment.
	kind := 0
	if incompressible {
		kind = 1
	}
	job := c.small[kind]
	full := job != nil && (job.Size()+len(data) > c.segmentSize || job.Len() >= filesPerSegment)
	if full {
		if err := c.submit(kind); err != nil {
			return err
		}
	}

	if c.small[kind] == nil {
		c.small[kind] = store.NewJob(incompressible)
	}
	c.small[kind].Add(data, ids.next(data), ids)
	return nil
}

// flush submits the partially filled segments of small files. During a scan, the caller holds c.gate.
func (c *chunker) flush() error {
	return errors.Join(c.submit(0), c.submit(1))
}

// submit queues the current batch of small chunks for storage, if there is one. kind is 0 for the batch of compressible
// data and 1 for the incompressible one.
func (c *chunker) submit(kind int) error {
	job := c.small[kind]
	if job == nil {
		return nil
	}
	c.small[kind] = nil
	return c.writer.Submit(job)
}
