package maintenance

import (
	"context"
	"slices"

	"coffer/backup/internal/chunk"
	"coffer/backup/internal/pack"
	"coffer/backup/internal/table"
	"coffer/backup/report"
	"coffer/backup/snapshot"
	"coffer/upstream"
)

// erasure is the state that the passes of a prune with [PruneOptions.Erase] share.
type erasure struct {
	chunks map[chunk.ID]bool // the chunks of deleted snapshots that no other snapshot needs
	also   snapshot.ChunkSet // see [PruneOptions.EraseAlso]
	passes int               // that have looked for them
}

func newErasure(also snapshot.ChunkSet) *erasure {
	return &erasure{chunks: make(map[chunk.ID]bool), also: also}
}

// HasUnneeded reports whether the repository stores any of the chunks although no snapshot needs it. It changes nothing.
func (m *Maintainer) HasUnneeded(ctx context.Context, chunks snapshot.ChunkSet) (bool, error) {
	ctx = upstream.LongTask(ctx)
	p := m.newPass(0, new(PruneReport))
	if err := p.readTombstones(ctx); err != nil {
		return false, err
	}
	if err := p.readIndex(ctx); err != nil {
		return false, err
	}

	var stored []chunk.ID
	for id := range chunks {
		if loc, known := p.table.Lookup(id); known && p.table.State(loc.Pack) != table.Lost {
			stored = append(stored, id)
		}
	}
	if len(stored) == 0 {
		return false, nil
	}

	if err := p.readSnapshots(ctx); err != nil {
		return false, err
	}
	if err := p.markUsed(ctx); err != nil {
		return false, err
	}
	return slices.ContainsFunc(stored, func(id chunk.ID) bool { return !p.needs(id) }), nil
}

// findTainted finds the packs that hold data which only deleted snapshots need.
func (p *pruner) findTainted(ctx context.Context) error {
	if p.erasure == nil {
		return nil
	}
	p.erasure.passes++

	// Whatever is below a needed directory is needed too, so the walk covers only what the deletion has orphaned.
	orphaned := func(id chunk.ID) (fresh bool) {
		fresh = !p.needs(id) && !p.erasure.chunks[id]
		if fresh {
			p.erasure.chunks[id] = true
		}
		return fresh
	}
	walker := &snapshot.RefWalker{
		Dir:  func(id chunk.ID) (bool, error) { return orphaned(id), nil },
		Data: func(id chunk.ID) { orphaned(id) },
		Read: func(ctx context.Context, id chunk.ID) ([]byte, error) {
			data, err := p.repo.chunkStore.NodeData(ctx, id)
			if report.IsLost(err) {
				return nil, snapshot.ErrSkip // an earlier prune has deleted it
			}
			return data, err
		},
	}
	if err := walker.Walk(ctx, p.forgotten...); err != nil {
		return err
	}

	p.tainted = make(map[pack.Name]bool)
	return p.table.Visit(func(id chunk.ID, loc table.Loc) {
		_, also := p.erasure.also[id]
		if (also || p.erasure.chunks[id]) && !p.needs(id) {
			p.tainted[p.table.Name(loc.Pack)] = true
		}
	})
}

// stillErasing reports whether the deleted snapshots must outlast this pass. They are the only record of what to erase,
// which a repeated prune needs if this one is interrupted before it has marked the packs.
func (p *pruner) stillErasing() bool { return p.erasure != nil && p.erasure.passes == 1 }

// unerased returns the number of existing packs with data to erase.
func (p *pruner) unerased() (n int) {
	for name := range p.tainted {
		if _, exists := p.packs[name]; exists {
			n++
		}
	}
	return n
}
