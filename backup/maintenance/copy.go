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

// copy copies the needed chunks of packs that are going to be deleted. If a chunk is in no other valid pack afterwards,
// copy adds all packs that contain it to p.held.
func (p *pruner) copy(ctx context.Context, going map[pack.Name]bool) error {
	if len(going) == 0 {
		return nil
	}
	from := make(map[int]bool)
	err := p.table.Visit(func(id chunk.ID, l table.Loc) {
		if !from[l.Pack] && going[p.table.Name(l.Pack)] && p.needs(id) {
			from[l.Pack] = true
		}
	})
	if err != nil || len(from) == 0 {
		return err
	}
	err = p.copyPacks(ctx, from, going)
	if errors.Is(err, upstream.ErrFull) {
		p.full = err
		err = p.repo.storage.NewWriter(ctx).Finish() // describes the packs that were written until then
	}
	described := err == nil
	if described || errors.Is(err, upstream.ErrFull) {
		err = p.repo.storage.Confirm(ctx)
	}
	if err != nil {
		return err
	}
	return p.table.Visit(func(id chunk.ID, l table.Loc) {
		if from[l.Pack] && p.needs(id) && !(described && p.repo.storage.Has(id, going)) {
			p.stuck = true
			for _, at := range p.table.All(id) {
				p.held[p.table.Name(at.Pack)] = true
			}
		}
	})
}

// needs reports whether a snapshot needs a chunk.
func (p *pruner) needs(id chunk.ID) bool {
	l, ok := p.table.Lookup(id)
	return ok && p.used.has(l)
}

// affordable chooses the packs that need the least space. The copies of a pass take at most half of the free space,
// because the originals stay for a day, and backups need space, too.
func (p *pruner) affordable(ctx context.Context, from map[int]bool) (map[int]bool, error) {
	free, err := p.repo.storage.Backend().Free(ctx)
	room, some := (free-p.copied)/2, make(map[int]bool)
	for _, n := range slices.SortedFunc(maps.Keys(from), func(a, b int) int { return cmp.Compare(p.needed[a].bytes, p.needed[b].bytes) }) {
		if p.table.State(n) == table.Lost {
			continue
		}
		if room -= p.needed[n].bytes; room < 0 {
			p.full = upstream.ErrFull
			break
		}
		some[n] = true
	}
	return some, err
}

// copyPacks copies the needed chunks of as many packs as there is room for.
func (p *pruner) copyPacks(ctx context.Context, from map[int]bool, going map[pack.Name]bool) error {
	some, err := p.affordable(ctx, from)
	if err != nil || len(some) == 0 {
		return err
	}
	w := p.repo.storage.NewRewriter(ctx, going)
	var readers errgroup.Group
	readers.SetLimit(min(2, p.repo.storage.Workers())) // one can read while the other waits for the backend
	w.Fail(p.eachManifest(w.Context(), func(n int, rec *pack.Manifest) error {
		if some[n] {
			readers.Go(func() error {
				w.Fail(p.copyPack(w, rec, going))
				return nil
			})
		}
		return nil
	}))
	_ = readers.Wait() // Finish returns their first error
	err = w.Finish()
	p.copied += w.Uploaded()
	p.result.Uploaded += w.Uploaded()
	return err
}

// copyPack copies the needed chunks of a pack, unless they are lost or readable in a pack that stays.
func (p *pruner) copyPack(w *store.Writer, rec *pack.Manifest, going map[pack.Name]bool) (err error) {
	ctx, st := w.Context(), p.repo.storage
	var wants []store.Want
	rec.Each(func(segment int, off uint32, c pack.Chunk) {
		if err == nil && p.needs(c.ID) {
			if err = st.Verify(ctx, c.ID, going); !st.Has(c.ID, going) {
				wants = append(wants, store.Want{ID: c.ID, Segment: uint32(segment), Off: off, Len: c.Len})
			}
		}
	})
	if err != nil {
		return err
	}
	var job *store.Job // the chunks of one segment stay together
	info := table.Info{Name: rec.Name, Size: rec.Size, Segments: table.SegmentInfos(rec)}
	return new(store.SegmentReader).ReadPack(ctx, st, info, wants, func(i int, data []byte, err error) error {
		switch s := info.Segments[wants[i].Segment]; {
		case report.IsLost(err):
		case err != nil:
			return err
		case s.Tree:
			return w.Tree(wants[i].ID, data)
		default:
			if job == nil {
				job = store.NewJob(!s.Compressed)
			}
			job.Add(data, nil, nil)
		}
		if job == nil || i+1 < len(wants) && wants[i+1].Segment == wants[i].Segment {
			return nil
		}
		defer func() { job = nil }()
		return w.Submit(job)
	})
}
