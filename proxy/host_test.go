package proxy

import (
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"coffer/proxy/internal/sign"
)

// doAtHost sends a request with another host name.
func (rc *rawClient) doAtHost(host string, c testRequest) testResponse {
	rc.t.Helper()
	r := rc.request(c)
	address := r.URL.Host
	r.Host = host
	r.URL.Host = host
	rc.sign(r)
	r.URL.Host = address
	return rc.send(r)
}

// With a domain, the host name selects the bucket.
func TestDomain(t *testing.T) {
	w := newBucket(t, func(c *Config) { c.Domain = "S3.home" })
	w.must(testRequest{method: "PUT", path: "/with.dots"}, 200)
	for _, tt := range []struct{ host, path, stored string }{
		{"bucket.s3.home:9421", "/dump.sql.gz", "/bucket/dump.sql.gz"},
		{"Bucket.S3.home.", "/a/b", "/bucket/a/b"},
		{"with.dots.s3.home", "/key", "/with.dots/key"},
		{"bucket.localhost", "/local", "/bucket/local"},
		{"s3.home", "/bucket/path", "/bucket/path"},
		{"none.nos3.home", "/with.dots/other", "/with.dots/other"},
	} {
		if a := w.doAtHost(tt.host, testRequest{method: "PUT", path: tt.path, body: []byte(tt.host)}); a.status != 200 {
			t.Fatalf("%s: %d %s", tt.host, a.status, a.body)
		}
		if got := w.get(tt.stored).body; string(got) != tt.host {
			t.Errorf("%s contains %q", tt.stored, got)
		}
	}
}

// Without a domain, a request with the bucket in its host name is not taken for another operation.
func TestUnknownHost(t *testing.T) {
	w := newBucket(t)
	for name, tt := range map[string]struct {
		host string
		call testRequest
	}{
		"upload":            {"bucket.s3.home", testRequest{method: "PUT", path: "/dump.sql.gz", body: randomBytes(1, 50_000)}},
		"upload of nothing": {"bucket.s3.home", testRequest{method: "PUT", path: "/empty.txt"}},
		"missing bucket":    {"none.s3.home", testRequest{method: "PUT", path: "/page.xml", body: []byte("<html></html>")}},
		"listing":           {"bucket.s3.home", testRequest{method: "GET", path: "/", query: "prefix=a"}},
		"listing 2":         {"none.s3.home", testRequest{method: "GET", path: "/", query: "list-type=2"}},
	} {
		a := w.doAtHost(tt.host, tt.call)
		if a.status < 400 || !strings.Contains(string(a.body), "domain") {
			t.Errorf("%s: %d %s, want an error that names the setting", name, a.status, a.body)
		}
	}
	if a := w.doAtHost("none.s3.home", testRequest{method: "DELETE", path: "/bucket", query: "uploadId=1"}); a.status != 501 {
		t.Errorf("aborting an upload of the key bucket: %d %s", a.status, a.body)
	}
	if list := w.get("/").body; strings.Count(string(list), "<Name>") != 1 {
		t.Errorf("want one bucket: %s", list)
	}

}

// The name on which the gateway listens always works. Unlike a domain, it does not make buckets of the names below it.
func TestOwnHost(t *testing.T) {
	w := newBucket(t, func(c *Config) { c.Host = "Bucket.home" })
	for _, host := range []string{"bucket.home", "s3.bucket.home"} {
		if a := w.doAtHost(host, testRequest{method: "PUT", path: "/bucket/key", body: []byte(host)}); a.status != 200 {
			t.Errorf("%s: %d %s", host, a.status, a.body)
		}
	}
}

// A host name that begins with a bucket has two meanings, so no request succeeds until the domain is set.
func TestAmbiguousHost(t *testing.T) {
	for domain, want := range map[string]int{"": 400, "bucket.home": 200} {
		w := newBucket(t, func(c *Config) { c.Domain = domain })
		w.must(testRequest{method: "PUT", path: "/photos"}, 200)
		w.must(testRequest{method: "PUT", path: "/photos/a.jpg", body: []byte("old")}, 200)

		for _, c := range []testRequest{
			{method: "GET", path: "/"},
			{method: "GET", path: "/photos/a.jpg"},
			{method: "PUT", path: "/bucket/a.jpg", body: []byte("new")},
		} {
			if a := w.doAtHost("bucket.home", c); a.status != want {
				t.Errorf("domain %q, %s %s: %d %s", domain, c.method, c.path, a.status, a.body)
			}
		}
	}
}

