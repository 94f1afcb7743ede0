package proxy

import (
	"bytes"
	"crypto/md5"
	"encoding/base64"
	"encoding/xml"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"

	"coffer/proxy/internal/s3"
	"coffer/test/need"
)

// TestErrorResponses: responses to mistakes and to rare requests are those of S3.
func TestErrorResponses(t *testing.T) {
	w := newBucket(t)
	w.must(testRequest{method: "PUT", path: "/bucket/key", body: []byte("x")}, 200)
	w.must(testRequest{method: "PUT", path: "/bucket/zero"}, 200)
	upload := w.startUpload("/bucket/parts")
	part := "partNumber=1&uploadId=" + upload
	past := time.Now().Add(-time.Hour).UTC().Format(time.RFC3339)
	for name, tt := range map[string]struct {
		testRequest
		status int
		code   string
		says   string // in the body
	}{
		"another MD5":            {testRequest{method: "PUT", path: "/bucket/key", body: []byte("x"), header: header("Content-Md5", base64.StdEncoding.EncodeToString(make([]byte, 16)))}, 400, "BadDigest", ""},
		"two checksums":          {testRequest{method: "PUT", path: "/bucket/key", header: header("X-Amz-Checksum-Crc32", "x", "X-Amz-Checksum-Sha1", "y")}, 400, "InvalidRequest", "Multiple checksum Types"},
		"not the one of the SDK": {testRequest{method: "PUT", path: "/bucket/key", header: header("X-Amz-Checksum-Crc32", "AAAAAA==", "X-Amz-Sdk-Checksum-Algorithm", "SHA1")}, 400, "InvalidRequest", "Multiple checksum Types"},
		"both conditions":        {testRequest{method: "PUT", path: "/bucket/key", header: header("If-None-Match", "*", "If-Match", "x")}, 412, "PreconditionFailed", ""},
		"a private object":       {testRequest{method: "PUT", path: "/bucket/private", header: header("X-Amz-Acl", "private")}, 200, "", ""},

		"removed: another size": {testRequest{method: "DELETE", path: "/bucket/key", header: header("X-Amz-If-Match-Size", "2")}, 412, "PreconditionFailed", ""},
		"removed: another time": {testRequest{method: "DELETE", path: "/bucket/key", header: header("X-Amz-If-Match-Last-Modified-Time", past)}, 412, "PreconditionFailed", ""},
		"removed by list":       {testRequest{method: "POST", path: "/bucket", query: "delete=", body: []byte("<Delete><Object><Key>key</Key><Size>2</Size></Object></Delete>")}, 200, "", "<Code>PreconditionFailed</Code>"},

		"last byte of nothing":  {testRequest{method: "GET", path: "/bucket/zero", header: header("Range", "bytes=-1")}, 200, "", ""},
		"first byte of nothing": {testRequest{method: "GET", path: "/bucket/zero", header: header("Range", "bytes=0-0")}, 416, "InvalidRange", ""},
		"part: too long":        {testRequest{method: "PUT", path: "/bucket/parts", query: part, header: header("X-Amz-Copy-Source", "bucket/key", "X-Amz-Copy-Source-Range", "bytes=0-1")}, 400, "InvalidArgument", "object of size: 1"},
		"part: no such source":  {testRequest{method: "PUT", path: "/bucket/parts", query: "partNumber=1&uploadId=none", header: header("X-Amz-Copy-Source", "bucket")}, 400, "InvalidArgument", "copy source object key"},
		"part: no number":       {testRequest{method: "PUT", path: "/bucket/parts", query: "uploadId=" + upload}, 400, "InvalidArgument", "Part number"},
		"part: no checksum":     {testRequest{method: "PUT", path: "/bucket/parts", query: part, header: header("X-Amz-Copy-Source", "bucket/key")}, 200, "", "<ETag>"},
		"POST to the service":   {testRequest{method: "POST", path: "/"}, 501, "NotImplemented", ""},
	} {
		a := w.do(tt.testRequest)
		if a.status != tt.status || a.code() != tt.code || !strings.Contains(string(a.body), tt.says) {
			t.Errorf("%s: %d %s, want %d %s with %s\n%s", name, a.status, a.code(), tt.status, tt.code, tt.says, a.body)
		}
	}
}

