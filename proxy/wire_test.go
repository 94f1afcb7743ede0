package proxy

import (
	"bytes"
	"crypto/hmac"
	"crypto/md5"
	"crypto/sha256"
	"encoding/base64"
	"encoding/hex"
	"encoding/xml"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/minio/minio-go/v7"

	"coffer/proxy/internal/s3"
	"coffer/test/need"
)

// rawClient is a client that signs requests itself, so that a test can change every byte.
type rawClient struct {
	t        testing.TB
	endpoint *testEndpoint
	secret   string
	access   string
	omit     string // a header that is not among the signed headers
}

func newRawClient(t testing.TB, g *testEndpoint) *rawClient {
	return &rawClient{t: t, endpoint: g, access: testAccess, secret: testSecret}
}

// testRequest describes a request.
type testRequest struct {
	method  string
	path    string // as sent, encoded
	query   string // as sent, encoded
	header  http.Header
	body    []byte
	payload string // X-Amz-Content-Sha256; "" is the hash of body
}

// testResponse is a response.
type testResponse struct {
	status int
	header http.Header
	body   []byte
}

func (r testResponse) code() string {
	var e struct{ Code string }
	_ = xml.Unmarshal(r.body, &e)
	return e.Code
}

func (rc *rawClient) request(c testRequest) *http.Request {
	rc.t.Helper()
	target := rc.endpoint.url + c.path
	if c.query != "" {
		target += "?" + c.query
	}
	r, err := http.NewRequest(c.method, target, bytes.NewReader(c.body))
	if err != nil {
		rc.t.Fatal(err)
	}
	maps.Copy(r.Header, c.header)
	if c.payload == "" {
		sum := sha256.Sum256(c.body)
		c.payload = hex.EncodeToString(sum[:])
	}
	r.Header.Set("X-Amz-Content-Sha256", c.payload)
	if r.Header.Get("X-Amz-Date") == "" {
		r.Header.Set("X-Amz-Date", time.Now().UTC().Format("20060102T150405Z"))
	}
	return r
}

// sign signs r. It uses no code of the gateway.
func (rc *rawClient) sign(r *http.Request) (seed string) {
	date := r.Header.Get("X-Amz-Date")
	names := []string{"host"}
	for name := range r.Header {
		if name != rc.omit {
			names = append(names, strings.ToLower(name))
		}
	}
	slices.Sort(names)
	var headers strings.Builder
	for _, name := range names {
		v := strings.Join(r.Header.Values(name), ",")
		if name == "host" {
			v = r.URL.Host
		}
		headers.WriteString(name + ":" + strings.TrimSpace(v) + "\n")
	}
	query := strings.Split(strings.ReplaceAll(r.URL.RawQuery, "/", "%2F"), "&")
	for i, q := range query {
		if q != "" && !strings.Contains(q, "=") {
			query[i] = q + "="
		}
	}
	slices.Sort(query)
	canonical := strings.Join([]string{r.Method, r.URL.EscapedPath(), strings.Join(query, "&"), headers.String(),
		strings.Join(names, ";"), r.Header.Get("X-Amz-Content-Sha256")}, "\n")
	sum := sha256.Sum256([]byte(canonical))
	scope := date[:8] + "/us-east-1/s3/aws4_request"
	seed = hex.EncodeToString(mac(rc.key(date), "AWS4-HMAC-SHA256\n"+date+"\n"+scope+"\n"+hex.EncodeToString(sum[:])))
	r.Header.Set("Authorization", "AWS4-HMAC-SHA256 Credential="+rc.access+"/"+scope+",SignedHeaders="+strings.Join(names, ";")+",Signature="+seed)
	return seed
}

func (rc *rawClient) key(date string) []byte {
	return mac(mac(mac(mac([]byte("AWS4"+rc.secret), date[:8]), "us-east-1"), "s3"), "aws4_request")
}

