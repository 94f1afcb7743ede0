package snapshot

import (
	"bytes"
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

// Diff compares the named subtree in an old and a new snapshot, and calls fn for each entry that differs, in name
// order. The old snapshot may be nil, and the subtree need not exist in both. A file counts as absent if the backup
// could not read it and holds no content for it. Identical subtrees are skipped without being read.
func (br *Browser) Diff(ctx context.Context, from, to *Snapshot, name string, fn func(Change) error) error {
	before, err := br.findOrNil(ctx, from, name)
	if err != nil {
		return err
	}
	after, err := br.findOrNil(ctx, to, name)
	if err != nil {
		return err
	}
	return br.diff(ctx, "/"+strings.Join(tree.Split(name), "/"), before, after, fn)
}

// findOrNil is like find, but returns nil if s is nil or lacks the path.
func (br *Browser) findOrNil(ctx context.Context, s *Snapshot, name string) (*tree.Entry, error) {
	if s == nil {
		return nil, nil
	}

	e, err := br.find(ctx, s, name)
	if errors.Is(err, ErrNoPath) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	return &e, nil
}

// diff reports the change from a to b at one path, and then the changes below it. Either entry may be nil.
func (br *Browser) diff(ctx context.Context, name string, a, b *tree.Entry, fn func(Change) error) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	a, b = ifSaved(a), ifSaved(b)
	if a == nil && b == nil {
		return nil
	}

	if kind := changeKind(a, b); kind != "" {
		if err := fn(changeOf(name, kind, a, b)); err != nil {
			return err
		}
	}

	olds, err := br.below(ctx, a, b)
	if err != nil {
		return fmt.Errorf("directory %q: %w", name, err)
	}
	news, err := br.below(ctx, b, a)
	if err != nil {
		return fmt.Errorf("directory %q: %w", name, err)
	}

	br.chunkStore.Prefetch(ctx, differingDirs(olds, news))
	for x, y := range tree.Pairs(olds, news) {
		if err := br.diff(ctx, tree.Join(name, cmp.Or(x, y).Name), x, y, fn); err != nil {
			return err
		}
	}
	return nil
}

// differingDirs compares the old and new entries of a directory and returns the IDs of the subdirectories that were
// added, removed or changed, for prefetching.
func differingDirs(olds, news []tree.Entry) (nodes []chunk.ID) {
	for x, y := range tree.Pairs(olds, news) {
		if x != nil && y != nil && x.Subtree == y.Subtree {
			continue
		}
		for _, e := range []*tree.Entry{ifSaved(x), ifSaved(y)} {
			if e != nil && e.Type == tree.Dir {
				nodes = append(nodes, e.Subtree)
			}
		}
	}
	return nodes
}

// ifSaved returns e, or nil if the backup could not read it.
func ifSaved(e *tree.Entry) *tree.Entry {
	if e == nil || e.Flags&tree.Missing != 0 {
		return nil
	}
	return e
}

func changeOf(name, kind string, a, b *tree.Entry) Change {
	c := Change{Path: name, Kind: kind}
	if a != nil {
		c.Old = new(entryOf(a))
	}
	if b != nil {
		c.New = new(entryOf(b))
	}
	return c
}

// below returns the children of e that a diff must examine. It returns nil if e is not a directory, or if the other
// entry is a directory with identical contents.
func (br *Browser) below(ctx context.Context, e, other *tree.Entry) ([]tree.Entry, error) {
	if e == nil || e.Type != tree.Dir {
		return nil, nil
	}
	if other != nil && other.Type == tree.Dir && other.Subtree == e.Subtree {
		return nil, nil
	}
	return br.chunkStore.Dir(ctx, e.Subtree)
}

// changeKind returns the [Change] kind for two entries, or "" if they are the same. It ignores the contents of
// directories.
func changeKind(a, b *tree.Entry) string {
	switch {
	case a == nil:
		return "added"
	case b == nil:
		return "removed"
	case a.Type != b.Type:
		return "type"
	case !sameContent(a, b):
		return "content"
	case !sameMetadata(a, b):
		return "metadata"
	}
	return ""
}

// sameContent compares the data of two files, or the targets of two symlinks. a and b have the same type.
func sameContent(a, b *tree.Entry) bool {
	if a.Target != b.Target || a.Flags&tree.Missing != b.Flags&tree.Missing {
		return false
	}
	if a.Type != tree.File {
		return true
	}
	return a.Size == b.Size && slices.Equal(a.Content, b.Content) && slices.Equal(a.Holes, b.Holes)
}

// sameMetadata reports whether two entries have the same attributes, such as mode, owner, modification time and
// extended attributes. A new inode or change time alone is no difference.
func sameMetadata(a, b *tree.Entry) bool {
	// Each change of the attributes sets Ctime, so the same file with the same Ctime has the same attributes. A zero
	// Ctime is unknown, and proves nothing.
	if a.Ctime == b.Ctime && a.Inode == b.Inode && a.Ctime != (tree.Time{}) {
		return true
	}

	// Compare all fields, except those that only identify the file, or that sum up the content of a directory.
	encode := func(e tree.Entry) []byte {
		e.Ctime = tree.Time{}
		e.Inode = 0
		e.Device = 0
		e.Subtree = chunk.ID{}
		e.Size = 0
		e.Count = 0
		return e.Append(nil)
	}
	return bytes.Equal(encode(*a), encode(*b))
}
