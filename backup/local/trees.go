// Package local caches directories, so that the next run need not fetch them again. The cache may be deleted at any
// time.
package local

import (
	"bufio"
	"encoding/binary"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"

	"coffer/backup/chunk"
)

// The cache contains the directories of the last snapshot. After the magic follow records: id 32, length 4
// (little-endian), node.
const (
	treeMagic  = "cofftr1\n"
	treeHead   = len(treeMagic)
	treeRecord = 32 + 4

	unfinished = ".new" // suffix of a cache that is being written
)

// Trees are the directories of the last snapshot, by the ids of their nodes. The file is not mapped
// into memory, because a damaged disk would then crash the process.
type Trees struct {
	f    *os.File // nil if there is no cache
	size int64
	at   map[chunk.ID]place
	sum  func([]byte) chunk.ID
}

// place is where a record is in the file.
type place struct {
	off int64
	n   uint32 // bytes of the node
}

// Finished lists the complete caches in a folder.
func Finished(dir string) ([]string, error) {
	all, err := filepath.Glob(filepath.Join(dir, "*"))
	return slices.DeleteFunc(all, func(path string) bool { return strings.HasSuffix(path, unfinished) }), err
}

// OpenTrees opens the cache at path. If it is missing or damaged, the result is empty. sum computes
// the id of a node.
func OpenTrees(path string, sum func([]byte) chunk.ID) *Trees {
	p := &Trees{sum: sum, at: make(map[chunk.ID]place)}
	f, err := os.Open(path)
	if err != nil {
		return p
	}
	info, err := f.Stat()
	if err != nil {
		f.Close()
		return p
	}
	p.f, p.size = f, info.Size()
	in := io.NewSectionReader(f, 0, p.size)
	r := bufio.NewReaderSize(in, 4<<10) // a small buffer, because most of the file is skipped
	var head [treeHead]byte
	if _, err := io.ReadFull(r, head[:]); err != nil || string(head[:]) != treeMagic {
		return p
	}
	for at := int64(treeHead); ; {
		var rec [treeRecord]byte
		if _, err := io.ReadFull(r, rec[:]); err != nil {
			return p
		}
		n := int64(binary.LittleEndian.Uint32(rec[32:]))
		if n > p.size-at-treeRecord {
			return p
		}
		p.at[chunk.ID(rec[:32])] = place{at, uint32(n)}
		at += treeRecord + n
		if n <= int64(r.Buffered()) {
			_, err = r.Discard(int(n))
		} else {
			_, err = in.Seek(at, io.SeekStart)
			r.Reset(in)
		}
		if err != nil {
			return p
		}
	}
}

// Node returns a node, or nil if the cache does not contain it. It uses the memory of buf if there is enough.
func (p *Trees) Node(id chunk.ID, buf []byte) []byte {
	at, ok := p.at[id]
	if !ok {
		return nil
	}
	data := slices.Grow(buf[:0], int(at.n))[:at.n]
	if _, err := p.f.ReadAt(data, at.off+treeRecord); err != nil || p.sum(data) != id { // a damaged node must not get into a snapshot
		return nil
	}
	return data
}

// Close closes the cache. Then it is empty.
func (p *Trees) Close() {
	if p.f != nil {
		p.f.Close()
	}
	p.f, p.at = nil, nil
}

// TreeWriter writes the cache for the next run. After an error, there will be no cache.
type TreeWriter struct {
	mu   sync.Mutex
	path string
	f    *os.File
	w    *bufio.Writer
	seen map[chunk.ID]struct{}
	err  error
}

// NewTreeWriter begins a cache at path. With an empty path, it keeps nothing.
func NewTreeWriter(path string) *TreeWriter {
	t := &TreeWriter{path: path, seen: make(map[chunk.ID]struct{})}
	if path == "" {
		return t
	}
	if t.f, t.err = os.OpenFile(path+unfinished, os.O_CREATE|os.O_TRUNC|os.O_WRONLY, 0o600); t.err != nil {
		return t
	}
	t.w = bufio.NewWriterSize(t.f, 64<<10)
	t.w.WriteString(treeMagic)
	return t
}

// Add adds a node.
func (t *TreeWriter) Add(id chunk.ID, node []byte) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.w == nil {
		return
	}
	if _, ok := t.seen[id]; ok {
		return
	}
	t.seen[id] = struct{}{}
	var head [treeRecord]byte
	copy(head[:], id[:])
	binary.LittleEndian.PutUint32(head[32:], uint32(len(node)))
	t.w.Write(head[:])
	t.w.Write(node)
}

// KeepOld adds nodes to the cache of [Keep]: those that the last run used and this run does not use. So this machine
// can list the files in its old snapshots while the target is unplugged.
func (t *TreeWriter) KeepOld(last *Trees) {
	if t.f == nil {
		return
	}
	old := Keep(filepath.Dir(t.path))
	defer old.close()
	for id := range last.at {
		if _, current := t.seen[id]; current {
			continue
		}
		if node := last.Node(id, nil); node != nil {
			old.Add(id, node)
		}
	}
}

// Commit replaces the cache of the last run. Processes that have it open can still read it.
func (t *TreeWriter) Commit() error {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.f == nil {
		return t.err
	}
	err := t.w.Flush()
	if cerr := t.f.Close(); err == nil {
		err = cerr
	}
	t.f, t.w = nil, nil
	if err == nil {
		err = os.Rename(t.path+unfinished, t.path)
	}
	if err != nil {
		return fmt.Errorf("writing the cache of directories: %w", err)
	}
	return nil
}

// Abort deletes the new cache.
func (t *TreeWriter) Abort() {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.f != nil {
		t.f.Close()
		os.Remove(t.path + unfinished)
	}
}