func mac(key []byte, data string) []byte {
	h := hmac.New(sha256.New, key)
	io.WriteString(h, data)
	return h.Sum(nil)
}

func (rc *rawClient) send(r *http.Request) testResponse {
	rc.t.Helper()
	res, err := http.DefaultTransport.RoundTrip(r)
	if err != nil {
		rc.t.Fatalf("%s %s: %v", r.Method, r.URL, err)
	}
	defer res.Body.Close()
	body, err := io.ReadAll(res.Body)
	if err != nil {
		rc.t.Fatalf("%s %s: %v", r.Method, r.URL, err)
	}
	return testResponse{res.StatusCode, res.Header, body}
}

func (rc *rawClient) do(c testRequest) testResponse {
	rc.t.Helper()
	r := rc.request(c)
	rc.sign(r)
	return rc.send(r)
}

// must is like do, but the test fails if the response has another status.
func (rc *rawClient) must(c testRequest, status int) testResponse {
	rc.t.Helper()
	a := rc.do(c)
	if a.status != status {
		rc.t.Fatalf("%s %s?%s: status %d, want %d\n%s", c.method, c.path, c.query, a.status, status, a.body)
	}
	return a
}

func (rc *rawClient) get(path string) testResponse {
	rc.t.Helper()
	return rc.must(testRequest{method: "GET", path: path}, 200)
}

func newBucket(t testing.TB, change ...func(*Config)) *rawClient {
	w := newRawClient(t, startEndpoint(t, change...))
	w.must(testRequest{method: "PUT", path: "/bucket"}, 200)
	return w
}

// escape writes a key as clients do in the path of a request.
func escape(key string) string { return s3.EscapePath(key) }

func header(pairs ...string) http.Header {
	h := make(http.Header)
	for i := 0; i < len(pairs); i += 2 {
		h.Set(pairs[i], pairs[i+1])
	}
	return h
}

// chunked frames data as aws-chunked. If seed is not empty, it signs the chunks. trailer has the form
// "name:value".
func (rc *rawClient) chunked(data []byte, size int, seed, date, trailer string) []byte {
	var b bytes.Buffer
	scope := date[:8] + "/us-east-1/s3/aws4_request"
	empty := sha256.Sum256(nil)
	write := func(chunk []byte) {
		extension := ""
		if seed != "" {
			sum := sha256.Sum256(chunk)
			seed = hex.EncodeToString(mac(rc.key(date), "AWS4-HMAC-SHA256-PAYLOAD\n"+date+"\n"+scope+"\n"+seed+"\n"+hex.EncodeToString(empty[:])+"\n"+hex.EncodeToString(sum[:])))
			extension = ";chunk-signature=" + seed
		}
		fmt.Fprintf(&b, "%x%s\r\n", len(chunk), extension)
		if len(chunk) > 0 {
			b.Write(chunk)
			b.WriteString("\r\n")
		}
	}
	for len(data) > 0 {
		n := min(size, len(data))
		write(data[:n])
		data = data[n:]
	}
	write(nil)
	if trailer != "" {
		b.WriteString(trailer + "\r\n")
		if seed != "" {
			sum := sha256.Sum256([]byte(trailer + "\n"))
			b.WriteString("x-amz-trailer-signature:" + hex.EncodeToString(mac(rc.key(date), "AWS4-HMAC-SHA256-TRAILER\n"+date+"\n"+scope+"\n"+seed+"\n"+hex.EncodeToString(sum[:]))) + "\r\n")
		}
	}
	b.WriteString("\r\n")
	return b.Bytes()
}

