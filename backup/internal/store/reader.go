package store

import (
	"cmp"
	"container/list"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"sync"

	"coffer/backup/internal/chunk"
	"coffer/backup/internal/pack"
	"coffer/backup/internal/table"
	"coffer/backup/report"
	"coffer/seal"
)

const (
	cacheBytes     = 48 << 20 // size of the cache of segments
	readAheadBytes = 4 << 20  // how much to fetch in one request when the caller will need the next segments, too
)

// segmentKey identifies a segment within a pack.
type segmentKey struct {
	pack    pack.Name
	segment int
}

// segmentCache keeps recently used segments and open packs.
type segmentCache struct {
	mu      sync.Mutex
	order   *list.List // of *cachedSegment, latest first
	items   map[segmentKey]*list.Element
	bytes   int
	objects map[pack.Name]*seal.Object

	fetching map[segmentKey]chan struct{} // each channel is closed when that fetch has ended
}

// forget removes an open pack from the cache, because its cached header may be damaged.
func (c *segmentCache) forget(n pack.Name) {
	c.mu.Lock()
	defer c.mu.Unlock()
	delete(c.objects, n)
}

type cachedSegment struct {
	key  segmentKey
	data []byte
}

func newSegmentCache() *segmentCache {
	return &segmentCache{
		order:    list.New(),
		items:    make(map[segmentKey]*list.Element),
		objects:  make(map[pack.Name]*seal.Object),
		fetching: make(map[segmentKey]chan struct{}),
	}
}

// lockFetch waits until nobody else is fetching the segment k, and makes others wait until unlock is called.
func (c *segmentCache) lockFetch(ctx context.Context, k segmentKey) (unlock func(), err error) {
	for {
		ended, mine := c.tryLockFetch(k)
		if mine {
			return func() {
				c.mu.Lock()
				defer c.mu.Unlock()
				delete(c.fetching, k)
				close(ended)
			}, nil
		}

		select {
		case <-ended:
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
}

func (c *segmentCache) tryLockFetch(k segmentKey) (ended chan struct{}, mine bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if ended := c.fetching[k]; ended != nil {
		return ended, false
	}
	c.fetching[k] = make(chan struct{})
	return c.fetching[k], true
}

// object returns the cached handle for reading the pack named n, or nil if there is none.
func (c *segmentCache) object(n pack.Name) *seal.Object {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.objects[n]
}

// putObject caches an open pack.
func (c *segmentCache) putObject(n pack.Name, o *seal.Object) {
	c.mu.Lock()
	defer c.mu.Unlock()

	// Open packs are small, so forgetting all of them costs little.
	if len(c.objects) > 256 {
		clear(c.objects)
	}
	c.objects[n] = o
}

func (c *segmentCache) get(k segmentKey) ([]byte, bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	e, ok := c.items[k]
	if !ok {
		return nil, false
	}
	c.order.MoveToFront(e)
	return e.Value.(*cachedSegment).data, true
}

func (c *segmentCache) has(k segmentKey) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.items[k] != nil
}

// put adds a segment, and drops the least recently used segments if the cache is full.
func (c *segmentCache) put(k segmentKey, data []byte) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if _, ok := c.items[k]; ok {
		return
	}

	c.items[k] = c.order.PushFront(&cachedSegment{k, data})
	c.bytes += len(data)
	for c.bytes > cacheBytes && c.order.Len() > 1 {
		old := c.order.Remove(c.order.Back()).(*cachedSegment)
		delete(c.items, old.key)
		c.bytes -= len(old.data)
	}
}

// DropSegments empties the segment cache. Walking all directories fills the cache with data that will not be needed
// again.
func (s *Store) DropSegments() {
	c := s.segments
	c.mu.Lock()
	defer c.mu.Unlock()
	c.order.Init()
	clear(c.items)
	c.bytes = 0
}

// Pack returns information about a pack in the table.
func (s *Store) Pack(n pack.Name) (table.Info, error) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	number, ok := s.table.Number(n)
	if !ok {
		return table.Info{}, fmt.Errorf("reading %s: not in the index: %w", PackName(n), report.ErrNotExist)
	}
	return s.table.Pack(number)
}

