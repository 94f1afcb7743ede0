package restore

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"

	"golang.org/x/sync/errgroup"

	"coffer/backup/internal/pack"
	"coffer/backup/internal/store"
	"coffer/backup/internal/table"
)

// chunkWrite is a chunk that a file needs at an offset.
type chunkWrite struct {
	store.ChunkRequest
	file *outFile
	off  int64
}

// packWrites are the chunks that are wanted from a pack.
type packWrites struct {
	number int // the order in which packs were stored, which is about the order of the files
	list   []chunkWrite
}

// addToBatch adds the chunks of the file f to the current batch. Whenever the batch becomes full, addToBatch fetches
// all chunks in the batch.
func (r *restorer) addToBatch(ctx context.Context, f *outFile, spans []store.Span) error {
	f.pending.Store(int32(len(spans)))
	r.batch = append(r.batch, f)

	for _, s := range f.resume(ctx, spans) {
		loc, _ := r.store.Lookup(s.ID)
		p := r.writes[loc.Name]
		if p == nil {
			p = &packWrites{number: loc.Pack}
			r.writes[loc.Name] = p
		}
		chunk := store.ChunkRequest{ID: s.ID, Segment: uint32(loc.Segment), Off: loc.Off, Len: loc.Len}
		p.list = append(p.list, chunkWrite{ChunkRequest: chunk, file: f, off: s.Off})

		r.writeCount++
		if r.writeCount >= r.store.BatchSize() {
			if err := r.finishBatch(ctx); err != nil {
				return err
			}
		}
	}
	return nil
}

// split divides the chunks to fetch from a pack file into at most n sorted groups, for parallel reading. Chunks in the
// same compressed segment stay together.
func (p *packWrites) split(n int) (parts [][]chunkWrite) {
	slices.SortStableFunc(p.list, func(a, b chunkWrite) int { return cmp.Compare(a.Segment, b.Segment) })
	for rest := p.list; len(rest) > 0; {
		// Take an equal share, rounded up, and extend it to the end of its last segment.
		end := max(1, min(len(rest), (len(p.list)+n-1)/n))
		for end < len(rest) && rest[end].Segment == rest[end-1].Segment {
			end++
		}
		parts = append(parts, rest[:end])
		rest = rest[end:]
	}
	return parts
}

// fetch reads the batch's packs concurrently. A pack with more than one worker's share of the chunks is split into ranges
// that are read in parallel.
func (r *restorer) fetch(ctx context.Context) error {
	r.undo.write()

	byNumber := func(a, b pack.Name) int { return cmp.Compare(r.writes[a].number, r.writes[b].number) }
	packs := slices.SortedFunc(maps.Keys(r.writes), byNumber)
	workers := max(3, r.store.Workers())

	// A reader keeps the buffers of its largest segment, so only small reads can have many readers.
	large := newReaders(workers)
	small := newReaders(store.Fetchers)

	g, gctx := errgroup.WithContext(ctx)
	for _, n := range packs {
		info, err := r.store.Pack(n)
		if err != nil {
			return errors.Join(err, g.Wait())
		}

		shares := (len(r.writes[n].list)*workers + r.writeCount - 1) / r.writeCount
		for _, part := range r.writes[n].split(shares) {
			readers := large
			if isSmall(info, part) {
				readers = small
			}

			// Waiting for a free reader limits the number of goroutines.
			reader := <-readers
			if gctx.Err() != nil {
				return cmp.Or(g.Wait(), context.Cause(ctx))
			}
			g.Go(func() error {
				defer func() { readers <- reader }()
				return r.fetchPack(gctx, reader, info, part)
			})
		}
	}
	return g.Wait()
}

// newReaders returns a pool of n readers.
func newReaders(n int) chan *store.SegmentReader {
	readers := make(chan *store.SegmentReader, n)
	for range n {
		readers <- new(store.SegmentReader)
	}
	return readers
}

// isSmall reports whether the given chunks can be fetched with one small read ([store.SmallRead]). The read covers
// whole segments of the pack file, from the first chunk to the last. The chunks must be sorted by segment.
func isSmall(info table.Info, part []chunkWrite) bool {
	size := 0
	for _, segment := range info.Segments[part[0].Segment : part[len(part)-1].Segment+1] {
		size += int(segment.Plain)
	}
	return size <= store.SmallRead
}

// fetchPack writes the chunks that are wanted from a pack. If a chunk is lost, it reports the file and continues.
func (r *restorer) fetchPack(ctx context.Context, reader *store.SegmentReader, info table.Info, part []chunkWrite) error {
	requests := make([]store.ChunkRequest, len(part))
	for i := range part {
		requests[i] = part[i].ChunkRequest
	}

	return reader.ReadPack(ctx, r.store, info, requests, func(i int, data []byte, err error) error {
		r.received.Add(int64(len(data)))
		if err == nil {
			part[i].file.write(part[i].off, data)
		} else if ctx.Err() == nil {
			part[i].file.fail(err)
		}
		return nil
	})
}
