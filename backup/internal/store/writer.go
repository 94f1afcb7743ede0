package store

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"coffer/backup/internal/chunk"
	"coffer/backup/internal/pack"
)

// A Writer publishes an index object after this many packs, after packs with this many chunks, or after this time. The
// numbers limit the memory for packs that no index object describes yet, and the time limits what a killed backup has
// to upload again.
const (
	indexPacks  = 32
	indexChunks = 1 << 16
	indexTime   = 20 * time.Second
)

// maxUploads is the maximum number of packs that a Writer holds in memory and uploads concurrently.
const maxUploads = 3

// writers counts the Writers of this process that have started a pack. They share the memory of one by making smaller
// packs. Unlike a common pool of buffers, this never lets a target that hangs block the others.
var writers atomic.Int64

// Job is the data for a segment: several small files, or one chunk of a large file.
type Job struct {
	incompressible bool // not worth compressing
	raw            []byte
	chunks         []jobChunk
}

var jobs = sync.Pool{New: func() any { return new(Job) }}

// NewJob returns an empty Job. incompressible means that its data is not worth compressing. After Submit, the Job
// belongs to the Writer.
func NewJob(incompressible bool) *Job {
	j := jobs.Get().(*Job)
	j.incompressible = incompressible
	return j
}

// jobChunk is one chunk of a Job.
type jobChunk struct {
	off, len int
	id       *chunk.ID
	done     ChunkListener // may be nil
}

// ChunkListener is notified once a chunk has been hashed and queued for storage. An error from ChunkDone stops the Writer.
type ChunkListener interface{ ChunkDone() error }

// Add appends a copy of the chunk data to the Job. After the Job is submitted, a worker stores the chunk's ID in *out
// and then calls done.ChunkDone. Both out and done may be nil.
func (j *Job) Add(data []byte, out *chunk.ID, done ChunkListener) {
	if out == nil {
		out = new(chunk.ID)
	}
	j.chunks = append(j.chunks, jobChunk{off: len(j.raw), len: len(data), id: out, done: done})
	j.raw = append(j.raw, data...)
}

// Len returns the number of chunks.
func (j *Job) Len() int { return len(j.chunks) }

// Size returns the total size of the chunks in bytes.
func (j *Job) Size() int { return len(j.raw) }

// Writer is the pipeline that stores chunks. Submit passes data to workers, one per core, which hash, deduplicate and
// compress it into the open pack, and senders upload the packs as they fill up. Submit blocks when too many jobs or
// packs are in memory.
type Writer struct {
	store  *Store
	except map[pack.Name]bool // packs whose chunks do not count as stored

	jobs    chan *Job
	full    chan *openPack
	free    chan *bytes.Buffer // buffers for packs; their number limits the memory
	workers sync.WaitGroup
	senders sync.WaitGroup
	ctx     context.Context // ends with the first error of a worker or sender
	cancel  context.CancelCauseFunc

	mu       sync.Mutex
	reserved map[chunk.ID]struct{} // chunks in packs that are not uploaded yet
	current  *openPack
	indexed  time.Time  // when the last index object was due, or the Writer started
	trees    treeBuffer // has its own lock, which is taken before mu
	backlog  backlog
	counted  atomic.Bool // in writers

	working   workCount // unfinished jobs
	uploading workCount // packs that are not durable yet

	added    atomic.Int64
	uploaded atomic.Int64
	packs    atomic.Int64
}

// NewWriter returns a Writer that stores chunks in s. The caller must call [Writer.Finish] to stop the Writer's
// goroutines.
func (s *Store) NewWriter(ctx context.Context) *Writer { return s.NewRewriter(ctx, nil) }

// NewRewriter is like NewWriter but does not deduplicate against the given packs, which a prune is about to remove.
func (s *Store) NewRewriter(ctx context.Context, packs map[pack.Name]bool) *Writer {
	w := &Writer{
		store:     s,
		except:    packs,
		jobs:      make(chan *Job, s.Workers()),
		full:      make(chan *openPack),
		free:      make(chan *bytes.Buffer, maxUploads),
		reserved:  make(map[chunk.ID]struct{}),
		indexed:   time.Now(),
		working:   newWorkCount(),
		uploading: newWorkCount(),
	}
	s.pacer.writers.Add(1)
	w.trees.compressor = pack.NewCompressor()
	w.ctx, w.cancel = context.WithCancelCause(ctx)

	for range maxUploads {
		w.free <- new(bytes.Buffer)
		w.senders.Go(func() { w.Fail(w.send()) })
	}
	for range s.Workers() {
		w.workers.Go(func() { w.Fail(w.work()) })
	}
	return w
}

