package store

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"

	"coffer/backup/internal/chunk"
	"coffer/backup/internal/pack"
	"coffer/backup/internal/table"
	"coffer/backup/report"
	"coffer/seal"
	"coffer/upstream"
)

// OpenRange returns a reader for the bytes [off, end) of a pack. A range read needs a second request for the pack's
// header, so when off is small, OpenRange reads from the start in one request and discards the prefix. It falls back
// to a range read if the prefix is damaged.
func (s *Store) OpenRange(ctx context.Context, n pack.Name, size uint32, off, end int64) (io.ReadCloser, error) {
	// Saving a request is worth skipping up to 1 MiB or a quarter of the read. If the pack is already open, its
	// header is cached and there is nothing to save.
	farFromStart := off > max(end/4, readAheadBytes/4)
	if farFromStart || (off > 0 && s.opened(n)) {
		return s.openRangeOnly(ctx, n, size, off, end)
	}

	name := PackName(n)
	sealed := seal.SealedSize(int64(size))
	body, err := seal.ReadStart(ctx, s.source(name), sealed, end, s.keys, name)
	if err != nil {
		return nil, err
	}
	if _, err := io.CopyN(io.Discard, body, off); err != nil {
		_ = body.Close() // read-only, so nothing can be lost
		return s.openRangeOnly(ctx, n, size, off, end)
	}
	return body, nil
}

// openRangeOnly is like OpenRange, but requests only the range and, if necessary, the header of the pack.
func (s *Store) openRangeOnly(ctx context.Context, n pack.Name, size uint32, off, end int64) (io.ReadCloser, error) {
	o, err := s.object(ctx, n, size)
	if err != nil {
		return nil, err
	}
	body, err := o.NewReader(ctx, off, end-off)
	if err != nil {
		// Returning body would put a nil pointer into an interface.
		return nil, err
	}
	return body, nil
}

// SegmentReader reads pack segments into reusable buffers. It is not safe for concurrent use.
type SegmentReader struct{ stored, plain []byte }

// Read skips the given number of bytes in body, then reads and decompresses a segment. It does not verify the chunks,
// and the result is valid only until the next call.
func (r *SegmentReader) Read(body io.Reader, skip int64, seg table.SegmentInfo) (data []byte, err error) {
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

// ChunkRequest is a chunk that [SegmentReader.ReadPack] reads.
type ChunkRequest struct {
	ID                chunk.ID
	Segment, Off, Len uint32 // see [table.Loc]
}

// packAttempts is the number of attempts to read a pack if the connection breaks.
const packAttempts = 3

// ReadPack reads the wanted chunks from pack p, usually in a single request. requests must be sorted by segment. For
// each chunk, it calls fn with the chunk's index in requests and either the verified data or, if no pack can supply the
// chunk, an error. The data is valid only until fn returns. ReadPack stops if fn returns an error.
//
// After a broken connection, ReadPack resumes at the next chunk. If a segment is damaged beyond what parity can
// repair, its chunks are read from other packs.
func (r *SegmentReader) ReadPack(
	ctx context.Context, s *Store, p table.Info, requests []ChunkRequest, fn func(int, []byte, error) error,
) error {
	// deliver passes the result for requests[done] to fn, and reports whether to continue. stop is the reason not to.
	var stop error
	done := 0
	deliver := func(data []byte, err error) bool {
		stop = fn(done, data, err)
		if stop == nil {
			stop = context.Cause(ctx)
		}
		done++
		return stop == nil
	}
	more := func() bool { return done < len(requests) && stop == nil }

	// failures counts the broken connections since the last progress.
	failures := 0
	readCtx := ctx
	for more() {
		before := done
		err := r.stream(readCtx, s, p, requests[done:], deliver)
		if err == nil || ctx.Err() != nil {
			return cmp.Or(stop, context.Cause(ctx))
		}
		err = ReadError(PackName(p.Name), err)

		if done > before {
			failures = 0
		}
		if errors.Is(err, upstream.ErrUnavailable) {
			failures++
			if failures == packAttempts {
				return err
			}
			continue
		}

		if errors.Is(err, report.ErrCorrupt) && !upstream.RepairEnabled(readCtx) {
			readCtx = s.withRepair(ctx, p)
			continue
		}

		// The damage may lie between two wanted segments, in which case a new request starts behind it.
		if errors.Is(err, report.ErrCorrupt) && done > before {
			continue
		}

		// Get the chunks of the damaged segment from other packs. If the pack is missing, get all chunks there.
		damaged := requests[done].Segment
		packMissing := errors.Is(err, report.ErrNotExist)
		for more() && (packMissing || requests[done].Segment == damaged) {
			deliver(s.chunkElsewhere(ctx, requests[done].ID, p.Name, err))
		}
		failures = 0
	}
	return stop
}

// stream reads the wanted chunks from pack p in one request, verifies them and passes each to the callback. It stops
// early if the callback returns false.
func (r *SegmentReader) stream(
	ctx context.Context, s *Store, p table.Info, requests []ChunkRequest, deliver func([]byte, error) bool,
) error {
	// at is the offset in the pack up to which body has been read.
	at := int64(p.Segments[requests[0].Segment].Off)
	last := p.Segments[requests[len(requests)-1].Segment]
	body, err := s.OpenRange(ctx, p.Name, p.Size, at, int64(last.Off)+int64(last.Stored))
	if err != nil {
		return err
	}
	defer body.Close()

	var data []byte
	for i, w := range requests {
		newSegment := i == 0 || w.Segment != requests[i-1].Segment
		if newSegment {
			seg := p.Segments[w.Segment]
			data, err = r.Read(body, int64(seg.Off)-at, seg)
			if err != nil {
				return err
			}
			at = int64(seg.Off) + int64(seg.Stored)
		}

		part := data[w.Off : w.Off+w.Len]
		if s.Sum(part) != w.ID {
			return fmt.Errorf("chunk %s: %w", w.ID, report.ErrCorrupt)
		}
		if !deliver(part, nil) {
			break
		}
	}
	return nil
}
