package cache

import (
	"bytes"
	"context"
	"errors"
	"io"
	"math/rand/v2"
	"os"
	"path/filepath"
	"sync"
	"testing"

	"go.uber.org/zap"

	"coffer/seal"
	"coffer/test/need"
)

const testLimit = 64 * minCost

// sealedBytes is the content of all objects, each of which starts at another offset.
var sealedBytes = func() []byte {
	b := make([]byte, 2*maxBlock)
	rand.NewChaCha8([32]byte{}).Read(b)
	return b
}()

func content(id byte, off, n int64) []byte { return sealedBytes[int64(id)+off:][:n] }

func newCache(t *testing.T, limit int64) *Cache {
	return Open(filepath.Join(t.TempDir(), "cache"), limit, zap.NewNop())
}

func (c *Cache) add(id byte, off, n int64) {
	w := c.NewWriter(seal.ObjectID{id}, off, n)
	defer w.Close()
	w.Write(content(id, off, n))
}

// open starts a read, and reports whether it needs no request.
func (c *Cache) open(id byte, off, n int64, mode Mode) (r io.ReadCloser, hit bool) {
	hit = true
	origin := func(_ context.Context, off, n int64) (io.ReadCloser, error) {
		hit = false
		return io.NopCloser(bytes.NewReader(content(id, off, n))), nil
	}
	r, _ = c.Source(seal.ObjectID{id}, mode, origin)(context.Background(), off, n)
	return r, hit
}

// read checks the content of a range, and reports whether it has needed no request.
func (c *Cache) read(t *testing.T, id byte, off, n int64, mode Mode) (hit bool) {
	t.Helper()
	r, hit := c.open(id, off, n, mode)
	defer r.Close()
	if got, err := io.ReadAll(r); err != nil || !bytes.Equal(got, content(id, off, n)) {
		t.Errorf("object %d, %d bytes at %d: got %d wrong ones; %v", id, n, off, len(got), err)
	}
	return hit
}

// checkFiles verifies that the totals describe the directory, and returns the number of files.
func (c *Cache) checkFiles(t *testing.T) int {
	t.Helper()
	files, _ := os.ReadDir(c.dir)
	var cost int64
	for _, f := range files {
		info, err := f.Info()
		if err != nil {
			t.Fatal(err)
		}
		cost += (&block{size: info.Size()}).cost()
	}
	if used, limit := c.Size(); used != cost || used > limit {
		t.Errorf("the files cost %d bytes, but the cache counts %d of %d", cost, used, limit)
	}
	return len(files)
}

func TestRanges(t *testing.T) {
	c := newCache(t, testLimit)
	for i, step := range []struct {
		off, n int64
		hit    bool
		files  int
	}{
		{100, 100, false, 1}, {100, 100, true, 1}, {150, 10, true, 1},
		{199, 101, false, 2}, {100, 200, true, 2}, // two overlapping blocks
		{301, 10, false, 3}, {100, 211, false, 1}, // a gap of one byte; the result replaces all three
		{99, 2, false, 2}, {99, 212, true, 2},
	} {
		if hit, files := c.read(t, 1, step.off, step.n, Keep), c.checkFiles(t); hit != step.hit || files != step.files {
			t.Errorf("step %d: hit %v with %d files, want %+v", i, hit, files, step)
		}
	}
}

func TestLeastRecentlyUsedGoesFirst(t *testing.T) {
	c := newCache(t, testLimit)
	for id := range byte(64) {
		c.add(id, 0, 10)
	}
	c.read(t, 0, 0, 10, Keep)
	c.read(t, 1, 0, 10, Peek)
	c.read(t, 100, 0, 10, Peek)
	c.add(64, 0, 10)
	for id, want := range map[byte]bool{0: true, 1: false, 2: true, 64: true, 100: false} {
		if c.Has(seal.ObjectID{id}) != want {
			t.Errorf("object %d: want cached = %v", id, want)
		}
	}
}

func TestLargeDownloadKeepsMostOthers(t *testing.T) {
	c := newCache(t, testLimit)
	for id := range byte(64) {
		c.add(id, 0, 10)
	}
	c.read(t, 100, 0, 4*testLimit, Keep)
	if n := len(c.Objects()); n != 64 {
		t.Errorf("%d objects after one request", n)
	}

	const piece = testLimit / transferShare
	for off := int64(0); off < 4*testLimit; off += piece {
		c.read(t, 100, off, piece, Keep)
	}
	if n := len(c.Objects()); n < 64*2/3 || !c.Has(seal.ObjectID{100}) {
		t.Errorf("%d objects after a download in ranges", n)
	}
	c.checkFiles(t)
}

