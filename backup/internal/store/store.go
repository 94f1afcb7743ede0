// Package store is the storage layer of a repository. It keeps opaque chunks and documents (index objects, snapshots
// and tombstones) on an untrusted backend. A [Writer] groups chunks into segments and packs, which it encrypts and
// uploads, and a [Store] reads them back and verifies them.
//
// The index maps each chunk to the packs that contain it. Writers load all of it into a [table.Table], while readers
// load parts on demand; see [Store.Skim].
package store

import (
	"cmp"
	"encoding/hex"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"sync"
	"time"

	"github.com/fxamacker/cbor/v2"
	"go.uber.org/zap"

	"coffer/backup/internal/chunk"
	"coffer/backup/internal/local"
	"coffer/backup/internal/pack"
	"coffer/backup/internal/table"
	"coffer/backup/report"
	"coffer/internal/safepath"
	"coffer/seal"
	"coffer/upstream"
)

// The folders of a repository.
const (
	PackDir      = "packs/"
	IndexDir     = "index/"
	SnapshotDir  = "snapshots/"
	TombstoneDir = "tombstones/"
)

// Format holds the chunking and packing parameters, which matter only to writers. All writers that share a backup key
// must use the same chunk parameters for deduplication to work.
type Format struct {
	Chunk             chunk.Params
	PackSize          int // size of a full pack
	SegmentSize       int // size of a full segment of small files
	ChunksInMemory    int // number of chunks that the index keeps in memory
	DatabaseChunkSize int // size of the chunks of an SQLite database; 0: 64 KiB
	Cores             int // most cores that a run uses, because each needs buffers; 0: all
}

// DefaultFormat is the format that all releases use on desktops and servers. Tests use smaller sizes.
var DefaultFormat = Format{Chunk: chunk.DefaultParams, PackSize: 24 << 20, SegmentSize: 1 << 20, ChunksInMemory: 1 << 17}

// Config describes a Store.
type Config struct {
	Backend  upstream.Backend // required
	Keys     *seal.Keys       // required
	CacheDir string           // empty: nothing is cached
	Format   Format           // zero: DefaultFormat
	Log      *zap.Logger
}

// Store is an open repository of chunks. It is safe for concurrent use.
type Store struct {
	backend upstream.Backend
	keys    *seal.Keys
	cache   string
	log     *zap.Logger

	format  Format
	secret  [32]byte // for the chunker and for ids of chunks
	cutter  *chunk.Cutter
	hashers sync.Pool

	// mu protects the fields of this group.
	mu          sync.RWMutex
	table       *table.Table
	indexes     map[pack.Name][]int     // index objects in the table, with the numbers of their packs
	skimmed     map[pack.Name][]summary // the manifests of these index objects that the table lacks; see skim.go
	badIndexes  map[pack.Name]error     // index objects that could not be opened
	removed     nameSet                 // packs and snapshots listed in tombstones
	lost        map[pack.Name]bool      // see MarkLost
	absent      map[pack.Name]int64     // packs that VerifyPackSizes has not found with this size
	pending     []*pack.Manifest        // durable packs that no index object describes yet
	unconfirmed []writtenObject         // objects written since the last Confirm
	lossCount   int                     // see LossCount
	torn        map[string]pack.Name    // listed documents that may be torn; see RepairTorn

	indexInvalid bool // see InvalidateIndex

	unindexed int                  // packs that AddUnindexed has added to the table
	suspects  map[pack.Name]uint32 // packs in which a read found damage, with their sizes; see HealSuspects

	// refreshing allows one Refresh at a time, and protects the fields of this group.
	refreshing    sync.Mutex
	fullIndex     bool      // Refresh was called, so nothing is skimmed any more
	suspectedAt   time.Time // the latest time given to SuspectLoss
	sizesVerified bool      // VerifyPackSizes has run since then
	footersRead   bool      // readFooters has run since the index last changed

	publishing sync.Mutex    // one index object at a time
	confirming sync.Mutex    // one Confirm at a time
	searching  sync.Mutex    // see noteLoss
	segments   *segmentCache // recently read segments, with its own lock
	nodes      local.Trees   // with its own lock
	held       heldObjects   // with its own lock
	pacer      pacer         // with its own lock
}

// Encoding is the deterministic CBOR encoding used for documents.
var Encoding = func() cbor.EncMode {
	o := cbor.CoreDetEncOptions()
	o.Time = cbor.TimeRFC3339Nano
	m, err := o.EncMode()
	if err != nil {
		// This happens only if the options contradict each other.
		panic(err)
	}
	return m
}()

