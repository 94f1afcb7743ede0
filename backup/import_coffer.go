package backup

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"encoding/hex"
	"fmt"
	"io"

	"coffer/backup/internal/chunk"
	"coffer/backup/internal/store"
	"coffer/backup/report"
	"coffer/backup/snapshot"
	"coffer/backup/tree"
)

// Import copies snapshots between repositories, skipping those that were copied before. originals must come from
// [snapshot.Manager.Originals], and progress may be nil. If a snapshot has fields from a newer coffer that a copy
// would lose, Import skips it, copies the rest, and returns [report.ErrVersion].
func Import(
	ctx context.Context, from, to *snapshot.Manager, originals []*snapshot.Snapshot, progress func(report.Progress),
) (ImportReport, error) {
	if err := from.Store.Refresh(ctx); err != nil {
		return ImportReport{}, fmt.Errorf("copying: %w", err)
	}

	source := fromRepo{chunkStore: from.Store}
	var all []*foreignSnapshot
	var newer error
	for _, s := range originals {
		if err := s.CheckWritable(); err != nil {
			newer = err
			continue
		}
		all = append(all, &foreignSnapshot{Snapshot: s.Export(), top: source.entry(&s.Root)})
	}

	result, err := importSnapshots(ctx, source, all, to, progress)
	if err := cmp.Or(err, newer); err != nil {
		return result, fmt.Errorf("copying: %w", err)
	}
	return result, nil
}

// fromRepo implements foreign for a coffer repository.
type fromRepo struct{ chunkStore *store.Store }

// entry prepares an entry of the source repository for import. It clears the chunk IDs, because the content will be
// rechunked, and keeps a pointer to the original entry so that the content can still be read.
func (f fromRepo) entry(e *tree.Entry) foreignEntry {
	out := foreignEntry{Entry: *e, from: e}
	out.Content = nil
	out.Subtree = chunk.ID{}
	out.Flags &^= tree.Indirect

	switch e.Type {
	case tree.Dir:
		out.key = e.Subtree.String()
	case tree.File:
		out.key = contentKey(e)
	}
	return out
}

// contentKey returns a hash that identifies a file's content. It covers the chunk IDs and the holes of a sparse file,
// because the holes affect how the data is chunked.
func contentKey(e *tree.Entry) string {
	hash := sha256.New()
	for i := range e.Content {
		hash.Write(e.Content[i][:])
	}

	var holes []byte
	for _, hole := range e.Holes {
		holes = binary.AppendUvarint(holes, uint64(hole.Off))
		holes = binary.AppendUvarint(holes, uint64(hole.Len))
	}
	hash.Write(holes)
	return hex.EncodeToString(hash.Sum(nil))
}

func (f fromRepo) dir(ctx context.Context, e *foreignEntry) ([]foreignEntry, error) {
	entries, err := f.chunkStore.Dir(ctx, e.from.(*tree.Entry).Subtree)
	if err != nil {
		return nil, err
	}
	out := make([]foreignEntry, len(entries))
	for i := range entries {
		out[i] = f.entry(&entries[i])
	}
	return out, nil
}

func (f fromRepo) open(ctx context.Context, e *foreignEntry) io.Reader {
	spans, err := f.chunkStore.Spans(ctx, e.from.(*tree.Entry))
	return &dataReader{ctx: ctx, chunkStore: f.chunkStore, spans: spans, err: err}
}

// dataReader reads the data of a file, without its holes.
type dataReader struct {
	ctx        context.Context
	chunkStore *store.Store
	spans      []store.Span
	next       int // in spans
	rest       []byte
	err        error
}

func (d *dataReader) Read(p []byte) (int, error) {
	for len(d.rest) == 0 && d.err == nil {
		if d.next == len(d.spans) {
			return 0, io.EOF
		}

		d.chunkStore.PrefetchSpans(d.ctx, d.spans, d.next)
		if span := d.spans[d.next]; !span.Hole {
			d.rest, d.err = d.chunkStore.Chunk(d.ctx, span.ID, true)
		}
		d.next++
	}
	if d.err != nil {
		return 0, d.err
	}
	n := copy(p, d.rest)
	d.rest = d.rest[n:]
	return n, nil
}
