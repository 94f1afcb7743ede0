package proxy

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"crypto/md5"
	"encoding/base64"
	"encoding/hex"
	"encoding/xml"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptrace"
	"net/textproto"
	"net/url"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/minio/minio-go/v7"
	"go.uber.org/zap"
	"go.uber.org/zap/zapcore"
	"go.uber.org/zap/zaptest/observer"

	"coffer/proxy/internal/s3"
	"coffer/proxy/internal/sign"
	"coffer/seal"
	"coffer/test/need"
	"coffer/test/testuser"
	"coffer/upstream"
)

// TestRanges: each form of Range returns the right bytes, also at the borders of chunks and parts.
func TestRanges(t *testing.T) {
	need.Slow(t)
	w := newBucket(t)
	data := randomBytes(1, 11<<20)
	put(t, w.endpoint.client(), "parts", data) // 5 + 5 + 1 MiB
	w.must(testRequest{method: "PUT", path: "/bucket/one", body: data[:200000]}, 200)
	for path, data := range map[string][]byte{"/bucket/parts": data, "/bucket/one": data[:200000]} {
		n := len(data)
		for _, tt := range []struct {
			header   string
			from, to int
		}{
			{"bytes=0-0", 0, 1}, {"bytes=65535-65536", 65535, 65537}, {"bytes=65536-", 65536, n}, {"bytes=-1", n - 1, n},
			{fmt.Sprintf("bytes=-%d", n+5), 0, n}, {fmt.Sprintf("bytes=%d-%d", n-70000, n+9), n - 70000, n},
			{fmt.Sprintf("bytes=0-%d", n-1), 0, n},
		} {
			a := w.must(testRequest{method: "GET", path: path, header: header("Range", tt.header)}, 206)
			if !bytes.Equal(a.body, data[tt.from:tt.to]) {
				t.Errorf("%s %s: %d other bytes", path, tt.header, len(a.body))
			}
			if want := fmt.Sprintf("bytes %d-%d/%d", tt.from, tt.to-1, n); a.header.Get("Content-Range") != want {
				t.Errorf("%s %s: Content-Range %q, want %q", path, tt.header, a.header.Get("Content-Range"), want)
			}
		}
		for _, h := range []string{"bytes=0-1,3-4", "chars=0-1", "bytes=5-2", "bytes=x-"} {
			if a := w.must(testRequest{method: "GET", path: path, header: header("Range", h)}, 200); len(a.body) != n {
				t.Errorf("%s %s: %d bytes", path, h, len(a.body))
			}
		}
		if a := w.do(testRequest{method: "GET", path: path, header: header("Range", fmt.Sprintf("bytes=%d-", n))}); a.code() != "InvalidRange" || a.status != 416 {
			t.Errorf("%s behind the end: %d %s", path, a.status, a.code())
		}
	}
	five := 5 << 20
	a := w.must(testRequest{method: "GET", path: "/bucket/parts", query: "partNumber=2"}, 206)
	if !bytes.Equal(a.body, data[five:2*five]) || a.header.Get("X-Amz-Mp-Parts-Count") != "3" {
		t.Errorf("part 2: %d bytes, of %s parts", len(a.body), a.header.Get("X-Amz-Mp-Parts-Count"))
	}
	across := fmt.Sprintf("bytes=%d-%d", five-10, five+10)
	if a := w.must(testRequest{method: "GET", path: "/bucket/parts", header: header("Range", across)}, 206); !bytes.Equal(a.body, data[five-10:five+11]) {
		t.Errorf("across parts: %d other bytes", len(a.body))
	}
}

// TestReadConditions: the four conditional headers of HTTP take effect in the right order.
func TestReadConditions(t *testing.T) {
	w := newBucket(t)
	put := w.must(testRequest{method: "PUT", path: "/bucket/key", body: []byte("x")}, 200)
	etag := put.header.Get("Etag")
	past, future := s3.HTTPTime(time.Now().Add(-time.Hour)), s3.HTTPTime(time.Now().Add(time.Hour))
	for _, tt := range []struct {
		headers []string
		status  int
	}{
		{[]string{"If-Match", etag}, 200}, {[]string{"If-Match", strings.Trim(etag, `"`)}, 200}, {[]string{"If-Match", `"no"`}, 412},
		{[]string{"If-None-Match", etag}, 304}, {[]string{"If-None-Match", "*"}, 304}, {[]string{"If-None-Match", `"no"`}, 200},
		{[]string{"If-Modified-Since", past}, 200}, {[]string{"If-Modified-Since", future}, 304},
		{[]string{"If-Unmodified-Since", past}, 412}, {[]string{"If-Unmodified-Since", future}, 200},
		{[]string{"If-Match", etag, "If-Unmodified-Since", past}, 200}, {[]string{"If-None-Match", `"no"`, "If-Modified-Since", future}, 200},
	} {
		for _, method := range []string{"GET", "HEAD"} {
			if a := w.do(testRequest{method: method, path: "/bucket/key", header: header(tt.headers...)}); a.status != tt.status {
				t.Errorf("%s with %q: %d, want %d", method, tt.headers, a.status, tt.status)
			}
		}
	}
}

