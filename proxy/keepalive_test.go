package proxy

import (
	"bufio"
	"bytes"
	"encoding/xml"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"
	"time"

	"coffer/test/faulty"
	"coffer/test/testfiles"
	"coffer/test/testuser"
)

// keptAlive sends a request that must get status 200, and closes release once a byte has followed the XML declaration.
func (rc *rawClient) keptAlive(c testRequest, release chan<- struct{}) testResponse {
	rc.t.Helper()
	r := rc.request(c)
	rc.sign(r)
	client := http.Client{Timeout: testuser.Timeout}
	res, err := client.Do(r)
	testfiles.Must(rc.t, err)
	defer res.Body.Close()

	buffered := bufio.NewReader(res.Body)
	_, err = buffered.Peek(len(xml.Header) + 1)
	close(release)
	testfiles.Must(rc.t, err)

	body, err := io.ReadAll(buffered)
	if err != nil || res.StatusCode != http.StatusOK {
		rc.t.Fatalf("%s %s: status %d, %v\n%s", c.method, c.path, res.StatusCode, err, body)
	}
	return testResponse{res.StatusCode, res.Header, body}
}

// TestKeepAlive: during a long copy or completion, the client receives white space before the XML.
func TestKeepAlive(t *testing.T) {
	var slow *faulty.Backend
	w := newBucket(t, func(c *Config) {
		slow = faulty.New(c.Backend)
		c.Backend = slow
	})
	w.must(testRequest{method: "PUT", path: "/bucket", query: "versioning=", body: []byte(`<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>`)}, 200)
	source := w.must(testRequest{method: "PUT", path: "/bucket/source", body: []byte("data")}, 200).header.Get("X-Amz-Version-Id")
	upload := func() testRequest {
		id := w.startUpload("/bucket/parts")
		part := w.must(testRequest{method: "PUT", path: "/bucket/parts", query: "partNumber=1&uploadId=" + id, body: []byte("data")}, 200)
		body := fmt.Sprintf(`<CompleteMultipartUpload><Part><PartNumber>1</PartNumber><ETag>%s</ETag></Part></CompleteMultipartUpload>`, part.header.Get("Etag"))
		return testRequest{method: "POST", path: "/bucket/parts", query: "uploadId=" + id, body: []byte(body)}
	}
	from := header("X-Amz-Copy-Source", "/bucket/source")
	through := header("X-Amz-Copy-Source", "/bucket/source", "X-Amz-Checksum-Algorithm", "SHA256")
	w.endpoint.keepAliveEvery = 10 * time.Millisecond
	for _, tt := range []struct {
		root, op string
		call     testRequest
	}{
		{"CopyObjectResult", faulty.Copy, testRequest{method: "PUT", path: "/bucket/copy", header: from}},
		{"CopyObjectResult", faulty.Put, testRequest{method: "PUT", path: "/bucket/sealed-anew", header: through}},
		{"CopyPartResult", faulty.Get, testRequest{method: "PUT", path: "/bucket/part", query: "partNumber=1&uploadId=" + w.startUpload("/bucket/part"), header: from}},
		{"CompleteMultipartUploadResult", faulty.Complete, upload()},
	} {
		for _, broken := range []error{errors.New("broken"), nil} {
			slow.Reset()
			release := make(chan struct{})
			slow.Add(faulty.Fault{Op: tt.op, Until: release, Err: broken})
			a := w.keptAlive(tt.call, release)
			if !bytes.HasPrefix(a.body, []byte(xml.Header+" ")) {
				t.Errorf("%s begins with %.50q", tt.root, a.body)
			}
			var got struct{ XMLName xml.Name }
			err := xml.Unmarshal(a.body, &got)
			wrongResult := broken == nil && got.XMLName.Local != tt.root
			wrongError := broken != nil && a.code() != "InternalError"
			if err != nil || wrongResult || wrongError {
				t.Errorf("%s, with the error %v: %v in\n%s", tt.root, broken, err, a.body)
			}
			if broken != nil || tt.root == "CopyPartResult" {
				continue
			}
			if strings.HasPrefix(tt.root, "Copy") && a.header.Get("X-Amz-Copy-Source-Version-Id") != source {
				t.Errorf("%s: source version %q, want %s", tt.root, a.header.Get("X-Amz-Copy-Source-Version-Id"), source)
			}
			slow.Reset()
			version := a.header.Get("X-Amz-Version-Id")
			if b := w.do(testRequest{method: "GET", path: tt.call.path, query: "versionId=" + version}); string(b.body) != "data" {
				t.Errorf("%s: version %q is %d %s", tt.root, version, b.status, b.body)
			}
		}
	}
}

// A bulk deletion on a cloud drive outlasts the timeouts of clients.
func TestKeepAliveDuringBulkDeletion(t *testing.T) {
	var slow *faulty.Backend
	w := newBucket(t, func(c *Config) {
		slow = faulty.New(c.Backend)
		c.Backend = slow
	})
	w.must(testRequest{method: "PUT", path: "/bucket/key", body: []byte("data")}, 200)
	w.endpoint.keepAliveEvery = 10 * time.Millisecond
	deletion := testRequest{method: "POST", path: "/bucket", query: "delete=", body: []byte("<Delete><Object><Key>key</Key></Object></Delete>")}

	for _, tt := range []struct {
		err     error
		element string
		status  int // of a GET afterwards
	}{
		{errors.New("broken"), "<Error><Key>key</Key>", 200},
		{nil, "<Deleted><Key>key</Key>", 404},
	} {
		release := make(chan struct{})
		slow.Add(faulty.Fault{Op: faulty.Delete, Until: release, Err: tt.err})
		a := w.keptAlive(deletion, release)
		var got struct {
			XMLName xml.Name `xml:"DeleteResult"`
		}
		if err := xml.Unmarshal(a.body, &got); err != nil || !bytes.Contains(a.body, []byte(tt.element)) {
			t.Errorf("with the error %v: %v in\n%s", tt.err, err, a.body)
		}
		w.must(testRequest{method: "GET", path: "/bucket/key"}, tt.status)
	}
}