// Context returns a context that is canceled on the first error.
func (w *Writer) Context() context.Context { return w.ctx }

// Added returns the size of all new chunks, before compression.
func (w *Writer) Added() int64 { return w.added.Load() }

// Uploaded returns the number of bytes uploaded.
func (w *Writer) Uploaded() int64 { return w.uploaded.Load() }

// Packs returns the number of packs uploaded.
func (w *Writer) Packs() int64 { return w.packs.Load() }

// Fail stops the Writer, unless err is nil. Finish returns the first error.
func (w *Writer) Fail(err error) {
	if err != nil {
		w.cancel(err)
	}
}

// Backlog returns the number of bytes that were submitted but have not been uploaded yet.
func (w *Writer) Backlog() int64 { return w.backlog.size() }

// Admit waits until the connection can take n more bytes, and calls submit, which may pass them to [Writer.Submit].
// Without it, a Writer accepts as much as fits in its memory, which a slow connection may need many minutes for.
func (w *Writer) Admit(n int, submit func() error) error {
	if err := w.backlog.reserve(w.ctx, w.backlogLimit, n); err != nil {
		return err
	}
	defer w.backlog.add(-n)
	return submit()
}

// Submit hands a job to the workers.
func (w *Writer) Submit(j *Job) error {
	w.working.add(1)
	w.backlog.add(j.Size())
	select {
	case w.jobs <- j:
		return nil
	case <-w.ctx.Done():
		return context.Cause(w.ctx)
	}
}

// Drain waits until the workers have processed all submitted jobs and made their [ChunkListener] callbacks. It does not wait
// for uploads, and must not be called concurrently with Submit.
func (w *Writer) Drain() error { return w.working.wait(w.ctx) }

// Flush waits until all submitted data is durable and indexed. The Writer remains usable. Flush must not be called
// concurrently with Submit.
func (w *Writer) Flush() error {
	if err := w.Drain(); err != nil {
		return err
	}
	if err := w.flush(); err != nil {
		return err
	}
	if err := w.uploading.wait(w.ctx); err != nil {
		return err
	}
	return w.publishAll()
}

// Finish is like Flush, and then ends the workers and senders. It must be called exactly once, even
// after an error. It returns the first error.
func (w *Writer) Finish() error {
	close(w.jobs)
	w.workers.Wait()
	if w.ctx.Err() == nil {
		w.Fail(w.flush())
	}

	close(w.full)
	w.senders.Wait()
	if w.ctx.Err() == nil {
		w.Fail(w.publishAll())
	}

	if w.counted.Swap(true) {
		writers.Add(-1)
	}
	w.store.pacer.writers.Add(-1)

	err := context.Cause(w.ctx)
	w.cancel(nil)
	return err
}

// work is the loop of a worker. It hashes the chunks of each job, and stores the new chunks.
func (w *Writer) work() error {
	hasher := w.store.Hasher()
	compressor := pack.NewCompressor()
	for j := range w.jobs {
		for _, p := range j.chunks {
			*p.id = hasher.Sum(j.raw[p.off : p.off+p.len])
		}
		if err := w.storeJob(j, compressor); err != nil {
			return err
		}
		for _, p := range j.chunks {
			if p.done == nil {
				continue
			}
			if err := p.done.ChunkDone(); err != nil {
				return err
			}
		}

		w.backlog.add(-j.Size())
		*j = Job{raw: j.raw[:0]}
		jobs.Put(j)
		w.working.add(-1)
	}
	return nil
}

// storeJob stores the new chunks of a job as one segment.
func (w *Writer) storeJob(j *Job, compressor *pack.Compressor) error {
	// Compact the new chunks at the front of the buffer, dropping duplicates.
	var seg pack.Segment
	at := 0
	for _, p := range j.chunks {
		if !w.reserve(*p.id) {
			continue
		}
		if at != p.off {
			copy(j.raw[at:], j.raw[p.off:p.off+p.len])
		}
		at += p.len
		seg.Chunks = append(seg.Chunks, pack.Chunk{ID: *p.id, Len: uint32(p.len)})
	}
	if at == 0 && len(seg.Chunks) == 0 {
		return nil
	}

	w.added.Add(int64(at))
	body := j.raw[:at]
	if !j.incompressible {
		body, seg.Compressed = compressor.Compress(body)
	}
	return w.append(seg, body)
}

