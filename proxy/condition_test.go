package proxy

import (
	"testing"

	"coffer/test/faulty"
	"coffer/upstream"
)

// TestIfRange: a client that continues the download of a replaced object gets the whole new object.
func TestIfRange(t *testing.T) {
	w := newBucket(t)
	old := w.must(testRequest{method: "PUT", path: "/bucket/key", body: []byte("0123456789")}, 200).header.Get("Etag")
	now := w.must(testRequest{method: "PUT", path: "/bucket/key", body: []byte("abcdefghij")}, 200).header.Get("Etag")
	modified := w.get("/bucket/key").header.Get("Last-Modified")
	for validator, want := range map[string]string{
		now: "fghij", modified: "fghij",
		old: "abcdefghij", "W/" + now: "abcdefghij", "Fri, 07 May 2010 21:52:53 GMT": "abcdefghij",
	} {
		if a := w.do(testRequest{method: "GET", path: "/bucket/key", header: header("Range", "bytes=5-", "If-Range", validator)}); string(a.body) != want {
			t.Errorf("If-Range %s: %d %q, want %q", validator, a.status, a.body, want)
		}
	}
}

// TestRemovalOfVersionIfMatch: a condition for the deletion of a version refers to that version, not
// to the newest one.
func TestRemovalOfVersionIfMatch(t *testing.T) {
	w := newBucket(t)
	w.versioning("Enabled")
	a := w.must(testRequest{method: "PUT", path: "/bucket/key", body: []byte("old")}, 200)
	w.must(testRequest{method: "DELETE", path: "/bucket/key"}, 204)
	version := "versionId=" + a.header.Get("X-Amz-Version-Id")
	w.must(testRequest{method: "DELETE", path: "/bucket/key", query: version, header: header("If-Match", `"another"`)}, 412)
	w.must(testRequest{method: "GET", path: "/bucket/key", query: version}, 200)
	w.must(testRequest{method: "DELETE", path: "/bucket/key", query: version, header: header("If-Match", a.header.Get("Etag"))}, 204)
	w.must(testRequest{method: "GET", path: "/bucket/key", query: version}, 404)
}

// TestConditionAfterLostResponse: a condition refers to the stored object, even if the answer to the
// last write was lost.
func TestConditionAfterLostResponse(t *testing.T) {
	var backend *faulty.Backend
	w := newBucket(t, func(c *Config) { backend = faulty.New(c.Backend); c.Backend = backend })
	old := w.must(testRequest{method: "PUT", path: "/bucket/key", body: []byte("old")}, 200).header.Get("Etag")
	backend.Add(faulty.Fault{Op: faulty.Put, After: true, Err: upstream.ErrUnavailable})
	backend.Add(faulty.Fault{Op: faulty.Head, Err: upstream.ErrUnavailable})
	w.must(testRequest{method: "PUT", path: "/bucket/key", body: []byte("new")}, 503)
	backend.Reset()
	w.must(testRequest{method: "DELETE", path: "/bucket/key", header: header("If-Match", old)}, 412)
	if a := w.get("/bucket/key"); string(a.body) != "new" {
		t.Errorf("got %s", a.body)
	}
	backend.Add(faulty.Fault{Op: faulty.Delete, After: true, Err: upstream.ErrUnavailable})
	backend.Add(faulty.Fault{Op: faulty.Head, Err: upstream.ErrUnavailable})
	w.must(testRequest{method: "DELETE", path: "/bucket/key"}, 503)
	backend.Reset()
	w.must(testRequest{method: "PUT", path: "/bucket/key", body: []byte("newer"), header: header("If-None-Match", "*")}, 200)
}
