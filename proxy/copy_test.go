package proxy

import (
	"fmt"
	"strings"
	"sync"
	"syscall"
	"testing"

	"coffer/proxy/internal/s3"
	"coffer/test/faulty"
	"coffer/test/need"
	"coffer/upstream"
)

// TestCopyWhileWriting: a copy of an object that others replace all the time contains one complete
// version.
func TestCopyWhileWriting(t *testing.T) {
	need.Slow(t)
	w := newBucket(t)
	w.must(testRequest{method: "PUT", path: "/bucket/source", body: []byte("whole")}, 200)
	stop := make(chan struct{})
	var writers sync.WaitGroup
	for range 4 {
		writers.Go(func() {
			for {
				select {
				case <-stop:
					return
				default:
					w.do(testRequest{method: "PUT", path: "/bucket/source", body: []byte("whole")})
				}
			}
		})
	}
	for i := range 40 {
		path, h := fmt.Sprint("/bucket/copy", i), header("X-Amz-Copy-Source", "/bucket/source")
		if i%2 == 1 { // encrypted again
			h.Set("X-Amz-Checksum-Algorithm", "SHA256")
		}
		if a := w.do(testRequest{method: "PUT", path: path, header: h}); a.status != 200 {
			t.Errorf("copy %d: %d %s", i, a.status, a.code())
		} else if a := w.do(testRequest{method: "GET", path: path}); string(a.body) != "whole" {
			t.Errorf("copy %d: %d %q", i, a.status, a.body)
		}
	}
	close(stop)
	writers.Wait()
}

func TestCopyWithLargeMetadataKeepsAlgorithm(t *testing.T) {
	w := newBucket(t)
	w.must(testRequest{method: "PUT", path: "/bucket/first", body: []byte("whole")}, 200)
	h := header("X-Amz-Copy-Source", "/bucket/first", "X-Amz-Checksum-Algorithm", "SHA256")
	w.must(testRequest{method: "PUT", path: "/bucket/second", header: h}, 200)

	h = header("X-Amz-Copy-Source", "/bucket/second", "X-Amz-Metadata-Directive", "REPLACE")
	h.Set("X-Amz-Meta-Long", strings.Repeat("x", 2000))
	a := w.do(testRequest{method: "PUT", path: "/bucket/third", header: h})
	if !strings.Contains(string(a.body), "<ChecksumSHA256>") {
		t.Errorf("got %s", a.body)
	}
}

// newFaultyBucket is like newBucket, with a backend that can fail.
func newFaultyBucket(t *testing.T, change ...func(*Config)) (*rawClient, *faulty.Backend) {
	var faults *faulty.Backend
	change = append(change, func(c *Config) {
		faults = faulty.New(c.Backend)
		c.Backend = faults
	})
	return newBucket(t, change...), faults
}

func TestFailedCopyMarksOnlyDamagedSource(t *testing.T) {
	w, faults := newFaultyBucket(t)
	w.must(testRequest{method: "PUT", path: "/bucket/source", body: []byte("whole")}, 200)
	isLost := func() bool {
		return w.must(testRequest{method: "HEAD", path: "/bucket/source"}, 200).header.Get(s3.LostHeader) != ""
	}

	copying := testRequest{method: "PUT", path: "/bucket/copy", header: header("X-Amz-Copy-Source", "/bucket/source")}
	changingTags := testRequest{method: "PUT", path: "/bucket/source", query: "tagging", body: tagging(1, "x")}
	for _, fault := range []error{syscall.EIO, upstream.ErrDamaged, upstream.ErrNotExist} {
		faults.Add(faulty.Fault{Op: faulty.Copy, Err: fault})
		for _, c := range []testRequest{copying, changingTags} {
			if a := w.do(c); a.status == 200 || isLost() {
				t.Fatalf("%s?%s with %v: status %d, lost: %t", c.path, c.query, fault, a.status, isLost())
			}
		}
	}

	faults.Reset()
	if err := faults.Delete(t.Context(), w.endpoint.storedName("bucket", "source", "")); err != nil {
		t.Fatal(err)
	}
	w.must(copying, s3.ErrCorrupt.Status)
	if !isLost() {
		t.Error("a missing source is not marked as lost")
	}
}