// reserve reserves a chunk for the caller to store. It returns false if the chunk is already in a valid pack or
// reserved by another worker. The reservation lasts until the chunk's pack has been uploaded.
func (w *Writer) reserve(id chunk.ID) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	if _, claimed := w.reserved[id]; claimed || w.store.Has(id, w.except) {
		return false
	}
	w.reserved[id] = struct{}{}
	return true
}

// append adds a segment to the open pack, and gives the pack to a sender if it is full. It loops, because other workers
// may fill a new pack first.
func (w *Writer) append(seg pack.Segment, body []byte) error {
	seg.Stored = uint32(len(body))
	for {
		added, full := w.tryAppend(seg, body)
		if full != nil {
			if err := w.queueUpload(full); err != nil {
				return err
			}
		}
		if added {
			return nil
		}
		if err := w.open(); err != nil {
			return err
		}
	}
}

// tryAppend adds a segment to the open pack, if there is one and the segment fits. If that pack is full, or has
// reached [Writer.packSize], tryAppend detaches and returns it, and the caller must queue it for upload.
func (w *Writer) tryAppend(seg pack.Segment, body []byte) (added bool, full *openPack) {
	enough := w.packSize()
	w.mu.Lock()
	defer w.mu.Unlock()

	p := w.current
	added = p != nil && p.fits(&seg, len(body))
	if added {
		p.add(seg, body)
	}
	if added && p.size < enough {
		w.backlog.buffered.Store(int64(p.size))
		return true, nil
	}
	return added, w.detach()
}

// memoryShare returns the size of a pack, in bytes, that keeps w within its part of the process's memory.
func (w *Writer) memoryShare() int {
	return max(w.store.format.PackSize/int(max(writers.Load(), 1)), minPack)
}

// backlogLimit returns the size of a full backlog in bytes. Each Writer needs other buffers too, so several of them
// together get less than a single one.
func (w *Writer) backlogLimit() int64 {
	paced, _ := w.store.pacer.limits()
	if writers.Load() <= 1 {
		return paced
	}
	return min(paced, 2*int64(w.memoryShare()))
}

// packSize returns the size from which a pack should be uploaded although it has more room, in bytes.
func (w *Writer) packSize() int {
	_, paced := w.store.pacer.limits()
	return int(min(paced, int64(w.memoryShare())))
}

// detach returns the open pack, or nil, and leaves w without one. The caller holds w.mu.
func (w *Writer) detach() *openPack {
	p := w.current
	w.current = nil
	w.backlog.buffered.Store(0)
	return p
}

