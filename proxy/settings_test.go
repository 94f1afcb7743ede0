package proxy

import (
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"coffer/test/testfiles"
	"coffer/upstream"
)

// loseIndex restarts the gateway without its index and the replica, so that it has to open every file.
func (e *testEndpoint) loseIndex() {
	e.t.Helper()
	e.stop()
	testfiles.Must(e.t, os.RemoveAll(filepath.Join(e.config.StateDir, "index")))
	testfiles.Must(e.t, e.config.Backend.List(e.t.Context(), "s3/", "", func(info upstream.Info) error {
		if !strings.Contains(info.Name, "/index/") {
			return nil
		}
		return e.config.Backend.Delete(e.t.Context(), info.Name)
	}))
	e.start()
}

func (rc *rawClient) loseIndex() { rc.endpoint.loseIndex() }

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
