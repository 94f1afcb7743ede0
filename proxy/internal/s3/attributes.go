package s3

import (
	"net/http"
	"slices"
	"strings"

	"github.com/minio/minio-go/v7/pkg/s3utils"
)

const (
	maxUserMeta = 2 << 10 // bytes in names and values of x-amz-meta-*
	metaPrefix  = "X-Amz-Meta-"
)

// stored are the headers of a PUT that a GET returns.
var stored = []string{
	"Cache-Control", "Content-Disposition", "Content-Encoding", "Content-Language", "Content-Type", "Expires", "X-Amz-Storage-Class",
}

// CheckBucketName refuses names that S3 does not allow for buckets.
func CheckBucketName(name string) error {
	if err := s3utils.CheckValidBucketNameStrict(name); err != nil {
		return ErrInvalidBucketName.WithCause(err)
	}
	return nil
}

// Attributes are what a client gives an object besides its content.
type Attributes struct {
	Headers map[string]string // lower-case names
	Meta    map[string]string // user metadata, names without x-amz-meta-
}

// ReadAttributes reads the attributes from the headers of a write.
func ReadAttributes(h http.Header) (Attributes, error) {
	a := Attributes{Headers: make(map[string]string), Meta: make(map[string]string)}
	for _, name := range stored {
		v := h.Get(name)
		if name == "Content-Encoding" { // aws-chunked describes the request, not the object
			v = strings.Join(slices.DeleteFunc(SplitList(v), func(s string) bool { return strings.EqualFold(s, "aws-chunked") }), ", ")
		}
		if v != "" {
			a.Headers[strings.ToLower(name)] = v
		}
	}
	size := 0
	for name, values := range h {
		rest, ok := strings.CutPrefix(name, metaPrefix)
		if !ok {
			continue
		}
		v := strings.Join(values, ",")
		a.Meta[strings.ToLower(rest)] = v
		size += len(rest) + len(v)
	}
	if size > maxUserMeta {
		return a, ErrMetadataTooLarge
	}

	tagging, err := ParseTags(h.Get("X-Amz-Tagging"))
	if err != nil {
		return a, err
	}
	tags, err := tagging.Encode(MaxObjectTags)
	if tags != "" {
		a.Headers[TagsAttribute] = tags
	}
	return a, err
}

// features lists the headers that ask for a feature which the endpoint does not have. A header with one of the harmless
// values asks for nothing more than the endpoint does anyway.
var features = []struct {
	prefix   string // of the names of the headers
	harmless []string
	missing  string
}{
	{"X-Amz-Server-Side-Encryption", []string{"AES256"}, "Encryption with other keys than your backup key"},
	{"X-Amz-Server-Side-Encryption-Customer-", nil, "Encryption with other keys than your backup key"},
	{"X-Amz-Copy-Source-Server-Side-Encryption", nil, "Encryption with other keys than your backup key"},
	{"X-Amz-Acl", []string{"private", "bucket-owner-read", "bucket-owner-full-control"}, "Access without an access key"},
	{"X-Amz-Grant-", nil, "Access without an access key"},
	{"X-Amz-Object-Lock-", nil, "Object lock"},
	{"X-Amz-Bucket-Object-Lock-Enabled", []string{"false", "False"}, "Object lock"},
	{"X-Amz-Write-Offset-Bytes", nil, "Appending"},
	{"X-Amz-Expected-Bucket-Owner", nil, "A check of the bucket's owner"},
	{"X-Amz-Source-Expected-Bucket-Owner", nil, "A check of the bucket's owner"},
}

// CheckFeatures returns NotImplemented if a header asks for a feature that the endpoint does not have. To ignore such a
// header would be dangerous: a client might rely on a lock that nobody enforces.
func CheckFeatures(h http.Header) error {
	for name := range h {
		for _, f := range features {
			if v := h.Get(name); strings.HasPrefix(name, f.prefix) && v != "" && !slices.Contains(f.harmless, v) {
				return ErrNotImplemented.WithMessage("%s is not implemented, but the header %s asks for it.", f.missing, name)
			}
		}
	}
	return nil
}
