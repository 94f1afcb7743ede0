package proxy

import (
	"io"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"testing"
	"time"
)

// TestWholeQueryIsSigned: every part of the query is signed.
func TestWholeQueryIsSigned(t *testing.T) {
	w := newBucket(t)
	w.must(testRequest{method: "PUT", path: "/bucket/other", body: []byte("x")}, 200)
	u, err := w.endpoint.client().Presign(t.Context(), "GET", "bucket", "", time.Hour, url.Values{"prefix": {"100%/"}})
	if err != nil {
		t.Fatal(err)
	}
	get := func(old, with string) testResponse {
		query := strings.Replace(u.RawQuery, old, with, 1)
		if query == u.RawQuery && old != with {
			t.Fatalf("%q is not in %q", old, query)
		}
		return w.unsigned("GET", "/bucket/?"+query, "")
	}
	if a := get("", ""); a.status != 200 || strings.Contains(string(a.body), "other") {
		t.Errorf("as it was signed: %d %s", a.status, a.body)
	}
	for _, mutated := range []string{"prefix=100%/", "prefix=100%25;%2F", "prefix=100%25%2F&%zz"} {
		if a := get("prefix=100%25%2F", mutated); a.status != 400 || a.code() != "InvalidURI" {
			t.Errorf("%s: %d %s", mutated, a.status, a.body)
		}
	}
	r := w.request(testRequest{method: "GET", path: "/bucket", query: "prefix=a;b"})
	w.sign(r)
	if a := w.send(r); a.code() != "InvalidURI" {
		t.Errorf("a signed header and a semicolon: %d %s", a.status, a.body)
	}
}

// TestDocumentIsSigned: a captured request cannot be replayed with another XML document.
func TestDocumentIsSigned(t *testing.T) {
	w := newBucket(t)
	signed := "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>"
	r := w.request(testRequest{method: "PUT", path: "/bucket", query: "versioning=", body: []byte(signed)})
	w.sign(r)

	forged := strings.Replace(signed, "Enabled", "Suspended", 1)
	r.Body, r.ContentLength = io.NopCloser(strings.NewReader(forged)), int64(len(forged))
	if a := w.send(r); a.code() != "XAmzContentSHA256Mismatch" {
		t.Errorf("got %d %s", a.status, a.body)
	}
}

// TestSignedAsSent: a signature is valid in each form that clients use. The gateway acts on exactly what is signed.
func TestSignedAsSent(t *testing.T) {
	w := newBucket(t)
	for _, key := range []string{"a", "a,b"} {
		w.must(testRequest{method: "PUT", path: "/bucket/" + escape(key), body: []byte(key)}, 200)
	}
	w.must(testRequest{method: "PUT", path: "/bucket/copy", header: http.Header{"X-Amz-Copy-Source": {"/bucket/a", "b"}}}, 200)
	if a := w.get("/bucket/copy"); string(a.body) != "a,b" {
		t.Errorf("a header that was split at its comma copies %q", a.body)
	}
	w.must(testRequest{method: "PUT", path: "/bucket/a", body: []byte("1\r\nx\r\n0\r\n\r\n"), header: header("X-Amz-Decoded-Content-Length", "1")}, 400)

	w.omit = "X-Amz-Content-Sha256"
	w.get("/bucket/a")

	h2 := httptest.NewUnstartedServer(w.endpoint.Endpoint)
	h2.EnableHTTP2 = true
	h2.StartTLS()
	defer h2.Close()
	w.endpoint.url = h2.URL
	r := w.request(testRequest{method: "PUT", path: "/bucket/a", body: []byte("x"), header: header("Expect", "100-continue")})
	w.sign(r)
	if res, err := h2.Client().Do(r); err != nil || res.Body.Close() != nil || res.ProtoMajor != 2 || res.StatusCode != 200 {
		t.Errorf("a signed Expect with HTTP/2: %v, %v", res, err)
	}
}

// unsigned sends a request without a signature in its headers.
func (rc *rawClient) unsigned(method, path, body string, headers ...string) testResponse {
	rc.t.Helper()
	r, err := http.NewRequestWithContext(rc.t.Context(), method, rc.endpoint.url+path, strings.NewReader(body))
	if err != nil {
		rc.t.Fatal(err)
	}
	r.Header = header(headers...)
	return rc.send(r)
}

// A signature that is dated ahead would stay valid for longer than S3 allows.
func TestSignatureFromFuture(t *testing.T) {
	w := newBucket(t)
	for ahead, want := range map[time.Duration]string{10 * time.Minute: "", time.Hour: "RequestTimeTooSkewed"} {
		date := time.Now().Add(ahead).UTC().Format("20060102T150405Z")
		if a := w.do(testRequest{method: "GET", path: "/bucket", header: header("X-Amz-Date", date)}); a.code() != want {
			t.Errorf("%v ahead: %d %s", ahead, a.status, a.code())
		}
	}
}
