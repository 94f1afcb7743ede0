package s3

import (
	"maps"
	"net/http"
	"slices"
	"strings"

	"github.com/minio/minio-go/v7/pkg/s3utils"

	"coffer/upstream"
)

const (
	maxUserMeta = 2 << 10 // bytes in names and values of x-amz-meta-*
	metaPrefix  = "X-Amz-Meta-"
)

// storedHeaders lists the PUT headers that are saved and returned by GET.
var storedHeaders = []string{
	"Cache-Control", "Content-Disposition", "Content-Encoding", "Content-Language", "Content-Type", "Expires",
	"X-Amz-Storage-Class",
}

// CheckBucketName refuses names that S3 does not allow for buckets.
func CheckBucketName(name string) error {
	if err := s3utils.CheckValidBucketNameStrict(name); err != nil {
		return ErrInvalidBucketName.WithCause(err)
	}
	return nil
}

// Attributes is the metadata that a client stores with an object.
type Attributes struct {
	Headers map[string]string // lower-case names
	Meta    map[string]string // user metadata, names without x-amz-meta-
}

// ReadAttributes reads the attributes from the headers of a write.
func ReadAttributes(h http.Header) (Attributes, error) {
	a := Attributes{Headers: make(map[string]string), Meta: make(map[string]string)}
	for _, name := range storedHeaders {
		value := h.Get(name)
		if name == "Content-Encoding" {
			value = withoutChunked(value)
		}
		if value != "" {
			a.Headers[strings.ToLower(name)] = value
		}
	}

	// Other classes are harmless labels, but clients such as the AWS CLI skip an archived object instead of downloading it.
	if upstream.IsArchiveClass(h.Get("X-Amz-Storage-Class")) {
		return a, errArchiveClass
	}

	size := 0
	for header, values := range h {
		name, isMeta := strings.CutPrefix(header, metaPrefix)
		if !isMeta {
			continue
		}
		value := strings.Join(values, ",")
		a.Meta[strings.ToLower(name)] = value
		size += len(name) + len(value)
	}
	if size > maxUserMeta {
		return a, ErrMetadataTooLarge
	}

	tagging, err := ParseTags(h.Get("X-Amz-Tagging"))
	if err != nil {
		return a, err
	}
	tags, err := tagging.Encode(MaxObjectTags)
	if err != nil {
		return a, err
	}
	if tags != "" {
		a.Headers[TagsAttribute] = tags
	}
	return a, nil
}

// WithAttribute returns a copy of an object's stored headers in which name has the given value, or is absent if that is empty.
func WithAttribute(headers map[string]string, name, value string) map[string]string {
	changed := make(map[string]string, len(headers)+1)
	maps.Copy(changed, headers)
	delete(changed, name)
	if value != "" {
		changed[name] = value
	}
	return changed
}

// withoutChunked removes aws-chunked from a list of encodings, because it describes the request, not the object.
func withoutChunked(encodings string) string {
	isChunked := func(encoding string) bool { return strings.EqualFold(encoding, "aws-chunked") }
	return strings.Join(slices.DeleteFunc(SplitList(encodings), isChunked), ", ")
}

// PublicRead is the canned ACL that lets anyone read an object.
const PublicRead = "public-read"

// ACLAttribute is the name under which the gateway marks an object as [PublicRead] in its stored headers. A GET does not return it.
const ACLAttribute = "x-amz-acl"

// cannedACLs are those that the gateway implements. All but [PublicRead] give access only to the owner.
var cannedACLs = []string{"private", "bucket-owner-read", "bucket-owner-full-control", PublicRead}

// unsupportedFeatures lists the headers that request unsupported features. The harmless values are accepted because
// they ask only for what the gateway does anyway.
var unsupportedFeatures = []struct {
	prefix   string // of the names of the headers
	harmless []string
	missing  string
}{
	{"X-Amz-Server-Side-Encryption", []string{"AES256"}, "Encryption with keys other than your backup key"},
	{"X-Amz-Server-Side-Encryption-Customer-", nil, "Encryption with keys other than your backup key"},
	{"X-Amz-Copy-Source-Server-Side-Encryption", nil, "Encryption with keys other than your backup key"},
	{"X-Amz-Acl", cannedACLs, "An ACL other than private and public-read"},
	{"X-Amz-Grant-", nil, "An ACL other than private and public-read"},
	{"X-Amz-Website-Redirect-Location", nil, "A redirect for websites"},
	{"X-Amz-Write-Offset-Bytes", nil, "Appending"},
	{"X-Amz-Expected-Bucket-Owner", nil, "A check of the bucket's owner"},
	{"X-Amz-Source-Expected-Bucket-Owner", nil, "A check of the bucket's owner"},
}

// CheckFeatures returns NotImplemented if a header requests an unsupported feature. Ignoring it would be dangerous,
// since the client might rely on, say, an object lock that is never enforced.
func CheckFeatures(h http.Header) error {
	for name := range h {
		value := h.Get(name)
		if value == "" {
			continue
		}
		for _, feature := range unsupportedFeatures {
			if strings.HasPrefix(name, feature.prefix) && !slices.Contains(feature.harmless, value) {
				return ErrNotImplemented.WithMessage(
					"%s is not implemented, but the header %s asks for it.", feature.missing, name)
			}
		}
	}
	return nil
}