// TestRegion: a client may sign for any region, or ask for the region of the gateway.
func TestRegion(t *testing.T) {
	w := newRawClient(t, startEndpoint(t, func(c *Config) { c.Region = "eu-central-1" }))
	w.must(testRequest{method: "GET", path: "/"}, 200)
	c, err := minio.New(w.endpoint.addr(), &minio.Options{Creds: credentials.NewStaticV4(testAccess, testSecret, "")})
	if err != nil {
		t.Fatal(err)
	}
	if err := c.MakeBucket(t.Context(), "bucket", minio.MakeBucketOptions{Region: "eu-central-1"}); err != nil {
		t.Fatal(err)
	}
	put(t, c, "key", []byte("x"))
}

// TestFraming: wrong framing of a chunked body returns IncompleteBody, and a trailer must be
// announced.
func TestFraming(t *testing.T) {
	w := newBucket(t)
	for body, want := range map[string]string{
		"a\r\n0123456789\r\n0\r\nx-amz-checksum-crc32:poTHxg==\r\n\r\n": "",
		"a\n0123456789\r\n0\r\n\r\n":                                    "IncompleteBody",
		"a\r\n01234567890\r\n\r\n":                                      "IncompleteBody",
		"b\r\n0123456789\r\n0\r\n\r\n":                                  "IncompleteBody",
		"a\r\n0123456789\r\n0\r\n":                                      "IncompleteBody",
		"a\r\n0123456789\r\nzz\r\n\r\n":                                 "IncompleteBody",
		"a\r\n0123456789\r\n0\r\n\r\n":                                  "MalformedTrailerError",
		"a\r\n0123456789\r\n0\r\n:poTHxg==\r\n\r\n":                     "MalformedTrailerError",
		"a\r\n0123456789\r\n0\r\nx-other:poTHxg==\r\n\r\n":              "MalformedTrailerError",
		"a\r\n0123456789\r\n0\r\nx-amz-checksum-crc32:AAAAAA==\r\n\r\n": "BadDigest",

		// minio-go ends a trailer like this.
		"a\r\n0123456789\r\n0\r\nx-amz-checksum-crc32:poTHxg==\n\r\n\r\n": "",

		"a\r\n0123456789\r\n0\r\nx-amz-checksum-crc32:poTHxg==\r\n\r\nmore": "IncompleteBody",

		"a\r\n0123456789\r\n0\r\nx-amz-checksum-crc32:poTHxg==\r\n\r\n1\r\nx\r\n0\r\n\r\n": "MalformedTrailerError",
	} {
		r := w.request(testRequest{method: "PUT", path: "/bucket/key", body: []byte(body), payload: "STREAMING-UNSIGNED-PAYLOAD-TRAILER",
			header: header("X-Amz-Decoded-Content-Length", "10", "X-Amz-Trailer", "x-amz-checksum-crc32")})
		w.sign(r)
		a := w.send(r)
		if a.code() != want {
			t.Errorf("%q: %d %s, want %s", body, a.status, a.body, want)
		}
	}
}

