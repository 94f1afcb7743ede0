package backup

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"encoding/hex"
	"fmt"

	"coffer/backup/internal/chunk"
	"coffer/backup/internal/pack"
	"coffer/backup/internal/store"
	"coffer/backup/internal/table"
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

	source := &fromRepo{chunkStore: from.Store, numbers: make(map[pack.Name]int)}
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
type fromRepo struct {
	chunkStore *store.Store

	// These are the packs that pieces refer to. The Store's own numbers change when it renews its table.
	packs   []table.Info
	numbers map[pack.Name]int
}

// entry prepares an entry of the source repository for import. It clears the chunk IDs, because the content may be
// rechunked, and keeps a pointer to the original entry so that the content can still be read.
func (f *fromRepo) entry(e *tree.Entry) foreignEntry {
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

func (f *fromRepo) dir(ctx context.Context, e *foreignEntry) ([]foreignEntry, error) {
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

func (f *fromRepo) prefetch(ctx context.Context, dirs []*foreignEntry) {
	var nodes []chunk.ID
	for _, e := range dirs {
		nodes = append(nodes, e.from.(*tree.Entry).Subtree)
	}
	f.chunkStore.Prefetch(ctx, nodes)
}

func (f *fromRepo) hasChunksOf(to *store.Store) bool { return f.chunkStore.SameChunks(to) }

func (f *fromRepo) pieces(ctx context.Context, e *foreignEntry) ([]piece, error) {
	spans, err := f.chunkStore.Spans(ctx, e.from.(*tree.Entry))
	if err != nil {
		return nil, err
	}

	pieces := make([]piece, 0, len(spans))
	for _, span := range spans {
		if span.Hole {
			continue
		}
		p, err := f.locate(ctx, span.ID)
		if err != nil {
			return nil, err
		}
		pieces = append(pieces, p)
	}
	return pieces, nil
}

func (f *fromRepo) locate(ctx context.Context, id chunk.ID) (piece, error) {
	at, err := f.chunkStore.Locate(ctx, id)
	if err != nil {
		return piece{}, err
	}

	number, known := f.numbers[at.Name]
	if !known {
		info, err := f.chunkStore.Pack(at.Name)
		if err != nil {
			return piece{}, err
		}
		number = len(f.packs)
		f.numbers[at.Name] = number
		f.packs = append(f.packs, info)
	}

	segment := f.packs[number].Segments[at.Segment]
	request := store.ChunkRequest{ID: id, Segment: uint32(at.Segment), Off: at.Off, Len: at.Len}
	return piece{ChunkRequest: request, pack: number, start: segment.Off, end: segment.Off + segment.Stored}, nil
}

func (f *fromRepo) read(ctx context.Context, pieces []piece) []fetched {
	requests := make([]store.ChunkRequest, len(pieces))
	for i, p := range pieces {
		requests[i] = p.ChunkRequest
	}

	results := make([]fetched, 0, len(pieces))
	var reader store.SegmentReader
	err := reader.ReadPack(ctx, f.chunkStore, f.packs[pieces[0].pack], requests, func(_ int, data []byte, err error) error {
		results = append(results, fetched{bytes.Clone(data), err})
		return nil
	})
	for len(results) < len(pieces) {
		results = append(results, fetched{err: err})
	}
	return results
}
