package local

import (
	"encoding/binary"
	"os"
	"path/filepath"
	"sync"

	"coffer/backup/chunk"
	"coffer/internal/flock"
)

// mostKept is the size in bytes at which a cache of directories is emptied.
const mostKept = 512 << 20

const keptName = "read"

// Kept appends directories to a cache that [OpenTrees] reads. It is for the directories of old
// snapshots. Several processes may use the same file.
type Kept struct {
	path string

	mu sync.Mutex
	f  *os.File
}

// Keep returns the cache in a folder. Without a folder, or if the file cannot be written, it
// keeps nothing.
func Keep(folder string) *Kept {
	if folder == "" {
		return &Kept{}
	}
	return &Kept{path: filepath.Join(folder, keptName)}
}

func (k *Kept) close() {
	if k.f != nil {
		k.f.Close()
	}
}

// Add appends a node of a directory.
func (k *Kept) Add(id chunk.ID, node []byte) {
	if k.path == "" {
		return
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.f == nil {
		if k.f = openKept(k.path); k.f == nil {
			k.path = ""
			return
		}
	}
	rec := make([]byte, treeRecord, treeRecord+len(node))
	copy(rec, id[:])
	binary.LittleEndian.PutUint32(rec[32:], uint32(len(node)))
	if _, err := k.f.Write(append(rec, node...)); err != nil { // stop, because readers find nothing after an incomplete record
		k.f.Close()
		k.f, k.path = nil, ""
	}
}

func openKept(path string) *os.File {
	unlock, err := flock.Lock(path)
	if err != nil {
		return nil
	}
	defer unlock()
	info, err := os.Stat(path)
	if err == nil && (info.Size() < int64(treeHead) || info.Size() > mostKept) {
		err = os.WriteFile(path, []byte(treeMagic), 0o600)
	}
	if err != nil {
		return nil
	}
	f, err := os.OpenFile(path, os.O_APPEND|os.O_WRONLY, 0)
	if err != nil {
		return nil
	}
	return f
}
