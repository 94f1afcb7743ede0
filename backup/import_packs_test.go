package backup

import (
	"context"
	"slices"
	"sync"
	"testing"
)

// notedReads is a [foreign] whose pieces consist of the first byte of their ID. It records the number of pieces in each request.
type notedReads struct {
	foreign
	mu       sync.Mutex
	requests []int
}

func (n *notedReads) read(_ context.Context, pieces []piece) (results []fetched) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.requests = append(n.requests, len(pieces))
	for _, p := range pieces {
		results = append(results, fetched{data: p.ID[:1]})
	}
	return results
}

func TestPackReaderRequests(t *testing.T) {
	const mib = 1 << 20
	at := func(pack int, start, size uint32) piece {
		return piece{Len: size, pack: pack, start: start, end: start + size}
	}
	for name, tt := range map[string]struct {
		pieces []piece
		want   []int // sorted
	}{
		"packs in turn":   {[]piece{at(0, 9, 9), at(1, 0, 9), at(0, 0, 9), at(1, 9, 9), at(0, 18, 9)}, []int{2, 3}},
		"the same twice":  {[]piece{at(0, 0, 9), at(0, 0, 9)}, []int{2}},
		"a small gap":     {[]piece{at(0, 0, 9), at(0, 1000, 9)}, []int{2}},
		"a large gap":     {[]piece{at(0, 0, 9), at(0, mib, 9)}, []int{1, 1}},
		"a large pack":    {[]piece{at(0, 0, 4*mib), at(0, 4*mib, 4*mib), at(0, 8*mib, 4*mib)}, []int{1, 2}},
		"several windows": {[]piece{at(0, 0, 9), at(1, 0, 100*mib), at(0, 9, 9)}, []int{1, 1, 1}},
	} {
		for i := range tt.pieces {
			tt.pieces[i].ID[0] = byte(i)
		}
		from := new(notedReads)
		r := newPackReader(t.Context(), from, tt.pieces)
		for i := range tt.pieces {
			if data, err := r.next(); err != nil || data[0] != byte(i) {
				t.Errorf("%s: got piece %d instead of %d: %v", name, data, i, err)
			}
		}
		r.close()

		if slices.Sort(from.requests); !slices.Equal(from.requests, tt.want) {
			t.Errorf("%s: the requests have %d pieces, want %d", name, from.requests, tt.want)
		}
	}
}
