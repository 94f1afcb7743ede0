package proxy

import (
	"fmt"
	"net/url"
	"strings"
	"testing"
	"time"
)

// A presigned URL may contain the CRC32 of an empty body. All other checksums must match.
func TestPresignedChecksum(t *testing.T) {
	w := newBucket(t)
	upload := w.startUpload("/bucket/key")
	for _, tt := range []struct{ query, want string }{
		{"x-amz-checksum-crc32=AAAAAA==", ""},
		{"x-amz-checksum-crc32=AAAAAA==&partNumber=1&uploadId=" + upload, ""},
		{"x-amz-checksum-crc32=NhCmhg==", ""},
		{"x-amz-checksum-crc32=poTHxg==", "BadDigest"},
	} {
		query, err := url.ParseQuery(tt.query + "&x-amz-sdk-checksum-algorithm=CRC32")
		if err != nil {
			t.Fatal(err)
		}
		address, err := w.endpoint.client().Presign(t.Context(), "PUT", "bucket", "key", time.Hour, query)
		if err != nil {
			t.Fatal(err)
		}
		if a := w.unsigned("PUT", address.RequestURI(), "hello"); a.code() != tt.want {
			t.Errorf("%s: %d %s, want %q", tt.query, a.status, a.body, tt.want)
		}
	}

	inHeader := testRequest{method: "PUT", path: "/bucket/key", body: []byte("x")}
	inHeader.header = header("X-Amz-Checksum-Crc32", "AAAAAA==")
	w.must(inHeader, 400)
}

// A preflight needs no signature, and shows nothing about buckets. A page can also read errors.
func TestCORS(t *testing.T) {
	w := newBucket(t)
	for _, path := range []string{"/bucket/key", "/none/key", "/bucket?uploads", "/"} {
		a := w.unsigned("OPTIONS", path, "", "Origin", "https://app.example", "Access-Control-Request-Method", "PUT",
			"Access-Control-Request-Headers", "authorization,content-type")
		allowed := a.header.Get("Access-Control-Allow-Origin") == "*" &&
			a.header.Get("Access-Control-Allow-Headers") == "authorization,content-type" &&
			strings.Contains(a.header.Get("Access-Control-Allow-Methods"), "PUT")
		if a.status != 200 || !allowed {
			t.Errorf("%s: %d %v", path, a.status, a.header)
		}
	}

	a := w.unsigned("GET", "/bucket", "", "Origin", "https://app.example")
	if a.status != 403 || a.header.Get("Access-Control-Allow-Origin") != "*" {
		t.Errorf("without a signature: %d %v", a.status, a.header)
	}
}