// open starts a new pack, unless another worker already has.
func (w *Writer) open() error {
	p, err := w.awaitEmptyPack()
	if err != nil {
		return err
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.current != nil {
		w.free <- p.out
		return nil
	}
	w.current = p
	return nil
}

// awaitEmptyPack waits for a free buffer and starts a pack in it.
func (w *Writer) awaitEmptyPack() (*openPack, error) {
	if !w.counted.Swap(true) {
		writers.Add(1)
	}

	select {
	case buf := <-w.free:
		// The room for one more chunk of the usual size lets the pack reach its share.
		format := &w.store.format
		return newPack(buf, min(w.memoryShare()+format.Chunk.Max/2, format.PackSize)), nil
	case <-w.ctx.Done():
		return nil, context.Cause(w.ctx)
	}
}

// queueUpload hands the pack p to an upload goroutine, blocking until one accepts it.
func (w *Writer) queueUpload(p *openPack) error {
	w.uploading.add(1)
	w.backlog.add(p.size)
	select {
	case w.full <- p:
		return nil
	case <-w.ctx.Done():
		return context.Cause(w.ctx)
	}
}

// flush queues the partly filled pack and all buffered directories for upload, in one pack if they fit.
func (w *Writer) flush() error {
	if err := w.trees.flush(w); err != nil {
		return err
	}

	w.mu.Lock()
	p := w.detach()
	w.mu.Unlock()

	if p == nil {
		return nil
	}
	if len(p.manifest.Segments) == 0 {
		w.free <- p.out
		return nil
	}
	return w.queueUpload(p)
}

// send runs one upload goroutine. It uploads each full pack and then frees the pack's buffer.
func (w *Writer) send() error {
	for p := range w.full {
		if err := w.upload(p); err != nil {
			return err
		}

		// A Writer that shares the memory may not need this buffer again for long.
		if writers.Load() > 2 {
			p.out = new(bytes.Buffer)
		}
		w.free <- p.out
		w.uploading.add(-1)
	}
	return nil
}

// upload seals and stores a pack, and writes an index object if one is due.
func (w *Writer) upload(p *openPack) error {
	if err := p.seal(w.store.keys); err != nil {
		return err
	}

	err := w.store.putPack(w.ctx, p)
	if errors.Is(err, errTooSlow) {
		return w.uploadSplit(p)
	}
	if err != nil {
		return err
	}

	w.uploaded.Add(int64(p.out.Len()))
	w.packs.Add(1)
	w.notePackStored(p.manifest)
	w.backlog.add(-p.size)
	if w.indexIsDue() {
		return w.publishAll()
	}
	return w.publish(indexPacks, indexChunks)
}

// uploadSplit stores the segments of the sealed pack p in packs of the smallest size.
func (w *Writer) uploadSplit(p *openPack) error {
	plain, err := p.unseal(w.ctx, w.store.keys)
	if err != nil {
		return fmt.Errorf("splitting a pack: %w", err)
	}
	defer plain.Close()

	var body []byte
	out := new(bytes.Buffer)
	for rest := p.manifest.Segments; len(rest) > 0; {
		piece := newPack(out, minPack)
		for len(rest) > 0 && piece.size < minPack {
			body = slices.Grow(body[:0], int(rest[0].Stored))[:rest[0].Stored]
			if _, err := io.ReadFull(plain, body); err != nil {
				return fmt.Errorf("splitting a pack: %w", err)
			}
			piece.add(rest[0], body)
			rest = rest[1:]
		}
		if err := w.upload(piece); err != nil {
			return err
		}
	}
	return nil
}

// indexIsDue reports whether the packs that have been uploaded should be indexed now.
func (w *Writer) indexIsDue() bool {
	// An unindexed pack is not only sent twice: a prune also has to verify and often to repack its duplicates. On a slow
	// connection, that costs far more than another index object.
	slow := w.store.pacer.slow()

	w.mu.Lock()
	defer w.mu.Unlock()
	if !slow && time.Since(w.indexed) < indexTime {
		return false
	}
	w.indexed = time.Now()
	return true
}

// notePackStored adds an uploaded pack to the Store's chunk table. It then releases the reservations that kept other
// workers from storing the same chunks during the upload; see [Writer.reserve].
func (w *Writer) notePackStored(r *pack.Manifest) {
	w.store.notePackStored(r)
	w.mu.Lock()
	defer w.mu.Unlock()
	for i := range r.Segments {
		for j := range r.Segments[i].Chunks {
			delete(w.reserved, r.Segments[i].Chunks[j].ID)
		}
	}
}

// publish writes an index object if at least the given number of packs or chunks are still unindexed.
func (w *Writer) publish(packs, chunks int) error {
	n, err := w.store.publish(w.ctx, packs, chunks)
	w.uploaded.Add(n)
	return err
}

// publishAll adds all uploaded packs to the index, however few they are.
func (w *Writer) publishAll() error { return w.publish(1, 0) }

// workCount counts unfinished jobs or packs, like a WaitGroup whose wait can be canceled.
type workCount struct {
	n    *atomic.Int64
	none chan struct{} // wakes wait when the count reaches 0
}

func newWorkCount() workCount {
	return workCount{n: new(atomic.Int64), none: make(chan struct{}, 1)}
}

func (c workCount) add(n int64) {
	if c.n.Add(n) == 0 {
		select {
		case c.none <- struct{}{}:
		default:
		}
	}
}

func (c workCount) wait(ctx context.Context) error {
	for c.n.Load() > 0 {
		select {
		case <-c.none:
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
	return context.Cause(ctx)
}
