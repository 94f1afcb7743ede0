package proxy

import (
	"bytes"
	"cmp"
	"encoding/base64"
	"encoding/hex"
	"fmt"
	"maps"
	"mime/multipart"
	"slices"
	"strings"
	"testing"
	"time"

	"coffer/proxy/internal/sign"
)

// testForm describes an upload form to the bucket "bucket". Its policy allows keys below "up/".
type testForm struct {
	conditions string            // more conditions, each with a comma before it
	fields     map[string]string // more fields; they replace the usual ones
	expired    bool
	filename   string // "" means C:\photos\a.jpg
	content    []byte
	after      string // the name of a field that follows the file
	cut        int    // bytes that are missing at the end of the body
}

// post signs a form with no code of the gateway, and sends it.
func (rc *rawClient) post(f testForm) testResponse {
	rc.t.Helper()
	now := time.Now().UTC()
	date := now.Format("20060102T150405Z")
	expiration := now.Add(time.Hour)
	if f.expired {
		expiration = now.Add(-time.Second)
	}
	policy := base64.StdEncoding.EncodeToString(fmt.Appendf(nil, `{"expiration": %q, "conditions": [
		{"bucket": "bucket"}, ["starts-with", "$key", "up/"], {"x-amz-algorithm": "AWS4-HMAC-SHA256"},
		["starts-with", "$x-amz-date", ""], ["starts-with", "$x-amz-credential", ""] %s]}`,
		expiration.Format(time.RFC3339), f.conditions))
	fields := map[string]string{
		"key": "up/${filename}", "Policy": policy, "X-Amz-Algorithm": "AWS4-HMAC-SHA256", "X-Amz-Date": date,
		"X-Amz-Credential": rc.access + "/" + date[:8] + "/us-east-1/s3/aws4_request",
		"X-Amz-Signature":  hex.EncodeToString(mac(rc.key(date), policy)),
	}
	maps.Copy(fields, f.fields)

	// Writes to a buffer cannot fail.
	var body bytes.Buffer
	parts := multipart.NewWriter(&body)
	for _, name := range slices.Sorted(maps.Keys(fields)) {
		parts.WriteField(name, fields[name])
	}
	file, _ := parts.CreateFormFile("file", cmp.Or(f.filename, `C:\photos\a.jpg`))
	file.Write(f.content)
	if f.after != "" {
		parts.WriteField(f.after, "more")
	}
	parts.Close()

	return rc.unsigned("POST", "/bucket", string(body.Bytes()[:body.Len()-f.cut]),
		"Content-Type", parts.FormDataContentType(), "X-Amz-Meta-Unsigned", "x")
}

// field returns a form with one more field, which its policy allows.
func field(name, value string) testForm {
	return testForm{conditions: `, ["starts-with", "$` + name + `", ""]`, fields: map[string]string{name: value}}
}

// A form stores its file with the attributes in its fields, and answers as it asks.
func TestForm(t *testing.T) {
	w := newBucket(t)
	for _, size := range []int{0, 5, readAhead + 70_000} {
		content := randomBytes(1, size)
		a := w.post(testForm{content: content, after: "submit"})
		got := w.get("/bucket/up/a.jpg")
		if a.status != 204 || !bytes.Equal(got.body, content) || a.header.Get("Etag") != got.header.Get("Etag") {
			t.Errorf("%d bytes: %d %s; %d bytes are stored", size, a.status, a.body, len(got.body))
		}
		if got.header.Get("X-Amz-Meta-Unsigned") != "" || got.header.Get("Content-Type") != "binary/octet-stream" {
			t.Errorf("the object has headers of the request: %v", got.header)
		}
	}

	const tags = "<Tagging><TagSet><Tag><Key>a</Key><Value>b</Value></Tag></TagSet></Tagging>"
	for _, tt := range []struct{ name, value, header, want string }{
		{"Content-Type", "image/jpeg", "Content-Type", "image/jpeg"},
		{"x-amz-meta-owner", "Anna", "X-Amz-Meta-Owner", "Anna"},
		{"x-amz-meta-name", "${filename}", "X-Amz-Meta-Name", "a.jpg"},
		{"Content-Disposition", "inline; filename=${filename}", "Content-Disposition", "inline; filename=a.jpg"},
		{"tagging", tags, "X-Amz-Tagging-Count", "1"},
		{"acl", "private", "X-Amz-Tagging-Count", ""},
	} {
		a := w.post(field(tt.name, tt.value))
		if got := w.get("/bucket/up/a.jpg").header.Get(tt.header); a.status != 204 || got != tt.want {
			t.Errorf("%s: %d %s; %s is %q", tt.name, a.status, a.body, tt.header, got)
		}
	}

	a := w.post(field("success_action_status", "201"))
	if a.status != 201 || !strings.Contains(string(a.body), "<Location>"+w.endpoint.url+"/bucket/up/a.jpg<") {
		t.Errorf("status 201: %d %s", a.status, a.body)
	}
	a = w.post(field("success_action_redirect", "https://app.example/done"))
	if to := a.header.Get("Location"); a.status != 303 || !strings.HasPrefix(to, "https://app.example/done?bucket=") {
		t.Errorf("redirection: %d to %s", a.status, to)
	}
}