func TestRestart(t *testing.T) {
	c := newCache(t, testLimit)
	for id := range byte(20) {
		c.add(20-id, 5, 10)
	}
	for _, name := range []string{"junk", "00-1-2-3", (&block{size: -1}).name(), (&block{size: 1 << 62}).name()} {
		if err := os.WriteFile(filepath.Join(c.dir, name), nil, 0o600); err != nil {
			t.Fatal(err)
		}
	}

	c = Open(c.dir, 10*minCost, zap.NewNop())
	if files := c.checkFiles(t); files != 10 || !c.read(t, 10, 5, 10, Peek) || c.read(t, 11, 5, 10, Peek) {
		t.Errorf("%d files, want the newest 10", files)
	}
	if files := Open(c.dir, 0, zap.NewNop()).checkFiles(t); files != 0 {
		t.Errorf("a disabled cache keeps %d files", files)
	}
}

func TestYieldsToOthersOnTheDisk(t *testing.T) {
	c := newCache(t, testLimit)
	for id := range byte(64) {
		c.add(id, 0, 10)
	}
	for _, step := range []struct {
		free  int64
		files int
	}{{reservedSpace + 20*minCost, 10}, {reservedSpace - minCost, 0}} {
		c.freeSpace = func() (int64, error) { return step.free, nil }
		c.Trim()
		c.add(100, 0, 10)
		if files := c.checkFiles(t); files != step.files {
			t.Errorf("%d files, want %+v", files, step)
		}
	}
}

func TestReadOutlastsDrop(t *testing.T) {
	c := newCache(t, 2*transferShare*maxBlock)
	const size = maxBlock + 100
	c.add(1, 0, size)
	r, hit := c.open(1, 0, size, Keep)
	c.Drop(seal.ObjectID{1})
	if c.read(t, 1, 0, 10, Peek) {
		t.Error("a new read finds the dropped object")
	}
	if got, err := io.ReadAll(r); !hit || err != nil || !bytes.Equal(got, content(1, 0, size)) {
		t.Errorf("hit %v, %d bytes, %v", hit, len(got), err)
	}
	r.Close()
	if files := c.checkFiles(t); files != 0 {
		t.Errorf("%d files remain", files)
	}
}

func TestUnfinishedBlockIsDiscarded(t *testing.T) {
	c := newCache(t, testLimit)
	r, _ := c.open(1, 0, 100, Keep)
	r.Read(make([]byte, 99))
	r.Close()
	if files := c.checkFiles(t); files != 0 || c.Has(seal.ObjectID{1}) {
		t.Errorf("%d files remain", files)
	}
}

func TestDeletedDirectory(t *testing.T) {
	c := newCache(t, testLimit)
	c.add(1, 0, 100)
	if err := os.RemoveAll(c.dir); err != nil {
		t.Fatal(err)
	}
	r, _ := c.open(1, 0, 100, Keep)
	if _, err := io.ReadAll(r); !errors.Is(err, seal.ErrCorrupt) {
		t.Errorf("got %v", err)
	}
	r.Close()
	c.Drop(seal.ObjectID{1})

	// While the directory cannot be created, reads still work.
	if err := os.WriteFile(c.dir, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	c.read(t, 1, 0, 100, Keep)
	os.Remove(c.dir)
	c.Trim()
	if c.read(t, 1, 0, 100, Keep) || !c.read(t, 1, 0, 100, Keep) {
		t.Error("want a miss and then a hit")
	}
	c.checkFiles(t)
}

func TestConcurrentUse(t *testing.T) {
	c := newCache(t, testLimit)
	rounds := need.Rounds(t, 200, 1000)
	var clients sync.WaitGroup
	for range 8 {
		clients.Go(func() {
			for range rounds {
				id, off, n := byte(rand.IntN(10)), rand.Int64N(100_000), 1+rand.Int64N(30_000)
				switch rand.IntN(20) {
				case 0:
					c.Drop(seal.ObjectID{id})
				case 1:
					c.Trim()
				case 2, 3:
					c.add(id, off, n)
				default:
					c.read(t, id, off, n, Mode(rand.IntN(2)))
				}
			}
		})
	}
	clients.Wait()
	c.checkFiles(t)
}
