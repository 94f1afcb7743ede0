package scan

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"sync/atomic"

	"coffer/backup/internal/chunk"
	"coffer/backup/tree"
)

// complete stores a directory whose entries are all known, and informs its parent.
func (r *run) complete(d *dirNode) error {
	if err := context.Cause(r.ctx); err != nil {
		return err
	}

	// A slot without a Type belongs to a name that is excluded or has vanished.
	d.entries = slices.DeleteFunc(d.entries, func(e tree.Entry) bool { return e.Type == 0 })
	var err error
	switch {
	case d.page != nil:
		return r.completePage(d)
	case d.pages != nil:
		err = r.joinPages(d, d.self(), nil)
	default:
		err = r.encode(d, d.self(), d.entries)
	}
	if err != nil {
		return err
	}

	r.removeUnfinished(d)
	d.free()
	if d.parent == nil {
		return nil
	}
	return d.parent.done(d.slot)
}

// free drops the lists of a complete node, because the node itself may stay in memory.
func (n *dirNode) free() {
	n.names = nil
	n.entries = nil
	n.busy = nil
	n.previous = nil
}

// encode stores the listing of the directory d, adding the log files of its SQLite databases. It records the listing's
// ID and totals in the directory's own entry, self. Entries that cannot be encoded are reported and omitted.
func (r *run) encode(d *dirNode, self *tree.Entry, entries []tree.Entry) (err error) {
	entries = d.withLogs(entries)
	r.noteACLOwners(entries)

	self.Subtree, err = tree.Encode(entries, r.storeNode)
	if errors.Is(err, tree.ErrFormat) {
		// The file system reported metadata that the format cannot represent.
		entries = r.withoutInvalid(d, entries)
		self.Subtree, err = tree.Encode(entries, r.storeNode)
	}
	self.Size, self.Count = Totals(entries)
	if err != nil {
		return fmt.Errorf("directory %q: %w", d.path, err)
	}
	return nil
}

// withoutInvalid returns a copy of entries without those that cannot be encoded, which it reports as failed.
func (r *run) withoutInvalid(d *dirNode, entries []tree.Entry) []tree.Entry {
	return slices.DeleteFunc(slices.Clone(entries), func(e tree.Entry) bool {
		err := e.Check()
		if err != nil {
			r.failed(d, e.Name, fmt.Errorf("cannot be stored: %w", err), true)
		}
		return err != nil
	})
}

// Totals returns the size of all files in and below a directory, and the number of entries. If sparse files are so
// large that the sum overflows, the size is math.MaxInt64.
func Totals(entries []tree.Entry) (size int64, count uint64) {
	count = uint64(len(entries))
	for i := range entries {
		e := &entries[i]
		if e.Type == tree.Dir {
			count += e.Count
		}
		if e.Type == tree.Dir || e.Type == tree.File {
			size += e.Size
		}

		// The sum has overflowed.
		if size < 0 {
			size = math.MaxInt64
		}
	}
	return size, count
}

// content collects the ids of a file's chunks during one attempt to read the file. Workers write the ids through
// pointers, so a block of ids must never move in memory.
type content struct {
	task
	link        *link       // if not nil, other hard links wait for this content
	log         *tree.Entry // if not nil, the content belongs to this log of the database in slot
	blocks      [][]chunk.ID
	size        int64 // of the chunks so far
	holes       []tree.Hole
	highEntropy bool         // see [tree.LooksEncrypted]
	pending     atomic.Int32 // chunks without id, plus one until the reader is done
	valid       bool         // this attempt succeeded; the reader sets it before its call of ChunkDone
}

func newContent(t task) *content {
	c := &content{task: t}
	c.pending.Store(1)
	return c
}

// maxBlock limits a block of ids. The first block has one id, because most files have one chunk.
const maxBlock = 4096

// next returns a place to store the ID of the file's next chunk. For the first chunk, it also notes whether the data
// looks encrypted. It implements [chunkIDs].
func (c *content) next(data []byte) *chunk.ID {
	if len(c.blocks) == 0 {
		c.highEntropy = tree.LooksEncrypted(data)
	}

	c.pending.Add(1)
	c.size += int64(len(data))
	c.node.run.partBytes.Add(int64(len(data)))

	// Blocks must not be reallocated, so a full one is followed by a new, larger one.
	last := len(c.blocks) - 1
	if last < 0 || len(c.blocks[last]) == cap(c.blocks[last]) {
		size := 1
		if last >= 0 {
			size = min(8*cap(c.blocks[last]), maxBlock)
		}
		c.blocks = append(c.blocks, make([]chunk.ID, 0, size))
		last++
	}

	b := c.blocks[last]
	c.blocks[last] = b[:len(b)+1]
	return &c.blocks[last][len(b)]
}

func (c *content) ids() []chunk.ID {
	if len(c.blocks) == 1 {
		return c.blocks[0]
	}
	return slices.Concat(c.blocks...)
}

// ChunkDone decrements the file's count of pending work. It must be called once for each chunk, and once more when
// the reader is done. The last call completes the file, unless this attempt to read the file has failed.
func (c *content) ChunkDone() error {
	if c.pending.Add(-1) > 0 || !c.valid {
		return nil
	}
	return c.node.run.fileDone(c)
}

// fileDone stores a file's chunk IDs in its entry once all are known, and notifies its directory and any hard links
// that are waiting for it.
func (r *run) fileDone(c *content) error {
	e := cmp.Or(c.log, c.entry())
	e.Holes = c.holes
	markHighEntropy(e, c.highEntropy)
	if err := e.SetContent(c.ids(), r.storeNode); err != nil {
		return fmt.Errorf("file %q: %w", tree.Join(c.node.path, e.Name), err)
	}

	// An SQLite log has no slot of its own and only counts as a pending child of its directory.
	if c.log != nil {
		return c.node.childDone()
	}

	// Complete the hard links that were waiting for these IDs.
	if c.link != nil {
		for _, follower := range c.link.complete(e) {
			if err := r.copyLink(c.link, follower); err != nil {
				return err
			}
		}
	}
	r.compareReread(c.task)
	return r.finish(c.node, c.slot)
}

// finish adds a finished file to the progress counters and marks its slot in d as done.
func (r *run) finish(d *dirNode, slot int) error {
	r.doneFiles.Add(1)
	r.doneBytes.Add(d.entries[slot].Size)
	return d.done(slot)
}
