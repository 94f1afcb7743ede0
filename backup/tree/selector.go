package tree

import (
	"bytes"
	"slices"
	"sort"
	"sync"

	"coffer/backup/internal/field"
)

const (
	largeLeaf      = 8 << 10  // bytes; a Selector decodes smaller leaves anew
	maxCachedBytes = 64 << 20 // bytes of the leaves that a Selector remembers
)

// Selector is like [Select] for many versions of the same directories. Versions of a large leaf usually differ in only a
// few entries, so a Selector compares the leaf's bytes with the version that it saw last, and decodes only the difference.
// It is safe for concurrent use.
type Selector struct {
	Keep func(*Entry) bool // must depend on nothing but the entry

	mu     sync.Mutex
	recent map[leafKey]indexedLeaf
	size   int // of the bodies in recent
}

// leafKey is a guess at which leaves are versions of each other. A wrong guess only costs time.
type leafKey struct {
	name  string // of the first entry
	inode uint64
}

// indexedLeaf is a leaf whose entries have been checked and located.
type indexedLeaf struct {
	body   []byte // the encoded entries
	bounds []int  // entry i is body[bounds[i]:bounds[i+1]]
	kept   []*Entry
	keptAt []int // the number of each kept entry
}

// Select returns the entries of a leaf that s.Keep accepts, or the leaves of a branch. It retains node. The caller must not
// change the result, which is shared with those of other calls.
func (s *Selector) Select(node []byte) (kept []*Entry, leaves []LeafRef, err error) {
	if len(node) < largeLeaf || len(node) > MaxNode || node[0] != version || node[1] != kindLeaf {
		entries, leaves, err := Select(node, s.Keep)
		for i := range entries {
			kept = append(kept, &entries[i])
		}
		return kept, leaves, err
	}

	d := decoder{Reader: field.NewReader(node[2:], ErrFormat)}
	count := d.Length(minEntry)
	key := keyOf(d)
	known := s.cached(key)
	l := indexedLeaf{body: d.Rest(), bounds: make([]int, 1, count+1), kept: make([]*Entry, 0, len(known.kept)+1)}

	var e Entry
	for n := 0; n < count && d.Err() == nil; n = len(l.bounds) - 1 {
		if n > 0 && bytes.Compare(l.name(n), l.name(n-1)) <= 0 {
			d.Fail("names are not sorted")
			break
		}
		if size := l.reuseEntries(&known, count-n); size > 0 {
			d.Bytes(size)
			continue
		}

		e = Entry{}
		d.entry(&e)
		l.bounds = append(l.bounds, len(l.body)-len(d.Rest()))
		if d.Err() == nil && s.Keep(&e) {
			l.kept = append(l.kept, new(e))
			l.keptAt = append(l.keptAt, n)
		}
	}
	if err := d.End(); err != nil {
		return nil, nil, err
	}

	s.cache(key, l)
	return l.kept, nil, nil
}

// keyOf returns the key of the leaf whose first entry d is about to read.
func keyOf(d decoder) leafKey {
	var first Entry
	d.entry(&first)
	return leafKey{first.Name, first.Inode}
}

// name returns the name of entry i, which may be the one that follows those in l.bounds.
func (l *indexedLeaf) name(i int) []byte {
	r := field.NewReader(l.body[l.bounds[i]:], ErrFormat)
	return r.Bytes(r.Length(1))
}

// reuseEntries adds the next entries of l.body to l, as long as known has the same bytes, but at most limit. It returns
// their size in bytes.
func (l *indexedLeaf) reuseEntries(known *indexedLeaf, limit int) int {
	if len(known.bounds) == 0 {
		return 0
	}
	next := len(l.bounds) - 1
	name := l.name(next)
	from := sort.Search(len(known.bounds)-1, func(i int) bool { return bytes.Compare(known.name(i), name) >= 0 })

	// The entries from "from" up to "to" lie within the equal bytes.
	start, knownStart := l.bounds[next], known.bounds[from]
	beyond, _ := slices.BinarySearch(known.bounds, knownStart+commonPrefix(l.body[start:], known.body[knownStart:])+1)
	to := min(beyond-1, from+limit)
	for _, bound := range known.bounds[from+1 : to+1] {
		l.bounds = append(l.bounds, bound-knownStart+start)
	}

	first, _ := slices.BinarySearch(known.keptAt, from)
	end, _ := slices.BinarySearch(known.keptAt, to)
	l.kept = append(l.kept, known.kept[first:end]...)
	l.keptAt = slices.Grow(l.keptAt, cap(l.kept)-len(l.keptAt))
	for _, i := range known.keptAt[first:end] {
		l.keptAt = append(l.keptAt, i-from+next)
	}
	return known.bounds[to] - knownStart
}

// commonPrefix returns the number of equal bytes with which a and b begin.
func commonPrefix(a, b []byte) (n int) {
	const block = 256
	size := min(len(a), len(b))
	for n+block <= size && bytes.Equal(a[n:n+block], b[n:n+block]) {
		n += block
	}
	for n < size && a[n] == b[n] {
		n++
	}
	return n
}

func (s *Selector) cached(key leafKey) indexedLeaf {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.recent[key]
}

// cache stores l. A full Selector starts afresh.
func (s *Selector) cache(key leafKey, l indexedLeaf) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.recent == nil || s.size > maxCachedBytes {
		s.recent = make(map[leafKey]indexedLeaf)
		s.size = 0
	}
	s.size += len(l.body) - len(s.recent[key].body)
	s.recent[key] = l
}