// TestListDetails: a listing repeats the parameters of the request, and encodes names as requested.
func TestListDetails(t *testing.T) {
	w := newBucket(t)
	for _, key := range []string{"x\x01y", "ä b", "z/1", "z/2"} {
		w.must(testRequest{method: "PUT", path: "/bucket/" + escape(key)}, 200)
	}
	for query, want := range map[string][]string{
		"prefix=&marker=":                 {"<Prefix></Prefix>", "<Marker></Marker>", "<Key>x\ufffdy</Key>", "<Key>ä b</Key>"},
		"list-type=2&prefix=":             {"<Prefix></Prefix>", "<KeyCount>4</KeyCount>"},
		"list-type=2&continuation-token=": {"<ContinuationToken></ContinuationToken>", "<KeyCount>4</KeyCount>"},
		"list-type=2&delimiter=/":         {"<KeyCount>3</KeyCount>", "<CommonPrefixes><Prefix>z/</Prefix></CommonPrefixes>", "<Delimiter>/</Delimiter>"},
		"encoding-type=url":               {"<EncodingType>url</EncodingType>", "<Key>x%01y</Key>", "<Key>%C3%A4%20b</Key>", "<Key>z/1</Key>"},
		"list-type=2&max-keys=1&prefix=z": {"<IsTruncated>true</IsTruncated>", "<NextContinuationToken>", "<Prefix>z</Prefix>", "<MaxKeys>1</MaxKeys>"},
		"list-type=2&fetch-owner=true":    {"<Owner><ID>" + testAccess + "</ID>"},
		"versions=":                       {"<KeyMarker></KeyMarker>", "<VersionId>null</VersionId>"},
		"uploads=":                        {"<KeyMarker></KeyMarker>", "<UploadIdMarker></UploadIdMarker>", "<Prefix></Prefix>"},
		"list-type=2&start-after=" + url.QueryEscape("x\x01y"): {"<StartAfter>x\ufffdy</StartAfter>", "<KeyCount>3</KeyCount>"},
	} {
		a := w.must(testRequest{method: "GET", path: "/bucket", query: query}, 200)
		for _, s := range want {
			if !bytes.Contains(a.body, []byte(s)) {
				t.Errorf("%s: no %s in\n%s", query, s, a.body)
			}
		}
	}
}

