package sign

import (
	"errors"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/minio/minio-go/v7/pkg/signer"

	"coffer/proxy/internal/s3"
)

// Whoever holds a presigned URL of version 2 can change nothing about its request.
func TestVerifyV2URL(t *testing.T) {
	add := func(parameter string) func(*http.Request) {
		return func(r *http.Request) { r.URL.RawQuery += "&" + parameter }
	}
	replace := func(old, with string) func(*http.Request) {
		return func(r *http.Request) { r.URL.RawQuery = strings.Replace(r.URL.RawQuery, old, with, 1) }
	}
	for name, tt := range map[string]struct {
		change func(*http.Request)
		want   error
	}{
		"nothing":            {func(*http.Request) {}, nil},
		"method":             {func(r *http.Request) { r.Method = "DELETE" }, s3.ErrSignatureMismatch},
		"path":               {func(r *http.Request) { r.URL.Path += "2" }, s3.ErrSignatureMismatch},
		"type":               {func(r *http.Request) { r.Header.Set("Content-Type", "text/html") }, s3.ErrSignatureMismatch},
		"new header":         {func(r *http.Request) { r.Header.Set("X-Amz-Acl", "public-read") }, s3.ErrSignatureMismatch},
		"header in query":    {add("x-amz-copy-source=a/b"), s3.ErrSignatureMismatch},
		"line break":         {add("x-amz-meta-a=1%0A2"), s3.ErrInvalidArgument},
		"other operation":    {add("acl"), s3.ErrSignatureMismatch},
		"unsigned operation": {add("retention"), s3.ErrAccessDenied},
		"unsigned parameter": {add("prefix=other"), s3.ErrAccessDenied},
		"repeated":           {add("uploadId=2"), s3.ErrInvalidArgument},
		"parameter":          {replace("uploadId=1", "uploadId=2"), s3.ErrSignatureMismatch},
		"expiry":             {replace("Expires=", "Expires=1"), s3.ErrSignatureMismatch},
		"key":                {replace("anna", "ben"), s3.ErrInvalidAccessKey},
		"chunks":             {add("x-amz-content-sha256=STREAMING-AWS4-HMAC-SHA256-PAYLOAD"), errVersion2},
		"time":               {func(*http.Request) { time.Sleep(61 * time.Second) }, errExpired},
	} {
		synctest.Test(t, func(t *testing.T) {
			r := httptest.NewRequest("PUT", "http://gateway/bucket/a%20b?uploadId=1", nil)
			r.Header.Set("Content-Type", "image/png")
			r = signer.PreSignV2(*r, "anna", "secret", 60, false)
			tt.change(r)
			if _, err := verifier.Verify(r); !errors.Is(err, tt.want) {
				t.Errorf("%s: got %v, want %v", name, err, tt.want)
			}
		})
	}
}

// A URL for one version must not open the current one.
func TestV2ParametersCannotBeMerged(t *testing.T) {
	r := httptest.NewRequest("GET", "http://gateway/bucket/key?response-content-disposition=R%26D&versionId=1", nil)
	r = signer.PreSignV2(*r, "anna", "secret", 3600, false)
	if _, err := verifier.Verify(r); err != nil {
		t.Fatal(err)
	}

	q := r.URL.Query()
	q.Del("versionId")
	q.Set("response-content-disposition", "R&D&versionId=1")
	r.URL.RawQuery = q.Encode()
	if _, err := verifier.Verify(r); !errors.Is(err, s3.ErrAccessDenied) {
		t.Errorf("got %v", err)
	}
}