// TestWriteConditions: if several clients create the same object, or replace the same version, only one succeeds.
func TestWriteConditions(t *testing.T) {
	w := newBucket(t)
	race := func(headers http.Header) int32 {
		var won atomic.Int32
		var group sync.WaitGroup
		for i := range 8 {
			group.Go(func() {
				a := w.do(testRequest{method: "PUT", path: "/bucket/lock", body: fmt.Append(nil, i), header: headers.Clone()})
				if a.status == 200 {
					won.Add(1)
				} else if a.status != 412 {
					t.Errorf("a loser is told %d", a.status)
				}
			})
		}
		group.Wait()
		return won.Load()
	}
	if n := race(header("If-None-Match", "*")); n != 1 {
		t.Errorf("%d writers were the first", n)
	}
	etag := w.get("/bucket/lock").header.Get("Etag")
	if n := race(header("If-Match", etag)); n != 1 && n != 2 { // two can succeed, because one of them writes the old content, which has the old ETag
		t.Errorf("%d writers replaced the same object", n)
	}
	if a := w.do(testRequest{method: "PUT", path: "/bucket/none", header: header("If-Match", `"x"`)}); a.status != 404 {
		t.Errorf("If-Match on nothing: %d", a.status)
	}
	upload := w.startUpload("/bucket/lock")
	part := w.must(testRequest{method: "PUT", path: "/bucket/lock", query: "partNumber=1&uploadId=" + upload, body: []byte("part")}, 200)
	body := fmt.Sprintf("<CompleteMultipartUpload><Part><PartNumber>1</PartNumber><ETag>%s</ETag></Part></CompleteMultipartUpload>", part.header.Get("Etag"))
	a := w.do(testRequest{method: "POST", path: "/bucket/lock", query: "uploadId=" + upload, body: []byte(body), header: header("If-None-Match", "*")})
	if a.status != 412 {
		t.Errorf("Complete over an object: %d", a.status)
	}
}

// TestMultipart: parts may arrive in any order and again, and only listed parts are in the object.
func TestMultipart(t *testing.T) {
	need.Slow(t)
	w := newBucket(t)
	upload := w.startUpload("/bucket/key", "X-Amz-Meta-Name", "value")
	etags := make(map[int]string)
	putPart := func(number int, data []byte) {
		a := w.must(testRequest{method: "PUT", path: "/bucket/key", query: fmt.Sprintf("partNumber=%d&uploadId=%s", number, upload), body: data}, 200)
		etags[number] = a.header.Get("Etag")
	}
	five := 5 << 20
	first := randomBytes(1, five)
	second := randomBytes(2, five+777)
	last := randomBytes(3, 1234)
	putPart(10000, last)
	putPart(7, second)
	putPart(2, randomBytes(9, five+5))
	putPart(2, []byte("small"))
	putPart(2, first) // from the spool to the backend
	putPart(3, []byte("not listed"))
	list := func(numbers ...int) []byte {
		var b strings.Builder
		b.WriteString("<CompleteMultipartUpload>")
		for _, n := range numbers {
			fmt.Fprintf(&b, "<Part><PartNumber>%d</PartNumber><ETag>%s</ETag></Part>", n, cmp.Or(etags[n], "none"))
		}
		b.WriteString("</CompleteMultipartUpload>")
		return []byte(b.String())
	}
	complete := testRequest{method: "POST", path: "/bucket/key", query: "uploadId=" + upload}
	for code, numbers := range map[string][]int{"InvalidPartOrder": {7, 2}, "InvalidPart": {2, 4}, "EntityTooSmall": {3, 7}} {
		complete.body = list(numbers...)
		if a := w.do(complete); a.code() != code {
			t.Errorf("completing %v: %d %s, want %s", numbers, a.status, a.code(), code)
		}
	}
	w.endpoint.restart() // the state survives
	complete.body = list(2, 7, 10000)
	a := w.must(complete, 200)
	again := w.must(complete, 200)
	var done, same struct{ ETag string }
	if err := errors.Join(xml.Unmarshal(a.body, &done), xml.Unmarshal(again.body, &same)); err != nil || done != same {
		t.Errorf("%v: completed twice: %v and %v", err, done, same)
	}
	want := bytes.Join([][]byte{first, second, last}, nil)
	got := w.get("/bucket/key")
	if !bytes.Equal(got.body, want) || got.header.Get("X-Amz-Meta-Name") != "value" || got.header.Get("Etag") != done.ETag {
		t.Errorf("got %d bytes, want %d; %s and %s", len(got.body), len(want), got.header.Get("Etag"), done.ETag)
	}
	sums := md5.New()
	for _, part := range [][]byte{first, second, last} {
		sum := md5.Sum(part)
		sums.Write(sum[:])
	}
	if want := fmt.Sprintf(`"%x-3"`, sums.Sum(nil)); done.ETag != want {
		t.Errorf("ETag %s, want %s", done.ETag, want)
	}
	crc := minio.ChecksumCRC64NVME.Hasher()
	crc.Write(want)
	head := w.must(testRequest{method: "HEAD", path: "/bucket/key", header: header("X-Amz-Checksum-Mode", "ENABLED")}, 200)
	if sum := base64.StdEncoding.EncodeToString(crc.Sum(nil)); head.header.Get(minio.ChecksumCRC64NVME.KeyCapitalized()) != sum {
		t.Errorf("CRC64NVME %s, want %s: the combination of the parts is wrong", head.header.Get(minio.ChecksumCRC64NVME.KeyCapitalized()), sum)
	}
	other := w.startUpload("/bucket/other")
	w.must(testRequest{method: "PUT", path: "/bucket/other", query: "partNumber=1&uploadId=" + other, body: []byte("x")}, 200)
	w.must(testRequest{method: "DELETE", path: "/bucket/other", query: "uploadId=" + other}, 204)
	if a := w.do(testRequest{method: "GET", path: "/bucket/other", query: "uploadId=" + other}); a.code() != "NoSuchUpload" {
		t.Errorf("an aborted upload: %d %s", a.status, a.code())
	}
}

