package sign

import (
	"crypto/sha256"
	"errors"
	"hash"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/minio/minio-go/v7/pkg/signer"

	"coffer/proxy/internal/s3"
)

var verifier = Verifier{Key: func(id string) *Key { return map[string]*Key{"anna": NewKey("anna", "secret")}[id] }}

// Package proxy tests the signatures of real clients. This test checks that each part of a request is covered.
func TestVerify(t *testing.T) {
	resign := func(id, secret string) func(*http.Request) {
		return func(r *http.Request) { *r = *signer.SignV4(*r, id, secret, "", "region") }
	}
	set := func(name, value string) func(*http.Request) {
		return func(r *http.Request) { r.Header.Set(name, value) }
	}
	replace := func(old, with string) func(*http.Request) {
		return func(r *http.Request) {
			r.Header.Set("Authorization", strings.Replace(r.Header.Get("Authorization"), old, with, 1))
		}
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
		"future":      {set("X-Amz-Date", "20000101T001501Z"), errTimeSkewed},
		"new date":    {set("X-Amz-Date", "20000101T000001Z"), s3.ErrSignatureMismatch},
		"payload":     {set("X-Amz-Content-Sha256", sha256Hex("")), s3.ErrSignatureMismatch},
		"metadata":    {set("X-Amz-Meta-A", "changed"), s3.ErrSignatureMismatch},
		"repeated":    {func(r *http.Request) { r.Header.Add("X-Amz-Meta-A", "more") }, s3.ErrSignatureMismatch},
		"anonymous":   {set("Authorization", ""), s3.ErrAccessDenied},
		"any host":    {replace("host;", ""), s3.ErrAccessDenied},
		"other day":   {replace("/20000101/", "/19991231/"), errHeaderMalformed},
		"service":     {replace("/s3/", "/sts/"), errHeaderMalformed},
		"scope":       {replace("/aws4_request", "/other"), errHeaderMalformed},
		"secret":      {resign("anna", "guess"), s3.ErrSignatureMismatch},
		"unknown key": {resign("ben", (*Key)(nil).secretOrDummy()), s3.ErrInvalidAccessKey},
	} {
		synctest.Test(t, func(t *testing.T) {
			r := httptest.NewRequest("PUT", "http://host/bucket/key", nil)
			r.Header.Set("X-Amz-Content-Sha256", unsignedPayload)
			r.Header.Set("X-Amz-Meta-A", "signed")
			resign("anna", "secret")(r)
			tt.change(r)
			if _, err := verifier.Verify(r); !errors.Is(err, tt.want) {
				t.Errorf("%s: got %v, want %v", name, err, tt.want)
			}
		})
	}
}

// The holder of a presigned URL can send only the request that was signed, and only until it expires.
func TestVerifyPresigned(t *testing.T) {
	const week = 7 * 24 * 60 * 60
	for name, tt := range map[string]struct {
		seconds int64
		change  func(*http.Request)
		want    error
	}{
		"last second": {60, func(*http.Request) { time.Sleep(time.Minute) }, nil},
		"expired":     {60, func(*http.Request) { time.Sleep(time.Minute + time.Second) }, errExpired},
		"too long":    {week + 1, func(*http.Request) {}, errQueryMalformed},
		"new header":  {60, func(r *http.Request) { r.Header.Set("X-Amz-Copy-Source", "a/b") }, s3.ErrAccessDenied},
		"new query":   {60, func(r *http.Request) { r.URL.RawQuery += "&x-amz-copy-source=a/b" }, s3.ErrSignatureMismatch},
		"path":        {60, func(r *http.Request) { r.URL.Path = "/bucket/other" }, s3.ErrSignatureMismatch},
	} {
		synctest.Test(t, func(t *testing.T) {
			r := httptest.NewRequest("PUT", "http://host/bucket/key", nil)
			r = signer.PreSignV4(*r, "anna", "secret", "", "region", tt.seconds)
			tt.change(r)
			if _, err := verifier.Verify(r); !errors.Is(err, tt.want) {
				t.Errorf("%s: got %v, want %v", name, err, tt.want)
			}
		})
	}
}

func TestVerifyForm(t *testing.T) {
	signed := time.Date(2030, 1, 2, 0, 0, 0, 0, time.UTC)
	for _, tt := range []struct {
		id, secret, policy string
		want               error
	}{
		{"anna", "secret", "signed", nil},
		{"anna", "secret", "changed", s3.ErrSignatureMismatch},
		{"anna", "guess", "signed", s3.ErrSignatureMismatch},
		{"ben", (*Key)(nil).secretOrDummy(), "signed", s3.ErrInvalidAccessKey},
	} {
		_, err := verifier.VerifyForm(map[string]string{
			"policy":           tt.policy,
			"x-amz-algorithm":  sigV4Algorithm,
			"x-amz-date":       signed.Format(amzDateLayout),
			"x-amz-credential": tt.id + "/20300102/region/s3/aws4_request",
			"x-amz-signature":  signer.PostPresignSignatureV4("signed", signed, tt.secret, "region"),
		})
		if !errors.Is(err, tt.want) {
			t.Errorf("%+v: got %v", tt, err)
		}
	}
}

// hasher is a SHA-256 with the Close method that minio-go asks for.
type hasher struct{ hash.Hash }

func (hasher) Close() {}

// The signature of a request also covers its chunks, and the trailer if there is one.
func TestVerifyStreamingBody(t *testing.T) {
	for _, tt := range []struct {
		trailer  http.Header
		old, new string
		want     error
	}{
		{nil, "", "", nil},
		{nil, "content", "changed", s3.ErrSignatureMismatch},
		{http.Header{"X-Amz-Checksum-Crc32": {"right"}}, "", "", nil},
		{http.Header{"X-Amz-Checksum-Crc32": {"right"}}, "content", "changed", s3.ErrSignatureMismatch},
		{http.Header{"X-Amz-Checksum-Crc32": {"right"}}, "right", "wrong", s3.ErrSignatureMismatch},
		{http.Header{"X-Amz-Checksum-Crc32": {"right"}}, "trailer-signature", "other", s3.ErrSignatureMismatch},
	} {
		r := httptest.NewRequest("PUT", "http://host/bucket/key", strings.NewReader("content"))
		r.Trailer = tt.trailer
		r = signer.StreamingSignV4(r, "anna", "secret", "", "region", r.ContentLength, time.Now().UTC(), hasher{sha256.New()})
		body, readErr := io.ReadAll(r.Body)
		verified, err := verifier.Verify(r)
		if err := errors.Join(readErr, err); err != nil {
			t.Fatal(err)
		}

		received := strings.NewReader(strings.Replace(string(body), tt.old, tt.new, 1))
		if _, err := io.ReadAll(NewChunkReader(received, verified.Payload)); !errors.Is(err, tt.want) {
			t.Errorf("%+v: got %v", tt, err)
		}
	}
}
