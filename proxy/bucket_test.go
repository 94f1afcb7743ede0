package proxy

import (
	"bytes"
	"context"
	"slices"
	"strings"
	"testing"
	"time"

	"coffer/upstream"
)

// slowCopies copies once gate is closed.
type slowCopies struct {
	upstream.ObjectBackend
	begun, gate chan struct{}
}

func (s slowCopies) Copy(ctx context.Context, dst, src string, o upstream.PutOptions) (upstream.Info, error) {
	close(s.begun)
	<-s.gate
	return s.ObjectBackend.Copy(ctx, dst, src, o)
}

// TestRemovedWhileWriting: the removal of a bucket does not wait for a long copy elsewhere, and does
// not delay it.
func TestRemovedWhileWriting(t *testing.T) {
	slow := slowCopies{begun: make(chan struct{}), gate: make(chan struct{})}
	w := newBucket(t, func(c *Config) { slow.ObjectBackend = c.Backend; c.Backend = slow })
	w.must(testRequest{method: "PUT", path: "/other"}, 200)
	w.must(testRequest{method: "PUT", path: "/bucket/a", body: []byte("x")}, 200)
	copied := make(chan int)
	go func() {
		copied <- w.do(testRequest{method: "PUT", path: "/bucket/b", header: header("X-Amz-Copy-Source", "/bucket/a")}).status
	}()
	<-slow.begun
	w.must(testRequest{method: "DELETE", path: "/bucket"}, 409)
	w.must(testRequest{method: "DELETE", path: "/other"}, 204)
	w.must(testRequest{method: "PUT", path: "/bucket/c", body: []byte("x")}, 200)
	close(slow.gate)
	if status := <-copied; status != 200 {
		t.Errorf("copy: %d", status)
	}
}

// TestDeleteBucketWithLostResponse: the answer to the deletion of a bucket is lost, so the bucket may be gone from the
// backend. The gateway must treat it as gone. Otherwise, a client could add objects that a rebuilt index would not
// find.
func TestDeleteBucketWithLostResponse(t *testing.T) {
	for _, atOnce := range []bool{true, false} {
		g, l := startTampering(t)
		w := newRawClient(t, g)
		w.must(testRequest{method: "PUT", path: "/bucket"}, 200)
		remove := func() {
			l.after = func(op, _ string) error {
				if op != "delete" {
					return nil
				}
				if !atOnce {
					l.fail = func(string, string) error { return upstream.ErrUnavailable }
				}
				return upstream.ErrUnavailable
			}
			w.must(testRequest{method: "DELETE", path: "/bucket"}, 503)
			l.fail, l.after = nil, nil
		}
		remove()
		w.must(testRequest{method: "PUT", path: "/bucket/key", body: []byte("lost")}, 404)
		w.must(testRequest{method: "HEAD", path: "/bucket"}, 404)
		w.must(testRequest{method: "PUT", path: "/bucket"}, 200)
		remove()
		w.must(testRequest{method: "PUT", path: "/bucket"}, 200)
		w.must(testRequest{method: "PUT", path: "/bucket/key", body: []byte("kept")}, 200)
	}
}

// TestBucketRolledBack: after a failed change of the settings, the backend cannot return older ones.
func TestBucketRolledBack(t *testing.T) {
	g, l := startTampering(t)
	w := newRawClient(t, g)
	w.must(testRequest{method: "PUT", path: "/bucket"}, 200)
	name := l.names()[0]
	first := l.objects[name]
	w.versioning("Enabled")
	l.objects[name] = first
	l.fail = func(op, _ string) error {
		if op == "put" {
			return upstream.ErrUnavailable
		}
		return nil
	}
	w.must(testRequest{method: "PUT", path: "/bucket", query: "versioning=", body: []byte("<VersioningConfiguration><Status>Suspended</Status></VersioningConfiguration>")}, 503)
	l.fail = nil
	if a := w.must(testRequest{method: "GET", path: "/bucket", query: "versioning="}, 200); !bytes.Contains(a.body, []byte("Enabled")) {
		t.Errorf("versioning is %s", a.body)
	}
}