// Used returns the sealed size of all valid packs. It makes no request.
func (s *Store) Used() (bytes int64) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	for n := range s.table.Packs() {
		if s.table.State(n) == table.Valid {
			bytes += seal.SealedSize(int64(s.table.Size(n)))
		}
	}
	return bytes
}

// Location says where a chunk is stored.
type Location struct {
	table.Loc
	Name pack.Name
}

// Lookup finds a chunk in the table.
func (s *Store) Lookup(id chunk.ID) (Location, bool) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return s.lookup(id)
}

// lookup implements Lookup. The caller holds s.mu.
func (s *Store) lookup(id chunk.ID) (Location, bool) {
	l, ok := s.table.Lookup(id)
	if !ok {
		return Location{}, false
	}
	return Location{l, s.table.Name(l.Pack)}, true
}

// source returns a function that reads byte ranges of the named encrypted pack. The function ignores the object size
// that the backend reports, because a pack of the wrong size may still contain usable data. Wrong sizes are detected
// by [Store.VerifyPackSizes] and by a repository check instead.
func (s *Store) source(name string) seal.Source {
	return func(ctx context.Context, off, n int64) (io.ReadCloser, error) {
		body, _, err := s.backend.Get(ctx, name, off, n)
		return body, err
	}
}

// object opens a pack for reading and caches the handle. size is the pack's plaintext length.
func (s *Store) object(ctx context.Context, n pack.Name, size uint32) (*seal.Object, error) {
	if o := s.segments.object(n); o != nil {
		return o, nil
	}

	name := PackName(n)
	sealedSize := seal.SealedSize(int64(size))
	o, err := seal.OpenObject(ctx, s.source(name), sealedSize, s.keys, name)
	if err != nil {
		return nil, err
	}
	s.segments.putObject(n, o)
	return o, nil
}

// opened reports whether the cache has an open handle for pack n.
func (s *Store) opened(n pack.Name) bool { return s.segments.object(n) != nil }

// segment returns a segment, decompressed. If ahead is set, the same request also fetches the next segments of the
// same kind (directories or file data) into the cache.
func (s *Store) segment(ctx context.Context, l Location, ahead bool) ([]byte, error) {
	key := segmentKey{l.Name, l.Segment}
	if data, ok := s.segments.get(key); ok {
		return data, nil
	}

	// Concurrent readers of small files often need the same segment.
	unlock, err := s.segments.lockFetch(ctx, key)
	if err != nil {
		return nil, err
	}
	defer unlock()
	if data, ok := s.segments.get(key); ok {
		return data, nil
	}

	p, err := s.Pack(l.Name)
	if err != nil {
		return nil, err
	}

	end := l.Segment + 1
	if ahead {
		end = s.readAheadEnd(p, l.Segment)
	}
	from := p.Segments[l.Segment].Off
	last := p.Segments[end-1]
	raw := make([]byte, last.Off+last.Stored-from)
	if err := s.readPack(ctx, p, int64(from), raw); err != nil {
		return nil, err
	}

	// Decompress and cache all fetched segments. The first one is the result.
	var wanted []byte
	for i := l.Segment; i < end; i++ {
		segment := p.Segments[i]
		data, err := plainSegment(segment, raw[segment.Off-from:][:segment.Stored])
		if err != nil {
			return nil, fmt.Errorf("segment %d: %w", i, ReadError(PackName(p.Name), err))
		}
		if i == l.Segment {
			wanted = data
		}
		s.segments.put(segmentKey{p.Name, i}, data)
	}
	return wanted, nil
}

// readAheadEnd chooses the range of segments of pack p to fetch in one request. Given the index of the first segment,
// it returns the exclusive end of the range. The range ends at a size limit, at a segment that is already cached, or
// at a boundary between directory segments and file data.
func (s *Store) readAheadEnd(p table.Info, first int) int {
	start := p.Segments[first]
	plain := 0
	for i := first + 1; i < len(p.Segments); i++ {
		next := p.Segments[i]
		plain += int(next.Plain)

		// The segments must stay in the cache until they are used.
		tooMuch := next.Off+next.Stored-start.Off > readAheadBytes || plain > cacheBytes/3
		if next.Tree != start.Tree || tooMuch || s.segments.has(segmentKey{p.Name, i}) {
			return i
		}
	}
	return len(p.Segments)
}

