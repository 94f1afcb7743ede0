package proxy

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"regexp"
	"strings"
	"testing"

	"coffer/proxy/objects"
	"coffer/test/testfiles"
)

// allowPublicReads changes the option of the bucket "bucket", as its owner.
func (rc *rawClient) allowPublicReads(on bool) {
	rc.t.Helper()
	testfiles.Must(rc.t, rc.endpoint.WithStore(rc.t.Context(), func(ctx context.Context, s *objects.Store) error {
		return s.SetBucketOptions(ctx, "bucket", objects.BucketOptions{PublicReads: !on}, objects.BucketOptions{PublicReads: on})
	}))
}

func newPublicBucket(t *testing.T, change ...func(*Config)) *rawClient {
	w := newBucket(t, change...)
	w.allowPublicReads(true)
	return w
}

// script runs the lines of a [coreScript] in the bucket "bucket".
func (rc *rawClient) script(lines string) {
	rc.t.Helper()
	run := &coreRun{w: rc, values: map[string]string{"b": "/bucket", "policy": imagePolicy, "large": strings.Repeat("x", 1<<20+1)}}
	for line := range strings.SplitSeq(strings.TrimSpace(lines), "\n") {
		if line != "" {
			run.line(strings.TrimSpace(line))
		}
	}
}

// wantPublic checks which keys a client without a signature can read. The lists are separated by spaces.
func (rc *rawClient) wantPublic(public, private string) {
	rc.t.Helper()
	for keys, want := range map[*string]int{&public: 200, &private: 403} {
		for key := range strings.FieldsSeq(*keys) {
			for _, method := range []string{"GET", "HEAD"} {
				if a := rc.unsigned(method, "/bucket/"+key, ""); a.status != want {
					rc.t.Errorf("anonymous %s of %s: %d %.200s, want %d", method, key, a.status, a.body, want)
				}
			}
		}
	}
}

const imagePolicy = `{"Statement": {"Effect": "Allow", "Principal": "*", "Action": "s3:GetObject", "Resource": "arn:aws:s3:::bucket/img/*"}}`

func TestNothingIsPublicByDefault(t *testing.T) {
	w := newBucket(t)
	w.script(`
		PUT {b}/img/a << x -> 200
		PUT {b}/new [X-Amz-Acl: public-read] << x -> 403 AccessDenied
		PUT {b}/new [X-Amz-Acl: public-read; X-Amz-Copy-Source: {b}/img/a] -> 403 AccessDenied
		POST {b}/new?uploads [X-Amz-Acl: public-read] -> 403 AccessDenied
		GET {b}/new -> 404
		PUT {b}/img/a?acl [X-Amz-Acl: public-read] -> 403 AccessDenied
		PUT {b}?policy << {policy} -> 403 AccessDenied
		GET {b}?policy -> 404 NoSuchBucketPolicy
		GET {b}?policyStatus -> 200 & has <IsPublic>false<
		DELETE {b}?policy -> 204
		GET {b}?publicAccessBlock -> 200 & has <BlockPublicAcls>true<
		DELETE {b}?publicAccessBlock -> 501 NotImplemented`)
	w.wantPublic("", "img/a")
}

