// Package cache keeps ranges of sealed objects on a local disk, so that reading them again needs no request.
//
// A block is a range of one sealed object, stored unchanged in a file of its own. The name of the file describes the block
// completely, so there is no other state, and nothing is ever synced. The cache does not verify what it returns: the caller
// authenticates it like data from the target, and calls [Cache.Drop] if that fails. A failure of the disk only causes misses.
//
// The least recently used blocks are evicted first, with two limits that keep large objects from displacing all others; see
// transferShare and objectShare.
package cache

import (
	"cmp"
	"container/list"
	"errors"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"go.uber.org/zap"
	"golang.org/x/time/rate"

	"coffer/internal/disk"
	"coffer/seal"
)

const (
	// A read or write of more than 1/transferShare of the limit is not kept.
	transferShare = 32

	// An object that holds 1/objectShare of a full cache replaces only its own blocks.
	objectShare = 4

	// reservedSpace is the free space in bytes that the cache leaves to others, above all to the gateway's index. Of the rest, it
	// takes at most half.
	reservedSpace = 128 << 20
)

// Cache is a directory of blocks. It is safe for concurrent use.
type Cache struct {
	dir     string
	maxSize int64
	log     *zap.Logger

	freeSpace func() (int64, error)
	measuring rate.Sometimes
	warning   rate.Sometimes

	mu        sync.Mutex
	objects   map[seal.ObjectID]*object
	recent    list.List // of *block, starting with the most recently used
	limit     int64     // maxSize, or less on a crowded disk
	cost      int64     // of all blocks, that have a file, even if they are not readable
	bytes     int64     // their content
	serial    uint64    // of the newest block
	undeleted []*block  // discarded blocks whose files could not be removed
}

// Open returns the cache in dir, whose parent must exist, with the blocks that an earlier process has left there. It takes at
// most maxSize bytes of the disk, so 0 empties and disables it.
func Open(dir string, maxSize int64, log *zap.Logger) *Cache {
	c := &Cache{
		dir: dir, maxSize: maxSize, log: log, objects: make(map[seal.ObjectID]*object),
		measuring: rate.Sometimes{Interval: time.Second}, warning: rate.Sometimes{Interval: time.Hour},
	}
	c.freeSpace = func() (int64, error) {
		free, _, err := disk.Space(filepath.Dir(dir))
		return free, err
	}
	c.load()
	c.Trim()
	return c
}

// load indexes the files in the directory, in the order in which they were written, and deletes those that are not blocks.
func (c *Cache) load() {
	files, err := os.ReadDir(c.dir)
	if !errors.Is(err, fs.ErrNotExist) {
		c.warn(err)
	}

	var blocks []*block
	for _, f := range files {
		if b, ok := parseName(f.Name()); ok && f.Type().IsRegular() {
			blocks = append(blocks, b)
		} else {
			c.warn(os.RemoveAll(filepath.Join(c.dir, f.Name())))
		}
	}
	slices.SortFunc(blocks, func(a, b *block) int { return cmp.Compare(a.serial, b.serial) })

	c.update(func() (discarded []*block) {
		for _, b := range blocks {
			c.serial = b.serial
			c.account(b, 1)
			discarded = append(discarded, c.insert(b)...)
		}
		return discarded
	})
}

// warn logs a failure of the disk, at most once an hour. err may be nil.
func (c *Cache) warn(err error) {
	if err != nil {
		c.warning.Do(func() { c.log.Warn("the gateway's cache is failing, so reads go to the target", zap.Error(err)) })
	}
}

// update calls change with the lock held, and afterwards deletes the files of the blocks that it returns. It leaves a block that
// is being read to [Cache.unpin].
func (c *Cache) update(change func() (discarded []*block)) {
	c.mu.Lock()
	discarded := slices.DeleteFunc(change(), func(b *block) bool { return b.readers > 0 })
	for _, b := range discarded {
		c.account(b, -1)
	}
	c.mu.Unlock()

	for _, b := range discarded {
		c.deleteFile(b)
	}
}

