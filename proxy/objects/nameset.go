package objects

import (
	"hash/maphash"
	"sync"

	"coffer/proxy/internal/index"
)

// nameSet is a set of versions that stores only hashes, because it may hold the whole index. It is safe for concurrent use, and
// a nil set is empty.
type nameSet struct {
	seed   maphash.Seed
	mu     sync.Mutex
	hashes map[uint64]struct{}
}

// indexedVersions returns the set of all versions in the index.
func (s *Store) indexedVersions() (*nameSet, error) {
	set := &nameSet{seed: maphash.MakeSeed(), hashes: make(map[uint64]struct{})}
	err := s.index.EachObject(func(bucket, key string, o *index.Object) error {
		set.hashes[maphash.Comparable(set.seed, index.Name{Bucket: bucket, Key: key, Version: o.Version})] = struct{}{}
		return nil
	})
	return set, err
}

func (s *nameSet) has(n index.Name) bool {
	if s == nil {
		return false
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	_, found := s.hashes[maphash.Comparable(s.seed, n)]
	return found
}

func (s *nameSet) remove(n index.Name) {
	if s == nil {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.hashes, maphash.Comparable(s.seed, n))
}