// TestListWhileDown: listings work while the backend is offline, because they come from the index.
func TestListWhileDown(t *testing.T) {
	g, l := startTampering(t)
	w := newRawClient(t, g)
	for _, bucket := range []string{"/bucket", "/other"} {
		w.must(testRequest{method: "PUT", path: bucket}, 200)
		w.must(testRequest{method: "PUT", path: bucket + "/key", body: []byte("old")}, 200)
	}
	l.fail = func(string, string) error { return upstream.ErrUnavailable }
	w.must(testRequest{method: "PUT", path: "/bucket/new", body: []byte("new")}, 503)
	for _, bucket := range []string{"/bucket", "/other"} {
		for _, query := range []string{"list-type=2", "versions="} {
			a := w.must(testRequest{method: "GET", path: bucket, query: query}, 200)
			if !bytes.Contains(a.body, []byte("<Key>key</Key>")) || bytes.Contains(a.body, []byte("<Key>new</Key>")) {
				t.Errorf("%s?%s: %s", bucket, query, a.body)
			}
		}
	}
}

// TestForeignObject: a damaged object, or one under another key, does not disturb listings, and can be
// replaced.
func TestForeignObject(t *testing.T) {
	g, l := startTampering(t)
	other, theirs := startTampering(t)
	for _, w := range []*rawClient{newRawClient(t, g), newRawClient(t, other)} {
		w.must(testRequest{method: "PUT", path: "/bucket"}, 200)
		w.must(testRequest{method: "PUT", path: "/bucket/key", body: []byte("old")}, 200)
	}
	object := func(l *tamperingBackend) string {
		return l.names()[slices.IndexFunc(l.names(), func(name string) bool { return strings.Contains(name, ".o") })]
	}
	w := newRawClient(t, g)
	l.fail = func(string, string) error { return upstream.ErrUnavailable }
	w.must(testRequest{method: "PUT", path: "/bucket/key", body: []byte("new")}, 503)
	l.fail = nil
	l.objects[object(l)] = theirs.objects[object(theirs)]
	w.must(testRequest{method: "GET", path: "/bucket", query: "list-type=2"}, 200)
	w.must(testRequest{method: "PUT", path: "/bucket/key", body: []byte("new")}, 200)
	l.fail = func(string, string) error { return upstream.ErrUnavailable }
	w.must(testRequest{method: "PUT", path: "/bucket/key", body: []byte("newer")}, 503)
	l.fail = func(op, _ string) error {
		if op == "head" {
			return upstream.ErrDamaged // as a folder does if the file was truncated
		}
		return nil
	}
	w.must(testRequest{method: "GET", path: "/bucket", query: "list-type=2"}, 200)
	l.fail = nil
	if a := w.get("/bucket/key"); string(a.body) != "new" {
		t.Errorf("got %s", a.body)
	}
}

// slowStarts begins uploads once gate is closed.
type slowStarts struct {
	upstream.ObjectBackend
	begun, gate chan struct{}
}

func (s slowStarts) StartMultipart(ctx context.Context, name string, o upstream.PutOptions) (string, error) {
	close(s.begun)
	<-s.gate
	return s.ObjectBackend.StartMultipart(ctx, name, o)
}

// TestRemovedWhileStarting: an upload that starts while its bucket is deleted does not appear in a new
// bucket of the same name.
func TestRemovedWhileStarting(t *testing.T) {
	slow := slowStarts{begun: make(chan struct{}), gate: make(chan struct{})}
	w := newBucket(t, func(c *Config) { slow.ObjectBackend = c.Backend; c.Backend = slow })
	started, removed := make(chan int, 1), make(chan int, 1)
	go func() { started <- w.do(testRequest{method: "POST", path: "/bucket/key", query: "uploads="}).status }()
	<-slow.begun
	go func() { removed <- w.do(testRequest{method: "DELETE", path: "/bucket"}).status }()
	for end := time.Now().Add(100 * time.Millisecond); time.Now().Before(end) && len(removed) == 0; {
		time.Sleep(time.Millisecond) // either order is possible
	}
	close(slow.gate)
	if a, b := <-started, <-removed; b != 204 {
		t.Errorf("start %d, removal %d", a, b)
	}
	w.must(testRequest{method: "PUT", path: "/bucket"}, 200)
	if a := w.must(testRequest{method: "GET", path: "/bucket", query: "uploads="}, 200); bytes.Contains(a.body, []byte("<Upload>")) {
		t.Errorf("in the new bucket: %s", a.body)
	}
}
