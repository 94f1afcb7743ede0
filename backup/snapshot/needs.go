package snapshot

import (
	"context"
	"errors"
	"fmt"

	"coffer/backup/internal/chunk"
	"coffer/backup/internal/store"
	"coffer/backup/tree"
)

// ErrSkip means that a chunk is lost, and that the loss is recorded. A walk continues with the next directory or file.
var ErrSkip = errors.New("the chunk is lost")

// Needs finds the chunks that snapshots need. It walks each directory once, and stops if it cannot read one.
type Needs struct {
	Read func(context.Context, chunk.ID) ([]byte, error) // reads a node of a directory, or a list of ids
	// Dir is called with the id of each node of a directory. It returns false if the node was walked before.
	Dir func(chunk.ID) (bool, error)
	// Data is called with the id of each chunk that is not such a node, perhaps several times.
	Data func(chunk.ID)

	// Undecodable lists the nodes that are authentic, but have a wrong format. No reader can reach anything below them,
	// so the walk continues.
	Undecodable []chunk.ID

	lists map[chunk.ID]bool // the lists of ids that were walked
}

// Walk visits the chunks of snapshots.
func (u *Needs) Walk(ctx context.Context, all ...*Snapshot) error {
	for _, s := range all {
		if err := errors.Join(u.file(ctx, s.HalfRead()), u.node(ctx, s.Root.Subtree)); err != nil {
			return fmt.Errorf("snapshot %s: %w", s.ID, err)
		}
	}
	return nil
}

// HalfRead returns the chunks of a checkpoint's half-read files, as one file.
func (s *Snapshot) HalfRead() *tree.Entry {
	return &tree.Entry{Flags: tree.Indirect, Content: s.Beside}
}

func (u *Needs) node(ctx context.Context, id chunk.ID) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	if fresh, err := u.Dir(id); !fresh || err != nil {
		return err
	}
	node, err := u.Read(ctx, id)
	if errors.Is(err, ErrSkip) {
		return nil
	}
	if err != nil {
		return err
	}
	entries, leaves, err := store.Decode(id, node, nil)
	if errors.Is(err, tree.ErrFormat) {
		u.Undecodable = append(u.Undecodable, id)
	} else if err != nil {
		return err
	}
	for _, l := range leaves {
		if err := u.node(ctx, l.ID); err != nil {
			return err
		}
	}
	for i := range entries {
		e := &entries[i]
		switch {
		case e.Type == tree.Dir && e.Flags&tree.Missing == 0:
			err = u.node(ctx, e.Subtree)
		case e.Type == tree.File:
			err = u.file(ctx, e)
		}
		if err != nil {
			return fmt.Errorf("%q: %w", e.Name, err)
		}
	}
	return nil
}

// file walks each list of ids once, because the versions of a database share most of them.
func (u *Needs) file(ctx context.Context, e *tree.Entry) error {
	if e.Flags&tree.Indirect == 0 {
		return u.content(ctx, e)
	}

	if u.lists == nil {
		u.lists = make(map[chunk.ID]bool)
	}
	for i, id := range e.Content {
		if u.lists[id] {
			continue
		}
		if err := u.content(ctx, e.List(i)); err != nil {
			return err
		}
		u.lists[id] = true
	}
	return nil
}

func (u *Needs) content(ctx context.Context, e *tree.Entry) error {
	ids, err := e.ChunkIDs(func(id chunk.ID) ([]byte, error) {
		u.Data(id)
		return u.Read(ctx, id)
	})
	if errors.Is(err, ErrSkip) {
		return nil
	}
	for _, id := range ids {
		u.Data(id)
	}
	return err
}

// ChunkSet is a set of chunks. The value is true for a part of a directory, and false for the content of a file.
type ChunkSet map[chunk.ID]bool

// Lacking returns the chunks that snapshots need and that no valid pack contains. [Needs] explains read and
// undecodable.
func (c *Catalog) Lacking(ctx context.Context, read func(context.Context, chunk.ID) ([]byte, error), all ...*Snapshot) (
	missing ChunkSet, undecodable []chunk.ID, err error) {
	missing, seen := make(ChunkSet), make(map[chunk.ID]bool)
	note := func(id chunk.ID, node bool) {
		if !c.Store.Has(id, nil) {
			missing[id] = missing[id] || node
		}
	}
	u := &Needs{Read: read, Data: func(id chunk.ID) { note(id, false) }}
	u.Dir = func(id chunk.ID) (bool, error) {
		fresh := !seen[id]
		seen[id] = true
		note(id, true)
		return fresh, nil
	}
	err = u.Walk(ctx, all...)
	return missing, u.Undecodable, err
}

// Roots returns the top directories of snapshots, for [store.Store.Prefetch]. A small backup stores all its changed
// directories in the segment of its top directory.
func Roots(all []*Snapshot) (nodes []chunk.ID) {
	for _, s := range all {
		if s.Root.Flags&tree.Missing == 0 {
			nodes = append(nodes, s.Root.Subtree)
		}
	}
	return nodes
}
