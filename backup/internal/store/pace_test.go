package store

import (
	"context"
	"encoding/binary"
	"io"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"coffer/backup/internal/chunk"
	"coffer/backup/internal/pack"
	"coffer/seal"
	"coffer/test/need"
	"coffer/test/testbackend"
	"coffer/upstream"
)

// uplink is a backend behind a connection that concurrent uploads of packs share.
type uplink struct {
	upstream.Backend
	rate    atomic.Int64 // bytes per second
	running atomic.Int64
	sent    atomic.Int64

	mu      sync.Mutex
	longest time.Duration // of all requests
	packs   []int64       // sizes
	indexes int
}

func (u *uplink) Put(ctx context.Context, name string, body io.Reader, size int64, o upstream.PutOptions) (upstream.Info, error) {
	began := time.Now()
	isPack := strings.HasPrefix(name, PackDir)
	u.running.Add(1)
	for left := size; isPack && left > 0 && ctx.Err() == nil; {
		time.Sleep(100 * time.Millisecond)
		n := min(left, u.rate.Load()/10/u.running.Load())
		left -= n
		u.sent.Add(n)
	}
	u.running.Add(-1)

	u.mu.Lock()
	defer u.mu.Unlock()
	u.longest = max(u.longest, time.Since(began))
	switch {
	case ctx.Err() != nil:
		return upstream.Info{}, ctx.Err()
	case isPack:
		u.packs = append(u.packs, size)
	default:
		u.indexes++
	}
	return u.Backend.Put(ctx, name, body, size, o)
}

const testChunk = 1 << 19

// overUplink runs test with a simulated clock and a connection of the given speed.
func overUplink(t *testing.T, mbits int64, test func(*testing.T, *uplink, *Store)) {
	need.Slow(t)

	// Pooled compressors contain channels, which belong either to a bubble or to the world outside.
	emptyPools := func() { runtime.GC(); runtime.GC() }
	emptyPools()
	defer emptyPools()
	synctest.Test(t, func(t *testing.T) {
		u := &uplink{Backend: testbackend.New()}
		u.rate.Store(mbits * 1e6 / 8)
		s, err := Open(Config{Backend: u, Keys: seal.NewKey().Keys(seal.NewID())})
		if err != nil {
			t.Fatal(err)
		}
		test(t, u, s)
	})
}

// numbered returns the content of test chunk i.
func numbered(i int) []byte {
	data := make([]byte, testChunk)
	binary.BigEndian.PutUint64(data, uint64(i))
	return data
}

// submit passes the test chunks from first to end to w, as a backup does.
func submit(w *Writer, first, end int) {
	for i := first; i < end; i++ {
		j := NewJob(true)
		j.Add(numbered(i), nil, nil)
		w.Fail(w.Admit(j.Size(), func() error { return w.Submit(j) }))
	}
}

// indexed returns the chunks that a new process finds in the repository of s.
func indexed(t *testing.T, s *Store, chunks int) (*Store, []chunk.ID) {
	t.Helper()
	fresh, err := Open(Config{Backend: s.backend, Keys: s.keys})
	if err != nil {
		t.Fatal(err)
	}
	if err := fresh.Refresh(t.Context()); err != nil {
		t.Fatal(err)
	}
	var ids []chunk.ID
	for i := range chunks {
		if id := s.Sum(numbered(i)); fresh.Has(id, map[pack.Name]bool{}) {
			ids = append(ids, id)
		}
	}
	return fresh, ids
}

func TestSlowUplink(t *testing.T) {
	overUplink(t, 2, func(t *testing.T, u *uplink, s *Store) {
		w := s.NewWriter(t.Context())
		for end := 20; end <= 80; end += 20 {
			submit(w, end-20, end)
			_, ids := indexed(t, s, end)
			if lost := (u.sent.Load() - int64(len(ids))*testChunk) / u.rate.Load(); lost > 35 {
				t.Errorf("a kill would waste %d seconds of uploading", lost)
			}
		}

		began := time.Now()
		if err := w.Finish(); err != nil {
			t.Fatal(err)
		}
		if took := time.Since(began); took > 2*backlogTime || u.longest > 2*backlogTime {
			t.Errorf("finishing took %v, and the longest request %v", took, u.longest)
		}
		if u.indexes < len(u.packs)/maxUploads {
			t.Errorf("%d index objects for %d packs", u.indexes, len(u.packs))
		}
		for _, size := range u.packs[:len(u.packs)-maxUploads] {
			if s.IsSmallPack(size, 1) {
				t.Errorf("a prune would upload a pack of %d bytes again", size)
			}
		}
	})
}

