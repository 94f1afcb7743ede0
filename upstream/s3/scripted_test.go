package s3_test

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"

	"coffer/test/backendtest"
	"coffer/test/testfiles"
	"coffer/upstream"
	"coffer/upstream/s3"
)

// scripted returns a backend whose requests are all answered by respond, without a server.
func scripted(t *testing.T, c s3.Config, respond func(*http.Request) *http.Response) *s3.Backend {
	t.Helper()
	c.Endpoint, c.Bucket, c.Region, c.Retries = "http://127.0.0.1:1", "bucket", "us-east-1", -1
	c.AccessKey, c.SecretKey = "key", s3.NewSecret("secret")
	c.Transport = &faultyTransport{before: func(_ int, r *http.Request) (*http.Response, error) { return respond(r), nil }}
	b, err := s3.New(c)
	testfiles.Must(t, err)
	return b
}

// Some services ignore conditions, so they are checked first. They are also sent, because another writer may come in
// between, and a write that the service refuses for that reason is not repeated without them.
func TestConditionsAreCheckedAndSent(t *testing.T) {
	for header, o := range map[string]upstream.PutOptions{"If-None-Match": {IfAbsent: true}, "If-Match": {IfMatch: "old"}} {
		replaced := false
		b := scripted(t, s3.Config{}, func(r *http.Request) *http.Response {
			switch {
			case r.Method == http.MethodHead && replaced:
				return newSuccess(r, "new", "")
			case r.Method == http.MethodHead && o.IfAbsent:
				return page(r, 404, "", "X-Amz-Request-Id", "1")
			case r.Method == http.MethodHead:
				return newSuccess(r, "old", "")
			case r.Header.Get(header) != "" && !replaced:
				replaced = true
				return newResponse(r, 412, "PreconditionFailed")
			}
			return newSuccess(r, "mine", "<CopyObjectResult><ETag>mine</ETag></CopyObjectResult>")
		})
		during, after := putText(t, b, "claim", o), putText(t, b, "claim", o)
		_, copyErr := b.Copy(t.Context(), "claim", "source", o)
		for i, err := range []error{during, after, copyErr} {
			if !errors.Is(err, upstream.ErrExists) {
				t.Errorf("%s: call %d returns %v", header, i, err)
			}
		}
	}
}

// Without TLS, only a checksum notices damage in transit. If the service refuses CRC32C, it gets an MD5.
func TestUploadHasChecksum(t *testing.T) {
	for _, refusesCRC := range []bool{false, true} {
		b := scripted(t, s3.Config{}, func(r *http.Request) *http.Response {
			hasCRC := r.Header.Get("X-Amz-Checksum-Crc32c") != ""
			if hasCRC && refusesCRC {
				return newResponse(r, 501, "NotImplemented")
			}
			if !hasCRC && r.Header.Get("Content-Md5") == "" {
				t.Errorf("%s has no checksum", r.URL)
			}
			return newSuccess(r, "etag", "")
		})
		testfiles.Must(t, putText(t, b, "object", upstream.PutOptions{}))
	}
}

// A service that does not confirm the checksum of unsigned chunks may have stored their framing as content.
func TestUnconfirmedStreamFails(t *testing.T) {
	b := scripted(t, s3.Config{}, func(r *http.Request) *http.Response {
		return page(r, 200, "", "Etag", "etag", "X-Amz-Checksum-Crc32c", r.Header.Get("X-Amz-Checksum-Crc32c"))
	})
	stream := func() error {
		_, err := b.Put(t.Context(), "stream", backendtest.Stream(strings.NewReader("text")), 4, upstream.PutOptions{})
		return err
	}
	testfiles.Must(t, errors.Join(stream(), putText(t, b, "shows that checksums work", upstream.PutOptions{})))
	if unsigned, signed := stream(), stream(); !errors.Is(unsigned, upstream.ErrUnavailable) || signed != nil {
		t.Errorf("got %v, and then %v", unsigned, signed)
	}
}