// Decoding limits how much memory the decoder uses for damaged data.
var Decoding = func() cbor.DecMode {
	o := cbor.DecOptions{
		DupMapKey:        cbor.DupMapKeyEnforcedAPF,
		IndefLength:      cbor.IndefLengthForbidden,
		MaxNestedLevels:  8,
		MaxArrayElements: 1 << 24,
		MaxMapPairs:      1 << 20,
	}
	m, err := o.DecMode()
	if err != nil {
		// This happens only if the options contradict each other.
		panic(err)
	}
	return m
}()

// Open returns the repository of a backend. It makes no request: an empty backend is an
// empty repository. If the cache folder cannot be used, the Store works without it.
func Open(c Config) (_ *Store, err error) {
	if c.Backend == nil || c.Keys == nil {
		return nil, errors.New("backup: Config requires Backend and Keys")
	}

	s := &Store{
		backend:    c.Backend,
		keys:       c.Keys,
		cache:      c.CacheDir,
		log:        cmp.Or(c.Log, zap.NewNop()),
		format:     cmp.Or(c.Format, DefaultFormat),
		secret:     c.Keys.DeriveShared("backup chunks v1"),
		indexes:    make(map[pack.Name][]int),
		skimmed:    make(map[pack.Name][]summary),
		badIndexes: make(map[pack.Name]error),
		lost:       make(map[pack.Name]bool),
		torn:       make(map[string]pack.Name),
		suspects:   make(map[pack.Name]uint32),
		segments:   newSegmentCache(),
	}
	s.cutter, err = chunk.NewCutter(s.format.Chunk, s.secret)
	if err != nil {
		return nil, fmt.Errorf("opening a repository: %w", err)
	}

	if err := s.createCache(); err != nil {
		s.log.Warn("the cache folder cannot be used; reading everything from the target", zap.Error(err))
		s.cache = ""
	}
	s.table = s.newTable()
	s.nodes.Dir = s.CacheFile("trees")
	s.nodes.Sum = s.Sum
	return s, nil
}

// createCache creates a folder for each kind of cached object, if the Store has a cache.
func (s *Store) createCache() error {
	if s.cache == "" {
		return nil
	}
	for _, kind := range []string{"index", "snapshots", "tombstones", "waited", "trees", pendingWrites} {
		if err := safepath.MkdirAll(s.CacheFile(kind), 0o700); err != nil {
			return err
		}
	}
	return nil
}

func (s *Store) newTable() *table.Table {
	return table.New(table.Config{File: s.CacheFile("table"), Spill: s.format.ChunksInMemory})
}

// EmptyTable returns an empty chunk table for the caller's own use. It shares storage with the Store's table, so
// adding a pack that the Store already knows costs almost no memory.
func (s *Store) EmptyTable() *table.Table {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return s.table.Sibling()
}

// Workers returns the number of goroutines that compress and seal: one for each core.
func (s *Store) Workers() int {
	cores := runtime.GOMAXPROCS(0)
	return min(cores, cmp.Or(s.format.Cores, cores))
}

// Cutter returns a chunker for the calling goroutine.
func (s *Store) Cutter() *chunk.Cutter { return s.cutter.Clone() }

// Hasher returns a hasher for the calling goroutine.
func (s *Store) Hasher() *chunk.Hasher { return chunk.NewHasher(s.secret) }

// SameChunks reports whether both repositories cut data into the same chunks with the same IDs, as those of one backup key do.
func (s *Store) SameChunks(other *Store) bool {
	return s.secret == other.secret && s.format.Chunk == other.format.Chunk
}

// IsSmallPack reports whether content of this size, with this number of chunks, is far from filling a pack even on a
// slow connection. A prune merges such packs.
func (s *Store) IsSmallPack(size int64, chunks int) bool {
	return size < int64(min(s.format.PackSize, minPack)/4) && chunks < packChunks/4
}

// SegmentSize returns the size in bytes up to which small files are batched into one segment, the unit of compression.
func (s *Store) SegmentSize() int { return s.format.SegmentSize }

// DatabaseChunkSize returns the chunk size for SQLite databases, or 0 for the default.
func (s *Store) DatabaseChunkSize() int { return s.format.DatabaseChunkSize }

