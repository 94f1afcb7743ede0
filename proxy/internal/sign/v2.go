package sign

import (
	"crypto/hmac"
	"crypto/sha1"
	"encoding/base64"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/net/http/httpguts"

	"coffer/proxy/internal/s3"
)

// Signature Version 2 is accepted in presigned URLs and upload forms, because boto3 and version 1 of the AWS CLI use it there
// by default. See https://docs.aws.amazon.com/AmazonS3/latest/API/RESTAuthentication.html.

// v2Parameters are the query parameters that the signature covers, as far as the gateway has a use for them.
var v2Parameters = []string{
	"acl", "cors", "delete", "lifecycle", "location", "object-lock", "partNumber", "policy", "response-cache-control",
	"response-content-disposition", "response-content-encoding", "response-content-language", "response-content-type",
	"response-expires", "tagging", "uploadId", "uploads", "versionId", "versioning", "versions",
}

// verifyV2URL verifies a presigned URL with the query q.
func (v *Verifier) verifyV2URL(r *http.Request, q url.Values) (Verified, error) {
	expires, err := strconv.ParseInt(q.Get("Expires"), 10, 64)
	if err != nil {
		return Verified{}, s3.ErrAccessDenied.WithMessage("Expires must be a number of seconds since 1970.")
	}
	if time.Now().Unix() > expires {
		return Verified{}, errExpired
	}

	headers, parameters, err := splitV2Query(q)
	if err != nil {
		return Verified{}, err
	}
	for name, values := range r.Header {
		if isV2Header(name) {
			headers.Set(name, strings.Join(values, ","))
		}
	}

	// Chunk signatures exist only in version 4.
	payload := Payload{Kind: Unsigned}
	if declared := headers.Get("X-Amz-Content-Sha256"); declared != "" {
		if payload, err = parsePayload(declared); err != nil {
			return Verified{}, err
		}
	}
	if payload.Chunked() {
		return Verified{}, errVersion2
	}

	prefix := r.Method + "\n" + v2Headers(headers, q.Get("Expires"))
	if v.BucketInHost != "" {
		prefix += "/" + v.BucketInHost
	}
	var texts []string
	for _, path := range canonicalPaths(r.URL) {
		texts = append(texts, prefix+path+parameters)
	}
	key, err := v.verifyV2(q.Get("AWSAccessKeyId"), q.Get("Signature"), texts...)
	return Verified{Key: key, Payload: payload, Headers: headers}, err
}

// isV2Header reports whether the signature covers the named header.
func isV2Header(name string) bool {
	name = strings.ToLower(name)
	return name == "content-md5" || name == "content-type" || strings.HasPrefix(name, "x-amz-")
}

// splitV2Query returns the headers in the query of a presigned URL, and its other parameters in the form that is signed.
//
// Unlike Amazon, it refuses a parameter that the signature does not cover. Whoever holds the URL could otherwise change
// the prefix of a listing, or turn an upload into another operation.
func splitV2Query(q url.Values) (headers http.Header, parameters string, err error) {
	headers = make(http.Header)
	separator := "?"
	for _, name := range slices.Sorted(maps.Keys(q)) {
		value := q.Get(name)
		switch {
		case len(q[name]) > 1:
			return nil, "", s3.ErrInvalidArgument.WithMessage("The parameter %q is repeated.", name)
		case name == "AWSAccessKeyId", name == "Expires", name == "Signature":
		case isV2Header(name):
			if !httpguts.ValidHeaderFieldName(name) || !httpguts.ValidHeaderFieldValue(value) {
				return nil, "", s3.ErrInvalidArgument.WithMessage("The parameter %q is not valid as an HTTP header.", name)
			}
			headers.Set(name, strings.TrimSpace(value))
		case hidesV2Parameter(value):
			return nil, "", s3.ErrAccessDenied.WithMessage(
				"Signature version 2 is ambiguous with this value of %q. Please use AWS4-HMAC-SHA256 (s3v4).", name)
		case slices.Contains(v2Parameters, name):
			parameters += separator + name
			if value != "" {
				parameters += "=" + value
			}
			separator = "&"
		default:
			return nil, "", s3.ErrAccessDenied.WithMessage(
				"Signature version 2 does not cover the parameter %q. Please use AWS4-HMAC-SHA256 (s3v4).", name)
		}
	}
	return headers, parameters, nil
}

// hidesV2Parameter reports whether value would be signed like a shorter value and a further parameter. Values are signed without
// escaping, so the holder of a URL could drop its versionId by moving that into the preceding value.
func hidesV2Parameter(value string) bool {
	return slices.ContainsFunc(strings.Split(value, "&")[1:], func(rest string) bool {
		name, _, _ := strings.Cut(rest, "=")
		return slices.Contains(v2Parameters, name)
	})
}

// v2Headers returns the lines of the signed text that lie between the method and the path.
func v2Headers(h http.Header, expires string) string {
	var names []string
	for name := range h {
		if strings.HasPrefix(name, "X-Amz-") {
			names = append(names, strings.ToLower(name))
		}
	}
	slices.Sort(names)

	lines := []string{h.Get("Content-Md5"), h.Get("Content-Type"), expires}
	for _, name := range names {
		lines = append(lines, name+":"+h.Get(name))
	}
	return strings.Join(lines, "\n") + "\n"
}

// verifyV2 returns the access key with the given ID if signature, in base64, is its signature of one of the texts.
func (v *Verifier) verifyV2(id, signature string, texts ...string) (*Key, error) {
	// Compute the signature even for an unknown key, so that timing does not distinguish the two errors.
	key := v.Key(id)
	matches := slices.ContainsFunc(texts, func(text string) bool {
		mac := hmac.New(sha1.New, []byte(key.secretOrDummy()))
		mac.Write([]byte(text))
		return hmac.Equal(base64.StdEncoding.AppendEncode(nil, mac.Sum(nil)), []byte(signature))
	})
	switch {
	case key == nil:
		return nil, s3.ErrInvalidAccessKey
	case !matches:
		return nil, s3.ErrSignatureMismatch
	}
	return key, nil
}
