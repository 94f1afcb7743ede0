package proxy

import (
	"errors"
	"fmt"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"coffer/proxy/internal/index"
	"coffer/proxy/internal/s3"
	"coffer/seal"
)

// million is the number of keys in the benchmark of listings.
const million = 1_000_000

// BenchmarkMillionKeys times pages of 1000 keys in a bucket of a million: the first
// one after the start, and all of them.
func BenchmarkMillionKeys(b *testing.B) {
	g := startEndpoint(b)
	w := newRawClient(b, g)
	w.must(testRequest{method: "PUT", path: "/bucket"}, 200)
	keys, err := g.config.Keys.Keys()
	if err != nil {
		b.Fatal(err)
	}
	g.stop()
	ix, _, err := index.Open(g.config.StateDir, keys, 0)
	if err != nil {
		b.Fatal(err)
	}
	c := ix.NewBatch()
	for i := range million {
		c.ReplaceObject("bucket", fmt.Sprintf("folder-%03d/file-%06d", i%1000, i/1000), nil, &index.Object{
			Generation: uint64(i + 1), Size: 4096, ETag: fmt.Sprintf("%032x", i), Modified: time.Now().UnixNano(), SealedSize: 5000, Header: make([]byte, 128),
			Checksum: seal.Checksum{Type: s3.FullObject, Algo: "CRC64NVME", Value: "AAAAAAAAAAA="},
		}, nil)
		if i%10_000 == 9_999 {
			if err := c.Commit(); err != nil {
				b.Fatal(err)
			}
			c = ix.NewBatch()
		}
	}
	if err := errors.Join(c.Commit(), ix.Close()); err != nil {
		b.Fatal(err)
	}
	g.start()
	firstPage := time.Hour // of the fastest round
	var allPages time.Duration
	b.Run("first-page", func(b *testing.B) {
		for range 5 * b.N {
			g.restart() // nothing is in a cache
			if _, err := g.store(b.Context()); err != nil {
				b.Fatal(err)
			}
			start := time.Now()
			if a := w.must(testRequest{method: "GET", path: "/bucket", query: "list-type=2"}, 200); strings.Count(string(a.body), "<Key>") != 1000 {
				b.Fatal("a page does not have 1000 keys")
			}
			firstPage = min(firstPage, time.Since(start))
		}
	})
	b.Run("folders", func(b *testing.B) {
		for range b.N {
			w.must(testRequest{method: "GET", path: "/bucket", query: "list-type=2&delimiter=/"}, 200)
		}
	})
	b.Run("all", func(b *testing.B) {
		start := time.Now()
		defer func() { allPages = time.Since(start) / time.Duration(b.N) }()
		for range b.N {
			count := 0
			var after, last string
			for {
				a := w.must(testRequest{method: "GET", path: "/bucket", query: "marker=" + url.QueryEscape(after)}, 200)
				keys := strings.Split(string(a.body), "<Key>")[1:]
				for _, k := range keys {
					k, _, _ = strings.Cut(k, "<")
					if k <= last {
						b.Fatalf("%q after %q", k, last)
					}
					last = k
				}
				count += len(keys)
				if len(keys) == 0 {
					break
				}
				after = last
			}
			if count != million {
				b.Fatalf("%d keys", count)
			}
		}
	})

	// The first page after a start must not pay for the size of the bucket.
	const limit = 2
	ratio := firstPage.Seconds() / (allPages.Seconds() / (million / 1000))
	fmt.Printf("ratio list-1M/all-pages-s %.3f\n", allPages.Seconds())
	fmt.Printf("ratio list-1M/first-page-to-average %.3f want <= %d\n", ratio, limit)
	if ratio > limit {
		b.Errorf("the first page takes %v, and all of them %v", firstPage, allPages)
	}
}

// BenchmarkRebuild times how an index of 2000 small objects is built from a folder.
func BenchmarkRebuild(b *testing.B) {
	const objects = 2000
	g := startEndpoint(b)
	w := newRawClient(b, g)
	w.must(testRequest{method: "PUT", path: "/bucket"}, 200)
	for i := range objects {
		w.must(testRequest{method: "PUT", path: fmt.Sprintf("/bucket/key-%d", i), body: []byte("small")}, 200)
	}
	for b.Loop() {
		g.stop()
		if err := os.RemoveAll(filepath.Join(g.config.StateDir, "index")); err != nil {
			b.Fatal(err)
		}
		g.start()
		if _, err := g.store(b.Context()); err != nil {
			b.Fatal(err)
		}
	}
	b.ReportMetric(float64(b.Elapsed().Microseconds())/float64(b.N*objects), "µs/object")
}