// readPack fills b from a pack, starting at off. If the pack appears damaged, it retries once, using parity if the
// backend has any.
func (s *Store) readPack(ctx context.Context, p table.Info, off int64, b []byte) error {
	err := s.readPackOnce(ctx, p, off, b)
	if errors.Is(err, report.ErrCorrupt) {
		err = s.readPackOnce(s.withRepair(ctx, p), p, off, b)
	}
	return err
}

func (s *Store) readPackOnce(ctx context.Context, p table.Info, off int64, b []byte) error {
	body, err := s.OpenRange(ctx, p.Name, p.Size, off, off+int64(len(b)))
	if err != nil {
		return ReadError(PackName(p.Name), err)
	}
	defer body.Close()
	if _, err := io.ReadFull(body, b); err != nil {
		return ReadError(PackName(p.Name), NoEOF(err))
	}
	return nil
}

func plainSegment(s table.SegmentInfo, stored []byte) ([]byte, error) {
	if !s.Compressed {
		return stored, nil
	}
	return pack.Decompress(nil, stored, int(s.Plain))
}

// ErrNoChunk means that a chunk is not in any index object. A chunk in a damaged pack yields an error about that pack
// instead.
var ErrNoChunk = errors.New("chunk not found in the index")

// Locate is like Lookup, but for an unknown chunk it reloads the index and then falls back to the footers of
// unindexed packs. Once Locate has found a chunk, Lookup finds it too.
func (s *Store) Locate(ctx context.Context, id chunk.ID) (Location, error) {
	at, found, err := s.search(ctx, id)
	if found || err != nil {
		return at, err
	}

	if err := s.Skim(ctx); err != nil {
		return Location{}, err
	}
	at, found, err = s.search(ctx, id)
	if found || err != nil {
		return at, err
	}

	if err := s.readFooters(ctx); err != nil {
		return Location{}, err
	}
	if at, found := s.Lookup(id); found {
		return at, nil
	}
	return Location{}, s.MissingChunkError(id)
}

// The values for the parameter ahead of [Store.Chunk].
const (
	ReadAhead   = true // the same request also fetches the next segments into the cache
	NoReadAhead = false
)

// Chunk returns a chunk and verifies it. The caller must not change the data. If a pack is damaged or
// missing, Chunk tries every other pack that contains the chunk.
func (s *Store) Chunk(ctx context.Context, id chunk.ID, ahead bool) ([]byte, error) {
	at, err := s.Locate(ctx, id)
	if err != nil {
		return nil, err
	}

	data, err := s.chunkAt(ctx, at, id, ahead)
	if ahead && errors.Is(err, report.ErrCorrupt) {
		// The damage may be in a later segment.
		data, err = s.chunkAt(ctx, at, id, NoReadAhead)
	}
	if report.IsLost(err) {
		return s.chunkElsewhere(ctx, id, at.Name, err)
	}
	return data, err
}

// chunkElsewhere reads another copy of a chunk whose pack turned out to be damaged. If no intact copy exists, it
// returns the original read error, which the caller passes in.
func (s *Store) chunkElsewhere(ctx context.Context, id chunk.ID, damaged pack.Name, cause error) ([]byte, error) {
	var tried []pack.Name
	for {
		tried = append(tried, damaged)
		if err := s.noteLoss(ctx, damaged); err != nil {
			return nil, err
		}

		// Other packs with this chunk may be in skimmed index objects; see skim.go.
		if err := s.expand(ctx, id); err != nil {
			return nil, err
		}

		untried := func(at Location) bool { return !slices.Contains(tried, at.Name) }
		at, ok := s.bestLocation(id, untried)
		if !ok && s.hasBadIndex() {
			if err := s.readFooters(ctx); err != nil {
				return nil, err
			}
			at, ok = s.bestLocation(id, untried)
		}
		if !ok && s.isTableBroken() {
			return nil, table.ErrDamaged
		}
		if !ok {
			// A newer coffer may have moved the chunk while pruning.
			return nil, cmp.Or(s.CheckIndexVersion(), cause)
		}

		data, err := s.chunkAt(ctx, at, id, NoReadAhead)
		if !report.IsLost(err) {
			return data, err
		}
		damaged = at.Name
	}
}

