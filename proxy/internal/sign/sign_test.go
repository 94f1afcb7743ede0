package sign

import (
	"errors"
	"net/http"
	"net/http/httptest"
	"testing"
	"testing/synctest"
	"time"

	"github.com/minio/minio-go/v7/pkg/signer"

	"coffer/proxy/internal/s3"
)

// Package proxy tests the signatures of real clients. This test checks that each part of a request is covered.
func TestVerify(t *testing.T) {
	v := Verifier{Key: func(id string) *Key { return map[string]*Key{"anna": NewKey("anna", "secret")}[id] }}
	resign := func(id, secret string) func(*http.Request) {
		return func(r *http.Request) { *r = *signer.SignV4(*r, id, secret, "", "region") }
	}
	for name, tt := range map[string]struct {
		change func(*http.Request)
		want   error
	}{
		"nothing":     {func(*http.Request) {}, nil},
		"method":      {func(r *http.Request) { r.Method = "DELETE" }, s3.ErrSignatureMismatch},
		"host":        {func(r *http.Request) { r.Host = "other" }, s3.ErrSignatureMismatch},
		"query":       {func(r *http.Request) { r.URL.RawQuery = "tagging" }, s3.ErrSignatureMismatch},
		"new header":  {func(r *http.Request) { r.Header.Set("X-Amz-Copy-Source", "a/b") }, s3.ErrAccessDenied},
		"time":        {func(*http.Request) { time.Sleep(maxSkew + time.Second) }, errTimeSkewed},
		"secret":      {resign("anna", "guess"), s3.ErrSignatureMismatch},
		"unknown key": {resign("ben", (*Key)(nil).secretOrDummy()), s3.ErrInvalidAccessKey},
	} {
		synctest.Test(t, func(t *testing.T) {
			r := httptest.NewRequest("PUT", "http://host/bucket/key", nil)
			r.Header.Set("X-Amz-Content-Sha256", unsignedPayload)
			resign("anna", "secret")(r)
			tt.change(r)
			if _, err := v.Verify(r); !errors.Is(err, tt.want) {
				t.Errorf("%s: got %v, want %v", name, err, tt.want)
			}
		})
	}
}
