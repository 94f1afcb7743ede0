package local

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"

	"coffer/backup/internal/chunk"
)

// Folder looks up nodes across all cache files in a folder, both those of the latest backups and the one that [AppendShared]
// appends to, so that listing many snapshots fetches each directory only once. It is safe for concurrent use.
type Folder struct {
	Dir string                // empty: there is no cache
	Sum func([]byte) chunk.ID // computes the id of a node

	mu   sync.RWMutex
	open map[string]*Trees // by file name
}

// Node is like [Trees.Node]. It also finds nodes that were added since the last call, by any process.
func (f *Folder) Node(id chunk.ID) []byte {
	if node := f.find(id); node != nil || f.Dir == "" {
		return node
	}
	f.reload()
	return f.find(id)
}

func (f *Folder) find(id chunk.ID) []byte {
	f.mu.RLock()
	defer f.mu.RUnlock()
	for _, t := range f.open {
		if node := t.Node(id); node != nil {
			return node
		}
	}
	return nil
}

// Uncached returns, in order, the IDs that are not cached. It does not read the nodes, so a damaged one counts as
// present.
func (f *Folder) Uncached(ids []chunk.ID) []chunk.ID {
	ids = slices.DeleteFunc(slices.Clone(ids), f.has)
	if len(ids) == 0 || f.Dir == "" {
		return ids
	}
	f.reload()
	return slices.DeleteFunc(ids, f.has)
}

func (f *Folder) has(id chunk.ID) bool {
	f.mu.RLock()
	defer f.mu.RUnlock()
	for _, t := range f.open {
		if _, ok := t.extents[id]; ok {
			return true
		}
	}
	return false
}

// reload opens the files that are new or were replaced, and reads what was appended to the others.
func (f *Folder) reload() {
	f.mu.Lock()
	defer f.mu.Unlock()

	files, _ := os.ReadDir(f.Dir)

	// Caches that are still current move from f.open to now. The others remain in f.open, and are closed.
	now := make(map[string]*Trees)
	for _, file := range files {
		name := file.Name()
		path := filepath.Join(f.Dir, name)
		if t := f.open[name]; t != nil && t.readAppended(path) {
			now[name] = t
			delete(f.open, name)
		} else if !strings.HasSuffix(name, tempSuffix) {
			now[name] = OpenTrees(path, f.Sum)
		}
	}

	for _, t := range f.open {
		t.Close()
	}
	f.open = now
}

// maxSharedBytes is the size in bytes at which AppendShared empties its cache.
const maxSharedBytes = 512 << 20

// AppendShared appends an encoded directory node to the shared cache file in dir, which holds the nodes of old snapshots and
// partial scans. Several processes may call it concurrently. It ignores errors and does nothing if dir is "".
func AppendShared(dir string, id chunk.ID, node []byte) {
	if dir == "" {
		return
	}

	path := filepath.Join(dir, "read")
	f, err := os.OpenFile(path, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		return
	}
	_, writeErr := f.Write(append(entryHeader(id, node), node...))
	info, statErr := f.Stat()
	closeErr := f.Close()

	// A partial entry would hide all later ones from readers, so start over.
	if errors.Join(writeErr, statErr, closeErr) != nil || info.Size() > maxSharedBytes {
		_ = os.Remove(path) // it is only a cache
	}
}
