package scan

import (
	"context"
	"fmt"
	"io"
	"sync"

	"coffer/backup/internal/chunk"
	"coffer/backup/internal/store"
	"coffer/backup/tree"
)

// Intake stores files that do not come from the file system, but from a stream or another repository.
// It is not safe for concurrent use, but uses all cores. Call Finish once.
type Intake struct {
	*store.Writer
	st      *store.Store
	chunker *chunker
}

// NewIntake starts an Intake.
func NewIntake(ctx context.Context, st *store.Store) *Intake {
	w := st.NewWriter(ctx)
	return &Intake{w, st, newChunker(st, w, new(sync.RWMutex))}
}

// knownIDs computes the ids of a file's chunks itself, because an import needs them before the workers have computed
// them.
type knownIDs struct {
	st    *store.Store
	ids   []chunk.ID
	noise bool // see [tree.IsNoise]
}

func (k *knownIDs) next(data []byte) *chunk.ID {
	if len(k.ids) == 0 {
		k.noise = tree.IsNoise(data)
	}
	k.ids = append(k.ids, k.st.Sum(data))
	return nil
}

// ChunkDone implements [store.Done].
func (k *knownIDs) ChunkDone() error { return nil }

// File stores a file. body contains the data between the holes of e. If e.Size is negative, File reads
// all of body and sets the size. Otherwise, it returns an error if body has another size.
func (n *Intake) File(e *tree.Entry, body io.Reader) (err error) {
	content := &knownIDs{st: n.st}
	if e.Size < 0 {
		var file cursor
		err = n.chunker.add(body, &file, content)
		e.Size = file.offset
	} else {
		err = n.extents(e, body, content)
	}
	if err != nil {
		return err
	}
	markNoise(e, content.noise)
	return e.SetContent(content.ids, n.node)
}

// extents stores the data between the holes of e.
func (n *Intake) extents(e *tree.Entry, body io.Reader, content *knownIDs) error {
	var file cursor
	for _, hole := range append(e.Holes[:len(e.Holes):len(e.Holes)], tree.Hole{Off: e.Size}) {
		err := n.chunker.add(io.LimitReader(body, hole.Off-file.offset), &file, content)
		if err == nil && file.offset != hole.Off {
			err = fmt.Errorf("%q ends after %d bytes, its size is %d: %w", e.Name, file.offset, e.Size, io.ErrUnexpectedEOF)
		}
		if err != nil {
			return err
		}
		file.offset = hole.Off + hole.Len
	}
	if extra, err := io.ReadFull(body, make([]byte, 1)); extra > 0 {
		return fmt.Errorf("%q is longer than its size of %d bytes", e.Name, e.Size)
	} else if err != io.EOF {
		return err
	}
	return nil
}

// Dir stores a directory and sets its id and totals in e. entries must be in the order of their names.
func (n *Intake) Dir(e *tree.Entry, entries []tree.Entry) (err error) {
	e.Size, e.Count = Totals(entries)
	e.Subtree, err = tree.Encode(entries, n.node)
	return err
}

func (n *Intake) node(b []byte) (chunk.ID, error) {
	id := n.st.Sum(b)
	return id, n.Tree(id, b)
}

// Finish waits until everything is durable and in the index.
func (n *Intake) Finish() error {
	if n.Context().Err() == nil {
		n.Fail(n.chunker.flush())
	}
	return n.Writer.Finish()
}