// TestPresigned: a presigned URL works, and only as it was signed.
func TestPresigned(t *testing.T) {
	w := newBucket(t)
	w.must(testRequest{method: "PUT", path: "/bucket/dir/a%20key", body: []byte("found")}, 200)
	u, err := w.endpoint.client().PresignedGetObject(t.Context(), "bucket", "dir/a key", time.Hour, url.Values{"response-content-type": {"text/x"}})
	if err != nil {
		t.Fatal(err)
	}
	fetch := func(u string) testResponse {
		r, err := http.NewRequest("GET", u, nil)
		if err != nil {
			t.Fatal(err)
		}
		return w.send(r)
	}
	if a := fetch(u.String()); string(a.body) != "found" || a.header.Get("Content-Type") != "text/x" {
		t.Errorf("V4: %d %q as %s", a.status, a.body, a.header.Get("Content-Type"))
	}
	if a := fetch(u.String() + "&versionId=null"); a.code() != "SignatureDoesNotMatch" {
		t.Errorf("V4 with another parameter: %d %s", a.status, a.code())
	}
}

// noUploadsBackend is a backend that knows no upload any more.
type noUploadsBackend struct{ upstream.ObjectBackend }

func (noUploadsBackend) PutPart(context.Context, string, string, int, io.Reader, int64) (string, error) {
	return "", fmt.Errorf("no such upload: %w", upstream.ErrNotExist)
}

// TestUploadEnded: a part for an upload that has ended is not reported as a corrupt object.
func TestUploadEnded(t *testing.T) {
	w := newBucket(t, func(c *Config) { c.Backend = noUploadsBackend{c.Backend} })
	var started struct{ UploadId string }
	if err := xml.Unmarshal(w.must(testRequest{method: "POST", path: "/bucket/key", query: "uploads="}, 200).body, &started); err != nil {
		t.Fatal(err)
	}
	a := w.do(testRequest{method: "PUT", path: "/bucket/key", query: "partNumber=1&uploadId=" + started.UploadId, body: make([]byte, upstream.MinPart)})
	if a.code() != "NoSuchUpload" {
		t.Errorf("%d %s", a.status, a.code())
	}
}

// TestBadFraming: a request that violates HTTP is reported as an error of the client.
func TestBadFraming(t *testing.T) {
	w := newBucket(t)
	r := w.request(testRequest{method: "PUT", path: "/bucket/key", payload: "UNSIGNED-PAYLOAD"})
	w.sign(r)
	c, err := net.Dial("tcp", w.endpoint.addr())
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	r.Body, r.ContentLength = nil, 0
	var head bytes.Buffer
	fmt.Fprintf(&head, "PUT %s HTTP/1.1\r\nHost: %s\r\nTransfer-Encoding: chunked\r\n", r.URL.Path, r.URL.Host)
	if err := r.Header.Write(&head); err != nil {
		t.Fatal(err)
	}
	fmt.Fprintf(c, "%s\r\nffffffffffffffff0\r\nhello\r\n0\r\n\r\n", head.String())
	res, err := http.ReadResponse(bufio.NewReader(c), r)
	if err != nil {
		t.Fatal(err)
	}
	defer res.Body.Close()
	if res.StatusCode != 400 {
		t.Errorf("got %s", res.Status)
	}
}

