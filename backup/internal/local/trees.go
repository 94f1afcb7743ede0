// Package local caches encoded directory nodes on the local disk so that later runs need not fetch them from the
// target. The cache may be deleted at any time.
package local

import (
	"bufio"
	"cmp"
	"crypto/rand"
	"encoding/binary"
	"fmt"
	"os"
	"path/filepath"
	"sync"

	"coffer/backup/internal/chunk"
)

const (
	entryHeaderSize = 32 + 4 // a cache is a sequence of entries: id 32, length 4 (little-endian), node
	tempSuffix      = ".new" // suffix of a cache that is being written
)

func entryHeader(id chunk.ID, node []byte) []byte {
	return binary.LittleEndian.AppendUint32(id[:], uint32(len(node)))
}

// Trees is an open cache file of directory nodes, indexed by ID. The file is not memory-mapped, because a disk error
// would then crash the process.
type Trees struct {
	file    *os.File // nil if there is no cache
	end     int64    // of the entries in extents
	extents map[chunk.ID]extent
	sum     func([]byte) chunk.ID
}

// extent is where an entry is in the file.
type extent struct {
	off int64
	n   uint32 // bytes of the node
}

// OpenTrees opens the cache at path. If it is missing or damaged, the result is empty. sum computes
// the id of a node.
func OpenTrees(path string, sum func([]byte) chunk.ID) *Trees {
	p := &Trees{sum: sum, extents: make(map[chunk.ID]extent)}

	// With plain os.Open, Windows would not let Commit rename the file.
	p.file, _ = os.OpenInRoot(filepath.Split(path))
	p.readAppended(path)
	return p
}

// readAppended indexes the entries appended since the last call. It returns false if the file at path has been
// replaced.
func (t *Trees) readAppended(path string) bool {
	open, openErr := t.file.Stat()
	named, namedErr := os.Stat(path)
	if openErr != nil || namedErr != nil || !os.SameFile(open, named) {
		return false
	}

	// Only the headers are needed, so the buffer is small. ahead has the buffered bytes from the offset p.end on.
	var buffer [4 << 10]byte
	var ahead []byte
	for t.end+entryHeaderSize <= open.Size() {
		if len(ahead) < entryHeaderSize {
			n, _ := t.file.ReadAt(buffer[:], t.end)
			if n < entryHeaderSize {
				break
			}
			ahead = buffer[:n]
		}

		nodeSize := binary.LittleEndian.Uint32(ahead[32:])
		length := entryHeaderSize + int64(nodeSize)

		// The last entry is incomplete. Another process may still be writing it.
		if t.end+length > open.Size() {
			break
		}
		t.extents[chunk.ID(ahead)] = extent{off: t.end, n: nodeSize}
		t.end += length
		ahead = ahead[min(length, int64(len(ahead))):]
	}
	return true
}

// Node returns a node, or nil if the cache does not contain it.
func (t *Trees) Node(id chunk.ID) []byte {
	at, ok := t.extents[id]
	if !ok {
		return nil
	}

	data := make([]byte, at.n)
	if _, err := t.file.ReadAt(data, at.off+entryHeaderSize); err != nil {
		return nil
	}

	// A damaged node must not get into a snapshot.
	if t.sum(data) != id {
		return nil
	}
	return data
}

// Close closes the cache, which behaves as empty afterwards.
func (t *Trees) Close() {
	if t.file != nil {
		_ = t.file.Close() // read-only, so nothing can be lost
	}
	t.file = nil
	t.extents = nil
}

// TreeWriter writes the cache for the next run. After an error, there will be no cache.
type TreeWriter struct {
	mu     sync.Mutex
	path   string
	file   *os.File
	buffer *bufio.Writer
	seen   map[chunk.ID]extent
	end    int64 // number of bytes that were added
	err    error
}

// NewTreeWriter starts a new cache file at path. If path is empty, the writer discards everything.
func NewTreeWriter(path string) *TreeWriter {
	t := &TreeWriter{path: path, seen: make(map[chunk.ID]extent)}
	if path == "" {
		return t
	}

	t.file, t.err = os.OpenFile(path+tempSuffix, os.O_CREATE|os.O_TRUNC|os.O_RDWR, 0o600)
	if t.err != nil {
		return t
	}
	t.buffer = bufio.NewWriterSize(t.file, 64<<10)
	return t
}

// Add adds a node.
func (t *TreeWriter) Add(id chunk.ID, node []byte) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.buffer == nil {
		return
	}
	if _, ok := t.seen[id]; ok {
		return
	}

	t.seen[id] = extent{t.end, uint32(len(node))}
	t.end += entryHeaderSize + int64(len(node))
	t.buffer.Write(entryHeader(id, node))
	t.buffer.Write(node)
}

// Node is like [Trees.Node], but looks only at the nodes added to t. It returns nil after Commit or Abort.
func (t *TreeWriter) Node(id chunk.ID, sum func([]byte) chunk.ID) []byte {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.buffer == nil || t.buffer.Flush() != nil {
		return nil
	}
	added := Trees{file: t.file, extents: t.seen, sum: sum}
	return added.Node(id)
}

// PreserveOld keeps old snapshots browsable while the target is offline. Its argument is the previous backup's
// directory cache, which t is about to replace. Directories that t lacks are copied from there to the shared cache; see
// [AppendShared].
func (t *TreeWriter) PreserveOld(last *Trees) {
	if t.file == nil {
		return
	}
	for id := range last.extents {
		if _, current := t.seen[id]; current {
			continue
		}
		if node := last.Node(id); node != nil {
			AppendShared(filepath.Dir(t.path), id, node)
		}
	}
}

// Commit replaces the previous run's directory cache with the one that t has written. Processes that have the old
// cache open can still read it.
func (t *TreeWriter) Commit() error {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.file == nil {
		return t.err
	}

	flushErr := t.buffer.Flush()
	closeErr := t.file.Close()
	t.file = nil
	t.buffer = nil
	if err := cmp.Or(flushErr, closeErr); err != nil {
		return fmt.Errorf("writing the directory cache: %w", err)
	}

	if err := replace(t.path+tempSuffix, t.path); err != nil {
		return fmt.Errorf("writing the directory cache: %w", err)
	}
	return nil
}

// replace is like [os.Rename], but if the rename fails, it moves the destination aside and tries again. This is
// needed on Windows, which cannot replace an open file.
func replace(from, to string) error {
	err := os.Rename(from, to)
	if err == nil {
		return nil
	}

	old := to + rand.Text() + tempSuffix
	if os.Rename(to, old) != nil {
		return err
	}
	defer os.Remove(old)
	return os.Rename(from, to)
}

// Abort deletes the new cache.
func (t *TreeWriter) Abort() {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.file != nil {
		_ = t.file.Close() // the file is discarded
		_ = os.Remove(t.path + tempSuffix)
	}
}