// putForms sends data in one of the forms that a body can have. bend may change the signed body.
func (rc *rawClient) putForms(form, path, query string, data []byte, mutate func([]byte) []byte) testResponse {
	rc.t.Helper()
	date := time.Now().UTC().Format("20060102T150405Z")
	sum := minio.ChecksumCRC32.Hasher()
	sum.Write(data)
	crc := base64.StdEncoding.EncodeToString(sum.Sum(nil))
	c := testRequest{method: "PUT", path: path, query: query, body: data, header: header("X-Amz-Date", date)}
	trailer := ""
	switch form {
	case "UNSIGNED-PAYLOAD":
		c.payload = form
	case "hash":
		sum := sha256.Sum256(data)
		c.payload = hex.EncodeToString(sum[:])
	default:
		c.payload = form
		c.header.Set("X-Amz-Decoded-Content-Length", fmt.Sprint(len(data)))
		c.header.Set("Content-Encoding", "aws-chunked")
		if strings.HasSuffix(form, "TRAILER") {
			trailer = "x-amz-checksum-crc32:" + crc
			c.header.Set("X-Amz-Trailer", "x-amz-checksum-crc32")
		}
	}
	r := rc.request(c)
	seed := rc.sign(r)
	if strings.HasPrefix(form, "STREAMING") {
		if strings.Contains(form, "UNSIGNED") {
			seed = ""
		}
		data = rc.chunked(data, 8192, seed, date, trailer)
	}
	if mutate != nil {
		data = mutate(bytes.Clone(data))
	}
	r.Body, r.ContentLength = io.NopCloser(bytes.NewReader(data)), int64(len(data))
	return rc.send(r)
}

var forms = []string{
	"hash", "UNSIGNED-PAYLOAD", "STREAMING-AWS4-HMAC-SHA256-PAYLOAD", "STREAMING-AWS4-HMAC-SHA256-PAYLOAD-TRAILER",
	"STREAMING-UNSIGNED-PAYLOAD-TRAILER",
}

// TestPayloadForms: PutObject and UploadPart accept all five forms of a body. They refuse a changed
// body if the form protects it.
func TestPayloadForms(t *testing.T) {
	w := newBucket(t)
	flip := func(at int) func([]byte) []byte {
		return func(b []byte) []byte { b[at] ^= 1; return b }
	}
	for _, size := range []int{20000, 0, 1, 2 << 20}[:need.Rounds(t, 1, 4)] {
		data := randomBytes(1, size)
		sum := md5.Sum(data)
		for _, form := range forms {
			a := w.putForms(form, "/bucket/"+form, "", data, nil)
			if a.status != 200 || a.header.Get("Etag") != fmt.Sprintf(`"%x"`, sum) {
				t.Errorf("%s of %d bytes: %d, ETag %s\n%s", form, size, a.status, a.header.Get("Etag"), a.body)
				continue
			}
			got := w.get("/bucket/" + form)
			if !bytes.Equal(got.body, data) || got.header.Get("Content-Encoding") != "" {
				t.Errorf("%s of %d bytes: got %d, encoding %q", form, size, len(got.body), got.header.Get("Content-Encoding"))
			}
			if form == "UNSIGNED-PAYLOAD" || size < 20000 {
				continue
			}
			if a := w.putForms(form, "/bucket/bent", "", data, flip(size/2)); a.status/100 != 4 {
				t.Errorf("%s of %d bytes: a changed body is accepted: %d", form, size, a.status)
			}
			if a := w.do(testRequest{method: "GET", path: "/bucket/bent"}); a.status != 404 {
				t.Errorf("%s: a changed body became visible: %d", form, a.status)
			}
		}
	}
	upload := w.startUpload("/bucket/parts")
	for i, form := range forms {
		data := randomBytes(byte(i), 100000)
		sum := md5.Sum(data)
		a := w.putForms(form, "/bucket/parts", fmt.Sprintf("partNumber=%d&uploadId=%s", i+1, upload), data, nil)
		if a.status != 200 || a.header.Get("Etag") != fmt.Sprintf(`"%x"`, sum) {
			t.Errorf("part as %s: %d, ETag %s\n%s", form, a.status, a.header.Get("Etag"), a.body)
		}
	}
}

