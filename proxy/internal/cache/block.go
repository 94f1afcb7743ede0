package cache

import (
	"cmp"
	"container/list"
	"fmt"
	"slices"

	"coffer/seal"
)

const (
	maxBlock = 4 << 20

	// pageSize is the unit in which most file systems allocate space.
	pageSize = 4 << 10

	// minCost is what the smallest block counts as. ext4 has one inode for this many bytes, so the limit on the size also keeps
	// the cache from using up the inodes, and it bounds the memory.
	minCost = 16 << 10
)

// block is a range of a sealed object.
type block struct {
	object    seal.ObjectID
	off, size int64
	serial    uint64 // keeps the names of files unique, and orders them after a restart

	// Cache.mu guards these.
	use     *list.Element // in [Cache.recent]; nil unless the block is readable
	readers int
}

func (b *block) end() int64 { return b.off + b.size }

// cost returns the bytes that b counts as, which include a page for the file system's own records.
func (b *block) cost() int64 { return max((b.size+2*pageSize-1)/pageSize*pageSize, minCost) }

const nameFormat = "%x-%d-%d-%d"

func (b *block) name() string { return fmt.Sprintf(nameFormat, b.object[:], b.off, b.size, b.serial) }

// parseName is the inverse of [block.name].
func parseName(name string) (*block, bool) {
	b := new(block)
	var id []byte
	_, err := fmt.Sscanf(name, nameFormat, &id, &b.off, &b.size, &b.serial)
	copy(b.object[:], id)
	return b, err == nil && b.name() == name && b.size > 0 && b.size <= maxBlock && b.off >= 0 && b.end() > 0
}

// object holds the readable blocks of one sealed object. They may overlap, but none contains another, so sorting them by
// their start also sorts them by their end.
type object struct {
	blocks []*block
	cost   int64
}

// search returns the position of the first block that starts at or after off.
func (o *object) search(off int64) int {
	i, _ := slices.BinarySearchFunc(o.blocks, off, func(b *block, off int64) int { return cmp.Compare(b.off, off) })
	return i
}

// find returns the block that contains off and reaches furthest, or nil. o may be nil.
func (o *object) find(off int64) *block {
	if o == nil {
		return nil
	}
	if i := o.search(off+1) - 1; i >= 0 && o.blocks[i].end() > off {
		return o.blocks[i]
	}
	return nil
}

// insert adds b, which no block may contain, in place of the blocks that b contains, and returns those.
func (o *object) insert(b *block) (contained []*block) {
	first := o.search(b.off)
	for _, old := range o.blocks[first:] {
		if old.end() > b.end() {
			break
		}
		contained = append(contained, old)
		o.cost -= old.cost()
	}
	o.blocks = slices.Replace(o.blocks, first, first+len(contained), b)
	o.cost += b.cost()
	return contained
}

func (o *object) remove(b *block) {
	i := o.search(b.off)
	o.blocks = slices.Delete(o.blocks, i, i+1)
	o.cost -= b.cost()
}