// TestHostStyle: the host name of a request may contain the bucket.
func TestHostStyle(t *testing.T) {
	w := newBucket(t)
	w.must(testRequest{method: "PUT", path: "/bucket/key", body: []byte("found")}, 200)
	r := w.request(testRequest{method: "GET", path: "/key"})
	_, port, _ := strings.Cut(w.endpoint.addr(), ":")
	r.Host = "bucket.localhost:" + port
	r.URL.Host = r.Host
	w.sign(r)
	r.URL.Host = w.endpoint.addr()
	if a := w.send(r); string(a.body) != "found" {
		t.Errorf("%d %s", a.status, a.body)
	}
}

// TestVersions: versions can be listed, read and deleted, also after the index was rebuilt.
func TestVersions(t *testing.T) {
	w := newBucket(t)
	w.must(testRequest{method: "PUT", path: "/bucket/key", body: []byte("null")}, 200)
	w.must(testRequest{method: "PUT", path: "/bucket", query: "versioning=", body: []byte("<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>")}, 200)
	one := w.must(testRequest{method: "PUT", path: "/bucket/key", body: []byte("one")}, 200).header.Get("X-Amz-Version-Id")
	two := w.must(testRequest{method: "PUT", path: "/bucket/key", body: []byte("two")}, 200).header.Get("X-Amz-Version-Id")
	marker := w.must(testRequest{method: "DELETE", path: "/bucket/key"}, 204)
	if marker.header.Get("X-Amz-Delete-Marker") != "true" {
		t.Errorf("no delete marker: %v", marker.header)
	}
	check := func(when string) {
		t.Helper()
		for id, want := range map[string]string{"null": "null", one: "one", two: "two"} {
			if a := w.must(testRequest{method: "GET", path: "/bucket/key", query: "versionId=" + id}, 200); string(a.body) != want {
				t.Errorf("%s: version %s is %q, want %q", when, id, a.body, want)
			}
		}
		if a := w.do(testRequest{method: "GET", path: "/bucket/key"}); a.code() != "NoSuchKey" || a.header.Get("X-Amz-Delete-Marker") != "true" {
			t.Errorf("%s: behind a marker: %d %s", when, a.status, a.code())
		}
		list := w.must(testRequest{method: "GET", path: "/bucket", query: "versions="}, 200)
		order := []string{"<DeleteMarker ", "<VersionId>" + two, "<VersionId>" + one, "<VersionId>null"}
		at := 0
		for _, s := range order {
			i := bytes.Index(list.body[at:], []byte(s))
			if i < 0 {
				t.Fatalf("%s: %s is not there in order:\n%s", when, s, list.body)
			}
			at += i
		}
		if list := w.must(testRequest{method: "GET", path: "/bucket", query: "list-type=2"}, 200); bytes.Contains(list.body, []byte("<Contents>")) {
			t.Errorf("%s: a deleted key is listed", when)
		}
	}
	check("at first")
	w.endpoint.stop()
	w.endpoint.config.StateDir = t.TempDir()
	w.endpoint.start()
	check("rebuilt")
	w.must(testRequest{method: "DELETE", path: "/bucket/key", query: "versionId=" + marker.header.Get("X-Amz-Version-Id")}, 204)
	if a := w.get("/bucket/key"); string(a.body) != "two" {
		t.Errorf("without the marker: %q", a.body)
	}
}