// deleteFile leaves a failure to [Cache.Trim]. Windows, for example, cannot delete a file that a virus scanner has open.
func (c *Cache) deleteFile(b *block) {
	if err := os.Remove(c.path(b)); err == nil || errors.Is(err, fs.ErrNotExist) {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.account(b, 1)
	c.undeleted = append(c.undeleted, b)
}

func (c *Cache) path(b *block) string { return filepath.Join(c.dir, b.name()) }

// account adds b to the totals, or subtracts it if sign is -1. The caller must hold c.mu.
func (c *Cache) account(b *block, sign int64) {
	c.cost += sign * b.cost()
	c.bytes += sign * b.size
}

// insert makes b readable, and returns the blocks that are now redundant, which may be b itself. The caller must hold c.mu.
func (c *Cache) insert(b *block) (discarded []*block) {
	o := c.objects[b.object]
	if known := o.find(b.off); known != nil && known.end() >= b.end() {
		return []*block{b}
	}
	if o == nil {
		o = new(object)
		c.objects[b.object] = o
	}

	discarded = o.insert(b)
	for _, old := range discarded {
		c.recent.Remove(old.use)
		old.use = nil
	}
	b.use = c.recent.PushFront(b)
	return discarded
}

// remove undoes insert. The caller must hold c.mu.
func (c *Cache) remove(b *block) {
	c.recent.Remove(b.use)
	b.use = nil

	o := c.objects[b.object]
	o.remove(b)
	if len(o.blocks) == 0 {
		delete(c.objects, b.object)
	}
}

// removeObject removes and returns all blocks of an object. The caller must hold c.mu.
func (c *Cache) removeObject(id seal.ObjectID) []*block {
	o := c.objects[id]
	if o == nil {
		return nil
	}
	delete(c.objects, id)
	for _, b := range o.blocks {
		c.recent.Remove(b.use)
		b.use = nil
	}
	return o.blocks
}

// evict removes and returns blocks until there is room for a further cost, which the object id is about to add. It reports
// whether it has succeeded. The caller must hold c.mu.
func (c *Cache) evict(id seal.ObjectID, cost int64) (evicted []*block, ok bool) {
	excess := c.cost + cost - c.limit
	for excess > 0 && c.recent.Len() > 0 {
		victim := c.recent.Back().Value.(*block)
		if o := c.objects[id]; o != nil && o.cost >= c.limit/objectShare {
			victim = o.blocks[rand.IntN(len(o.blocks))]
		}
		c.remove(victim)
		evicted = append(evicted, victim)
		if victim.readers == 0 {
			excess -= victim.cost()
		}
	}
	return evicted, excess <= 0
}

// Trim adapts the cache to the free space of its disk, and retries failed deletions. Adding blocks does so too, but the
// caller should repeat it regularly, so that an idle cache also yields to other users of the disk.
func (c *Cache) Trim() {
	// Without a result, the cache keeps its last limit.
	free, err := c.freeSpace()
	if err != nil && c.maxSize > 0 {
		c.warn(err)
		return
	}
	c.update(func() []*block {
		c.limit = max(min(c.maxSize, (free+c.bytes-reservedSpace)/2), 0)
		evicted, _ := c.evict(seal.ObjectID{}, 0)
		evicted = append(evicted, c.undeleted...)
		c.undeleted = nil
		return evicted
	})
}

// Drop deletes the blocks of an object. It does not affect those that are still being written, and those that are being read go
// when their reader has finished.
func (c *Cache) Drop(id seal.ObjectID) {
	c.update(func() []*block { return c.removeObject(id) })
}

// Has reports whether an object has blocks.
func (c *Cache) Has(id seal.ObjectID) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.objects[id] != nil
}

// Objects returns the set of the objects that have blocks.
func (c *Cache) Objects() map[seal.ObjectID]bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	ids := make(map[seal.ObjectID]bool, len(c.objects))
	for id := range c.objects {
		ids[id] = true
	}
	return ids
}

// Size returns how many bytes count towards the limit, and the limit that the settings and the disk allow.
func (c *Cache) Size() (used, limit int64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.cost, c.limit
}