// Without a domain, a key that begins with the name of another bucket changes nothing in that bucket.
func TestUnknownHostAndOtherBucket(t *testing.T) {
	w := newBucket(t)
	w.must(testRequest{method: "PUT", path: "/photos"}, 200)
	w.must(testRequest{method: "PUT", path: "/photos/a.jpg", body: []byte("old")}, 200)
	w.must(testRequest{method: "PUT", path: "/empty"}, 200)

	// The first access key is like one from "coffer s3 add".
	key := sign.NewKey(testAccess, testSecret)
	for _, access := range []AccessKey{{Key: key, Buckets: []string{"bucket"}}, {Key: key}} {
		w.endpoint.SetAccess([]AccessKey{access})
		for _, c := range []testRequest{
			{method: "DELETE", path: "/photos/a.jpg"},
			{method: "PUT", path: "/photos/a.jpg", body: []byte("new")},
			{method: "PUT", path: "/none/a.jpg", body: []byte("new")},
			{method: "DELETE", path: "/empty"},
		} {
			if a := w.doAtHost("bucket.s3.home", c); a.status < 400 || !strings.Contains(string(a.body), "domain") {
				t.Errorf("%s %s: %d %s, want an error that names the setting", c.method, c.path, a.status, a.body)
			}
		}
	}

	if got := w.get("/photos/a.jpg").body; string(got) != "old" {
		t.Errorf("the object in the other bucket contains %q", got)
	}
	w.must(testRequest{method: "HEAD", path: "/empty"}, 200)
}

// Each operation refuses a body that it does not understand, and changes nothing.
func TestUnexpectedBody(t *testing.T) {
	w := newBucket(t)
	w.must(testRequest{method: "PUT", path: "/bucket/key", body: []byte("old")}, 200)
	upload := w.startUpload("/bucket/key")

	for route, op := range routes {
		method, target, _ := strings.Cut(route, " ")
		c := testRequest{method: method, body: []byte("new"), payload: "UNSIGNED-PAYLOAD"}
		c.path, c.query, _ = strings.Cut(target, "?")
		if c.query == "uploadId" {
			c.query = "partNumber=1&uploadId=" + upload
		}
		if copyOperations[op.name] != nil {
			c.header = header("X-Amz-Copy-Source", "/bucket/key", "X-Amz-Metadata-Directive", "REPLACE")
		}

		for _, length := range []int64{3, -1} {
			r := w.request(c)
			w.sign(r)
			r.Body = io.NopCloser(r.Body)
			r.ContentLength = length
			if a := w.send(r); a.status != 400 {
				t.Errorf("%s with length %d: %d %s", route, length, a.status, a.body)
			}
		}
	}
	if a := w.unsigned("OPTIONS", "/bucket/key", "new"); a.status != 400 {
		t.Errorf("OPTIONS: %d %s", a.status, a.body)
	}

	if got := w.get("/bucket/key").body; string(got) != "old" {
		t.Errorf("the object contains %q", got)
	}
	w.must(testRequest{method: "DELETE", path: "/bucket/key", query: "uploadId=" + upload}, 204)
}

// A handler that forgets the body cannot report success.
func TestUnreadBodyPreventsSuccess(t *testing.T) {
	for name, succeed := range map[string]func(*responseRecorder){
		"status":     func(a *responseRecorder) { a.WriteHeader(http.StatusNoContent) },
		"content":    func(a *responseRecorder) { io.WriteString(a, "done") },
		"keep-alive": func(a *responseRecorder) { new(Endpoint).keepAlive(&request{response: a}, nil) },
	} {
		t.Run(name, func(t *testing.T) {
			defer func() {
				if cause, _ := recover().(string); !strings.Contains(cause, "unread") {
					t.Error("the response was sent")
				}
			}()
			succeed(&responseRecorder{ResponseWriter: httptest.NewRecorder(), body: new(clientBody)})
		})
	}
}