// TestCopy: a copy transfers no content. It keeps or replaces the metadata, also when an object is
// copied onto itself.
func TestCopy(t *testing.T) {
	g, l := startTampering(t)
	w := newRawClient(t, g)
	w.must(testRequest{method: "PUT", path: "/bucket"}, 200)
	data := randomBytes(1, 300000)
	w.must(testRequest{method: "PUT", path: "/bucket/from", body: data, header: header("X-Amz-Meta-A", "1", "Content-Type", "text/x")}, 200)
	bytesPut := 0
	l.after = func(op, _ string) error {
		if op == "put" || op == "get" {
			bytesPut++
		}
		return nil
	}
	w.must(testRequest{method: "PUT", path: "/bucket/kept", header: header("X-Amz-Copy-Source", "/bucket/from")}, 200)
	w.must(testRequest{method: "PUT", path: "/bucket/other", header: header("X-Amz-Copy-Source", "bucket/from", "X-Amz-Metadata-Directive", "REPLACE", "X-Amz-Meta-B", "2")}, 200)
	w.must(testRequest{method: "PUT", path: "/bucket/from", header: header("X-Amz-Copy-Source", "bucket/from", "X-Amz-Metadata-Directive", "REPLACE", "X-Amz-Meta-C", "3")}, 200)
	if bytesPut != 0 {
		t.Errorf("three copies moved bytes %d times", bytesPut)
	}
	l.after = nil
	if a := w.do(testRequest{method: "PUT", path: "/bucket/from", header: header("X-Amz-Copy-Source", "bucket/from")}); a.code() != "InvalidRequest" {
		t.Errorf("a copy onto itself that changes nothing: %d %s", a.status, a.code())
	}
	w.must(testRequest{method: "PUT", path: "/bucket/from", header: header("X-Amz-Copy-Source", "bucket/from", "X-Amz-Server-Side-Encryption", "AES256")}, 200)
	w.must(testRequest{method: "PUT", path: "/bucket/from", header: header("X-Amz-Copy-Source", "bucket/from", "X-Amz-Storage-Class", "STANDARD")}, 200)
	long := strings.Repeat("x", 2000) // more than an envelope holds
	w.must(testRequest{method: "PUT", path: "/bucket/long", header: header("X-Amz-Copy-Source", "bucket/kept", "X-Amz-Metadata-Directive", "REPLACE", "X-Amz-Meta-L", long)}, 200)
	check := func(when string) {
		for path, want := range map[string][2]string{"kept": {"X-Amz-Meta-A", "1"}, "other": {"X-Amz-Meta-B", "2"}, "from": {"X-Amz-Meta-C", "3"}, "long": {"X-Amz-Meta-L", long}} {
			a := w.get("/bucket/" + path)
			staleMeta := path != "kept" && a.header.Get("X-Amz-Meta-A") != ""
			if !bytes.Equal(a.body, data) || a.header.Get(want[0]) != want[1] || staleMeta {
				t.Errorf("%s: %s: %d bytes, %v", when, path, len(a.body), a.header)
			}
		}
		if a := w.get("/bucket/kept"); a.header.Get("Content-Type") != "text/x" {
			t.Errorf("%s: %v", when, a.header)
		}
	}
	check("at first")
	g.stop()
	g.config.StateDir = t.TempDir()
	g.start()
	check("rebuilt")
}

// TestRights: an access key has access only to its buckets, and writes only if it may.
func TestRights(t *testing.T) {
	w := newBucket(t, func(c *Config) {
		c.Access = append(c.Access,
			AccessKey{Key: sign.NewKey("READER", "reader-secret"), Rights: "read"},
			AccessKey{Key: sign.NewKey("SCOPED", "scoped-secret"), Buckets: []string{"team-*", "shared"}})
	})
	w.must(testRequest{method: "PUT", path: "/bucket/key", body: []byte("x")}, 200)
	reader := &rawClient{t: t, endpoint: w.endpoint, access: "READER", secret: "reader-secret"}
	scoped := &rawClient{t: t, endpoint: w.endpoint, access: "SCOPED", secret: "scoped-secret"}
	reader.must(testRequest{method: "GET", path: "/bucket/key"}, 200)
	for _, c := range []testRequest{
		{method: "PUT", path: "/bucket/key"}, {method: "DELETE", path: "/bucket/key"}, {method: "POST", path: "/bucket/key", query: "uploads="},
		{method: "POST", path: "/bucket", query: "delete="}, {method: "PUT", path: "/new"}, {method: "DELETE", path: "/bucket"},
	} {
		if a := reader.do(c); a.status != 403 {
			t.Errorf("a reader may %s %s: %d", c.method, c.path, a.status)
		}
		if a := scoped.do(c); a.status != 403 {
			t.Errorf("a stranger may %s %s: %d", c.method, c.path, a.status)
		}
	}
	scoped.must(testRequest{method: "PUT", path: "/team-one"}, 200)
	scoped.must(testRequest{method: "PUT", path: "/shared"}, 200)
	scoped.must(testRequest{method: "PUT", path: "/shared-not"}, 403)
	if a := scoped.do(testRequest{method: "PUT", path: "/team-one/copy", header: header("X-Amz-Copy-Source", "bucket/key")}); a.status != 403 {
		t.Errorf("a key copies from a bucket that it may not use: %d", a.status)
	}
	if a := scoped.must(testRequest{method: "GET", path: "/"}, 200); bytes.Contains(a.body, []byte("<Name>bucket<")) || !bytes.Contains(a.body, []byte("team-one")) {
		t.Errorf("buckets: %s", a.body)
	}
	access := AccessKey{Key: sign.NewKey(testAccess, testSecret)}
	w.endpoint.SetAccess([]AccessKey{access})
	if a := scoped.do(testRequest{method: "GET", path: "/team-one"}); a.code() != "InvalidAccessKeyId" {
		t.Errorf("a key that was removed: %d %s", a.status, a.code())
	}
	w.endpoint.SetAccess(nil)
	if a := w.do(testRequest{method: "GET", path: "/bucket/key"}); a.code() != "InvalidAccessKeyId" {
		t.Errorf("the last key that was removed: %d %s", a.status, a.code())
	}
	w.endpoint.SetAccess([]AccessKey{access})
	wrong := &rawClient{t: t, endpoint: w.endpoint, access: testAccess, secret: "wrong"}
	if a := wrong.do(testRequest{method: "GET", path: "/bucket/key"}); a.code() != "SignatureDoesNotMatch" {
		t.Errorf("a wrong secret: %d %s", a.status, a.code())
	}
	if a := w.send(w.request(testRequest{method: "GET", path: "/bucket/key"})); a.code() != "AccessDenied" {
		t.Errorf("nobody: %d %s", a.status, a.code())
	}
}

