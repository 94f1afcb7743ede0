package backup

import (
	"context"
	"errors"
	"fmt"

	"coffer/backup/chunk"
	"coffer/backup/store"
	"coffer/backup/tree"
)

// errSkip means that a chunk is lost, and that the loss is recorded. A walk continues with the next directory or file.
var errSkip = errors.New("the chunk is lost")

// needs finds the chunks that snapshots need. It walks each directory once, and stops if it cannot read one.
type needs struct {
	read func(context.Context, chunk.ID) ([]byte, error) // reads a node of a directory, or a list of ids
	// dir is called with the id of each node of a directory. It returns false if the node was walked before.
	dir func(chunk.ID) (bool, error)
	// data is called with the id of each chunk that is not such a node, perhaps several times.
	data func(chunk.ID)

	// undecodable lists the nodes that are authentic, but have a wrong format. No reader can reach anything below them,
	// so the walk continues.
	undecodable []chunk.ID
}

func (u *needs) walk(ctx context.Context, all ...*Snapshot) error {
	for _, s := range all {
		if err := errors.Join(u.file(ctx, s.halfRead()), u.node(ctx, s.root.Subtree)); err != nil {
			return fmt.Errorf("snapshot %s: %w", s.ID, err)
		}
	}
	return nil
}

// halfRead returns the chunks of a checkpoint's half-read files, as one file.
func (s *Snapshot) halfRead() *tree.Entry {
	return &tree.Entry{Flags: tree.Indirect, Content: s.beside}
}

func (u *needs) node(ctx context.Context, id chunk.ID) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	if fresh, err := u.dir(id); !fresh || err != nil {
		return err
	}
	node, err := u.read(ctx, id)
	if errors.Is(err, errSkip) {
		return nil
	}
	if err != nil {
		return err
	}
	entries, leaves, err := store.Decode(id, node, nil)
	if errors.Is(err, tree.ErrFormat) {
		u.undecodable = append(u.undecodable, id)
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

func (u *needs) file(ctx context.Context, e *tree.Entry) error {
	ids, err := e.ChunkIDs(func(id chunk.ID) ([]byte, error) {
		u.data(id)
		return u.read(ctx, id)
	})
	if errors.Is(err, errSkip) {
		return nil
	}
	for _, id := range ids {
		u.data(id)
	}
	return err
}

// chunkSet is a set of chunks. The value is true for a part of a directory, and false for the content of a file.
type chunkSet map[chunk.ID]bool

// lacking returns the chunks that snapshots need and that no valid pack contains. See needs for read and undecodable.
func (r *Repo) lacking(ctx context.Context, read func(context.Context, chunk.ID) ([]byte, error), all ...*Snapshot) (
	missing chunkSet, undecodable []chunk.ID, err error) {
	missing, seen := make(chunkSet), make(map[chunk.ID]bool)
	note := func(id chunk.ID, node bool) {
		if !r.st.Has(id, nil) {
			missing[id] = missing[id] || node
		}
	}
	u := &needs{read: read, data: func(id chunk.ID) { note(id, false) }}
	u.dir = func(id chunk.ID) (bool, error) {
		fresh := !seen[id]
		seen[id] = true
		note(id, true)
		return fresh, nil
	}
	err = u.walk(ctx, all...)
	return missing, u.undecodable, err
}
