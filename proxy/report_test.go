package proxy

import (
	"slices"
	"sync"
	"testing"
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
	w.must(call{method: "PUT", path: "/bucket"}, 200)
	w.must(call{method: "PUT", path: "/bucket/key", body: []byte("x")}, 200)
	w.must(call{method: "HEAD", path: "/bucket/key"}, 200)
	w.must(call{method: "GET", path: "/bucket"}, 200)
	w.must(call{method: "GET", path: "/bucket/key"}, 200)

	mu.Lock()
	defer mu.Unlock()
	if want := []Result{{Write: true}, {Write: true}, {}}; !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}
