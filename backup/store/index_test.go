package store

import (
	"context"
	"crypto/rand"
	"encoding/binary"
	"io"
	"os"
	"strings"
	"sync/atomic"
	"testing"

	"coffer/backup/pack"
	"coffer/upstream"
)

// countReads is a Bucket that counts how often index objects are read.
type countReads struct {
	upstream.Bucket
	n atomic.Int64
}

func (c *countReads) Get(ctx context.Context, name string, off, n int64) (io.ReadCloser, upstream.Info, error) {
	if strings.HasPrefix(name, IndexDir) {
		c.n.Add(1)
	}
	return c.Bucket.Get(ctx, name, off, n)
}

// After a prune, most packs may be removed, and a few large index objects describe everything. The
// first command reads them, and the next one finds the result in the cache.
func TestReadLargeIndexOnce(t *testing.T) {
	s := newStoreIn(t, t.TempDir())
	const packs, chunks = 1200, 40
	x := &pack.Index{Records: make([]*pack.Record, packs)}
	var removed []pack.Name
	for i := range x.Records {
		rec := &pack.Record{Name: pack.NewName(nil), Size: chunks, Segments: []pack.Segment{{Stored: chunks, Chunks: make([]pack.Chunk, chunks)}}}
		for j := range rec.Segments[0].Chunks {
			c := &rec.Segments[0].Chunks[j]
			binary.BigEndian.PutUint64(c.ID[:], uint64(i*chunks+j)*0x9e3779b97f4a7c15)
			c.Len = 1
		}
		if x.Records[i] = rec; i > 100 {
			removed = append(removed, rec.Name)
		}
	}
	if _, _, err := s.PutIndex(t.Context(), x); err != nil {
		t.Fatal(err)
	}
	for command, want := range []int64{1, 0, 0} {
		if err := os.RemoveAll(s.CacheFile("index")); err != nil {
			t.Fatal(err)
		}
		b := &countReads{Bucket: s.bucket}
		next, err := Open(Config{Bucket: b, Keys: s.keys, CacheDir: s.cache})
		if err != nil {
			t.Fatal(err)
		}
		next.Remove(removed)
		if err := next.Refresh(t.Context()); err != nil {
			t.Fatal(err)
		}
		if n := b.n.Load(); n != want || next.table.Len() != packs*chunks {
			t.Errorf("command %d read %d index objects, want %d, and knows %d chunks", command, n, want, next.table.Len())
		}
	}
}

// A large index is split, so that a reader accepts each part. A document that cannot be split is refused.
func TestLargeDocuments(t *testing.T) {
	s := newStoreIn(t, t.TempDir())
	x := &pack.Index{Replaces: []pack.Name{{1}}}
	for range 8 {
		x.Records = append(x.Records, &pack.Record{Name: pack.NewName(nil), Segments: []pack.Segment{{Chunks: make([]pack.Chunk, packChunks)}}})
		for i := range packChunks {
			rand.Read(x.Records[len(x.Records)-1].Segments[0].Chunks[i].ID[:])
		}
	}
	last, _, err := s.PutIndex(t.Context(), x)
	if err != nil {
		t.Fatal(err)
	}
	names, _ := s.ListNames(t.Context(), IndexDir)
	records := 0
	err = s.EachIndex(t.Context(), names, s.FetchIndex, func(n pack.Name, part *pack.Index, err error) error {
		if err == nil && (len(part.Append(nil)) > 2*IndexSize || (len(part.Replaces) > 0) != (n == last)) {
			t.Errorf("a part has %d records, and replaces %v", len(part.Records), part.Replaces)
		}
		records += len(part.Records)
		return err
	})
	if err != nil || records != len(x.Records) {
		t.Errorf("%d records: %v", records, err)
	}
	if _, _, err := s.PutDoc(t.Context(), RemovalDir, make([]byte, pack.MaxPlain+1)); err == nil {
		t.Error("a document was stored that no reader accepts")
	}
}