// isTableBroken reports whether lookups may miss chunks until the next refresh.
func (s *Store) isTableBroken() bool {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return s.table.Broken()
}

// noteLoss marks pack n as lost after a failed read. The first call for a pack also reloads the index, because a
// prune may have moved the pack's chunks elsewhere. Concurrent calls block until the reload has finished.
func (s *Store) noteLoss(ctx context.Context, n pack.Name) error {
	s.searching.Lock()
	defer s.searching.Unlock()

	s.mu.RLock()
	known := s.lost[n]
	s.mu.RUnlock()
	if known {
		return nil
	}
	if err := s.Skim(ctx); err != nil {
		return err
	}
	s.MarkLost(n)
	return nil
}

// bestLocation returns the preferred location of a chunk among those that satisfy the predicate. The predicate is
// called with s.mu held.
func (s *Store) bestLocation(id chunk.ID, ok func(Location) bool) (Location, bool) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	for _, l := range s.table.All(id) {
		at := Location{Loc: l, Name: s.table.Name(l.Pack)}
		if ok(at) {
			return at, true
		}
	}
	return Location{}, false
}

// chunkAt reads the chunk at loc and verifies it.
func (s *Store) chunkAt(ctx context.Context, loc Location, id chunk.ID, ahead bool) ([]byte, error) {
	data, err := s.segment(ctx, loc, ahead)
	if err != nil {
		return nil, err
	}

	part := data[loc.Off : loc.Off+loc.Len]
	if s.Sum(part) != id {
		return nil, fmt.Errorf("reading %s: chunk %s: %w", PackName(loc.Name), id, report.ErrCorrupt)
	}
	return part, nil
}

// MissingChunkError returns the error for a chunk that is not in the index, listing any unreadable index objects that might
// describe it. If one of those was written by a newer coffer, the error is ErrVersion and the chunk is not considered
// lost.
func (s *Store) MissingChunkError(id chunk.ID) error {
	if err := s.CheckIndexVersion(); err != nil {
		return err
	}

	s.mu.RLock()
	defer s.mu.RUnlock()
	err := fmt.Errorf("chunk %s: %w: %w", id, report.ErrCorrupt, ErrNoChunk)
	for _, b := range s.badIndexes {
		err = fmt.Errorf("%w; %w", err, b)
	}
	return err
}

// Has reports whether a chunk is stored in a valid pack, meaning one that is neither lost nor marked for deletion.
// Packs in the set except are ignored.
func (s *Store) Has(id chunk.ID, except map[pack.Name]bool) bool {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return s.table.Has(id, except)
}

// Verify reads the stored copies of a chunk until it finds an intact one. If a copy is damaged or missing, Verify
// marks its pack as lost. It reads only valid packs, and skips those in the given set. Finding no intact copy is not
// an error; call [Store.Has] afterwards to learn the outcome.
func (s *Store) Verify(ctx context.Context, id chunk.ID, except map[pack.Name]bool) error {
	counts := func(at Location) bool { return s.table.State(at.Pack) == table.Valid && !except[at.Name] }
	for {
		at, ok := s.bestLocation(id, counts)
		if !ok {
			return nil
		}

		_, err := s.chunkAt(ctx, at, id, ReadAhead)
		if !report.IsLost(err) {
			return err
		}
		s.MarkLost(at.Name)
	}
}

// HasAll reports whether valid packs contain all these chunks.
func (s *Store) HasAll(ids []chunk.ID) bool {
	return !slices.ContainsFunc(ids, func(id chunk.ID) bool { return !s.Has(id, nil) })
}

// NoEOF converts io.EOF to io.ErrUnexpectedEOF so that callers do not mistake a truncated pack for the end of the
// data.
func NoEOF(err error) error {
	if err == io.EOF {
		return io.ErrUnexpectedEOF
	}
	return err
}
