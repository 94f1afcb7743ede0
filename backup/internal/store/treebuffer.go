package store

import (
	"bytes"
	"sync"

	"coffer/backup/internal/chunk"
	"coffer/backup/internal/pack"
)

// treePackSize is the size of a pack of directories, after compression. Packs of directories contain no file data, so
// that reading all directories takes few requests.
const treePackSize = 8 << 20

// treeBuffer collects directory nodes into segments. The goroutine that fills a segment compresses it directly rather
// than submitting a [Job], because it may be a worker itself, and workers waiting for a free worker would deadlock.
type treeBuffer struct {
	mu         sync.Mutex
	compressor *pack.Compressor
	seg        pack.Segment // the segment that is being filled
	raw        []byte
	ready      []treeSegment // compressed
	bytes      int           // in ready
}

type treeSegment struct {
	seg  pack.Segment
	body []byte
}

// AddNode stores a metadata chunk, which is either an encoded directory node or a list of a large file's chunk IDs. It
// does nothing if the chunk is already stored.
func (w *Writer) AddNode(id chunk.ID, node []byte) error {
	if !w.reserve(id) {
		return nil
	}
	w.added.Add(int64(len(node)))

	t := &w.trees
	t.mu.Lock()
	defer t.mu.Unlock()

	// If the node does not fit, complete the segment. If the segments then fill a pack, send it.
	if len(t.raw) > 0 && len(t.raw)+len(node) > w.store.format.SegmentSize {
		t.compress()
		if t.bytes >= min(treePackSize, w.packSize()) {
			if err := t.uploadAsPack(w); err != nil {
				return err
			}
		}
	}

	t.raw = append(t.raw, node...)
	t.seg.Chunks = append(t.seg.Chunks, pack.Chunk{ID: id, Len: uint32(len(node))})
	return nil
}

// compress compresses the current segment and starts a new one.
func (t *treeBuffer) compress() {
	if len(t.seg.Chunks) == 0 {
		return
	}

	seg := t.seg
	seg.Tree = true
	body, compressed := t.compressor.Compress(t.raw)
	seg.Compressed = compressed
	seg.Stored = uint32(len(body))
	t.ready = append(t.ready, treeSegment{seg: seg, body: bytes.Clone(body)})
	t.bytes += len(body)

	t.seg = pack.Segment{}
	t.raw = t.raw[:0]
}

// uploadAsPack moves the buffered compressed segments into a new pack and queues the pack for upload.
func (t *treeBuffer) uploadAsPack(w *Writer) error {
	ready := t.ready
	t.ready = nil
	t.bytes = 0

	p, err := w.awaitEmptyPack()
	if err != nil {
		return err
	}
	for _, x := range ready {
		p.add(x.seg, x.body)
	}
	return w.queueUpload(p)
}

// flush adds the remaining segments to the open pack of file data. If they do not fit, they get a new pack.
func (t *treeBuffer) flush(w *Writer) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.compress()

	w.mu.Lock()
	room := w.current == nil || w.current.size+t.bytes <= w.store.format.PackSize
	w.mu.Unlock()
	if !room {
		return t.uploadAsPack(w)
	}

	for _, x := range t.ready {
		if err := w.append(x.seg, x.body); err != nil {
			return err
		}
	}
	t.ready = nil
	t.bytes = 0
	return nil
}
