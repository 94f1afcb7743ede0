package store

import (
	"context"
	"io"
	"slices"

	"coffer/backup/pack"
	"coffer/backup/table"
	"coffer/seal"
)

// OpenRange reads the content of a pack from off up to end. To read only this range takes two requests, one of them
// for the header of the pack. So if the part before off is small, OpenRange reads the pack from the beginning, in one
// request. If the part before off is damaged, OpenRange reads only the range.
func (s *Store) OpenRange(ctx context.Context, n pack.Name, size uint32, off, end int64) (io.ReadCloser, error) {
	if off > max(end/4, aheadBytes/4) || off > 0 && s.opened(n) {
		return s.openAlone(ctx, n, size, off, end)
	}
	name, sealed := PackName(n), seal.SealedSize(int64(size))
	body, err := seal.ReadStart(ctx, s.source(name, sealed), sealed, end, s.keys, name)
	if err != nil {
		return nil, err
	}
	if _, err := io.CopyN(io.Discard, body, off); err != nil {
		body.Close()
		return s.openAlone(ctx, n, size, off, end)
	}
	return body, nil
}

func (s *Store) openAlone(ctx context.Context, n pack.Name, size uint32, off, end int64) (io.ReadCloser, error) {
	o, err := s.object(ctx, n, size)
	if err != nil {
		return nil, err
	}
	body, err := o.NewReader(ctx, off, end-off)
	if err != nil {
		return nil, err // not a nil pointer in an interface
	}
	return body, nil
}

// SegmentReader reads segments of packs, and uses the same memory for each. It is not safe for concurrent use.
type SegmentReader struct{ stored, plain []byte }

// Read skips some bytes of body, and then reads a segment. It returns the segment, decompressed. The data is only valid
// until the next call, and its chunks are not verified.
func (r *SegmentReader) Read(body io.Reader, skip int64, seg table.Place) (data []byte, err error) {
	if _, err := io.CopyN(io.Discard, body, skip); err != nil {
		return nil, NoEOF(err)
	}
	r.stored = slices.Grow(r.stored[:0], int(seg.Stored))[:seg.Stored]
	if _, err := io.ReadFull(body, r.stored); err != nil {
		return nil, NoEOF(err)
	}
	if !seg.Compressed {
		return r.stored, nil
	}
	r.plain, err = pack.Decompress(r.plain[:0], r.stored, int(seg.Plain))
	return r.plain, err
}

// PackReader reads chunks of one pack in ascending order, with one request. It is not safe for concurrent use.
type PackReader struct {
	s      *Store
	ctx    context.Context
	rec    *pack.Record
	places []table.Place
	body   io.ReadCloser
	at     int64 // position of body in the pack
	reader SegmentReader
	data   []byte // of the segment that ends at the position at
	err    error  // of body
}

// NewPackReader makes no request yet. The caller closes the result.
func (s *Store) NewPackReader(ctx context.Context, rec *pack.Record) *PackReader {
	return &PackReader{s: s, ctx: ctx, rec: rec, places: table.Places(rec)}
}

// Chunk returns the chunk c, which begins at off in a segment. The data is valid until the next call. If the request
// fails, Chunk continues with [Store.Chunk].
func (r *PackReader) Chunk(segment int, off uint32, c pack.Chunk) ([]byte, error) {
	seg := r.places[segment]
	if r.body == nil && r.err == nil {
		r.at = int64(seg.Off)
		r.body, r.err = r.s.OpenRange(r.ctx, r.rec.Name, r.rec.Size, r.at, int64(r.rec.Size))
	}
	if r.err == nil && r.at <= int64(seg.Off) {
		r.data, r.err = r.reader.Read(r.body, int64(seg.Off)-r.at, seg)
		r.at = int64(seg.Off) + int64(seg.Stored)
	}
	if r.err == nil && r.s.Sum(r.data[off:off+c.Len]) == c.ID {
		return r.data[off : off+c.Len], nil
	}
	return r.s.Chunk(r.ctx, c.ID, true)
}

// Close ends the request.
func (r *PackReader) Close() {
	if r.body != nil {
		r.body.Close()
	}
}
