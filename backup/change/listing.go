package change

import (
	"context"
	"slices"

	"coffer/backup/internal/chunk"
	"coffer/backup/internal/store"
	"coffer/backup/tree"
)

// sectionSize is about how many entries of a directory a comparison holds at a time. A bucket may have millions in one.
const sectionSize = 1024

// listing is what remains to be compared of a directory.
type listing struct {
	tree    Tree
	entries []tree.Entry
	leaves  []chunk.ID // of a large directory; they follow the entries
}

// open reads the top node of dir. The listing is empty if dir is nil or not a directory.
func (t Tree) open(ctx context.Context, dir *tree.Entry) (listing, error) {
	if !isDir(dir) || dir.Count == 0 {
		return listing{}, nil
	}
	entries, branches, err := t.node(ctx, dir.Subtree, nil)
	return listing{t, entries, store.Leaves(branches)}, err
}

// without returns l without the leaves that other has too, so that a small change in a huge directory is cheap to compare.
func (l listing) without(other listing) listing {
	shared := func(id chunk.ID) bool { return slices.Contains(other.leaves, id) }
	l.leaves = slices.DeleteFunc(slices.Clone(l.leaves), shared)
	return l
}

// fill reads leaves until l has enough entries for a section.
func (l *listing) fill(ctx context.Context) error {
	for len(l.entries) < sectionSize && len(l.leaves) > 0 {
		more, _, err := l.tree.node(ctx, l.leaves[0], nil)
		if err != nil {
			return err
		}
		l.entries = append(l.entries, more...)
		l.leaves = l.leaves[1:]
	}
	return nil
}

// upTo returns the first entries of l, up to where an unread leaf of other may have the same names. Both must be filled.
func (l listing) upTo(other listing) []tree.Entry {
	if len(other.leaves) == 0 {
		return l.entries
	}

	last := other.entries[len(other.entries)-1].Name
	end := len(l.entries)
	for end > 0 && l.entries[end-1].Name > last {
		end--
	}
	return l.entries[:end]
}

// difference holds the parts of two states of a directory that may differ.
type difference struct{ old, fresh listing }

// difference reads the top nodes of two states of a directory.
func (c *comparison) difference(ctx context.Context, old, fresh *tree.Entry) (difference, error) {
	before, err := c.old.open(ctx, old)
	if err != nil {
		return difference{}, err
	}
	after, err := c.fresh.open(ctx, fresh)
	if err != nil {
		return difference{}, err
	}

	d := difference{before.without(after), after.without(before)}
	c.old.nodes.Prefetch(ctx, d.old.leaves)
	c.fresh.nodes.Prefetch(ctx, d.fresh.leaves)
	return d, nil
}

// next removes the first section from d, and returns its entries, which cover the same range of names.
// A copy of d is not affected.
func (d *difference) next(ctx context.Context) (olds, news []tree.Entry, err error) {
	if err := d.old.fill(ctx); err != nil {
		return nil, nil, err
	}
	if err := d.fresh.fill(ctx); err != nil {
		return nil, nil, err
	}

	olds = d.old.upTo(d.fresh)
	news = d.fresh.upTo(d.old)
	d.old.entries = d.old.entries[len(olds):]
	d.fresh.entries = d.fresh.entries[len(news):]
	return olds, news, nil
}

// done reports whether [difference.next] has returned all entries.
func (d *difference) done() bool {
	return len(d.old.entries)+len(d.old.leaves)+len(d.fresh.entries)+len(d.fresh.leaves) == 0
}