func TestReaderIsRefusedEveryChange(t *testing.T) {
	w := newBucket(t)
	w.endpoint.SetAccess([]AccessKey{{Key: sign.NewKey(testAccess, testSecret), Rights: "read"}})
	for route, op := range routes {
		method, target, _ := strings.Cut(route, " ")
		path, query, _ := strings.Cut(target, "?")
		changes := method != "GET" && method != "HEAD"
		if op.write != changes {
			t.Errorf("%s needs the right to write: %t", op.name, op.write)
		}

		// An upload form has its signature in the body.
		if !changes || op.name == "PostObject" {
			continue
		}
		if a := w.do(testRequest{method: method, path: path, query: query}); a.code() != "AccessDenied" {
			t.Errorf("%s: %d %s", op.name, a.status, a.code())
		}
	}
}

// TestAuthenticatesFirst: a request without a valid signature is refused before its body is read.
func TestAuthenticatesFirst(t *testing.T) {
	w := newBucket(t)
	r := w.request(testRequest{method: "PUT", path: "/bucket/key", payload: "UNSIGNED-PAYLOAD"})
	w.sign(r)
	r.Header.Set("Authorization", strings.Replace(r.Header.Get("Authorization"), testAccess, "STRANGER", 1))
	r.Header.Set("Expect", "100-continue")
	asked := false
	r.Body, r.ContentLength = io.NopCloser(readerFunc(func([]byte) (int, error) { asked = true; return 0, io.EOF })), 1<<30
	transport := &http.Transport{ExpectContinueTimeout: time.Minute}
	res, err := transport.RoundTrip(r)
	if err != nil {
		t.Fatal(err)
	}
	defer res.Body.Close()
	if res.StatusCode != 403 || asked {
		t.Errorf("status %d, body asked for: %t", res.StatusCode, asked)
	}
}

// TestContinue: a client that waits for 100 Continue gets it, even if its body is empty. Otherwise
// botocore waits for a minute.
func TestContinue(t *testing.T) {
	w := newBucket(t)
	for _, body := range []string{"", "x"} {
		r := w.request(testRequest{method: "PUT", path: "/bucket/key", body: []byte(body)})
		w.sign(r)
		r.Header.Set("Expect", "100-continue")
		var early []int
		r = r.WithContext(httptrace.WithClientTrace(t.Context(), &httptrace.ClientTrace{
			Got1xxResponse: func(status int, _ textproto.MIMEHeader) error { early = append(early, status); return nil },
		}))
		transport := &http.Transport{ExpectContinueTimeout: time.Minute}
		res, err := transport.RoundTrip(r)
		if err != nil {
			t.Fatal(err)
		}
		res.Body.Close()
		transport.CloseIdleConnections()
		if res.StatusCode != 200 || !slices.Equal(early, []int{100}) {
			t.Errorf("%q: status %d after %v", body, res.StatusCode, early)
		}
	}
}

type readerFunc func([]byte) (int, error)

func (f readerFunc) Read(b []byte) (int, error) { return f(b) }

// delayedKeys has no keys until the test stores them.
type delayedKeys struct{ keys atomic.Pointer[seal.Keys] }

func (d *delayedKeys) Keys() (*seal.Keys, error) {
	if k := d.keys.Load(); k != nil {
		return k, nil
	}
	return nil, upstream.ErrUnavailable
}

// TestKeysArriveAfterStart: without the key, requests fail. With the key, they succeed without a restart.
func TestKeysArriveAfterStart(t *testing.T) {
	keys := &delayedKeys{}
	w := newRawClient(t, startEndpoint(t, func(c *Config) { c.Keys = keys }))
	if a := w.do(testRequest{method: "PUT", path: "/bucket"}); a.status != 503 {
		t.Errorf("without keys: %d", a.status)
	}
	keys.keys.Store(seal.NewKey().Keys(seal.NewID()))
	w.must(testRequest{method: "PUT", path: "/bucket"}, 200)
}

