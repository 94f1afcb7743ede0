package objects

import (
	"bytes"
	"encoding/binary"
	"hash/maphash"
	"slices"
	"sort"
)

// expectedFiles holds the files that a comparison expects in the listing. It needs 16 bytes for each, a fraction of what a map
// would take. After sort, different goroutines may use the entries of different files.
type expectedFiles struct {
	seed   maphash.Seed
	count  int64
	shards [256][]expectedFile // by the first byte of the hash, so that growing never copies much
}

// expectedFile is what the index says about a file, and then what the listing has shown.
type expectedFile struct {
	value uint64  // depends on state
	hash  [7]byte // the rest of the hash of its name
	state listingState
}

type listingState uint8

const (
	wantFingerprint listingState = iota // value is the fingerprint in the row
	wantSize                            // the row has no fingerprint, and value is the size
	wantRequest                         // like wantFingerprint, but the file must be fetched even if it has not changed
	seen                                // the listing has shown the expected file
	seenFirst                           // likewise, and value is the fingerprint that the row should get
)

// isUnseen reports whether the listing has omitted the file of a row with the given fingerprint. If the row has got another
// fingerprint meanwhile, the comparison has already dealt with it.
func (f *expectedFile) isUnseen(fingerprint uint64) bool {
	if f.state == wantSize {
		return fingerprint == 0
	}
	return f.state < seen && fingerprint == f.value
}

func (e *expectedFiles) hash(name string) (shard *[]expectedFile, rest [7]byte) {
	var sum [8]byte
	binary.BigEndian.PutUint64(sum[:], maphash.String(e.seed, name))
	return &e.shards[sum[0]], [7]byte(sum[1:])
}

func (e *expectedFiles) add(name string, state listingState, value uint64) {
	shard, rest := e.hash(name)
	*shard = append(*shard, expectedFile{value: value, hash: rest, state: state})
	e.count++
}

// sort must be called between the last add and the first find.
func (e *expectedFiles) sort() {
	for _, shard := range &e.shards {
		slices.SortFunc(shard, func(a, b expectedFile) int { return bytes.Compare(a.hash[:], b.hash[:]) })
	}
}

// find returns the entry of a file, or nil. It reads only the hashes of other entries.
func (e *expectedFiles) find(name string) *expectedFile {
	shard, rest := e.hash(name)
	files := *shard
	i, found := sort.Find(len(files), func(i int) int { return bytes.Compare(rest[:], files[i].hash[:]) })
	if !found {
		return nil
	}
	return &files[i]
}

// allSeen reports whether the listing has left nothing to do.
func (e *expectedFiles) allSeen() bool {
	for _, shard := range &e.shards {
		if slices.ContainsFunc(shard, func(f expectedFile) bool { return f.state != seen }) {
			return false
		}
	}
	return true
}