func TestPublicACL(t *testing.T) {
	const grant = `<AccessControlPolicy><AccessControlList><Grant><Grantee><URI>` + allUsers + `</URI></Grantee>` +
		`<Permission>%s</Permission></Grant></AccessControlList></AccessControlPolicy>`
	w := newPublicBucket(t)
	w.script(`
		PUT {b}/put [X-Amz-Acl: public-read] << x -> 200
		PUT {b}/put?tagging << <Tagging><TagSet><Tag><Key>a</Key><Value>b</Value></Tag></TagSet></Tagging> -> 200
		GET {b}/put -> 200 & @X-Amz-Acl - & @Content-Security-Policy -
		GET {b}/put?acl -> 200 & has AllUsers</URI></Grantee><Permission>READ<
		PUT {b}/plain << x -> 200
		GET {b}/plain?acl -> 200 & no AllUsers

		PUT {b}/copy [X-Amz-Copy-Source: {b}/put] -> 200
		PUT {b}/encrypted-copy [X-Amz-Copy-Source: {b}/put; X-Amz-Checksum-Algorithm: SHA256] -> 200
		PUT {b}/public-copy [X-Amz-Copy-Source: {b}/plain; X-Amz-Acl: public-read] -> 200
		PUT {b}/onto-itself [X-Amz-Acl: public-read] << {large} -> 200
		PUT {b}/onto-itself [X-Amz-Copy-Source: {b}/onto-itself; X-Amz-Metadata-Directive: REPLACE] -> 200
		PUT {b}/replaced [X-Amz-Acl: public-read] << x -> 200
		PUT {b}/replaced << y -> 200
		POST {b}/parts?uploads [X-Amz-Acl: public-read] -> 200 & id = <UploadId>
		PUT {b}/parts?partNumber=1&uploadId={id} << x -> 200 & one = @Etag
		POST {b}/parts?uploadId={id} << <CompleteMultipartUpload><Part><PartNumber>1</PartNumber><ETag>{one}</ETag></Part></CompleteMultipartUpload> -> 200

		PUT {b}/granted << {large} -> 200
		PUT {b}/granted?acl << ` + fmt.Sprintf(grant, "READ") + ` -> 200
		PUT {b}/revoked [X-Amz-Acl: public-read] << x -> 200
		PUT {b}/revoked?acl [X-Amz-Acl: private] -> 200
		PUT {b}/revoked-large [X-Amz-Acl: public-read] << {large} -> 200
		PUT {b}/revoked-large?acl [X-Amz-Acl: private] -> 200

		PUT {b}/plain?acl << ` + fmt.Sprintf(grant, "WRITE") + ` -> 501 NotImplemented
		PUT {b}/plain?acl [X-Amz-Acl: private] << ` + fmt.Sprintf(grant, "READ") + ` -> 400 UnexpectedContent
		PUT {b}/plain?acl [X-Amz-Acl: public-read-write] -> 501 NotImplemented
		PUT {b}?acl [X-Amz-Acl: public-read] -> 501 NotImplemented
		PUT {b}?acl << ` + fmt.Sprintf(grant, "READ") + ` -> 501 NotImplemented
		PUT /other [X-Amz-Acl: public-read] -> 501 NotImplemented`)
	if a := w.post(field("acl", "public-read")); a.status != 204 {
		t.Errorf("form: %d %s", a.status, a.body)
	}

	// The objects' own files must be enough for a new machine.
	for range 2 {
		w.wantPublic("put public-copy parts granted up/a.jpg", "plain copy encrypted-copy onto-itself replaced revoked revoked-large")
		w.loseIndex()
		w.get("/bucket")
	}
}

func TestPublicPolicy(t *testing.T) {
	w := newPublicBucket(t)
	w.script(`
		PUT {b}/img/a << x -> 200
		PUT {b}/imgs << x -> 200
		PUT {b}/secret << x -> 200
		PUT {b}?policy << {policy} -> 204
		PUT {b}?policy << {"Statement": {"Effect": "Deny"}} -> 501 NotImplemented
		GET {b}?policy -> 200 & body {policy}
		GET {b}?policyStatus -> 200 & has <IsPublic>true<`)
	w.loseIndex()
	w.get("/bucket")
	w.wantPublic("img/a", "imgs secret img/absent img/../secret img/%2e%2e/secret")

	w.script("DELETE {b}?policy -> 204")
	w.wantPublic("", "img/a")
}

// Allowing public reads again revives no earlier grant.
func TestWithdrawalEndsAllGrants(t *testing.T) {
	w := newPublicBucket(t)
	w.script(`
		PUT {b}/img/a << x -> 200
		PUT {b}/key [X-Amz-Acl: public-read] << x -> 200
		PUT {b}?policy << {policy} -> 204`)
	w.wantPublic("img/a key", "")
	for _, on := range []bool{false, true} {
		w.allowPublicReads(on)
		w.wantPublic("", "img/a key")
		w.script(`
			GET {b}?policy -> 404 NoSuchBucketPolicy
			GET {b}/key?acl -> 200 & no AllUsers`)
	}
	w.script("PUT {b}/key?acl [X-Amz-Acl: public-read] -> 200")
	w.wantPublic("key", "img/a")
}

