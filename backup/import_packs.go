package backup

import (
	"cmp"
	"context"
	"io"
	"slices"

	"golang.org/x/sync/errgroup"

	"coffer/backup/internal/store"
)

const (
	windowBytes = 24 << 20 // memory for the pieces that are fetched together; a packReader holds two such windows
	pieceBytes  = 256      // memory for a piece, besides its data
	rangeBytes  = 8 << 20  // size of a request, so that a large pack takes several connections
)

// piece is a chunk of the other repository, with its location.
type piece struct {
	store.ChunkRequest // Segment and Off matter only in a coffer repository

	pack       int    // identifies the pack to [foreign.read]
	start, end uint32 // the bytes of the pack that contain the chunk, perhaps along with others
}

// inStoredOrder compares pieces by their location.
func inStoredOrder(a, b piece) int {
	return cmp.Or(cmp.Compare(a.pack, b.pack), cmp.Compare(a.start, b.start), cmp.Compare(a.Off, b.Off))
}

// fetched is the data of a piece, or the reason why it cannot be read.
type fetched struct {
	data []byte
	err  error
}

// packReader reads a list of pieces in order. It fetches them one window ahead, with one request for each group of neighbours in
// a pack, so it downloads a pack about once if the list roughly follows the stored order.
type packReader struct {
	ctx     context.Context
	stop    context.CancelFunc
	windows chan []fetched
	rest    []fetched // of the current window
}

// newPackReader starts to fetch the pieces. The caller must call [packReader.close].
func newPackReader(ctx context.Context, from foreign, pieces []piece) *packReader {
	r := &packReader{windows: make(chan []fetched)}
	r.ctx, r.stop = context.WithCancel(ctx)
	go func() {
		defer close(r.windows)
		for len(pieces) > 0 && r.ctx.Err() == nil {
			n := windowLength(pieces)
			r.windows <- fetchWindow(r.ctx, from, pieces[:n])
			pieces = pieces[n:]
		}
	}()
	return r
}

// next returns the data of the next piece.
func (r *packReader) next() ([]byte, error) {
	if len(r.rest) == 0 {
		r.rest = <-r.windows
	}
	if r.ctx.Err() != nil {
		return nil, context.Cause(r.ctx)
	}

	next := r.rest[0]
	r.rest[0] = fetched{}
	r.rest = r.rest[1:]
	return next.data, next.err
}

// close cancels the remaining requests and waits for them.
func (r *packReader) close() {
	r.stop()
	for range r.windows {
	}
}

// windowLength returns how many of the first pieces fit in a window, which is at least one.
func windowLength(pieces []piece) int {
	size := 0
	for i, p := range pieces {
		size += pieceBytes + int(p.Len)

		// Each concurrent request needs a buffer for the stored bytes too.
		if i == 0 || p.pack != pieces[i-1].pack || p.start > pieces[i-1].end {
			size += int(p.end - p.start)
		}
		if size > windowBytes {
			return max(i, 1)
		}
	}
	return len(pieces)
}

// fetchWindow reads the pieces with concurrent requests, and returns the result for each.
func fetchWindow(ctx context.Context, from foreign, pieces []piece) []fetched {
	positions := make([]int, len(pieces))
	for i := range positions {
		positions[i] = i
	}
	slices.SortFunc(positions, func(a, b int) int { return inStoredOrder(pieces[a], pieces[b]) })
	sorted := make([]piece, len(pieces))
	for i, position := range positions {
		sorted[i] = pieces[position]
	}

	results := make([]fetched, len(pieces))
	var requests errgroup.Group
	requests.SetLimit(store.Fetchers)
	for len(sorted) > 0 {
		n := rangeLength(sorted)
		neighbours, at := sorted[:n], positions[:n]
		sorted, positions = sorted[n:], positions[n:]
		requests.Go(func() error {
			for i, result := range from.read(ctx, neighbours) {
				results[at[i]] = result
			}
			return nil
		})
	}

	// The errors are in the results.
	_ = requests.Wait()
	return results
}

// rangeLength returns how many of the first sorted pieces one request should fetch. It skips a gap between them only if that costs
// less than another request.
func rangeLength(sorted []piece) int {
	first := sorted[0]
	for i := 1; i < len(sorted); i++ {
		p := sorted[i]
		gap := int64(p.start) - int64(sorted[i-1].end)
		tooLong := gap >= 0 && p.end-first.start > rangeBytes
		if p.pack != first.pack || gap > store.SmallRead || tooLong {
			return i
		}
	}
	return len(sorted)
}

// fileReader reads the data of a file from the next pieces of a [packReader].
type fileReader struct {
	pieces *packReader
	left   int // number of pieces to come
	rest   []byte
	err    error // of the other repository, which distinguishes it from a failed write
}

func (r *fileReader) Read(p []byte) (int, error) {
	for len(r.rest) == 0 && r.err == nil {
		if r.left == 0 {
			return 0, io.EOF
		}
		r.left--
		r.rest, r.err = r.pieces.next()
	}
	if r.err != nil {
		return 0, r.err
	}

	n := copy(p, r.rest)
	r.rest = r.rest[n:]
	return n, nil
}

// skip discards the pieces that have not been read, so that the next file starts at its own.
func (r *fileReader) skip() {
	for ; r.left > 0; r.left-- {
		_, _ = r.pieces.next() // the file has already failed
	}
}
