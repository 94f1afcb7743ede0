package proxy

import (
	"io"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"
	"github.com/prometheus/client_golang/prometheus"

	"coffer/internal/serve"
	"coffer/test/faulty"
	"coffer/test/testfiles"
)

func withCache(c *Config) { c.CacheSize = 64 << 20 }

// expectReads compares the counts of hits and misses, and the number of downloads from the backend.
func (rc *rawClient) expectReads(faults *faulty.Backend, what string, hits, misses int64, requests int) {
	rc.t.Helper()
	var sum TrafficHour
	for _, h := range rc.endpoint.Traffic().Hours {
		sum.CacheHits += h.CacheHits
		sum.CacheMisses += h.CacheMisses
	}
	if got := faults.Calls(faulty.Get); sum.CacheHits != hits || sum.CacheMisses != misses || got != requests {
		rc.t.Errorf("%s: %d hits, %d misses and %d requests", what, sum.CacheHits, sum.CacheMisses, got)
	}
}

func TestCacheServesClientsAndBackups(t *testing.T) {
	var reported atomic.Int64
	w, faults := newFaultyBucket(t, func(c *Config) { c.Report = func(Result) { reported.Add(1) } })
	w.must(testRequest{method: "PUT", path: "/bucket/old", body: []byte("old")}, 200)
	w.get("/bucket/old")
	w.expectReads(faults, "without a cache", 0, 0, 1)

	withCache(&w.endpoint.config)
	w.endpoint.restart()
	w.must(testRequest{method: "PUT", path: "/bucket/new", body: []byte("new")}, 200)
	faults.Reset()
	reported.Store(0)
	if got := w.get("/bucket/new").body; string(got) != "new" || reported.Load() != 0 {
		t.Errorf("got %q, and %d reports that the backend works", got, reported.Load())
	}
	w.expectReads(faults, "written", 1, 0, 0)

	backup, err := minio.New(w.endpoint.addr(), &minio.Options{
		Creds: credentials.NewStaticV4(testAccess, testSecret, ""), Region: "us-east-1",
		Transport: serve.OwnTransport{Base: new(http.Transport)},
	})
	testfiles.Must(t, err)
	for _, key := range strings.Fields("new old old") {
		body, _, _, err := minio.Core{Client: backup}.GetObject(t.Context(), "bucket", key, minio.GetObjectOptions{})
		testfiles.Must(t, err)
		if got, err := io.ReadAll(body); string(got) != key {
			t.Errorf("the backup gets %q, %v", got, err)
		}
		body.Close()
	}
	w.expectReads(faults, "a backup adds nothing", 1, 0, 2)

	w.get("/bucket/old")
	w.get("/bucket/old")
	w.expectReads(faults, "read twice", 2, 1, 3)
}

func TestNoCachedAnswerWithoutClaim(t *testing.T) {
	for _, result := range []*epochResult{takenOver, unanswered} {
		var epoch testEpoch
		w := newBucket(t, epoch.configure, withCache)
		w.must(testRequest{method: "PUT", path: "/bucket/key", body: []byte("x")}, 200)
		epoch.result.Store(result)
		w.await(listingRequest, 503)
		w.must(testRequest{method: "GET", path: "/bucket/key"}, 503)
	}
}

func TestCacheCountersStartAtZero(t *testing.T) {
	registry := prometheus.NewRegistry()
	newMetrics(registry)
	if got := counters(t, registry, "cache_reads_total"); got != "hit 0\nmiss 0\n" {
		t.Errorf("got %q", got)
	}
}
