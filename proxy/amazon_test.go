package proxy

import (
	"crypto/sha256"
	"fmt"
	"net/url"
	"strings"
	"testing"
	"time"
)

// TestAmazonConformance: responses that a public conformance suite expects.
func TestAmazonConformance(t *testing.T) {
	w := newBucket(t)
	etag := w.must(testRequest{method: "PUT", path: "/bucket/key", body: []byte("x")}, 200).header.Get("Etag")
	for _, tt := range []struct {
		name   string
		call   testRequest
		status int
		code   string
		has    string
	}{
		{"one's own bucket again", testRequest{method: "PUT", path: "/bucket"}, 200, "", ""},
		{"its objects are still there", testRequest{method: "GET", path: "/bucket"}, 200, "", "<Key>key</Key>"},
		{"marker", testRequest{method: "GET", path: "/bucket"}, 200, "", "<Marker></Marker>"},
		{"If-None-Match: the stored ETag", testRequest{method: "PUT", path: "/bucket/key", header: header("If-None-Match", etag)}, 412, "PreconditionFailed", ""},
		{"If-None-Match: another ETag", testRequest{method: "PUT", path: "/bucket/key", body: []byte("x"), header: header("If-None-Match", `"other"`)}, 200, "", ""},
		{"If-None-Match: no object", testRequest{method: "PUT", path: "/bucket/new", header: header("If-None-Match", etag)}, 200, "", ""},
		{"If-Match: no object", testRequest{method: "PUT", path: "/bucket/none", header: header("If-Match", "*")}, 404, "NoSuchKey", ""},
		{"an unknown token", testRequest{method: "GET", path: "/bucket", query: "list-type=2&continuation-token=foo"}, 400, "InvalidArgument", ""},
		{"a copy with If-None-Match", testRequest{method: "PUT", path: "/bucket/copy", header: header("X-Amz-Copy-Source", "/bucket/key", "X-Amz-Copy-Source-If-None-Match", etag)}, 412, "PreconditionFailed", ""},
		{"an empty source", testRequest{method: "PUT", path: "/bucket/copy", header: header("X-Amz-Copy-Source", "")}, 400, "InvalidArgument", ""},
		{"no UTF-8", testRequest{method: "PUT", path: "/bucket/%FF%FE"}, 400, "InvalidURI", ""},
		{"a slash", testRequest{method: "PUT", path: "/bucket//", body: []byte("x")}, 200, "", ""},
	} {
		if a := w.do(tt.call); a.status != tt.status || a.code() != tt.code || !strings.Contains(string(a.body), tt.has) {
			t.Errorf("%s: %d %s, want %d %s %s", tt.name, a.status, a.body, tt.status, tt.code, tt.has)
		}
	}
	if a := w.must(testRequest{method: "GET", path: "/bucket", query: "prefix=/"}, 200); !strings.Contains(string(a.body), "<Key>/</Key>") {
		t.Errorf("the key / is not listed: %s", a.body)
	}
}

// TestDateWithZone: some clients send their local time in the Date header.
func TestDateWithZone(t *testing.T) {
	w := newBucket(t)
	r := w.request(testRequest{method: "GET", path: "/bucket"})
	w.sign(r)
	signed, err := time.Parse("20060102T150405Z", r.Header.Get("X-Amz-Date"))
	if err != nil {
		t.Fatal(err)
	}
	r.Header.Del("X-Amz-Date")
	r.Header.Set("Date", signed.In(time.FixedZone("", 2*3600)).Format(time.RFC1123Z))
	r.Header.Del("Authorization")
	stamp := signed.Format("20060102T150405Z")
	scope := stamp[:8] + "/us-east-1/s3/aws4_request"
	canonical := "GET\n/bucket\n\nhost:" + r.URL.Host + "\nx-amz-content-sha256:" + r.Header.Get("X-Amz-Content-Sha256") + "\n\nhost;x-amz-content-sha256\n" + r.Header.Get("X-Amz-Content-Sha256")
	signature := mac(w.key(stamp), "AWS4-HMAC-SHA256\n"+stamp+"\n"+scope+"\n"+fmt.Sprintf("%x", sha256.Sum256([]byte(canonical))))
	r.Header.Set("Authorization", fmt.Sprintf("AWS4-HMAC-SHA256 Credential=%s/%s, SignedHeaders=host;x-amz-content-sha256, Signature=%x", testAccess, scope, signature))
	if a := w.send(r); a.status != 200 {
		t.Errorf("%d %s", a.status, a.body)
	}
}

func TestNoObjectIsArchived(t *testing.T) {
	w := newBucket(t)
	w.must(testRequest{method: "PUT", path: "/bucket/key", body: []byte("x")}, 200)
	archive := header("X-Amz-Storage-Class", "GLACIER")
	w.must(testRequest{method: "PUT", path: "/bucket/new", header: archive, body: []byte("x")}, 400)
	w.must(testRequest{method: "POST", path: "/bucket/new", query: "uploads", header: archive}, 400)
	w.must(testRequest{method: "PUT", path: "/bucket/new", header: header("X-Amz-Copy-Source", "bucket/key", "X-Amz-Storage-Class", "GLACIER")}, 400)

	if got := storageClass(map[string]string{"x-amz-storage-class": "GLACIER"}); got != "STANDARD" {
		t.Errorf("an object from an earlier release has the class %s", got)
	}
}

// TestPresignedHeaders: an upload to a presigned URL gets the metadata and storage class in its query.
func TestPresignedHeaders(t *testing.T) {
	w := newBucket(t)
	extra := url.Values{"x-amz-meta-color": {"red"}, "x-amz-storage-class": {"STANDARD_IA"}}
	u, err := w.endpoint.client().Presign(t.Context(), "PUT", "bucket", "key", time.Hour, extra)
	if err != nil {
		t.Fatal(err)
	}
	if a := w.unsigned("PUT", u.RequestURI(), "x"); a.status != 200 {
		t.Fatalf("%d %s", a.status, a.body)
	}
	if h := w.get("/bucket/key").header; h.Get("X-Amz-Meta-Color") != "red" || h.Get("X-Amz-Storage-Class") != "STANDARD_IA" {
		t.Errorf("got %v", h)
	}
}
