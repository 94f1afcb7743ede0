package maintenance

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"coffer/backup/internal/pack"
	"coffer/backup/internal/store"
	"coffer/backup/report"
	"coffer/upstream"
)

// An attacker who has the key can add index objects that misdescribe packs, even where they cannot delete or replace
// anything. So only a pack's own footer says what it contains, and only reading a chunk proves that a pack has it.

// footerReaders is how many packs are examined at the same time.
const footerReaders = 8

// holdNeeded examines the packs that this prune pass is about to delete. If a pack may have the last readable copy of
// a chunk that a snapshot needs, the pack is kept and reported as a problem.
func (p *pruner) holdNeeded(ctx context.Context) error {
	var due []pack.Name
	for _, name := range slices.Compact(slices.Clone(p.due)) {
		if _, exists := p.packs[name]; exists && p.mayDeletePack(name) {
			due = append(due, name)
		}
	}

	needed := make([]bool, len(due))
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(min(store.Fetchers, footerReaders))
	for i, name := range due {
		group.Go(func() (err error) {
			needed[i], err = p.hasLastCopy(ctx, name)
			return err
		})
	}
	if err := group.Wait(); err != nil {
		return err
	}

	for i, name := range due {
		if needed[i] {
			p.held[name] = true
			p.stuck = true
			p.problem(store.PackName(name), fmt.Errorf("it has data that no other pack can supply: %w", report.ErrCorrupt))
		}
	}
	return nil
}

// hasLastCopy reports whether deleting the named pack could destroy the last readable copy of a needed chunk. It takes
// the list of chunks from the pack itself, because the index could be forged.
func (p *pruner) hasLastCopy(ctx context.Context, name pack.Name) (last bool, err error) {
	chunkStore := p.repo.chunkStore
	footer, err := chunkStore.Footer(ctx, name, upstream.Info{Name: store.PackName(name), Size: p.packs[name].Size})
	if report.IsLost(err) {
		// The index is all that is known about a damaged pack, and the prune has already saved what it could.
		return false, nil
	}
	if err != nil {
		return false, err
	}

	footer.Each(func(_ int, _ uint32, c pack.Chunk) {
		switch _, indexed := p.table.Lookup(c.ID); {
		case last || err != nil:
		case !indexed:
			last = p.stuck // it may be one of the lost chunks
		case p.needs(c.ID):
			err = chunkStore.Verify(ctx, c.ID, nil)
			last = !chunkStore.Has(c.ID, nil)
		}
	})
	return last, err
}

// DropForgedIndexes deletes the index objects whose description of a pack contradicts that pack's own footer, and
// returns their names. It examines only index objects uploaded after the given time. Packs that are left unindexed as
// a result are indexed again by a later prune or repair.
func (m *Maintainer) DropForgedIndexes(ctx context.Context, since time.Time) (forged []string, err error) {
	digests, err := m.readDigests(ctx, since)
	if err != nil {
		return nil, err
	}

	var mu sync.Mutex
	group, groupCtx := errgroup.WithContext(ctx)
	group.SetLimit(store.Fetchers)
	for _, name := range slices.SortedFunc(maps.Keys(digests), pack.Name.Compare) {
		group.Go(func() error {
			footer, err := m.readFooter(groupCtx, name)
			if footer == nil {
				return err
			}

			actual := sha256.Sum256(footer.Append(nil))
			mu.Lock()
			defer mu.Unlock()
			for _, c := range digests[name] {
				if c.manifest != actual {
					forged = append(forged, store.IndexDir+c.index.String())
				}
			}
			return nil
		})
	}
	if err := group.Wait(); err != nil || len(forged) == 0 {
		return nil, err
	}

	slices.Sort(forged)
	forged = slices.Compact(forged)
	if err := m.dropIndexes(ctx, forged); err != nil {
		return nil, err
	}
	return forged, nil
}

// manifestDigest is the hash of a pack's manifest according to one index object.
type manifestDigest struct {
	index    pack.Name
	manifest [sha256.Size]byte
}

// readDigests collects what the index says about each pack, so that forgeries can be detected. Each digest holds the name
// of an index object and a hash of its entry for the pack. Only undamaged index objects uploaded after the given time
// are read.
func (m *Maintainer) readDigests(ctx context.Context, since time.Time) (map[pack.Name][]manifestDigest, error) {
	digests := make(map[pack.Name][]manifestDigest)
	add := func(name pack.Name, index *pack.Index, err error) error {
		if err != nil {
			return nil // it describes nothing, and a check reports it
		}
		for _, manifest := range index.Manifests {
			digests[manifest.Name] = append(digests[manifest.Name], manifestDigest{name, sha256.Sum256(manifest.Append(nil))})
		}
		return nil
	}

	err := m.chunkStore.ListIndex(ctx, func(listed map[pack.Name]upstream.Info) error {
		clear(digests)
		names := slices.Collect(maps.Keys(listed))
		names = slices.DeleteFunc(names, func(n pack.Name) bool { return !listed[n].ModTime.After(since) })
		return m.chunkStore.EachIndex(ctx, names, m.chunkStore.ReadIndex, add)
	})
	return digests, err
}

// readFooter returns the footer of a pack, or nil if the pack is missing or damaged.
func (m *Maintainer) readFooter(ctx context.Context, name pack.Name) (*pack.Manifest, error) {
	info, err := m.chunkStore.Backend().Head(ctx, store.PackName(name))
	if errors.Is(err, upstream.ErrNotExist) || errors.Is(err, upstream.ErrDamaged) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}

	footer, err := m.chunkStore.Footer(ctx, name, info)
	if report.IsLost(err) {
		return nil, nil
	}
	return footer, err
}
