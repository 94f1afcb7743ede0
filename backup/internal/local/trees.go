// Package local caches encoded directory nodes on the local disk so that later runs need not fetch them from the
// target. The cache may be deleted at any time.
//
// All processes append to one file without a lock. Its content is not trusted: a node is returned only if it matches its
// ID, so a race or a crash can lose nodes but never falsify one. The file is not memory-mapped, because a disk error would
// then crash the process.
package local

import (
	"bufio"
	"crypto/rand"
	"encoding/binary"
	"errors"
	"io/fs"
	"iter"
	"os"
	"path/filepath"
	"sync"

	"coffer/backup/internal/chunk"
	"coffer/backup/tree"
)

const (
	fileName        = "read"
	entryHeaderSize = 32 + 4 // the file is a sequence of entries: id 32, length 4 (little-endian), node
	tempSuffix      = ".new" // suffix of a file that is being written or deleted
)

func encodeEntry(id chunk.ID, node []byte) []byte {
	return append(binary.LittleEndian.AppendUint32(id[:], uint32(len(node))), node...)
}

// Trees is the cache of a repository's directory nodes. It has no size limit, because a walk through all snapshots would
// evict what the next walk needs, and shrinks only through [Trees.Trim]. It is safe for concurrent use.
type Trees struct {
	Dir string                // empty: nothing is cached
	Sum func([]byte) chunk.ID // computes the id of a node

	mu      sync.RWMutex
	file    *os.File    // nil if it is not open
	opened  os.FileInfo // identifies file
	end     int64       // of the entries in extents
	extents map[key]extent
}

// key is a prefix of a node's ID, which saves memory. A collision only causes a cache miss.
type key [8]byte

// extent is where a node is in the file.
type extent struct{ off, size int64 }

func (t *Trees) path() string { return filepath.Join(t.Dir, fileName) }

// Node returns a node that any process has added, or nil.
func (t *Trees) Node(id chunk.ID) []byte {
	if !t.Has(id) {
		return nil
	}

	t.mu.RLock()
	node := t.read(t.file, id, t.extents[key(id[:])])
	t.mu.RUnlock()

	// Forget a damaged node, so that it can be added again.
	if node == nil {
		t.mu.Lock()
		defer t.mu.Unlock()
		delete(t.extents, key(id[:]))
	}
	return node
}

// read returns a node from file, or nil if it is damaged.
func (t *Trees) read(file *os.File, id chunk.ID, at extent) []byte {
	node := make([]byte, at.size)
	if _, err := file.ReadAt(node, at.off); err != nil || t.Sum(node) != id {
		return nil
	}
	return node
}

// Has reports whether a node is cached. It does not read the node, so a damaged one may count as present.
func (t *Trees) Has(id chunk.ID) bool {
	if t.Dir == "" {
		return false
	}

	t.mu.RLock()
	indexed := t.indexed(id)
	t.mu.RUnlock()
	if indexed {
		return true
	}

	t.mu.Lock()
	defer t.mu.Unlock()
	t.catchUp()
	return t.indexed(id)
}

func (t *Trees) indexed(id chunk.ID) bool {
	_, ok := t.extents[key(id[:])]
	return ok
}

