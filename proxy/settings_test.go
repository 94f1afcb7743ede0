package proxy

import (
	"io/fs"
	"os"
	"path/filepath"
	"testing"
)

// loseIndex restarts the gateway without its index.
func (rc *rawClient) loseIndex() {
	rc.t.Helper()
	rc.endpoint.stop()
	if err := os.RemoveAll(filepath.Join(rc.endpoint.config.StateDir, "index")); err != nil {
		rc.t.Fatal(err)
	}
	rc.endpoint.start()
}

// TestRebuildWithTruncatedObject: a truncated object does not prevent a rebuild of the index. It is damaged, not absent.
func TestRebuildWithTruncatedObject(t *testing.T) {
	w := newBucket(t)
	w.must(testRequest{method: "PUT", path: "/bucket/cut", body: make([]byte, 100_000)}, 200)
	w.must(testRequest{method: "PUT", path: "/bucket/whole", body: []byte("whole")}, 200)
	err := filepath.WalkDir(w.endpoint.backendDir, func(path string, d fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		info, err := d.Info()
		if err == nil && info.Size() > 100_000 {
			err = os.Truncate(path, 50_000)
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	w.loseIndex()
	w.must(testRequest{method: "GET", path: "/bucket/cut"}, 422)
	if a := w.get("/bucket/whole"); string(a.body) != "whole" {
		t.Errorf("got %s", a.body)
	}
}
