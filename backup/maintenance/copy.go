package maintenance

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"

	"golang.org/x/sync/errgroup"

	"coffer/backup/internal/chunk"
	"coffer/backup/internal/pack"
	"coffer/backup/internal/store"
	"coffer/backup/internal/table"
	"coffer/backup/report"
	"coffer/upstream"
)

// copy saves the needed chunks from packs that are about to be deleted by writing them to new packs. If a chunk cannot
// be saved, the packs that contain it are protected from deletion. Running out of space is recorded in p.full instead
// of being returned as an error.
func (p *pruner) copy(ctx context.Context, removing map[pack.Name]bool) error {
	if len(removing) == 0 {
		return nil
	}
	chunkStore := p.repo.chunkStore

	// from has the numbers of the packs that contain a needed chunk.
	from := make(map[int]bool)
	err := p.table.Visit(func(id chunk.ID, loc table.Loc) {
		if !from[loc.Pack] && removing[p.table.Name(loc.Pack)] && p.needs(id) {
			from[loc.Pack] = true
		}
	})
	if err != nil || len(from) == 0 {
		return err
	}

	err = p.copyPacks(ctx, from, removing)
	if errors.Is(err, upstream.ErrFull) {
		p.full = err

		// Finishing an empty writer indexes the packs written so far.
		err = chunkStore.NewWriter(ctx).Finish()
	}
	if err != nil && !errors.Is(err, upstream.ErrFull) {
		return err
	}

	// A copy is safe only if an index object describes it, and the backend confirms that it has both.
	indexed := err == nil
	if err := chunkStore.Confirm(ctx); err != nil {
		return err
	}

	return p.table.Visit(func(id chunk.ID, loc table.Loc) {
		if !from[loc.Pack] || !p.needs(id) {
			return
		}
		safe := indexed && chunkStore.Has(id, removing)
		if !safe {
			p.hold(id)
		}
	})
}

// hold protects all packs that contain the chunk from deletion for the rest of this pass. It is called when a needed
// chunk could not be copied. The pass then also holds back some other deletions; see the stuck field of [pruner].
func (p *pruner) hold(id chunk.ID) {
	p.stuck = true
	for _, loc := range p.table.All(id) {
		p.held[p.table.Name(loc.Pack)] = true
	}
}

// needs reports whether a snapshot needs a chunk.
func (p *pruner) needs(id chunk.ID) bool {
	l, ok := p.table.Lookup(id)
	return ok && p.used.has(l)
}

// packsThatFit returns as many of the given packs as there is room to rewrite, preferring those with the least data to
// copy. It skips lost packs, and sets p.full if space runs out. Only half of the free space is used, because the
// originals remain for a day and backups need room too.
func (p *pruner) packsThatFit(ctx context.Context, from map[int]bool) (map[int]bool, error) {
	free, err := p.repo.chunkStore.Backend().Free(ctx)
	room := (free - p.copied) / 2
	cheapestFirst := slices.SortedFunc(maps.Keys(from), func(a, b int) int {
		return cmp.Compare(p.needed[a].bytes, p.needed[b].bytes)
	})

	chosen := make(map[int]bool)
	for _, number := range cheapestFirst {
		if p.table.State(number) == table.Lost {
			continue
		}
		room -= p.needed[number].bytes
		if room < 0 {
			p.full = upstream.ErrFull
			break
		}
		chosen[number] = true
	}
	return chosen, err
}

// copyPacks copies the chunks that snapshots still need into new packs, as far as free space allows. The first map
// selects the source packs by number. The second holds all packs that are about to be deleted, which deduplication
// must ignore.
func (p *pruner) copyPacks(ctx context.Context, from map[int]bool, removing map[pack.Name]bool) error {
	chosen, err := p.packsThatFit(ctx, from)
	if err != nil || len(chosen) == 0 {
		return err
	}
	w := p.repo.chunkStore.NewRewriter(ctx, removing)

	// One reader can work while the other waits for the backend.
	var readers errgroup.Group
	readers.SetLimit(min(2, p.repo.chunkStore.Workers()))
	err = p.eachManifest(w.Context(), func(number int, manifest *pack.Manifest) error {
		if chosen[number] {
			readers.Go(func() error {
				w.Fail(p.copyPack(w, manifest, removing))
				return nil
			})
		}
		return nil
	})
	w.Fail(err)

	// Finish returns the first error of the readers.
	_ = readers.Wait()
	err = w.Finish()

	p.copied += w.Uploaded()
	p.result.Uploaded += w.Uploaded()
	return err
}

// copyPack copies the chunks that snapshots still need from one pack to w. It skips chunks that are unreadable or have
// an intact copy in a surviving pack. The map lists the packs that will not survive the prune.
func (p *pruner) copyPack(w *store.Writer, manifest *pack.Manifest, removing map[pack.Name]bool) error {
	ctx := w.Context()
	requests, err := p.chunksToCopy(ctx, manifest, removing)
	if err != nil {
		return err
	}
	info := table.Info{Name: manifest.Name, Size: manifest.Size, Segments: table.SegmentInfos(manifest)}

	// job collects the chunks of one segment, so that they stay together.
	var job *store.Job
	copyChunk := func(i int, data []byte, err error) error {
		segment := info.Segments[requests[i].Segment]
		switch {
		case report.IsLost(err):
			// Skip the chunk. [pruner.copy] will notice that it has no other copy and keep its pack.
		case err != nil:
			return err
		case segment.Tree:
			return w.AddNode(requests[i].ID, data)
		default:
			if job == nil {
				job = store.NewJob(!segment.Compressed)
			}
			job.Add(data, nil, nil)
		}

		segmentContinues := i+1 < len(requests) && requests[i+1].Segment == requests[i].Segment
		if job == nil || segmentContinues {
			return nil
		}
		complete := job
		job = nil
		return w.Submit(complete)
	}

	var reader store.SegmentReader
	return reader.ReadPack(ctx, p.repo.chunkStore, info, requests, copyChunk)
}

// chunksToCopy returns the chunks that must be copied out of a pack before it is deleted. A chunk must be copied if a
// snapshot still needs it and no surviving pack has an intact copy. The map argument holds all packs that are about
// to be deleted.
func (p *pruner) chunksToCopy(
	ctx context.Context, manifest *pack.Manifest, removing map[pack.Name]bool,
) (requests []store.ChunkRequest, err error) {
	chunkStore := p.repo.chunkStore
	manifest.Each(func(segment int, off uint32, c pack.Chunk) {
		if err != nil || !p.needs(c.ID) {
			return
		}

		// Verify comes first, because it marks a pack with a damaged copy as lost.
		err = chunkStore.Verify(ctx, c.ID, removing)
		if !chunkStore.Has(c.ID, removing) {
			requests = append(requests, store.ChunkRequest{ID: c.ID, Segment: uint32(segment), Off: off, Len: c.Len})
		}
	})
	return requests, err
}