func (rc *rawClient) startUpload(path string, pairs ...string) string {
	rc.t.Helper()
	a := rc.must(testRequest{method: "POST", path: path, query: "uploads=", header: header(pairs...)}, 200)
	var out struct{ UploadId string }
	if err := xml.Unmarshal(a.body, &out); err != nil || out.UploadId == "" {
		rc.t.Fatalf("no upload id in %s", a.body)
	}
	return out.UploadId
}

// TestChunkSignatures: a chunk that was moved, dropped or signed for another body is refused.
func TestChunkSignatures(t *testing.T) {
	w := newBucket(t)
	data := randomBytes(1, 3*8192)
	const form = "STREAMING-AWS4-HMAC-SHA256-PAYLOAD"
	frame := 8192 + len("2000;chunk-signature=") + 64 + 4
	for _, tt := range []struct {
		name   string
		mutate func([]byte) []byte
		code   string
	}{
		{"swapped", func(b []byte) []byte {
			return append(append(append([]byte{}, b[frame:2*frame]...), b[:frame]...), b[2*frame:]...)
		}, "SignatureDoesNotMatch"},
		{"left out", func(b []byte) []byte { return b[frame:] }, "SignatureDoesNotMatch"},
		{"last chunk forged", func(b []byte) []byte {
			return append(b[:3*frame], "0;chunk-signature="+strings.Repeat("0", 64)+"\r\n\r\n"...)
		}, "SignatureDoesNotMatch"},
		{"cut in a chunk", func(b []byte) []byte { return b[:frame+100] }, "IncompleteBody"},
		{"cut between chunks", func(b []byte) []byte { return b[:2*frame] }, "IncompleteBody"},
		{"no signature", func(b []byte) []byte { return append([]byte("2000"), b[frame-8192-4:]...) }, "SignatureDoesNotMatch"},
		{"bad size", func(b []byte) []byte { return append([]byte("x"), b...) }, "IncompleteBody"},
		{"huge size", func(b []byte) []byte { return append([]byte("7fffffffffffffff"), b[4:]...) }, "IncompleteBody"},
		{"long line", func(b []byte) []byte { return append(bytes.Repeat([]byte("0"), 10000), b...) }, "IncompleteBody"},
	} {
		a := w.putForms(form, "/bucket/key", "", data, tt.mutate)
		if a.code() != tt.code {
			t.Errorf("%s: %d %s, want %s", tt.name, a.status, a.code(), tt.code)
		}
	}
	if a := w.do(testRequest{method: "HEAD", path: "/bucket/key"}); a.status != 404 {
		t.Errorf("something became visible: %d", a.status)
	}
}

// TestTrailer: a checksum in the trailer must be present if it was announced, and correct.
func TestTrailer(t *testing.T) {
	w := newBucket(t)
	data := randomBytes(1, 9000)
	for _, form := range forms[3:] {
		a := w.putForms(form, "/bucket/key", "", data, func(b []byte) []byte {
			return bytes.Replace(b, []byte("x-amz-checksum-crc32:"), []byte("x-amz-checksum-crc32:A"), 1)
		})
		if a.status != 400 && a.status != 403 {
			t.Errorf("%s with a bad checksum: %d %s", form, a.status, a.code())
		}
		a = w.putForms(form, "/bucket/key", "", data, func(b []byte) []byte {
			before, _, _ := bytes.Cut(b, []byte("x-amz-checksum-crc32:"))
			return append(before, "\r\n"...)
		})
		if a.code() != "MalformedTrailerError" {
			t.Errorf("%s without its trailer: %d %s", form, a.status, a.code())
		}
	}
}

