package store

import (
	"maps"
	"sync"

	"coffer/backup/internal/pack"
)

// heldObjects stands in for the cache folder during a recovery's search and in a read-only session, which must not write to
// this machine. It ignores the kinds of object that have no map.
type heldObjects struct {
	mu     sync.Mutex
	byKind map[string]map[pack.Name][]byte
}

func (h *heldObjects) put(kind string, n pack.Name, sealed []byte) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if held := h.byKind[kind]; held != nil {
		held[n] = sealed
	}
}

func (h *heldObjects) get(kind string, n pack.Name) ([]byte, bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	sealed, ok := h.byKind[kind][n]
	return sealed, ok
}

func (h *heldObjects) trim(kind string, keep map[pack.Name]bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	maps.DeleteFunc(h.byKind[kind], func(n pack.Name, _ []byte) bool { return !keep[n] })
}

// HoldSnapshots makes a Store without a cache folder cache snapshots in memory.
func (s *Store) HoldSnapshots() {
	s.held.mu.Lock()
	defer s.held.mu.Unlock()
	s.held.byKind = map[string]map[pack.Name][]byte{"snapshots": {}}
}

// InheritSnapshots caches the snapshots that from holds; see [Store.HoldSnapshots]. Both must read the same repository at the
// same address.
func (s *Store) InheritSnapshots(from *Store) {
	from.held.mu.Lock()
	held := maps.Clone(from.held.byKind["snapshots"])
	from.held.mu.Unlock()

	s.HoldSnapshots()
	for n, sealed := range held {
		s.PutCached("snapshots", n, sealed)
	}
}
