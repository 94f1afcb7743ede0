package proxy

import (
	"fmt"
	"strings"
	"sync"
	"testing"
)

// TestCopyWhileWriting: a copy of an object that others replace all the time contains one complete
// version.
func TestCopyWhileWriting(t *testing.T) {
	w := newBucket(t)
	w.must(call{method: "PUT", path: "/bucket/source", body: []byte("whole")}, 200)
	stop := make(chan struct{})
	var writers sync.WaitGroup
	for range 4 {
		writers.Go(func() {
			for {
				select {
				case <-stop:
					return
				default:
					w.do(call{method: "PUT", path: "/bucket/source", body: []byte("whole")})
				}
			}
		})
	}
	for i := range 40 {
		path, h := fmt.Sprint("/bucket/copy", i), header("X-Amz-Copy-Source", "/bucket/source")
		if i%2 == 1 { // encrypted again
			h.Set("X-Amz-Checksum-Algorithm", "SHA256")
		}
		if a := w.do(call{method: "PUT", path: path, header: h}); a.status != 200 {
			t.Errorf("copy %d: %d %s", i, a.status, a.code())
		} else if a := w.do(call{method: "GET", path: path}); string(a.body) != "whole" {
			t.Errorf("copy %d: %d %q", i, a.status, a.body)
		}
	}
	close(stop)
	writers.Wait()
}

func TestCopyWithLargeMetadataKeepsAlgorithm(t *testing.T) {
	w := newBucket(t)
	w.must(call{method: "PUT", path: "/bucket/first", body: []byte("whole")}, 200)
	h := header("X-Amz-Copy-Source", "/bucket/first", "X-Amz-Checksum-Algorithm", "SHA256")
	w.must(call{method: "PUT", path: "/bucket/second", header: h}, 200)

	h = header("X-Amz-Copy-Source", "/bucket/second", "X-Amz-Metadata-Directive", "REPLACE")
	h.Set("X-Amz-Meta-Long", strings.Repeat("x", 2000))
	a := w.do(call{method: "PUT", path: "/bucket/third", header: h})
	if !strings.Contains(string(a.body), "<ChecksumSHA256>") {
		t.Errorf("got %s", a.body)
	}
}