// A form stores nothing unless its signature, its policy and its access key allow it, and it is complete.
func TestFormRefused(t *testing.T) {
	w := newBucket(t)
	set := func(name, value string) testForm { return testForm{fields: map[string]string{name: value}} }
	const sizes = `, ["content-length-range", 2, "1100000"]`
	long := make([]byte, readAhead+70_000)
	images := testForm{conditions: `, ["starts-with", "$Content-Type", "image/"]`}
	images.fields = map[string]string{"Content-Type": "image/png, text/html"}
	typeInName := testForm{conditions: images.conditions, filename: "png,html"}
	typeInName.fields = map[string]string{"Content-Type": "image/${filename}"}
	growing := field("Cache-Control", strings.Repeat("${filename}", 100))
	growing.filename = strings.Repeat("x", 500)

	for name, tt := range map[string]struct {
		form testForm
		want string
	}{
		"no policy":         {set("Policy", ""), "AccessDenied"},
		"another signature": {set("X-Amz-Signature", "00"), "SignatureDoesNotMatch"},
		"version 2":         {set("AWSAccessKeyId", testAccess), "SignatureDoesNotMatch"},
		"expired":           {testForm{expired: true}, "AccessDenied"},
		"another key":       {set("key", "down/a"), "AccessDenied"},
		"key leaves bucket": {set("key", "up/../../a"), "InvalidURI"},
		"two keys":          {set("KEY", "down/a"), "InvalidArgument"},
		"another bucket":    {testForm{conditions: `, {"bucket": "other"}`}, "AccessDenied"},
		"bucket field":      {field("bucket", "other"), "AccessDenied"},
		"extra field":       {set("Content-Type", "text/html"), "AccessDenied"},
		"second type":       {images, "AccessDenied"},
		"type in the name":  {typeInName, "AccessDenied"},
		"growing fields":    {growing, "MaxPostPreDataLengthExceeded"},
		"unknown condition": {testForm{conditions: `, ["ends-with", "$key", "g"]`}, "InvalidPolicyDocument"},
		"public":            {field("acl", "public-read"), "AccessDenied"},
		"no header":         {field("x-amz-meta-a", "\x00"), "InvalidArgument"},
		"another checksum":  {field("x-amz-checksum-crc32", "poTHxg=="), "BadDigest"},
		"long fields":       {set("x-ignore-a", strings.Repeat("x", 30_000)), "MaxPostPreDataLengthExceeded"},
		"too small":         {testForm{conditions: sizes, content: []byte("x")}, "EntityTooSmall"},
		"too large":         {testForm{conditions: sizes, content: long}, "EntityTooLarge"},
		"second file":       {testForm{content: long, after: "file"}, "InvalidArgument"},
		"short and cut":     {testForm{content: long[:500], cut: 100}, "MalformedPOSTRequest"},
		"long and cut":      {testForm{content: long, cut: 100}, "MalformedPOSTRequest"},
	} {
		if a := w.post(tt.form); a.code() != tt.want {
			t.Errorf("%s: %d %s, want %s", name, a.status, a.body, tt.want)
		}
	}

	key := sign.NewKey(testAccess, testSecret)
	for _, limited := range []AccessKey{{Key: key, Rights: "read"}, {Key: key, Buckets: []string{"other"}}} {
		w.endpoint.SetAccess([]AccessKey{limited})
		if a := w.post(testForm{}); a.code() != "AccessDenied" {
			t.Errorf("%+v: %d %s", limited, a.status, a.body)
		}
	}

	w.endpoint.SetAccess([]AccessKey{{Key: key}})
	if list := w.get("/bucket").body; bytes.Contains(list, []byte("<Key>")) {
		t.Errorf("an object was stored: %s", list)
	}
}