// A copy reads only the version of its source that was checked, and a copy in parts must have the size of the source.
func TestCopyIsChecked(t *testing.T) {
	b := scripted(t, s3.Config{}, func(r *http.Request) *http.Response {
		if r.Method == http.MethodPut && r.Header.Get("X-Amz-Copy-Source-If-Match") != "etag" {
			t.Errorf("%s copies any version", r.URL)
		}
		response := newSuccess(r, "etag", "<Result><Bucket>bucket</Bucket><UploadId>id</UploadId><ETag>etag</ETag></Result>")
		switch {
		case r.Method == http.MethodDelete:
			response.StatusCode = http.StatusNoContent
		case strings.HasSuffix(r.URL.Path, "large"):
			response.Header.Set("Content-Length", "6000000000")
		}
		return response
	})
	for _, tt := range []struct {
		source string
		meta   map[string]string
		want   error
	}{
		{"small", nil, nil},
		{"small", map[string]string{"id": "other"}, upstream.ErrNotExist},
		{"large", nil, upstream.ErrDamaged},
	} {
		if _, err := b.Copy(t.Context(), "copy", tt.source, upstream.PutOptions{Source: tt.meta}); !errors.Is(err, tt.want) {
			t.Errorf("%+v: got %v", tt, err)
		}
	}
}

func TestNothingIsWrittenToArchiveClass(t *testing.T) {
	b := scripted(t, s3.Config{Class: "GLACIER"}, func(r *http.Request) *http.Response { return newSuccess(r, "etag", "") })
	_, startErr := b.StartMultipart(t.Context(), "new", upstream.PutOptions{})
	_, copyErr := b.Copy(t.Context(), "new", "object", upstream.PutOptions{})
	for i, err := range []error{startErr, copyErr, putText(t, b, "new", upstream.PutOptions{})} {
		if !strings.Contains(fmt.Sprint(err), "archive class") {
			t.Errorf("call %d returns %v", i, err)
		}
	}
}

// An access key can destroy backups if the bucket keeps no versions, or if any way of deleting a version works.
func TestCanDestroy(t *testing.T) {
	for _, tt := range []struct {
		version       string
		plain, bypass int // the statuses of the two deletions
		want          bool
	}{
		{"", 403, 403, true}, {"null", 403, 403, true}, {"1", 204, 403, true}, {"1", 403, 204, true}, {"1", 403, 403, false},
	} {
		b := scripted(t, s3.Config{}, func(r *http.Request) *http.Response {
			switch {
			case r.Method == http.MethodPut:
				return page(r, 200, "", "Etag", "etag", "X-Amz-Version-Id", tt.version)
			case r.Header.Get("X-Amz-Bypass-Governance-Retention") != "":
				return newResponse(r, tt.bypass, "AccessDenied")
			}
			return newResponse(r, tt.plain, "AccessDenied")
		})
		if got, err := b.CanDestroy(t.Context()); got != tt.want || err != nil {
			t.Errorf("%+v: got %t, %v", tt, got, err)
		}
	}
}

// A renewal succeeds only if it has seen every version and its lock.
func TestRenewReportsFailures(t *testing.T) {
	const listing = "<ListVersionsResult><Version><Key>pack</Key><VersionId>1</VersionId></Version></ListVersionsResult>"
	for _, failing := range []string{"versions", "retention"} {
		for status, code := range map[int]string{403: "AccessDenied", 500: "InternalError"} {
			synctest.Test(t, func(t *testing.T) {
				c := s3.Config{Lock: s3.Lock{Mode: "compliance", Days: 30}}
				b := scripted(t, c, func(r *http.Request) *http.Response {
					if r.URL.Query().Has(failing) {
						return newResponse(r, status, code)
					}
					return newSuccess(r, "", listing)
				})
				if until, err := b.Renew(t.Context(), "", everything); err == nil {
					t.Errorf("with %s for the %s, the objects count as locked until %v", code, failing, until)
				}
			})
		}
	}
}

func TestSecretIsNotPrinted(t *testing.T) {
	c := s3.Config{SecretKey: s3.NewSecret("canary")}
	encoded, err := json.Marshal(c.SecretKey)
	if text := fmt.Sprintf("%v %+v %#v %s", c, c, c, encoded); err != nil || strings.Contains(text, "canary") {
		t.Errorf("got %s, %v", text, err)
	}
}
