package snapshot

import (
	"bytes"
	"maps"
	"slices"
	"sync"

	"coffer/backup/internal/pack"
)

// decodedCache mirrors the snapshots in the cache folder, so that the service does not decrypt the whole history for every
// backup. It says nothing about which snapshots exist: each listing still asks the backend. It is safe for concurrent use.
type decodedCache struct {
	mu     sync.Mutex
	byName map[pack.Name]*decodedSnapshot

	// settings has each distinct [Snapshot.Settings] once, because they would otherwise take most of the memory.
	settings [][]byte
}

type decodedSnapshot struct {
	*Snapshot
	sum fingerprint // zero until it is needed
}

// clone returns a copy whose fields the caller may assign.
func (s *Snapshot) clone() *Snapshot {
	c := *s
	c.vouchers = slices.Clone(s.vouchers) // see setUploadTime
	return &c
}

// get returns a copy of a snapshot, or nil.
func (c *decodedCache) get(n pack.Name) *Snapshot {
	c.mu.Lock()
	defer c.mu.Unlock()
	if d := c.byName[n]; d != nil {
		return d.clone()
	}
	return nil
}

// put stores a copy of a snapshot that has just been decoded.
func (c *decodedCache) put(s *Snapshot) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if i := slices.IndexFunc(c.settings, func(known []byte) bool { return bytes.Equal(known, s.Settings) }); i >= 0 {
		s.Settings = c.settings[i]
	} else {
		c.settings = append(c.settings, s.Settings)
	}

	if c.byName == nil {
		c.byName = make(map[pack.Name]*decodedSnapshot)
	}
	c.byName[s.Name] = &decodedSnapshot{Snapshot: s.clone()}
}

// trim forgets all snapshots except the given ones.
func (c *decodedCache) trim(keep map[pack.Name]bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	maps.DeleteFunc(c.byName, func(n pack.Name, _ *decodedSnapshot) bool { return !keep[n] })
}

// fingerprint is a faster [Snapshot.fingerprint] for a snapshot that has not been changed since it was listed.
func (c *decodedCache) fingerprint(s *Snapshot) fingerprint {
	c.mu.Lock()
	defer c.mu.Unlock()
	d := c.byName[s.Name]
	if d == nil {
		return s.fingerprint()
	}
	if d.sum == (fingerprint{}) {
		d.sum = d.fingerprint()
	}
	return d.sum
}