// Requests that common clients send with their default settings.
func TestCommonRequests(t *testing.T) {
	const (
		grant = `<AccessControlPolicy><AccessControlList><Grant><Grantee>%s</Grantee></Grant></AccessControlList>` +
			`</AccessControlPolicy>`
		parts = `<CompleteMultipartUpload><Part><PartNumber>1</PartNumber><ETag>{one}</ETag></Part>` +
			`<Part><PartNumber>5</PartNumber><ETag>{two}</ETag></Part></CompleteMultipartUpload>`
	)
	runCore(t, newRawClient(t, startEndpoint(t)), []coreScript{
		{"acl", "everything is private", `
			PUT {b}/key << x -> 200
			GET {b}?acl -> 200 & has <Permission>FULL_CONTROL</Permission>
			GET {b}/key?acl -> 200 & has xsi:type="CanonicalUser"><ID>` + testAccess + `</ID>
			GET {b}/none?acl -> 404 NoSuchKey
			PUT {b}?acl [X-Amz-Acl: private] -> 200
			PUT {b}/key?acl [X-Amz-Acl: private] -> 200
			PUT {b}/none?acl [X-Amz-Acl: private] -> 404 NoSuchKey
			PUT {b}/key?acl [X-Amz-Acl: public-read] -> 403 AccessDenied
			PUT {b}/key?acl << ` + fmt.Sprintf(grant, "<ID>"+testAccess+"</ID>") + ` -> 200
			PUT {b}/key?acl << ` + fmt.Sprintf(grant, "<URI>AllUsers</URI>") + ` -> 501 NotImplemented
			GET {b}/key -> 200 & body x`},
		{"cors", "the rule is fixed", `
			GET {b}?cors -> 200 & has <AllowedOrigin>*</AllowedOrigin>
			PUT {b}?cors << <CORSConfiguration/> -> 501 NotImplemented`},
		{"region", "a new bucket may name any", `
			PUT {c} << <CreateBucketConfiguration><LocationConstraint>eu</LocationConstraint>` +
			`</CreateBucketConfiguration> -> 200`},
		{"attributes", "of a simple object", `
			PUT {b}/key [X-Amz-Checksum-Crc32: NhCmhg==] << hello -> 200
			GET {b}/key?attributes [X-Amz-Object-Attributes: ObjectSize, ObjectParts] -> 200 & has Size>5< & no Parts
			GET {b}/key?attributes [X-Amz-Object-Attributes: Checksum] -> 200 & has <ChecksumCRC32>NhCmhg== & no Size
			GET {b}/key?attributes [X-Amz-Object-Attributes: ETag] -> 200 & has <ETag>5d41402abc4b2a76b9719d911017c592<
			GET {b}/key?attributes [X-Amz-Object-Attributes: Colour] -> 400 InvalidArgument
			GET {b}/key?attributes -> 400 InvalidRequest
			GET {b}/none?attributes [X-Amz-Object-Attributes: ETag] -> 404 NoSuchKey`},
		{"attributes", "of parts", `
			POST {b}/key?uploads -> 200 & id = <UploadId>
			PUT {b}/key?partNumber=1&uploadId={id} << {5M} -> 200 & one = @Etag
			PUT {b}/key?partNumber=5&uploadId={id} << end -> 200 & two = @Etag
			POST {b}/key?uploadId={id} << ` + parts + ` -> 200
			GET {b}/key?attributes [X-Amz-Object-Attributes: ObjectParts; X-Amz-Max-Parts: 1] -> 200 ` +
			`& has <IsTruncated>true & has <PartsCount>2 & has <Size>5242880 & no <Size>3
			GET {b}/key?attributes [X-Amz-Object-Attributes: ObjectParts; X-Amz-Part-Number-Marker: 1] -> 200 ` +
			`& has <IsTruncated>false & has <PartNumber>2</PartNumber><Size>3<`},
		{"tags", "come with a write, and follow a copy", `
			PUT {b}/key [X-Amz-Tagging: b=2&a=x%20y] << x -> 200
			HEAD {b}/key -> 200 & @X-Amz-Tagging-Count 2 & @X-Amz-Tagging -
			GET {b}/key?tagging -> 200 & has <Tag><Key>a</Key><Value>x y</Value></Tag><Tag><Key>b</Key>
			PUT {b}/copy [X-Amz-Copy-Source: {b}/key; X-Amz-Metadata-Directive: REPLACE; X-Amz-Tagging: c=3] -> 200
			GET {b}/copy?tagging -> 200 & has <Key>a< & no <Key>c<
			PUT {b}/copy [X-Amz-Copy-Source: {b}/key; X-Amz-Tagging-Directive: REPLACE; X-Amz-Tagging: c=3] -> 200
			GET {b}/copy?tagging -> 200 & no <Key>a< & has <Key>c<
			PUT {b}/copy [X-Amz-Copy-Source: {b}/key; X-Amz-Tagging-Directive: REPLACE] -> 200
			HEAD {b}/copy -> 200 & @X-Amz-Tagging-Count -
			PUT {b}/key [X-Amz-Tagging: a=1&a=2] << x -> 400 InvalidTag
			PUT {b}/key [X-Amz-Tagging: a=%00] << x -> 400 InvalidTag
			PUT {b}/key [X-Amz-Tagging: a&b&c&d&e&f&g&h&i&j&k] << x -> 400 BadRequest
			PUT {b}/key << y -> 200
			GET {b}/key?tagging -> 200 & has <TagSet></TagSet>`},
	})
}