func TestAnonymousClientOnlyReadsCurrentObjects(t *testing.T) {
	w := newPublicBucket(t)
	w.script(`
		PUT {b}?versioning << <VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration> -> 200
		PUT {b}?policy << {policy} -> 204
		PUT {b}/img/deleted << x -> 200
		DELETE {b}/img/deleted -> 204
		PUT {b}/private << x -> 200`)
	put := testRequest{method: "PUT", path: "/bucket/img/a", body: []byte("hello"), header: header("X-Amz-Tagging", "a=b")}
	old := w.must(put, 200).header.Get("X-Amz-Version-Id")
	w.must(put, 200)

	a := w.unsigned("GET", "/bucket/img/a", "", "Range", "bytes=1-2")
	if string(a.body) != "el" || a.header.Get("Content-Security-Policy") != "sandbox" || a.header.Get("X-Amz-Tagging-Count") != "" {
		t.Errorf("a range: %d %v %s", a.status, a.header, a.body)
	}
	if a := w.unsigned("GET", "/bucket/img/a", "", "If-None-Match", a.header.Get("Etag")); a.status != 304 {
		t.Errorf("a cached object: %d", a.status)
	}
	if a := w.unsigned("GET", "/bucket/img/a?response-content-type=text/html", ""); a.code() != "InvalidRequest" {
		t.Errorf("another type: %d %s", a.status, a.body)
	}
	w.wantPublic("img/a?v=2", "img/a?versionId="+old)

	for route, op := range routes {
		method, target, _ := strings.Cut(route, " ")
		a := w.unsigned(method, strings.Replace(target, "key", "img/a", 1), "")
		if !op.readsObject() && a.status != 403 && op.name != "PostObject" {
			t.Errorf("%s: %d %s", op.name, a.status, a.body)
		}
	}

	// Apart from what it repeats of the request, a refusal is always the same.
	echoes := regexp.MustCompile(`<Key>.*|<BucketName>.*`)
	refusal := func(path string) string {
		a := w.unsigned("GET", path, "", "If-Match", `"other"`)
		for _, name := range []string{"Date", "Content-Length", "X-Amz-Request-Id", "X-Amz-Id-2"} {
			a.header.Del(name)
		}
		return fmt.Sprint(a.status, a.header, echoes.ReplaceAllString(string(a.body), ""))
	}
	for _, path := range []string{"/bucket/absent", "/bucket/img/absent", "/bucket/img/deleted", "/absent/key"} {
		if got, want := refusal(path), refusal("/bucket/private"); got != want {
			t.Errorf("%s gets\n%s\nbut a private object\n%s", path, got, want)
		}
	}
}

// Slow anonymous readers hold up neither signed requests nor readers elsewhere, and cannot keep the store open.
func TestSlowAnonymousReaders(t *testing.T) {
	w := newPublicBucket(t, func(c *Config) { c.TrustedProxies = []netip.Prefix{netip.MustParsePrefix("127.0.0.1/32")} })
	w.must(testRequest{method: "PUT", path: "/bucket/video", body: make([]byte, 16<<20), header: header("X-Amz-Acl", "public-read")}, 200)
	w.endpoint.admission = newAdmission(1)
	w.endpoint.anonymous.admission = newAdmission(2)
	w.endpoint.anonymous.admission.maxWait = 0

	c, err := net.Dial("tcp", w.endpoint.addr())
	testfiles.Must(t, err)
	defer c.Close()
	testfiles.Must(t, c.(*net.TCPConn).SetReadBuffer(64<<10))
	io.WriteString(c, "GET /bucket/video HTTP/1.1\r\nHost: 127.0.0.1\r\nX-Forwarded-For: 192.0.2.1\r\n\r\n")
	slow, err := http.ReadResponse(bufio.NewReader(c), nil)
	testfiles.Must(t, err)

	if a := w.unsigned("HEAD", "/bucket/video", "", forwardedFor, "192.0.2.1"); a.status != 503 {
		t.Errorf("the same reader: %d", a.status)
	}
	if a := w.unsigned("HEAD", "/bucket/video", "", forwardedFor, "192.0.2.2"); a.status != 200 {
		t.Errorf("another reader: %d", a.status)
	}
	w.must(testRequest{method: "HEAD", path: "/bucket/video"}, 200)

	w.endpoint.anonymous.interrupt()
	if _, err := io.Copy(io.Discard, slow.Body); err == nil {
		t.Error("the download was not cut off")
	}
}
