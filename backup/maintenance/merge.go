package maintenance

import (
	"context"

	"coffer/backup/internal/pack"
	"coffer/backup/internal/store"
)

// merge compacts the index and the deletion records (tombstones) into fewer objects. A later prune deletes the
// originals.
//
// It first repairs the index, adding needed packs and replacing damaged objects. It skips the compaction if a needed
// chunk is lost or could not be copied.
func (p *pruner) merge(ctx context.Context) error {
	var needed []*pack.Manifest
	for _, manifest := range p.unindexed {
		number, _ := p.table.Number(manifest.Name)
		if p.needed[number].chunks > 0 {
			needed = append(needed, manifest)
		}
	}
	if _, err := p.writeIndex(ctx, needed); err != nil {
		return err
	}

	if p.stuck {
		return nil
	}
	if err := p.mergeTombstones(ctx); err != nil {
		return err
	}
	return p.mergeIndexes(ctx)
}

// Only tombstones with fewer than smallTombstone names are merged, to avoid rewriting years' worth of names each
// time.
const smallTombstone = 1 << 16

// mergeTombstones writes one tombstone that replaces the small ones, if there are many.
func (p *pruner) mergeTombstones(ctx context.Context) error {
	// Skip tombstones that an earlier pass has merged and that are just awaiting deletion.
	replaced := make(map[pack.Name]bool)
	for _, x := range p.tombstones {
		for _, n := range x.Replaces {
			replaced[n] = true
		}
	}

	var names, merged []pack.Name
	for _, x := range p.tombstones {
		if !replaced[x.Name] && len(x.Names) < smallTombstone {
			names = append(names, x.Names...)
			merged = append(merged, x.Name)
		}
	}

	if len(merged) < p.minToMerge {
		return nil
	}
	return p.repo.snapshots.WriteTombstone(ctx, names, merged)
}

// isDeleted reports whether a pack is listed in a tombstone and no longer exists.
func (p *pruner) isDeleted(name pack.Name) bool {
	_, exists := p.packs[name]
	return !exists && p.repo.chunkStore.Removed(name)
}

// isOutdated reports whether more than a quarter of the chunks in an index object belong to deleted packs.
func (p *pruner) isOutdated(x *indexObject) bool {
	var all, deleted int
	for _, n := range x.packs {
		all += p.table.Chunks(n)
		if p.isDeleted(p.table.Name(n)) {
			deleted += p.table.Chunks(n)
		}
	}
	return 4*deleted > all
}

// chooseIndexes returns the index objects worth merging. Those with many entries for deleted packs always qualify.
// Small ones qualify only if there are enough objects to merge in total.
func (p *pruner) chooseIndexes() []pack.Name {
	var outdated, small []pack.Name
	for n, x := range p.indexes {
		switch {
		case x.replaced, x.err != nil:
			continue
		case p.isOutdated(x):
			outdated = append(outdated, n)
		case x.Size < store.IndexSize/2:
			small = append(small, n)
		}
	}

	if len(outdated)+len(small) < p.minToMerge {
		return outdated
	}
	return append(outdated, small...)
}

// mergeIndexes combines the index objects selected by chooseIndexes into new objects that omit the deleted packs.
func (p *pruner) mergeIndexes(ctx context.Context) error {
	chosen := p.chooseIndexes()
	seen := make(map[pack.Name]bool)
	for len(chosen) > 0 {
		// Merge a part at a time, to limit the memory.
		var next pack.Index
		var size int64
		for len(chosen) > 0 && size < store.IndexSize*3/4 {
			next.Replaces = append(next.Replaces, chosen[0])
			size += p.indexes[chosen[0]].Size
			chosen = chosen[1:]
		}

		if err := p.rewriteIndexes(ctx, &next, seen); err != nil {
			return err
		}
		p.result.Indexes += len(next.Replaces)
	}
	return nil
}

// rewriteIndexes fills a new index from the old ones in its Replaces list, and uploads it. It omits deleted packs. The
// map tracks the packs written so far, to avoid duplicates across calls.
func (p *pruner) rewriteIndexes(ctx context.Context, next *pack.Index, seen map[pack.Name]bool) error {
	chunkStore := p.repo.chunkStore
	collect := func(_ pack.Name, index *pack.Index, err error) error {
		if err != nil {
			return err
		}
		for _, manifest := range index.Manifests {
			if !seen[manifest.Name] && !p.isDeleted(manifest.Name) {
				seen[manifest.Name] = true
				next.Manifests = append(next.Manifests, manifest)
			}
		}
		return nil
	}
	if err := chunkStore.EachIndex(ctx, next.Replaces, chunkStore.ReadIndex, collect); err != nil {
		return err
	}

	_, _, err := chunkStore.PutIndex(ctx, next)
	return err
}

// writeIndex adds the given pack manifests to the repository's index and marks all damaged index objects as
// superseded. It returns the names of those damaged objects.
func (s *survey) writeIndex(ctx context.Context, manifests []*pack.Manifest) (replaced []string, err error) {
	index := pack.Index{Manifests: manifests}
	for name, object := range s.indexes {
		if object.err != nil && !object.replaced {
			index.Replaces = append(index.Replaces, name)
			replaced = append(replaced, object.Name)
		}
	}
	if len(index.Manifests) == 0 && len(index.Replaces) == 0 {
		return nil, nil
	}

	_, _, err = s.repo.chunkStore.PutIndex(ctx, &index)
	return replaced, err
}
