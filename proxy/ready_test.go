package proxy

import (
	"bytes"
	"fmt"
	"net/http"
	"testing"
	"time"

	"coffer/internal/serve"
	"coffer/test/faulty"
	"coffer/test/testuser"
)

func TestRequestsDuringRebuild(t *testing.T) {
	w, faults := newFaultyBucket(t)
	const objects = 20
	for i := range objects {
		w.must(testRequest{method: "PUT", path: fmt.Sprint("/bucket/", i), body: []byte("x")}, 200)
	}
	w.loseIndex()
	release := make(chan struct{})
	faults.Reset()
	faults.Add(faulty.Fault{Op: faulty.Get, Until: release})
	w.endpoint.openWait = time.Millisecond

	// The probe starts the rebuild, which asks for all objects at once.
	w.must(readyRequest, 503)
	testuser.Eventually(t, "the requests of the rebuild", func() bool { return faults.Calls(faulty.Get) == objects })
	if done, total := w.endpoint.RebuildProgress(); done > 1 || total != objects+1 { // one file describes the bucket
		t.Errorf("the rebuild has done %d of %d files", done, total)
	}
	a := w.must(testRequest{method: "GET", path: "/bucket/1"}, 503)
	if a.header.Get("Retry-After") == "" || !bytes.Contains(a.body, []byte("is rebuilding its index")) {
		t.Errorf("a request gets %v\n%s", a.header, a.body)
	}
	w.must(readyRequest, 503)
	w.must(testRequest{method: "GET", path: serve.HealthyPath}, 200)

	close(release)
	w.await(readyRequest, 200)
	w.get("/bucket/1")
	testuser.Eventually(t, "the end of the progress", func() bool {
		_, total := w.endpoint.RebuildProgress()
		return total == 0
	})
}

// Probes need no signature and reveal nothing. Below a bucket's host name, their paths are keys like any other.
func TestProbes(t *testing.T) {
	w := newBucket(t)
	for _, path := range []string{serve.HealthyPath, serve.ReadyPath} {
		w.must(testRequest{method: "PUT", path: "/bucket" + path, body: []byte("secret")}, 200)

		r := w.request(testRequest{method: "GET", path: path})
		if a := w.send(r); a.status != http.StatusOK || string(a.body) != "OK\n" {
			t.Errorf("%s: status %d, %q", path, a.status, a.body)
		}
		r.Host = "bucket.localhost"
		if a := w.send(r); a.code() != "AccessDenied" {
			t.Errorf("%s in a bucket: status %d, %q", path, a.status, a.body)
		}
	}
}
