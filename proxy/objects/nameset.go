package objects

import (
	"hash/maphash"
	"slices"
	"sync"

	"coffer/proxy/internal/index"
)

// nameSet is a set of versions that stores only sorted hashes, because it may hold the whole index. It is safe for concurrent use,
// and a nil set is empty.
type nameSet struct {
	seed    maphash.Seed
	mu      sync.Mutex
	hashes  []uint64
	removed []bool // by position in hashes
}

// versionsFromEarlierEpochs returns the set of the versions in the index that another gateway may have deleted.
func (s *Store) versionsFromEarlierEpochs() (*nameSet, error) {
	set := &nameSet{seed: maphash.MakeSeed()}
	err := s.index.EachObject(func(bucket, key string, o *index.Object) error {
		// Clients may have written to this index during a takeover that was then interrupted.
		if epochOf(o.LastWrite()) < s.epoch.soleWriterSince {
			set.hashes = append(set.hashes, maphash.Comparable(set.seed, index.Name{Bucket: bucket, Key: key, Version: o.Version}))
		}
		return nil
	})
	slices.Sort(set.hashes)
	set.removed = make([]bool, len(set.hashes))
	return set, err
}

func (s *nameSet) has(n index.Name) bool {
	if s == nil {
		return false
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	i, found := slices.BinarySearch(s.hashes, maphash.Comparable(s.seed, n))
	return found && !s.removed[i]
}

func (s *nameSet) remove(n index.Name) {
	if s == nil {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if i, found := slices.BinarySearch(s.hashes, maphash.Comparable(s.seed, n)); found {
		s.removed[i] = true
	}
}

// compact frees the memory of the removed versions.
func (s *nameSet) compact() {
	s.mu.Lock()
	defer s.mu.Unlock()
	var kept []uint64
	for i, hash := range s.hashes {
		if !s.removed[i] {
			kept = append(kept, hash)
		}
	}
	s.hashes = kept
	s.removed = make([]bool, len(kept))
}