// TestChecksums: all five algorithms are verified, stored and returned on request.
func TestChecksums(t *testing.T) {
	w := newBucket(t)
	data := randomBytes(1, 70000)
	for _, a := range s3.Algorithms {
		h := a.Hasher()
		h.Write(data)
		sum := base64.StdEncoding.EncodeToString(h.Sum(nil))
		path := "/bucket/" + a.String()
		put := w.must(testRequest{method: "PUT", path: path, body: data, header: header(a.KeyCapitalized(), sum)}, 200)
		if put.header.Get(a.KeyCapitalized()) != sum || put.header.Get("X-Amz-Checksum-Type") != "FULL_OBJECT" {
			t.Errorf("%s: the answer to PUT says %q, want %q", a, put.header.Get(a.KeyCapitalized()), sum)
		}
		got := w.must(testRequest{method: "GET", path: path, header: header("X-Amz-Checksum-Mode", "ENABLED")}, 200)
		if got.header.Get(a.KeyCapitalized()) != sum {
			t.Errorf("%s: GET says %q, want %q", a, got.header.Get(a.KeyCapitalized()), sum)
		}
		if got := w.must(testRequest{method: "GET", path: path}, 200); got.header.Get(a.KeyCapitalized()) != "" {
			t.Errorf("%s: GET returns a checksum that nobody asked for", a)
		}
		got = w.must(testRequest{method: "GET", path: path, header: header("X-Amz-Checksum-Mode", "ENABLED", "Range", "bytes=0-9")}, 206)
		if got.header.Get(a.KeyCapitalized()) != "" {
			t.Errorf("%s: a range has the checksum of the whole", a)
		}
		bad := w.do(testRequest{method: "PUT", path: path, body: data[1:], header: header(a.KeyCapitalized(), sum)})
		if bad.status != 400 || bad.code() != "BadDigest" {
			t.Errorf("%s: a wrong checksum: %d %s", a, bad.status, bad.code())
		}
		bad = w.do(testRequest{method: "PUT", path: path, body: data, header: header(a.KeyCapitalized(), "bm9uc2Vuc2U=")})
		if bad.status != 400 {
			t.Errorf("%s: nonsense as checksum: %d", a, bad.status)
		}
	}
	w.must(testRequest{method: "PUT", path: "/bucket/none", body: data}, 200)
	if got := w.must(testRequest{method: "HEAD", path: "/bucket/none", header: header("X-Amz-Checksum-Mode", "ENABLED")}, 200); got.header.Get("X-Amz-Checksum-Crc64nvme") == "" {
		t.Error("no CRC64NVME was added to an object without a checksum")
	}
}

// TestContentMD5: a wrong or malformed Content-MD5 is refused.
func TestContentMD5(t *testing.T) {
	w := newBucket(t)
	data := []byte("milk, bread")
	sum := md5.Sum(data)
	good := base64.StdEncoding.EncodeToString(sum[:])
	a := w.must(testRequest{method: "PUT", path: "/bucket/key", body: data, header: header("Content-Md5", good)}, 200)
	if got := a.header.Get("Etag"); got != fmt.Sprintf(`"%x"`, sum) {
		t.Errorf("ETag %s", got)
	}
	for value, code := range map[string]string{"AAAAAAAAAAAAAAAAAAAAAA==": "BadDigest", "nonsense": "InvalidDigest", "": "InvalidDigest"} {
		a := w.do(testRequest{method: "PUT", path: "/bucket/key", body: data, header: http.Header{"Content-Md5": {value}}})
		if a.status != 400 || a.code() != code {
			t.Errorf("MD5 %q: %d %s, want %s", value, a.status, a.code(), code)
		}
	}
}

