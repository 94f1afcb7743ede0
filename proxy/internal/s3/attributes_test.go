package s3

import (
	"errors"
	"maps"
	"strings"
	"testing"
)

func TestReadAttributes(t *testing.T) {
	got, err := ReadAttributes(headers(
		"Content-Type", "text/plain", "Content-Encoding", "aws-chunked, gzip", "Authorization", "secret",
		"X-Amz-Meta-Color", "red", "X-Amz-Meta-Color", "blue", "X-Amz-Tagging", "b=2&a=one%20word",
	))
	wantHeaders := map[string]string{"content-type": "text/plain", "content-encoding": "gzip", TagsAttribute: "a=one+word&b=2"}
	if err != nil || !maps.Equal(got.Headers, wantHeaders) || !maps.Equal(got.Meta, map[string]string{"color": "red,blue"}) {
		t.Errorf("got %+v, %v", got, err)
	}
}

func TestLimitsOfAttributes(t *testing.T) {
	const tenTags = "a=&b=&c=&d=&e=&f=&g=&h=&i=&j="
	for _, c := range []struct {
		name, value string
		want        error
	}{
		{"X-Amz-Meta-A", strings.Repeat("x", 2047), nil},
		{"X-Amz-Meta-A", strings.Repeat("x", 2048), ErrMetadataTooLarge},
		{"X-Amz-Storage-Class", "GLACIER_IR", nil},
		{"X-Amz-Storage-Class", "GLACIER", errArchiveClass},
		{"X-Amz-Storage-Class", "DEEP_ARCHIVE", errArchiveClass},
		{"X-Amz-Tagging", tenTags, nil},
		{"X-Amz-Tagging", tenTags + "&k=", errTooManyTags},
		{"X-Amz-Tagging", strings.Repeat("ä", 128) + "=" + strings.Repeat("ä", 256), nil},
		{"X-Amz-Tagging", strings.Repeat("k", 129) + "=", ErrInvalidTag},
		{"X-Amz-Tagging", "k=" + strings.Repeat("v", 257), ErrInvalidTag},
		{"X-Amz-Tagging", "k=1&k=2", ErrInvalidTag},
		{"X-Amz-Tagging", "k=<", ErrInvalidTag},
		{"X-Amz-Tagging", "k=%", ErrInvalidArgument},
	} {
		if _, err := ReadAttributes(headers(c.name, c.value)); !errors.Is(err, c.want) {
			t.Errorf("%s %.40q (%d bytes): got %v, want %v", c.name, c.value, len(c.value), err, c.want)
		}
	}
}

func TestUnsupportedFeaturesAreRefused(t *testing.T) {
	for _, c := range []struct {
		name, value string
		want        error
	}{
		{"X-Amz-Acl", "private", nil},
		{"X-Amz-Acl", "public-read-write", ErrNotImplemented},
		{"X-Amz-Server-Side-Encryption", "AES256", nil},
		{"X-Amz-Server-Side-Encryption", "aws:kms", ErrNotImplemented},
		{"X-Amz-Server-Side-Encryption-Customer-Algorithm", "AES256", ErrNotImplemented},
		{"X-Amz-Website-Redirect-Location", "/new", ErrNotImplemented},
		{"X-Amz-Write-Offset-Bytes", "0", ErrNotImplemented},
	} {
		if err := CheckFeatures(headers(c.name, c.value)); !errors.Is(err, c.want) {
			t.Errorf("%s: %s: got %v, want %v", c.name, c.value, err, c.want)
		}
	}
}