// Add caches a node unless it is there already. If the file cannot be written, as on a full disk, it keeps its other nodes.
func (t *Trees) Add(id chunk.ID, node []byte) {
	if t.Dir == "" || t.Has(id) {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.add(id, node)
}

// add implements Add. The caller holds t.mu.
func (t *Trees) add(id chunk.ID, node []byte) {
	if t.indexed(id) {
		return
	}
	if t.file == nil {
		_ = os.Remove(t.path()) // it cannot be opened, so the next call starts a new one
		return
	}

	// A partial entry, which a crash or a full disk leaves, hides all later ones. Cutting it off needs no space.
	if t.append(id, node) == nil && t.indexed(id) {
		return
	}
	if os.Truncate(t.path(), t.end) == nil {
		_ = t.append(id, node) // the next call tries again
	}
}

// append writes an entry in a single call, so that it cannot interleave with those of other processes.
func (t *Trees) append(id chunk.ID, node []byte) error {
	_, err := t.file.Write(encodeEntry(id, node))
	t.catchUp()
	return err
}

// catchUp indexes the entries that were appended since the last call. It starts over if the file has been replaced or
// truncated. The caller holds t.mu.
func (t *Trees) catchUp() {
	info, err := os.Stat(t.path())
	if err != nil || !os.SameFile(info, t.opened) || info.Size() < t.end {
		t.close()
		if err := t.open(); err != nil {
			return
		}
		info = t.opened
	}

	for id, at := range entries(t.file, t.end, info.Size()) {
		t.extents[key(id[:])] = at
		t.end = at.off + at.size
	}
}

func (t *Trees) open() error {
	// Windows can rename or delete an open file only if it was opened in this way.
	root, err := os.OpenRoot(t.Dir)
	if err != nil {
		return err
	}
	defer root.Close()

	t.file, err = root.OpenFile(fileName, os.O_CREATE|os.O_RDWR|os.O_APPEND, 0o600)
	if err != nil {
		return err
	}
	t.extents = make(map[key]extent)
	t.opened, err = t.file.Stat()
	return err
}

func (t *Trees) close() {
	_ = t.file.Close() // it is only a cache
	t.file = nil
	t.opened = nil
	t.end = 0
	t.extents = nil
}

// entries yields the entries between two offsets of file. It stops at an incomplete one, which another process may still be
// writing.
func entries(file *os.File, from, to int64) iter.Seq2[chunk.ID, extent] {
	return func(yield func(chunk.ID, extent) bool) {
		// Only the headers are needed, so the buffer is small. ahead has the buffered bytes that start at from.
		var buffer [4 << 10]byte
		var ahead []byte
		for from+entryHeaderSize <= to {
			if len(ahead) < entryHeaderSize {
				n, _ := file.ReadAt(buffer[:min(int64(len(buffer)), to-from)], from)
				if n < entryHeaderSize {
					return
				}
				ahead = buffer[:n]
			}

			at := extent{off: from + entryHeaderSize, size: int64(binary.LittleEndian.Uint32(ahead[32:]))}
			from = at.off + at.size
			if at.size > tree.MaxNode || from > to || !yield(chunk.ID(ahead), at) {
				return
			}
			ahead = ahead[min(entryHeaderSize+at.size, int64(len(ahead))):]
		}
	}
}

// Trim removes the nodes that are not needed. To spare the disk, it waits until they take up a third of the file, unless
// erase is set.
func (t *Trees) Trim(needed func(chunk.ID) bool, erase bool) error {
	if t.Dir == "" {
		return nil
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.catchUp()

	var waste int64
	for id, at := range entries(t.file, 0, t.end) {
		if !t.isCurrent(id, at) || !needed(id) {
			waste += entryHeaderSize + at.size
		}
	}
	if waste == 0 || (!erase && waste <= t.end/3) {
		return nil
	}
	return t.rewrite(needed)
}

// isCurrent reports whether an entry is the one that lookups use, as opposed to a duplicate.
func (t *Trees) isCurrent(id chunk.ID, at extent) bool { return t.extents[key(id[:])] == at }

// rewrite replaces the file with one that has only the intact nodes that are needed. Other processes can still read the old
// file. The caller holds t.mu.
func (t *Trees) rewrite(needed func(chunk.ID) bool) error {
	temp, err := os.OpenFile(t.path()+tempSuffix, os.O_CREATE|os.O_TRUNC|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	defer os.Remove(temp.Name())

	w := bufio.NewWriterSize(temp, 64<<10)
	for id, at := range entries(t.file, 0, t.end) {
		if !t.isCurrent(id, at) || !needed(id) {
			continue
		}
		if node := t.read(t.file, id, at); node != nil {
			w.Write(encodeEntry(id, node))
		}
	}
	if err := errors.Join(w.Flush(), temp.Close()); err != nil {
		return err
	}

	t.close()
	err = replace(temp.Name(), t.path())
	t.catchUp()
	return err
}

// replace is like [os.Rename], but if the rename fails, it moves the destination aside and tries again. This is
// needed on Windows, which cannot replace an open file.
func replace(from, to string) error {
	err := os.Rename(from, to)
	if err == nil || errors.Is(err, fs.ErrNotExist) { // another process has just done the same
		return nil
	}

	old := to + rand.Text() + tempSuffix
	if os.Rename(to, old) != nil {
		return err
	}
	defer os.Remove(old)
	return os.Rename(from, to)
}