// TestBackendDown: clients get 503 while the backend is offline. Afterwards, the gateway finds out
// whether an interrupted write succeeded.
func TestBackendDown(t *testing.T) {
	g, l := startTampering(t)
	w := newRawClient(t, g)
	w.must(testRequest{method: "PUT", path: "/bucket"}, 200)
	w.must(testRequest{method: "PUT", path: "/bucket/key", body: []byte("old")}, 200)
	down := func(string, string) error { return upstream.ErrUnavailable }
	for _, taken := range []bool{false, true} {
		if taken {
			l.after = func(op, _ string) error { // the backend has the object, but the answer is lost
				if op == "put" {
					l.fail = down
					return upstream.ErrUnavailable
				}
				return nil
			}
		} else {
			l.fail = down
		}
		if a := w.do(testRequest{method: "PUT", path: "/bucket/key", body: []byte("new")}); a.status != 503 || a.code() != "SlowDown" {
			t.Errorf("taken %t: %d %s", taken, a.status, a.code())
		}
		if a := w.do(testRequest{method: "GET", path: "/bucket/key"}); a.status != 503 {
			t.Errorf("taken %t: a GET while it is down: %d", taken, a.status)
		}
		l.fail, l.after = nil, nil
		want := map[bool]string{false: "old", true: "new"}[taken]
		list := w.must(testRequest{method: "GET", path: "/bucket", query: "list-type=2"}, 200)
		if a := w.get("/bucket/key"); string(a.body) != want || !bytes.Contains(list.body, fmt.Appendf(nil, "<Size>%d</Size>", len(want))) {
			t.Errorf("taken %t: %q, listed\n%s", taken, a.body, list.body)
		}
	}
}

// TestLogHasNoSecrets: even at level debug, the log contains neither the names of objects nor secrets.
func TestLogHasNoSecrets(t *testing.T) {
	core, lines := observer.New(zapcore.DebugLevel)
	w := newRawClient(t, startEndpoint(t, func(c *Config) { c.Log = zap.New(core) }))
	w.must(testRequest{method: "PUT", path: "/bucket"}, 200)
	w.must(testRequest{method: "PUT", path: "/bucket/canarykey", body: []byte("canarybody"), header: header("X-Amz-Meta-Canary", "canarymeta")}, 200)
	w.must(testRequest{method: "GET", path: "/bucket/canarykey"}, 200)
	w.do(testRequest{method: "GET", path: "/bucket/canarykey2"})
	w.must(testRequest{method: "GET", path: "/bucket", query: "prefix=canary"}, 200)
	if lines.Len() < 5 {
		t.Fatalf("only %d lines", lines.Len())
	}
	for _, line := range lines.All() {
		text := fmt.Sprintf("%s %v", line.Message, line.ContextMap())
		if strings.Contains(text, "canary") || strings.Contains(text, testSecret) {
			t.Errorf("the log says %s", text)
		}
	}
}

// TestBackendSeesNothing: neither names nor contents nor attributes are readable in
// the backend.
func TestBackendSeesNothing(t *testing.T) {
	g, l := startTampering(t)
	w := newRawClient(t, g)
	w.must(testRequest{method: "PUT", path: "/canary-bucket"}, 200)
	w.must(testRequest{method: "PUT", path: "/canary-bucket/canary/key", body: bytes.Repeat([]byte("canary"), 300000), header: header("X-Amz-Meta-Canary", "canary")}, 200)
	sum := md5.Sum(bytes.Repeat([]byte("canary"), 300000))
	for name, o := range l.objects {
		text := name + string(o.data) + fmt.Sprint(o.meta)
		for _, secret := range []string{"canary", string(sum[:]), hex.EncodeToString(sum[:])} {
			if strings.Contains(text, secret) {
				t.Errorf("the storage contains %q, readable, at %q", secret, name)
			}
		}
	}
}

// TestNotImplemented: a request for a missing feature gets an error that names it, and stores nothing.
func TestNotImplemented(t *testing.T) {
	w := newBucket(t)
	check := func(a testResponse, says string) {
		t.Helper()
		if a.status != 501 || a.code() != "NotImplemented" || !strings.Contains(string(a.body), says) {
			t.Errorf("%s: %d %s", says, a.status, a.body)
		}
	}
	for level, path := range map[string]string{onBucket: "/bucket", onObject: "/bucket/key"} {
		for _, q := range subresources {
			for _, method := range []string{"GET", "PUT", "DELETE"} {
				if routes[method+" "+level+"?"+q] == nil {
					check(w.do(testRequest{method: method, path: path, query: q + "="}), method+" "+level+"?"+q)
				}
			}
		}
	}
	for name, value := range map[string]string{
		"X-Amz-Server-Side-Encryption": "aws:kms", "X-Amz-Server-Side-Encryption-Customer-Algorithm": "AES256",
		"X-Amz-Acl": "public-read-write", "X-Amz-Grant-Read": "id=a",
		"X-Amz-Write-Offset-Bytes": "5", "X-Amz-Expected-Bucket-Owner": "1234", "X-Amz-Source-Expected-Bucket-Owner": "1234",
	} {
		check(w.do(testRequest{method: "PUT", path: "/bucket/key", header: header(name, value)}), name)
	}
	check(w.unsigned("GET", "/bucket/key", "", "Authorization", "AWS a:b"), "version 2")
	w.must(testRequest{method: "GET", path: "/bucket/key"}, 404)
}

