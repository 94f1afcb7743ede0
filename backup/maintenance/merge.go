package maintenance

import (
	"context"
	"slices"

	"coffer/backup/internal/pack"
	"coffer/backup/internal/store"
)

// merge describes the needed packs that no index object describes, and replaces damaged index objects. Unless the pass
// is stuck, it then merges small tombstones, and small or outdated index objects. A later pass deletes the originals.
func (p *pruner) merge(ctx context.Context) error {
	needed := slices.DeleteFunc(slices.Clone(p.unindexed), func(rec *pack.Manifest) bool {
		n, _ := p.table.Number(rec.Name)
		return p.needed[n].chunks == 0
	})
	if _, err := p.writeIndex(ctx, needed); err != nil || p.stuck {
		return err
	}
	if err := p.mergeTombstones(ctx); err != nil {
		return err
	}
	return p.mergeIndexes(ctx)
}

// Tombstones with fewer names than smallTombstone are merged. Larger ones stay, because each merge would write the names of
// many years again.
const smallTombstone = 1 << 16

func (p *pruner) mergeTombstones(ctx context.Context) error {
	replaced := make(map[pack.Name]bool)
	for _, x := range p.tombstones {
		for _, n := range x.Replaces {
			replaced[n] = true
		}
	}
	var names, merged []pack.Name
	for _, x := range p.tombstones {
		if !replaced[x.Name] && len(x.Names) < smallTombstone {
			names, merged = append(names, x.Names...), append(merged, x.Name)
		}
	}
	if len(merged) < p.many {
		return nil
	}
	return p.repo.catalog.WriteTombstone(ctx, names, merged)
}

// isDeleted reports whether a tombstone names a pack, and the pack does not exist any more.
func (p *pruner) isDeleted(name pack.Name) bool {
	_, exists := p.packs[name]
	return !exists && p.repo.storage.Removed(name)
}

// isOutdated reports whether more than a quarter of the chunks in an index object belong to deleted packs.
func (p *pruner) isOutdated(x *indexObject) bool {
	all, deleted := 0, 0
	for _, n := range x.packs {
		all += p.table.Chunks(n)
		if p.isDeleted(p.table.Name(n)) {
			deleted += p.table.Chunks(n)
		}
	}
	return 4*deleted > all
}

// chooseIndexes returns the outdated index objects, and the small ones if there are many.
func (p *pruner) chooseIndexes() []pack.Name {
	var outdated, small []pack.Name
	for n, x := range p.indexes {
		switch {
		case x.replaced || x.err != nil:
		case p.isOutdated(x):
			outdated = append(outdated, n)
		case x.Size < store.IndexSize/2:
			small = append(small, n)
		}
	}

	if len(outdated)+len(small) < p.many {
		return outdated
	}
	return append(outdated, small...)
}

// mergeIndexes replaces the chosen index objects by new ones, without the deleted packs.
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

		err := p.repo.storage.EachIndex(ctx, next.Replaces, p.repo.storage.ReadIndex, func(_ pack.Name, x *pack.Index, err error) error {
			if err != nil {
				return err
			}
			for _, rec := range x.Manifests {
				if !seen[rec.Name] && !p.isDeleted(rec.Name) {
					seen[rec.Name] = true
					next.Manifests = append(next.Manifests, rec)
				}
			}
			return nil
		})
		if err != nil {
			return err
		}
		if _, _, err := p.repo.storage.PutIndex(ctx, &next); err != nil {
			return err
		}
		p.result.Indexes += len(next.Replaces)
	}
	return nil
}

// writeIndex writes index objects with these records, which replace all damaged index objects. It returns their names.
func (v *survey) writeIndex(ctx context.Context, records []*pack.Manifest) (replaced []string, err error) {
	x := pack.Index{Manifests: records}
	for n, i := range v.indexes {
		if i.err != nil && !i.replaced {
			x.Replaces, replaced = append(x.Replaces, n), append(replaced, i.Name)
		}
	}
	if len(x.Manifests)+len(x.Replaces) > 0 {
		_, _, err = v.repo.storage.PutIndex(ctx, &x)
	}
	return replaced, err
}
