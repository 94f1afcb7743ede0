package scan

import (
	"context"
	"fmt"
	"io"
	"slices"
	"sync"

	"coffer/backup/internal/chunk"
	"coffer/backup/internal/store"
	"coffer/backup/tree"
)

// Intake stores files that do not come from the file system, but from a stream or another repository.
// It is not safe for concurrent use, but uses all cores. Call Finish once.
type Intake struct {
	*store.Writer
	store   *store.Store
	chunker *chunker
}

// NewIntake returns an Intake that stores files in st. The caller must call [Intake.Finish] once.
func NewIntake(ctx context.Context, st *store.Store) *Intake {
	w := st.NewWriter(ctx)
	return &Intake{w, st, newChunker(st, w, new(sync.RWMutex))}
}

// knownIDs computes the ids of a file's chunks itself, because an import needs them before the workers have computed
// them.
type knownIDs struct {
	store       *store.Store
	ids         []chunk.ID
	highEntropy bool // see [tree.LooksEncrypted]
}

func (k *knownIDs) next(data []byte) *chunk.ID {
	if len(k.ids) == 0 {
		k.highEntropy = tree.LooksEncrypted(data)
	}
	k.ids = append(k.ids, k.store.Sum(data))
	return nil
}

// ChunkDone implements [store.ChunkListener].
func (k *knownIDs) ChunkDone() error { return nil }

// File stores the content of a file and sets its chunk IDs in e. For a sparse file, body must omit the holes listed
// in e.Holes. If e.Size is negative, File reads all of body and sets the size. Otherwise, it returns an error if the
// amount of data does not match e.
func (in *Intake) File(e *tree.Entry, body io.Reader) (err error) {
	content := &knownIDs{store: in.store}
	if e.Size < 0 {
		var file cursor
		err = in.chunker.add(body, &file, content)
		e.Size = file.offset
	} else {
		err = in.extents(e, body, content)
	}
	if err != nil {
		return err
	}

	markHighEntropy(e, content.highEntropy)
	return in.SetContent(e, content.ids)
}

// Chunk stores a chunk as it is. It is for data from a repository that cuts files in the same way.
func (in *Intake) Chunk(data []byte) error {
	small := len(data) <= in.chunker.cutter.Params().Min
	return in.Admit(len(data), func() error { return in.chunker.addChunk(data, small, unusedIDs{}) })
}

// unusedIDs is a [chunkIDs] for a caller that knows the ids.
type unusedIDs struct{}

func (unusedIDs) next([]byte) *chunk.ID { return nil }

// ChunkDone implements [store.ChunkListener].
func (unusedIDs) ChunkDone() error { return nil }

// SetContent makes e consist of the given chunks, which the caller must store.
func (in *Intake) SetContent(e *tree.Entry, ids []chunk.ID) error {
	return e.SetContent(ids, in.storeNode)
}

// extents stores the data between the holes of e.
func (in *Intake) extents(e *tree.Entry, body io.Reader, content *knownIDs) error {
	// An empty hole at the end of the file ends the last extent.
	holes := append(slices.Clip(e.Holes), tree.Hole{Off: e.Size})

	var file cursor
	for _, hole := range holes {
		err := in.chunker.add(io.LimitReader(body, hole.Off-file.offset), &file, content)
		if err != nil {
			return err
		}
		if file.offset != hole.Off {
			return fmt.Errorf("%q ends after %d bytes, its size is %d: %w",
				e.Name, file.offset, e.Size, io.ErrUnexpectedEOF)
		}
		file.offset = hole.Off + hole.Len
	}

	// body must end here.
	extra, err := io.ReadFull(body, make([]byte, 1))
	if extra > 0 {
		return fmt.Errorf("%q is longer than its size of %d bytes", e.Name, e.Size)
	}
	if err != io.EOF {
		return err
	}
	return nil
}

// Dir stores a directory and sets its id and totals in e. entries must be in the order of their names.
func (in *Intake) Dir(e *tree.Entry, entries []tree.Entry) (err error) {
	e.Size, e.Count = Totals(entries)
	e.Subtree, err = tree.Encode(entries, in.storeNode)
	return err
}

func (in *Intake) storeNode(b []byte) (chunk.ID, error) {
	id := in.store.Sum(b)
	return id, in.AddNode(id, b)
}

// Finish waits until everything is durable and in the index.
func (in *Intake) Finish() error {
	if in.Context().Err() == nil {
		in.Fail(in.chunker.flush())
	}
	return in.Writer.Finish()
}