// TestOperationsReportSameMetadata: PUT, HEAD, GET and both listings return the same size, ETag and time.
func TestOperationsReportSameMetadata(t *testing.T) {
	w := newBucket(t)
	for _, size := range []int{0, 1, 65536, 65537, 1 << 20, 1<<20 + 1} {
		path := fmt.Sprintf("/bucket/k%d", size)
		put := w.must(testRequest{method: "PUT", path: path, body: randomBytes(1, size)}, 200)
		head := w.must(testRequest{method: "HEAD", path: path}, 200)
		get := w.get(path)
		etag := put.header.Get("Etag")
		if head.header.Get("Etag") != etag || get.header.Get("Etag") != etag || !strings.HasPrefix(etag, `"`) {
			t.Errorf("%d bytes: ETags %s, %s, %s", size, etag, head.header.Get("Etag"), get.header.Get("Etag"))
		}
		if head.header.Get("Content-Length") != fmt.Sprint(size) || len(get.body) != size {
			t.Errorf("%d bytes: HEAD says %s, GET gives %d", size, head.header.Get("Content-Length"), len(get.body))
		}
		when, err := http.ParseTime(head.header.Get("Last-Modified"))
		if err != nil {
			t.Fatal(err)
		}
		for _, query := range []string{"prefix=k" + fmt.Sprint(size), "list-type=2&prefix=k" + fmt.Sprint(size)} {
			list := w.must(testRequest{method: "GET", path: "/bucket", query: query}, 200)
			want := fmt.Sprintf("<Key>k%d</Key><LastModified>%s</LastModified><ETag>&#34;%s&#34;</ETag>", size, when.UTC().Format("2006-01-02T15:04:05.000Z"), strings.Trim(etag, `"`))
			if !bytes.Contains(list.body, []byte(want)) || !bytes.Contains(list.body, fmt.Appendf(nil, "<Size>%d</Size>", size)) {
				t.Errorf("%d bytes: want %s in\n%s", size, want, list.body)
			}
		}
	}
}

// TestLengths: a missing or wrong Content-Length gets the same error as from S3.
func TestLengths(t *testing.T) {
	w := newBucket(t)
	r := w.request(testRequest{method: "PUT", path: "/bucket/key", payload: "STREAMING-AWS4-HMAC-SHA256-PAYLOAD", body: []byte("0\r\n\r\n")})
	w.sign(r)
	if a := w.send(r); a.status != 411 {
		t.Errorf("chunks without x-amz-decoded-content-length: %d", a.status)
	}
	r = w.request(testRequest{method: "PUT", path: "/bucket/key", payload: "UNSIGNED-PAYLOAD"})
	w.sign(r)
	r.Body, r.ContentLength = io.NopCloser(strings.NewReader("some bytes, who knows how many")), -1
	if a := w.send(r); a.status != 200 {
		t.Errorf("a body of unknown length: %d\n%s", a.status, a.body)
	}
	if got := w.get("/bucket/key"); string(got.body) != "some bytes, who knows how many" {
		t.Errorf("got %q", got.body)
	}
}

// TestOddKeys: any bytes can be a key.
func TestOddKeys(t *testing.T) {
	keys := []string{
		"a", "a/", "a//b", "a/b", "/a", "//a", "./x", "a/../b", "a/..", "a/./b", "x\x01y", "x\x00y", "x\x00", "é", "/", "//", ".", "+ %&?#=",
		strings.Repeat("s", 300), strings.Repeat("long/", 204) + "long", strings.Repeat("ü", 512), "~", ".bucket", "a.o", "a.v" + strings.Repeat("0", 32), "a%2Fb", "trailing ",
	}
	w := newBucket(t)
	for _, key := range keys {
		w.must(testRequest{method: "PUT", path: "/bucket/" + escape(key), body: []byte("at " + key)}, 200)
	}
	check := func() {
		for _, key := range keys {
			if got := w.get("/bucket/" + escape(key)); string(got.body) != "at "+key {
				t.Errorf("%q: got %q", key, got.body)
			}
		}
		sorted := append([]string{}, keys...)
		slices.Sort(sorted)
		if got := w.listAll("list-type=2&max-keys=3", "continuation-token", "NextContinuationToken"); strings.Join(got, "\n") != strings.Join(sorted, "\n") {
			t.Errorf("got  %q\nwant %q", got, sorted)
		}
		if got := w.listAll("max-keys=2", "marker", "NextMarker"); strings.Join(got, "\n") != strings.Join(sorted, "\n") {
			t.Errorf("got  %q\nwant %q", got, sorted)
		}
	}
	check()
	w.endpoint.stop()
	w.endpoint.config.StateDir = t.TempDir() // the index is lost
	w.endpoint.start()
	check()
	for _, key := range keys {
		w.must(testRequest{method: "DELETE", path: "/bucket/" + escape(key)}, 204)
	}
	w.must(testRequest{method: "DELETE", path: "/bucket"}, 204)
}

