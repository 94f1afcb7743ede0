package restic

import (
	"context"
	"sync"

	"golang.org/x/sync/errgroup"
)

// Directories are read in aligned blocks, because restic stores a directory next to its subdirectories, but after them.
const (
	blockSize  = 1 << 20
	cacheBytes = 32 << 20
)

// block is a range of blockSize bytes in a pack.
type block struct {
	pack   int32
	offset uint32
}

// blockOf returns the block that contains a blob, or false if the blob crosses the end of the block.
func blockOf(p blobLocation) (block, bool) {
	within := p.offset % blockSize
	return block{p.pack, p.offset - within}, within+p.length <= blockSize
}

// blockCache holds recently read blocks.
type blockCache struct {
	mu     sync.Mutex
	blocks map[block][]byte
	bytes  int
}

func (c *blockCache) get(b block) ([]byte, bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	data, ok := c.blocks[b]
	return data, ok
}

// put adds a block. A full cache evicts random ones, which unlike the least recently used are not the next that a second walk needs.
func (c *blockCache) put(b block, data []byte) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.blocks == nil {
		c.blocks = make(map[block][]byte)
	}

	c.bytes += len(data) - len(c.blocks[b])
	delete(c.blocks, b)
	for old, oldData := range c.blocks {
		if c.bytes <= cacheBytes {
			break
		}
		c.bytes -= len(oldData)
		delete(c.blocks, old)
	}
	c.blocks[b] = data
}

// readBlock returns a block, from the cache if possible.
func (r *Repo) readBlock(ctx context.Context, b block) ([]byte, error) {
	if data, ok := r.trees.get(b); ok {
		return data, nil
	}
	data, err := r.readPack(ctx, b.pack, b.offset, blockSize)
	if err != nil {
		return nil, err
	}
	r.trees.put(b, data)
	return data, nil
}

// treeBlob reads and verifies the blob of a directory.
func (r *Repo) treeBlob(ctx context.Context, id ID) (_ []byte, err error) {
	if _, err := r.Locate(id); err != nil {
		return nil, err
	}

	p := r.blobs[id]
	var stored []byte
	b, fits := blockOf(p)
	if fits {
		stored, err = r.readBlock(ctx, b)
	} else {
		b.offset = p.offset
		stored, err = r.readPack(ctx, p.pack, p.offset, p.length)
	}
	if err != nil {
		return nil, err
	}
	return r.blobIn(stored, b.offset, id)
}

// Prefetch loads directories into the cache with concurrent requests, until half of the cache is filled. It stops at the first
// error, which [Repo.Tree] will meet again.
func (r *Repo) Prefetch(ctx context.Context, trees []ID) {
	// The end of the last wanted blob estimates the size of a block, since restic stores the root of a small backup last.
	sizes := make(map[block]int)
	room := cacheBytes / 2
	for _, id := range trees {
		p, indexed := r.blobs[id]
		b, fits := blockOf(p)
		if _, cached := r.trees.get(b); cached || !indexed || !fits {
			continue
		}

		size := max(sizes[b], int(p.offset-b.offset+p.length))
		room -= size - sizes[b]
		if room < 0 {
			break
		}
		sizes[b] = size
	}

	g, ctx := errgroup.WithContext(ctx)
	g.SetLimit(fetchers)
	for b := range sizes {
		g.Go(func() error {
			_, err := r.readBlock(ctx, b)
			return err
		})
	}
	_ = g.Wait()
}
