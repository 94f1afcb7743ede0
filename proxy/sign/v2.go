package sign

import (
	"crypto/hmac"
	"crypto/sha1"
	"encoding/base64"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"coffer/proxy/s3"
)

// signedV2 are the query parameters that version 2 signs, sorted.
var signedV2 = []string{
	"accelerate", "acl", "analytics", "cors", "delete", "inventory", "lifecycle", "location", "logging", "metrics", "notification", "object-lock",
	"partNumber", "policy", "replication", "requestPayment", "response-cache-control", "response-content-disposition",
	"response-content-encoding", "response-content-language", "response-content-type", "response-expires", "restore", "select",
	"tagging", "torrent", "uploadId", "uploads", "versionId", "versioning", "versions", "website",
}

func hmacSHA1(key, text string) []byte {
	mac := hmac.New(sha1.New, []byte(key))
	mac.Write([]byte(text))
	return mac.Sum(nil)
}

// verifyV2 verifies a presigned URL of version 2.
func (v *Verifier) verifyV2(r *http.Request, q url.Values) (Signed, error) {
	k := v.Key(q.Get("AWSAccessKeyId"))
	expires, err := strconv.ParseInt(q.Get("Expires"), 10, 64)
	if err != nil {
		return Signed{}, s3.ErrAccessDenied.WithMessage("Invalid date (should be seconds since epoch): %s", q.Get("Expires"))
	}
	got, _ := base64.StdEncoding.DecodeString(q.Get("Signature")) // a malformed signature matches nothing
	match := false
	for _, resource := range canonicalPaths(v.Path(r)) {
		text, ok := stringToSignV2(r, q, resource)
		match = hmac.Equal(hmacSHA1(k.reveal(), text), got) && ok || match
	}
	if err := judge(k, match && !v.changed(q)); err != nil {
		return Signed{}, err
	}
	if v.Now().After(time.Unix(expires, 0)) {
		return Signed{}, errExpired
	}
	return Signed{Key: k, Payload: Payload{Kind: Unsigned}, Headers: queryHeaders(q)}, nil
}

// changed reports whether a query selects an operation with a parameter that version 2 does not sign.
// Anyone with the URL could have added it.
func (v *Verifier) changed(q url.Values) bool {
	for name := range q {
		if name != "list-type" && v.Selects(name) && !slices.Contains(signedV2, name) {
			return true
		}
	}
	return false
}

// stringToSignV2 returns the text that version 2 signs. Version 2 escapes nothing. So ok is false if a name or value
// contains what separates it from the next one: two different requests could have the same text and signature.
func stringToSignV2(r *http.Request, q url.Values, resource string) (text string, ok bool) {
	ok = true
	bare := func(s string) string {
		ok = ok && !strings.ContainsFunc(s, func(c rune) bool { return c < ' ' || c == 0x7f })
		return s
	}
	var amz []string
	for name, values := range r.Header {
		if name = strings.ToLower(name); strings.HasPrefix(name, "x-amz-") {
			amz = append(amz, bare(name+":"+strings.Join(values, ","))+"\n")
		}
	}
	for name, values := range q { // boto3 moves signed headers into the query
		if name = strings.ToLower(name); strings.HasPrefix(name, "x-amz-") && len(values) == 1 {
			ok = ok && !strings.Contains(name, ":")
			amz = append(amz, bare(name+":"+values[0])+"\n")
		}
	}
	slices.Sort(amz)
	var signed []string
	for _, name := range signedV2 {
		if !q.Has(name) {
			continue
		}
		if v := q.Get(name); v != "" {
			ok = ok && !slices.ContainsFunc(signedV2, func(next string) bool { return strings.Contains(v, "&"+next) })
			name += "=" + v
		}
		signed = append(signed, bare(name))
	}
	if len(signed) > 0 {
		resource += "?" + strings.Join(signed, "&")
	}
	text = r.Method + "\n" + bare(r.Header.Get("Content-Md5")) + "\n" + bare(r.Header.Get("Content-Type")) + "\n" + bare(q.Get("Expires")) + "\n"
	return text + strings.Join(amz, "") + resource, ok
}
