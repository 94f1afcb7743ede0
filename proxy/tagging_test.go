package proxy

import (
	"bytes"
	"context"
	"fmt"
	"net/http/httptest"
	"strings"
	"testing"

	"coffer/proxy/objects"
	"coffer/upstream"
)

// tagging returns a document with a number of tags that have the same value.
func tagging(count int, value string) []byte {
	document := []byte("<Tagging><TagSet>")
	for i := range count {
		document = fmt.Appendf(document, "<Tag><Key>k%d</Key><Value>%s</Value></Tag>", i, value)
	}
	return append(document, "</TagSet></Tagging>"...)
}

// New tags change nothing else about a version, and survive the loss of the index. The longest tags do not fit into an
// envelope.
func TestChangeTags(t *testing.T) {
	w := newBucket(t)
	content := randomBytes(1, readAhead+1)
	w.must(testRequest{method: "PUT", path: "/bucket/key", body: content, header: header("X-Amz-Meta-A", "b")}, 200)
	w.versioning("Enabled")

	upload := "uploadId=" + w.startUpload("/bucket/key", "X-Amz-Meta-A", "b", "X-Amz-Tagging", "old=1")
	part := w.must(testRequest{method: "PUT", path: "/bucket/key", query: "partNumber=1&" + upload, body: content}, 200)
	parts := fmt.Appendf(nil, "<CompleteMultipartUpload><Part><PartNumber>1</PartNumber><ETag>%s</ETag></Part>"+
		"</CompleteMultipartUpload>", part.header.Get("Etag"))
	joined := w.must(testRequest{method: "POST", path: "/bucket/key", query: upload, body: parts}, 200)
	w.must(testRequest{method: "PUT", path: "/bucket/key", body: []byte("newest")}, 200)

	listVersions := testRequest{method: "GET", path: "/bucket", query: "versions="}
	versions := w.must(listVersions, 200).body
	for _, id := range []string{"null", joined.header.Get("X-Amz-Version-Id")} {
		version := "versionId=" + id
		for _, tags := range [][]byte{tagging(1, "short"), tagging(10, strings.Repeat("語", 256)), nil} {
			if tags == nil {
				w.must(testRequest{method: "DELETE", path: "/bucket/key", query: "tagging=&" + version}, 204)
				tags = tagging(0, "")
			} else {
				w.must(testRequest{method: "PUT", path: "/bucket/key", query: "tagging=&" + version, body: tags}, 200)
			}

			for range 2 {
				got := w.must(testRequest{method: "GET", path: "/bucket/key", query: "tagging=&" + version}, 200)
				if !bytes.HasSuffix(got.body, tags) {
					t.Errorf("%s has the tags %.200s, want %.200s", version, got.body, tags)
				}
				got = w.must(testRequest{method: "GET", path: "/bucket/key", query: version}, 200)
				if !bytes.Equal(got.body, content) || got.header.Get("X-Amz-Meta-A") != "b" {
					t.Errorf("%s has changed: %v", version, got.header)
				}
				if now := w.must(listVersions, 200).body; !bytes.Equal(now, versions) {
					t.Errorf("the versions are\n%s\nwant\n%s", now, versions)
				}
				w.loseIndex()
			}
		}
	}

	w.must(testRequest{method: "PUT", path: "/bucket/none", query: "tagging=", body: tagging(1, "x")}, 404)
	damage, err := w.endpoint.Check(t.Context(), objects.All, false)
	if err != nil || len(damage.Lost)+len(damage.Foreign) > 0 {
		t.Errorf("the check finds %+v, %v", damage, err)
	}
}

// The tags of a bucket survive the loss of the index.
func TestBucketTags(t *testing.T) {
	w := newBucket(t)
	get := testRequest{method: "GET", path: "/bucket", query: "tagging="}
	w.must(get, 404)

	longest := tagging(11, strings.Repeat("x", 256))
	w.must(testRequest{method: "PUT", path: "/bucket", query: "tagging=", body: longest}, 204)
	w.must(testRequest{method: "PUT", path: "/bucket", query: "tagging=", body: tagging(12, strings.Repeat("x", 256))}, 400)
	w.loseIndex()
	if got := w.must(get, 200).body; bytes.Count(got, []byte("<Tag>")) != 11 {
		t.Errorf("got %s", got)
	}

	w.must(testRequest{method: "DELETE", path: "/bucket", query: "tagging="}, 204)
	w.must(get, 404)

	const configuration = "<CreateBucketConfiguration><Tags><Tag><Key>a</Key></Tag></Tags></CreateBucketConfiguration>"
	w.must(testRequest{method: "PUT", path: "/tagged", body: []byte(configuration)}, 200)
	w.must(testRequest{method: "GET", path: "/tagged", query: "tagging="}, 200)

	// Creating a bucket again changes nothing.
	w.must(testRequest{method: "PUT", path: "/tagged", body: []byte(configuration)}, 200)
	w.must(testRequest{method: "PUT", path: "/bucket", body: []byte(configuration)}, 409)
	w.must(get, 404)
}

// blockingCopies is a backend whose copies wait for the test.
type blockingCopies struct {
	upstream.ObjectBackend
	begun, released chan struct{}
}

func (c *blockingCopies) Copy(ctx context.Context, dst, src string, o upstream.PutOptions) (upstream.Info, error) {
	c.begun <- struct{}{}
	<-c.released
	if err := ctx.Err(); err != nil {
		return upstream.Info{}, err
	}
	return c.ObjectBackend.Copy(ctx, dst, src, o)
}

// A change of tags outlasts a client that gives up, so its next try does not begin the copy again.
func TestSlowChangeOfTags(t *testing.T) {
	backend := &blockingCopies{begun: make(chan struct{}, 2), released: make(chan struct{})}
	w := newBucket(t, func(c *Config) {
		backend.ObjectBackend = c.Backend
		c.Backend = backend
	})
	w.must(testRequest{method: "PUT", path: "/bucket/key", body: []byte("video")}, 200)

	change := testRequest{method: "PUT", path: "/bucket/key", query: "tagging=", body: tagging(1, "x")}
	ctx, giveUp := context.WithCancel(t.Context())
	r := w.request(change).WithContext(ctx)
	w.sign(r)
	r.Header.Set("Content-Length", fmt.Sprint(r.ContentLength))
	go func() {
		<-backend.begun
		giveUp()
		close(backend.released)
	}()
	w.endpoint.ServeHTTP(httptest.NewRecorder(), r)

	w.must(change, 200)
	if len(backend.begun) > 0 {
		t.Error("the object was copied again")
	}
}