// TestSlowUpload: a client that stops sending does not keep others from writing
// the same key.
func TestSlowUpload(t *testing.T) {
	w := newBucket(t)
	pr, pw := io.Pipe()
	r := w.request(testRequest{method: "PUT", path: "/bucket/key", payload: "UNSIGNED-PAYLOAD"})
	w.sign(r)
	r.Body, r.ContentLength = pr, 3<<20
	done := make(chan testResponse, 1)
	go func() { done <- w.send(r) }()
	data := randomBytes(1, 3<<20)
	if _, err := pw.Write(data[:2<<20]); err != nil {
		t.Fatal(err)
	}
	w.must(testRequest{method: "PUT", path: "/bucket/key", body: []byte("quick")}, 200)
	if a := w.get("/bucket/key"); string(a.body) != "quick" {
		t.Errorf("got %d bytes", len(a.body))
	}
	if _, err := pw.Write(data[2<<20:]); err != nil {
		t.Fatal(err)
	}
	pw.Close()
	if a := <-done; a.status != 200 {
		t.Errorf("the slow one: %d %s", a.status, a.body)
	}
	if a := w.get("/bucket/key"); !bytes.Equal(a.body, data) {
		t.Errorf("the last to finish does not count: %d bytes", len(a.body))
	}
}

// TestAbandonedUpload: an interrupted upload leaves nothing behind.
func TestAbandonedUpload(t *testing.T) {
	w := newBucket(t)
	ctx, cancel := context.WithCancel(t.Context())
	r := w.request(testRequest{method: "PUT", path: "/bucket/key", payload: "UNSIGNED-PAYLOAD"})
	w.sign(r)
	pr, pw := io.Pipe()
	r.Body, r.ContentLength = pr, 3<<20
	go func() { _, _ = pw.Write(make([]byte, 2<<20)); cancel(); pw.Close() }()
	if res, err := http.DefaultTransport.RoundTrip(r.WithContext(ctx)); err == nil {
		res.Body.Close()
		t.Errorf("status %d", res.StatusCode)
	}
	if a := w.do(testRequest{method: "GET", path: "/bucket/key"}); a.status != 404 {
		t.Errorf("half an object: %d", a.status)
	}
	c := w.endpoint.client()
	if _, err := c.StatObject(t.Context(), "bucket", "key", minio.StatObjectOptions{}); err == nil {
		t.Error("it is there")
	}
}

// TestStop: a gateway that stops completes running requests, and refuses new ones.
func TestStop(t *testing.T) {
	w := newBucket(t)
	ctx, cancel := context.WithCancel(t.Context())
	stopped := make(chan error, 1)
	go func() { stopped <- w.endpoint.Run(ctx) }()
	pr, pw := io.Pipe()
	r := w.request(testRequest{method: "PUT", path: "/bucket/key", payload: "UNSIGNED-PAYLOAD"})
	w.sign(r)
	r.Body, r.ContentLength = pr, 3<<20

	// Written bytes may still be in a socket buffer, whereas "100 Continue" proves that the gateway is reading the body.
	var reading atomic.Bool
	r.Header.Set("Expect", "100-continue")
	r = r.WithContext(httptrace.WithClientTrace(r.Context(), &httptrace.ClientTrace{Got100Continue: func() { reading.Store(true) }}))
	done := make(chan testResponse, 1)
	go func() { done <- w.send(r) }()
	if _, err := pw.Write(make([]byte, 2<<20)); err != nil {
		t.Fatal(err)
	}
	testuser.Eventually(t, "the gateway to read the body", reading.Load)
	cancel()
	if _, err := pw.Write(make([]byte, 1<<20)); err != nil {
		t.Fatal(err)
	}
	pw.Close()
	if a := <-done; a.status != 200 {
		t.Errorf("the request under way: %d %s", a.status, a.body)
	}
	if err := <-stopped; err != nil {
		t.Errorf("Run: %v", err)
	}
	if a := w.do(testRequest{method: "GET", path: "/bucket/key"}); a.status != 503 {
		t.Errorf("a later request: %d", a.status)
	}
	w.endpoint.server.Close()
	w.endpoint.server = nil
}
