package snapshot

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"coffer/backup/internal/chunk"
	"coffer/backup/tree"
)

// Change is a difference between two snapshots.
type Change struct {
	Path string `json:"path"`
	Kind string `json:"kind"` // "added", "removed", "content", "metadata", "type"
	Old  *Entry `json:"old,omitempty"`
	New  *Entry `json:"new,omitempty"`
}

// Diff calls fn for each path at or below name that differs between two snapshots, in the order of the names. from may
// be nil, and a snapshot may lack name. Files that were never saved count as absent. Diff does not read directories
// that are equal.
func (r *Browser) Diff(ctx context.Context, from, to *Snapshot, name string, fn func(Change) error) error {
	var both [2]*tree.Entry
	for i, s := range []*Snapshot{from, to} {
		if s == nil {
			continue
		}
		if e, err := r.find(ctx, s, name); err == nil {
			both[i] = &e
		} else if !errors.Is(err, ErrNoPath) {
			return err
		}
	}
	return r.diff(ctx, "/"+strings.Join(tree.Split(name), "/"), both[0], both[1], fn)
}

// diff compares the entries at one path. They may be nil.
func (r *Browser) diff(ctx context.Context, name string, a, b *tree.Entry, fn func(Change) error) error {
	if a, b = saved(a), saved(b); a == nil && b == nil || ctx.Err() != nil {
		return ctx.Err()
	}
	if kind := changed(a, b); kind != "" {
		if err := fn(changeOf(name, kind, a, b)); err != nil {
			return err
		}
	}
	olds, err := r.below(ctx, a, b)
	news, err2 := r.below(ctx, b, a)
	if err = cmp.Or(err, err2); err != nil {
		return fmt.Errorf("directory %q: %w", name, err)
	}
	r.st.Prefetch(ctx, differingDirs(olds, news))
	for x, y := range tree.Pairs(olds, news) {
		if err := r.diff(ctx, tree.Join(name, cmp.Or(x, y).Name), x, y, fn); err != nil {
			return err
		}
	}
	return nil
}

// differingDirs returns the nodes of the directories that a comparison of two lists of entries enters.
func differingDirs(olds, news []tree.Entry) (nodes []chunk.ID) {
	for x, y := range tree.Pairs(olds, news) {
		if x != nil && y != nil && x.Subtree == y.Subtree {
			continue
		}
		for _, e := range []*tree.Entry{saved(x), saved(y)} {
			if e != nil && e.Type == tree.Dir {
				nodes = append(nodes, e.Subtree)
			}
		}
	}
	return nodes
}

func saved(e *tree.Entry) *tree.Entry {
	if e == nil || e.Flags&tree.Missing != 0 {
		return nil
	}
	return e
}

func changeOf(name, kind string, a, b *tree.Entry) Change {
	c := Change{Path: name, Kind: kind}
	if a != nil {
		e := entryOf(a)
		c.Old = &e
	}
	if b != nil {
		e := entryOf(b)
		c.New = &e
	}
	return c
}

// below returns the entries of a directory, or nothing if other is the same directory.
func (r *Browser) below(ctx context.Context, e, other *tree.Entry) ([]tree.Entry, error) {
	if e == nil || e.Type != tree.Dir || other != nil && other.Type == tree.Dir && other.Subtree == e.Subtree {
		return nil, nil
	}
	return r.st.Dir(ctx, e.Subtree)
}

// changed says how two entries differ. It ignores the content of directories.
func changed(a, b *tree.Entry) string {
	switch {
	case a == nil:
		return "added"
	case b == nil:
		return "removed"
	case a.Type != b.Type:
		return "type"
	case a.Type == tree.File && (a.Size != b.Size || !slices.Equal(a.Content, b.Content) || !slices.Equal(a.Holes, b.Holes)),
		a.Target != b.Target, (a.Flags^b.Flags)&tree.Missing != 0:
		return "content"
	case a.Ctime == b.Ctime && a.Inode == b.Inode && a.Ctime != tree.Time{}: // each change of the attributes sets it
		return ""
	}
	x, y := *a, *b
	for _, e := range []*tree.Entry{&x, &y} { // differences that do not matter to people
		e.Ctime, e.Inode, e.Device, e.Subtree, e.Size, e.Count = tree.Time{}, 0, 0, chunk.ID{}, 0, 0
	}
	if string(x.Append(nil)) != string(y.Append(nil)) {
		return "metadata"
	}
	return ""
}