// TestKeysThatXMLCannotContain: a client can parse the responses about a key with control characters.
func TestKeysThatXMLCannotContain(t *testing.T) {
	w := newBucket(t)
	path := "/bucket/" + escape("x\x01\n\uffffy")
	id := ""
	do := func(c testRequest, status int) {
		t.Helper()
		c.path = path
		c.query = strings.ReplaceAll(c.query, "ID", id)
		a := w.must(c, status)
		var v struct {
			Key      string
			UploadID string `xml:"UploadId"`
		}
		if err := xml.Unmarshal(a.body, &v); err != nil || v.Key != "x\ufffd\n\ufffdy" {
			t.Errorf("%s ?%s: %v in\n%s", c.method, c.query, err, a.body)
		}
		id = v.UploadID
	}
	do(testRequest{method: "GET"}, 404)
	do(testRequest{method: "POST", query: "uploads="}, 200)
	part := w.must(testRequest{method: "PUT", path: path, query: "partNumber=1&uploadId=" + id, body: []byte("x")}, 200)
	do(testRequest{method: "GET", query: "uploadId=ID"}, 200)
	do(testRequest{method: "POST", query: "uploadId=ID", body: []byte("<CompleteMultipartUpload><Part><PartNumber>1</PartNumber><ETag>" + part.header.Get("Etag") + "</ETag></Part></CompleteMultipartUpload>")}, 200)
}

// TestInvalidKeys: invalid keys are refused everywhere in a request.
func TestInvalidKeys(t *testing.T) {
	w := newBucket(t)
	for _, key := range []string{"..", "../", "/..", "../x", "a/../../b", "/a/../.././.."} {
		path := escape(key)
		if a := w.do(testRequest{method: "PUT", path: "/bucket/" + path}); a.status != 400 || a.code() != "InvalidURI" {
			t.Errorf("PUT of %q: %d %s", key, a.status, a.code())
		}
		a := w.do(testRequest{method: "PUT", path: "/bucket/copy", header: header("X-Amz-Copy-Source", "bucket/"+path)})
		if a.status != 400 || a.code() != "InvalidArgument" {
			t.Errorf("copy of %q: %d %s", key, a.status, a.code())
		}
	}
}

// listAll pages through a bucket and returns the decoded keys.
func (rc *rawClient) listAll(query, parameter, element string) []string {
	rc.t.Helper()
	var keys []string
	token := ""
	for range 1000 {
		q := "encoding-type=url&" + query
		if token != "" {
			q += "&" + parameter + "=" + url.QueryEscape(token)
		}
		a := rc.must(testRequest{method: "GET", path: "/bucket", query: q}, 200)
		var out struct {
			IsTruncated           bool
			NextContinuationToken string
			NextMarker            string
			Contents              []struct{ Key string }
		}
		if err := xml.Unmarshal(a.body, &out); err != nil {
			rc.t.Fatal(err)
		}
		for _, c := range out.Contents {
			key, err := url.QueryUnescape(c.Key)
			if err != nil {
				rc.t.Fatal(err)
			}
			keys = append(keys, key)
		}
		if !out.IsTruncated {
			return keys
		}
		token = out.NextContinuationToken
		if element == "NextMarker" {
			token, _ = url.QueryUnescape(out.NextMarker)
		}
	}
	rc.t.Fatal("a listing without end")
	return nil
}