func TestFastUplink(t *testing.T) {
	overUplink(t, 200, func(t *testing.T, u *uplink, s *Store) {
		w := s.NewWriter(t.Context())
		submit(w, 0, 180)
		if err := w.Finish(); err != nil {
			t.Fatal(err)
		}

		// Four packs would hold the data, and the first one measures the connection.
		if len(u.packs) > 6 || u.indexes != 1 {
			t.Errorf("%d index objects, and packs of %v bytes", u.indexes, u.packs)
		}
	})
}

// A laptop moves to a slow network, where the packs that are under way would take minutes.
func TestUplinkSlowsDown(t *testing.T) {
	overUplink(t, 200, func(t *testing.T, u *uplink, s *Store) {
		const chunks = 80
		w := s.NewWriter(t.Context())
		submit(w, 0, 10)
		w.Fail(w.Flush())
		u.rate.Store(2e6 / 8)
		submit(w, 10, chunks)
		if err := w.Finish(); err != nil {
			t.Fatal(err)
		}
		if u.longest >= time.Minute || w.Backlog() != 0 {
			t.Errorf("a request took %v, and the backlog is %d", u.longest, w.Backlog())
		}

		fresh, ids := indexed(t, s, chunks)
		if len(ids) != chunks {
			t.Errorf("%d of %d chunks are indexed", len(ids), chunks)
		}
		for _, id := range ids {
			if _, err := fresh.Chunk(t.Context(), id, false); err != nil {
				t.Fatal(err)
			}
		}
	})
}

func TestWritersShareMemory(t *testing.T) {
	overUplink(t, 1000, func(t *testing.T, u *uplink, s *Store) {
		const n, chunks = 4, 40
		var all []*Writer
		for i := range n {
			w := s.NewWriter(t.Context())
			submit(w, i*chunks, i*chunks+1)
			w.Fail(w.Drain())
			all = append(all, w)
		}
		submit(all[0], n*chunks, (n+1)*chunks)
		for _, w := range all {
			if err := w.Finish(); err != nil {
				t.Fatal(err)
			}
		}

		share := int64(s.format.PackSize / n)
		if largest := slices.Max(u.packs); largest < share || largest > share+2*testChunk || writers.Load() != 0 {
			t.Errorf("packs of %v bytes, and %d writers are left", u.packs, writers.Load())
		}
	})
}

// Several folders are backed up at once, and must together stay within the limits of one.
func TestWritersShareUplink(t *testing.T) {
	overUplink(t, 2, func(t *testing.T, u *uplink, s *Store) {
		const n, chunks = 3, 16
		var all sync.WaitGroup
		for i, w := range [n]*Writer{s.NewWriter(t.Context()), s.NewWriter(t.Context()), s.NewWriter(t.Context())} {
			all.Go(func() {
				submit(w, i*chunks, (i+1)*chunks)
				if err := w.Finish(); err != nil {
					t.Error(err)
				}
			})
		}
		all.Wait()
		if u.longest >= maxUploadTime {
			t.Errorf("a request took %v", u.longest)
		}
	})
}

// A cloud drive is fast, but takes ten seconds to answer any request.
func TestLatencyIsNotSlowness(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const latency, bytesPerSecond = 10 * time.Second, 5e6
		var p pacer
		p.noteLatency(time.Minute) // during an outage
		p.noteLatency(latency)
		for range 5 {
			backlog, _ := p.limits()
			end := p.start(int(backlog))
			time.Sleep(latency + time.Duration(backlog)*time.Second/bytesPerSecond)
			end(true)
		}
		if p.rate < 0.9*bytesPerSecond || p.rate > 1.1*bytesPerSecond {
			t.Errorf("measured %.0f bytes per second", p.rate)
		}
	})
}
