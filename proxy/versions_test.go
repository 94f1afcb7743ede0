package proxy

import (
	"encoding/xml"
	"fmt"
	"testing"
)

// versioning sets whether /bucket keeps versions: Enabled or Suspended.
func (rc *rawClient) versioning(status string) {
	rc.t.Helper()
	rc.must(testRequest{method: "PUT", path: "/bucket", query: "versioning=", body: []byte("<VersioningConfiguration><Status>" + status + "</Status></VersioningConfiguration>")}, 200)
}

// TestVersioningEnabledDuringUpload: an upload that began before its bucket kept versions does not replace a
// version.
func TestVersioningEnabledDuringUpload(t *testing.T) {
	w := newBucket(t)
	w.must(testRequest{method: "PUT", path: "/bucket/key", body: []byte("precious")}, 200)
	complete := func(path string) testRequest {
		id := w.startUpload(path)
		part := w.must(testRequest{method: "PUT", path: path, query: "partNumber=1&uploadId=" + id, body: []byte("new")}, 200)
		return testRequest{method: "POST", path: path, query: "uploadId=" + id,
			body: []byte("<CompleteMultipartUpload><Part><PartNumber>1</PartNumber><ETag>" + part.header.Get("Etag") + "</ETag></Part></CompleteMultipartUpload>")}
	}
	over, beside := complete("/bucket/key"), complete("/bucket/another")
	w.versioning("Enabled")
	if a := w.must(over, 409); a.code() != "OperationAborted" {
		t.Errorf("got %s", a.code())
	}
	w.must(beside, 200)
	if a := w.get("/bucket/key"); string(a.body) != "precious" {
		t.Errorf("the earlier version is %q", a.body)
	}
}

// TestRemovingPages: a client can delete the versions of each page before it requests the next, as
// boto3 does.
func TestRemovingPages(t *testing.T) {
	w := newBucket(t)
	w.versioning("Enabled")
	for i := range 5 {
		w.must(testRequest{method: "PUT", path: "/bucket/key", body: fmt.Append(nil, i)}, 200)
	}
	var page struct {
		Version []struct {
			VersionId string
			IsLatest  bool
		}
		IsTruncated         bool
		NextVersionIdMarker string
	}
	for query, number := "max-keys=2&versions=", 1; query != ""; number++ {
		page.Version, page.IsTruncated = nil, false
		if err := xml.Unmarshal(w.must(testRequest{method: "GET", path: "/bucket", query: query}, 200).body, &page); err != nil {
			t.Fatal(err)
		}
		for i, v := range page.Version {
			if v.IsLatest != (i == 0) {
				t.Errorf("page %d, version %d: latest is %t", number, i, v.IsLatest)
			}
			w.must(testRequest{method: "DELETE", path: "/bucket/key", query: "versionId=" + v.VersionId}, 204)
		}
		query = ""
		if page.IsTruncated {
			query = "key-marker=key&max-keys=2&version-id-marker=" + page.NextVersionIdMarker + "&versions="
		}
	}
	w.must(testRequest{method: "DELETE", path: "/bucket"}, 204)
}

// TestIfAbsentAfterDeleteMarker: a deleted object is absent, although the backend has its delete marker or an
// older version.
func TestIfAbsentAfterDeleteMarker(t *testing.T) {
	w := newBucket(t)
	w.must(testRequest{method: "PUT", path: "/bucket/old", body: []byte("old")}, 200)
	w.versioning("Enabled")
	w.must(testRequest{method: "DELETE", path: "/bucket/old"}, 204)
	w.versioning("Suspended")
	w.must(testRequest{method: "DELETE", path: "/bucket/gone"}, 204)
	w.must(testRequest{method: "DELETE", path: "/bucket/long"}, 204)
	w.must(testRequest{method: "DELETE", path: "/bucket/copy"}, 204)
	absent := header("If-None-Match", "*")
	for path, size := range map[string]int{"/bucket/old": 1, "/bucket/gone": 1, "/bucket/long": 1<<20 + 1} {
		w.must(testRequest{method: "PUT", path: path, body: make([]byte, size), header: absent}, 200)
		w.must(testRequest{method: "PUT", path: path, body: make([]byte, size), header: absent}, 412)
	}
	absent.Set("X-Amz-Copy-Source", "/bucket/old")
	w.must(testRequest{method: "PUT", path: "/bucket/copy", header: absent}, 200)
}