// BatchSize returns the maximum number of chunks for which a reader should plan requests at once.
func (s *Store) BatchSize() int { return max(1, s.format.ChunksInMemory/2) }

// Sum returns the id of a chunk.
func (s *Store) Sum(data []byte) chunk.ID {
	h, ok := s.hashers.Get().(*chunk.Hasher)
	if !ok {
		h = s.Hasher()
	}
	defer s.hashers.Put(h)
	return h.Sum(data)
}

// PackName returns the name of a pack in the backend. Packs are spread over 256 folders to keep each one small.
func PackName(n pack.Name) string {
	return PackDir + hex.EncodeToString(n[:1]) + "/" + n.String()
}

// CacheFile returns the path of a file in the cache, or "" if there is no cache.
func (s *Store) CacheFile(elem ...string) string {
	if s.cache == "" {
		return ""
	}
	return filepath.Join(append([]string{s.cache}, elem...)...)
}

// PutCached adds a sealed object to the cache. Errors such as a full disk are only logged, since the object can be
// fetched again.
func (s *Store) PutCached(kind string, n pack.Name, sealed []byte) {
	if s.cache == "" {
		s.held.put(kind, n, sealed)
		return
	}
	if err := replaceFile(s.CacheFile(kind, n.String()), sealed); err != nil {
		s.log.Warn("an object could not be cached", zap.String("kind", kind), zap.Error(err))
	}
}

// replaceFile replaces a cache file without syncing it. If a power cut damages the file, it fails authentication and
// is fetched again.
func replaceFile(path string, data []byte) error {
	if err := os.WriteFile(path+".new", data, 0o600); err != nil {
		return err
	}
	return os.Rename(path+".new", path)
}

// GetCached returns a cached object.
func (s *Store) GetCached(kind string, n pack.Name) ([]byte, bool) {
	if s.cache == "" {
		return s.held.get(kind, n)
	}
	sealed, err := os.ReadFile(s.CacheFile(kind, n.String()))
	return sealed, err == nil
}

// CachedFor returns how long an object has been in the cache. It is 0 if the object is not there, or if the clock was
// set back.
func (s *Store) CachedFor(kind string, n pack.Name) time.Duration {
	info, err := os.Stat(s.CacheFile(kind, n.String()))
	if err != nil {
		return 0
	}
	return max(time.Since(info.ModTime()), 0)
}

// CachedNames lists the cached objects of a kind.
func (s *Store) CachedNames(kind string) (all []pack.Name) {
	if s.cache == "" {
		return nil
	}

	// A file that is still being written has no valid name.
	files, _ := os.ReadDir(s.CacheFile(kind))
	for _, f := range files {
		if n, err := pack.ParseName(f.Name()); err == nil {
			all = append(all, n)
		}
	}
	return all
}

// TrimCache removes all objects of a kind from the cache, except those in names. It returns those that remain in the cache folder.
func (s *Store) TrimCache(kind string, names []pack.Name) (cached map[pack.Name]bool) {
	keep := make(map[pack.Name]bool, len(names))
	for _, n := range names {
		keep[n] = true
	}
	s.held.trim(kind, keep)
	if s.cache == "" {
		return nil
	}

	files, err := os.ReadDir(s.CacheFile(kind))
	if err != nil {
		// The user may delete the cache while the service runs, which would then download the history for every backup.
		if err := s.createCache(); err != nil {
			s.log.Warn("the cache folder cannot be used", zap.Error(err))
		}
		return nil
	}
	cached = make(map[pack.Name]bool, len(files))
	for _, f := range files {
		base, unfinished := strings.CutSuffix(f.Name(), ".new")
		n, err := pack.ParseName(base)
		if err != nil || !keep[n] {
			_ = os.Remove(s.CacheFile(kind, f.Name())) // the next call tries again
		} else if !unfinished {
			cached[n] = true
		}
	}
	return cached
}

// TargetID returns the ID of the target, which is stored in coffer.json so that the target is recognised wherever it is
// mounted.
func (s *Store) TargetID() string { return s.keys.Target().String() }

// ID returns the id of the repository.
func (s *Store) ID() string { return s.keys.RepositoryID().String() }

// NotExist is an ErrNotExist with a custom message.
type NotExist string

func (e NotExist) Error() string { return string(e) }

// Is makes [errors.Is] report ErrNotExist.
func (NotExist) Is(target error) bool { return target == report.ErrNotExist }

// Backend returns the backend.
func (s *Store) Backend() upstream.Backend { return s.backend }