// TestUploadOrder: uploads of one key are listed in the order in which they began, also across pages.
func TestUploadOrder(t *testing.T) {
	w := newBucket(t)
	var want, got []string
	for range 5 {
		want = append(want, w.startUpload("/bucket/key"))
	}
	query := "uploads=&max-uploads=2"
	for more := true; more && len(got) <= len(want); {
		a := w.must(testRequest{method: "GET", path: "/bucket", query: query}, 200)
		var out struct {
			IsTruncated        bool
			NextUploadIdMarker string
			Upload             []struct{ UploadId string }
		}
		if err := xml.Unmarshal(a.body, &out); err != nil {
			t.Fatal(err)
		}
		for _, u := range out.Upload {
			got = append(got, u.UploadId)
		}
		query, more = "uploads=&max-uploads=2&key-marker=key&upload-id-marker="+out.NextUploadIdMarker, out.IsTruncated
	}
	if !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

// TestDigestOfDeletes: DeleteObjects needs a digest of its body, of any kind.
func TestDigestOfDeletes(t *testing.T) {
	w := newBucket(t)
	body := []byte("<Delete><Object><Key>key</Key></Object></Delete>")
	sum, crc := md5.Sum(body), minio.ChecksumCRC32.Hasher()
	crc.Write(body)
	for name, tt := range map[string]struct {
		header http.Header
		status int
	}{
		"nothing":         {nil, 400},
		"MD5":             {header("Content-Md5", base64.StdEncoding.EncodeToString(sum[:])), 200},
		"another MD5":     {header("Content-Md5", base64.StdEncoding.EncodeToString(make([]byte, 16))), 400},
		"CRC32":           {header("X-Amz-Checksum-Crc32", base64.StdEncoding.EncodeToString(crc.Sum(nil))), 200},
		"another's CRC32": {header("X-Amz-Checksum-Crc32", "AAAAAA=="), 400},
	} {
		a := w.do(testRequest{method: "POST", path: "/bucket", query: "delete=", body: body, payload: "UNSIGNED-PAYLOAD", header: tt.header})
		if a.status != tt.status {
			t.Errorf("%s: %d %s", name, a.status, a.body)
		}
	}
	chunks := fmt.Appendf(nil, "%x\r\n%s\r\n0\r\n\r\n", len(body), body)
	a := w.do(testRequest{method: "POST", path: "/bucket", query: "delete=", body: chunks, payload: "STREAMING-UNSIGNED-PAYLOAD-TRAILER",
		header: header("X-Amz-Decoded-Content-Length", fmt.Sprint(len(body)))})
	if a.status != 400 {
		t.Errorf("chunks without a digest: %d %s", a.status, a.body)
	}
}

// TestChecksumOfUpload: a checksum that the client sends when it completes an upload is compared, even if the upload
// began without an algorithm.
func TestChecksumOfUpload(t *testing.T) {
	w := newBucket(t)
	upload := w.startUpload("/bucket/key")
	part := w.must(testRequest{method: "PUT", path: "/bucket/key", query: "partNumber=1&uploadId=" + upload, body: []byte("x")}, 200)
	complete := func(a minio.ChecksumType, content string) testResponse {
		return w.do(testRequest{
			method: "POST", path: "/bucket/key", query: "uploadId=" + upload, header: header(a.KeyCapitalized(), a.EncodeToString([]byte(content))),
			body: []byte("<CompleteMultipartUpload><Part><PartNumber>1</PartNumber><ETag>" + part.header.Get("Etag") + "</ETag></Part></CompleteMultipartUpload>"),
		})
	}
	for _, a := range []minio.ChecksumType{minio.ChecksumCRC64NVME, minio.ChecksumCRC32} {
		if got := complete(a, "other"); got.code() != "BadDigest" {
			t.Errorf("%s of other content: %d %s", a, got.status, got.body)
		}
	}
	if got := complete(minio.ChecksumCRC64NVME, "x"); got.status != 200 {
		t.Errorf("%d %s", got.status, got.body)
	}
}

// TestMultipartChecksum: the checksum of a multipart object covers the whole object, or the checksums of its parts. If
// the client declares this checksum, it must match.
func TestMultipartChecksum(t *testing.T) {
	need.Slow(t)
	w := newBucket(t)
	data := [][]byte{randomBytes(1, 5<<20), randomBytes(2, 1000)}
	for _, tt := range []struct {
		alg  s3.Algorithm
		kind string
	}{{minio.ChecksumCRC32, s3.FullObject}, {minio.ChecksumCRC64NVME, s3.FullObject}, {minio.ChecksumCRC32C, s3.FullObject}, {minio.ChecksumCRC32C, s3.Composite}, {minio.ChecksumSHA1, s3.Composite}, {minio.ChecksumSHA256, s3.Composite}} {
		upload := w.startUpload("/bucket/key", "X-Amz-Checksum-Algorithm", tt.alg.String(), "X-Amz-Checksum-Type", tt.kind)
		whole, composite := tt.alg.Hasher(), tt.alg.Hasher()
		parts, last := "", ""
		for i, d := range data {
			h := tt.alg.Hasher()
			h.Write(d)
			whole.Write(d)
			composite.Write(h.Sum(nil))
			value := base64.StdEncoding.EncodeToString(h.Sum(nil))
			a := w.must(testRequest{method: "PUT", path: "/bucket/key", query: fmt.Sprintf("partNumber=%d&uploadId=%s", i+1, upload), body: d, header: header(tt.alg.KeyCapitalized(), value)}, 200)
			last = value
			parts += fmt.Sprintf("<Part><PartNumber>%d</PartNumber><ETag>%s</ETag><Checksum%s>%s</Checksum%s></Part>", i+1, a.header.Get("Etag"), tt.alg, value, tt.alg)
		}
		want := base64.StdEncoding.EncodeToString(whole.Sum(nil))
		if tt.kind == s3.Composite {
			want = base64.StdEncoding.EncodeToString(composite.Sum(nil)) + "-2"
		}
		complete := testRequest{method: "POST", path: "/bucket/key", query: "uploadId=" + upload, body: []byte("<CompleteMultipartUpload>" + parts + "</CompleteMultipartUpload>")}
		complete.header = header(tt.alg.KeyCapitalized(), base64.StdEncoding.EncodeToString(make([]byte, tt.alg.Hasher().Size())))
		if a := w.do(complete); a.code() != "BadDigest" {
			t.Errorf("%s %s: another checksum: %d %s", tt.alg, tt.kind, a.status, a.body)
		}
		complete.header = header(tt.alg.KeyCapitalized(), want, "X-Amz-Checksum-Type", tt.kind)
		if a := w.must(complete, 200); !bytes.Contains(a.body, []byte(">"+want+"<")) {
			t.Errorf("%s %s: no %s in %s", tt.alg, tt.kind, want, a.body)
		}
		a := w.must(testRequest{method: "HEAD", path: "/bucket/key", header: header("X-Amz-Checksum-Mode", "ENABLED")}, 200)
		if a.header.Get(tt.alg.KeyCapitalized()) != want || a.header.Get("X-Amz-Checksum-Type") != tt.kind {
			t.Errorf("%s %s: HEAD says %v", tt.alg, tt.kind, a.header)
		}
		a = w.must(testRequest{method: "GET", path: "/bucket/key", query: "partNumber=2", header: header("X-Amz-Checksum-Mode", "ENABLED")}, 206)
		if a.header.Get(tt.alg.KeyCapitalized()) != last || a.header.Get("X-Amz-Checksum-Type") != tt.kind {
			t.Errorf("%s %s: GET of a part says %v", tt.alg, tt.kind, a.header)
		}
		if again := w.must(complete, 200); !bytes.Contains(again.body, []byte(">"+want+"<")) {
			t.Errorf("%s %s: the second time: %s", tt.alg, tt.kind, again.body)
		}
	}
}

// A write fails if the gateway cannot confirm everything that the client has declared about it.
func TestDeclarationsAreVerified(t *testing.T) {
	const (
		sha      = "/N4rLtula/QIYB+3If6bXDONEO5CnqBPrlURto+/j7k=" // of "bar"
		wrong    = "AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA="
		mfa      = "<Status>Enabled</Status><MfaDelete>Enabled</MfaDelete>"
		complete = "POST {b}/key?uploadId={id} "
	)
	part := func(checksum string) string {
		return "<Part><PartNumber>1</PartNumber><ETag>{etag}</ETag>" + checksum + "</Part>"
	}
	list := func(parts string) string {
		return "<< <CompleteMultipartUpload>" + parts + "</CompleteMultipartUpload>"
	}
	right := list(part("<ChecksumSHA256>" + sha + "</ChecksumSHA256>"))

	runCore(t, newBucket(t), []coreScript{{"multipart", "parts and totals", strings.Join([]string{
		"POST {b}/key?uploads [X-Amz-Checksum-Algorithm: SHA256] -> 200 & id = <UploadId>",
		"PUT {b}/key?partNumber=1&uploadId={id} [X-Amz-Checksum-Crc32: AAAAAA==] << bar -> 400 InvalidRequest",
		"PUT {b}/key?partNumber=1&uploadId={id} << bar -> 200 & etag = @Etag",
		complete + list(part("")) + " -> 400 InvalidRequest",
		complete + list(part("<ChecksumSHA256>"+wrong+"</ChecksumSHA256>")) + " -> 400 InvalidPart",
		complete + list(part("<ChecksumSHA1>"+sha+"</ChecksumSHA1>")) + " -> 400 InvalidPart",
		complete + "[X-Amz-Mp-Object-Size: 4] " + right + " -> 400 InvalidRequest",
		complete + "[X-Amz-Checksum-Type: FULL_OBJECT] " + right + " -> 400 InvalidRequest",
		complete + "[X-Amz-Checksum-Sha256: " + wrong + "] " + right + " -> 400 BadDigest",
		complete + "[X-Amz-Mp-Object-Size: 3] " + right + " -> 200",

		"POST {b}/key?uploads -> 200 & id = <UploadId>",
		"PUT {b}/key?partNumber=1&uploadId={id} << {5M} -> 200 & etag = @Etag",
		complete + list(part("")+part("")) + " -> 400 InvalidPartOrder",
	}, "\n")}, {"object", "requests that cannot be honoured", `
		PUT {b}/key [X-Amz-Trailer: x-amz-checksum-crc32] << bar -> 400 InvalidRequest
		PUT {b}/key << bar -> 200
		PUT {b}/copy [X-Amz-Copy-Source: {b}/key?partNumber=2] -> 400 InvalidArgument
		PUT {b}?versioning << <VersioningConfiguration><Status>enabled</Status></VersioningConfiguration> -> 400
		PUT {b}?versioning << <VersioningConfiguration>` + mfa + `</VersioningConfiguration> -> 501`,
	}})
}
