package proxy

import (
	"errors"
	"slices"
	"sync"
	"testing"

	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"

	"coffer/test/faulty"
	"coffer/upstream"
)

// Only requests that have reached the backend count as signs that it works.
func TestReport(t *testing.T) {
	var mu sync.Mutex
	var got []Result
	w := newBucket(t, func(c *Config) {
		c.Report = func(r Result) {
			mu.Lock()
			defer mu.Unlock()
			got = append(got, r)
		}
	})

	// The responses are short, so the server sends them only after the handler has returned.
	w.must(testRequest{method: "PUT", path: "/bucket"}, 200)
	w.must(testRequest{method: "PUT", path: "/bucket/key", body: []byte("x")}, 200)
	w.must(testRequest{method: "HEAD", path: "/bucket/key"}, 200)
	w.must(testRequest{method: "GET", path: "/bucket"}, 200)
	w.must(testRequest{method: "GET", path: "/bucket/key"}, 200)

	mu.Lock()
	defer mu.Unlock()
	if want := []Result{{Write: true}, {Write: true}, {}}; !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

// DeleteObjects has status 200 even if the backend fails. The entry without a key is a mistake of the client.
func TestReportFailedDeletions(t *testing.T) {
	failures := make(chan error, 10)
	core, logs := observer.New(zap.WarnLevel)
	w, faults := newFaultyBucket(t, func(c *Config) {
		c.Log = zap.New(core)
		c.Report = func(r Result) {
			if r.Err != nil {
				failures <- r.Err
			}
		}
	})
	w.must(testRequest{method: "PUT", path: "/bucket/key", body: []byte("x")}, 200)

	faults.Add(faulty.Fault{Op: faulty.Delete, Err: upstream.ErrDenied})
	const list = "<Delete><Object><Key>key</Key></Object><Object><Key></Key></Object></Delete>"
	w.must(testRequest{method: "POST", path: "/bucket", query: "delete", body: []byte(list)}, 200)

	if n := len(failures); n != 1 || !errors.Is(<-failures, upstream.ErrDenied) {
		t.Errorf("%d failures are reported, want only that of the backend", n)
	}
	if logs.FilterMessage("deleting an object").Len() != 1 {
		t.Errorf("the log has %v", logs.All())
	}
}
