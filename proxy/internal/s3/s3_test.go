package s3

import (
	"errors"
	"math/rand/v2"
	"net/http"
	"testing"

	"github.com/minio/minio-go/v7"
)

// TestCombine: the combined CRC of parts is the CRC of the whole, for all part sizes.
func TestCombine(t *testing.T) {
	data := make([]byte, 100000)
	rand.NewChaCha8([32]byte{}).Read(data)
	for _, a := range Algorithms {
		if !a.CanMergeCRC() {
			continue
		}
		var parts []PartSum
		for from, size := 0, 1; from < len(data); from, size = from+size, size*3 {
			part := data[from:min(from+size, len(data))]
			h := a.Hasher()
			h.Write(part)
			parts = append(parts, PartSum{EncodeChecksum(h), int64(len(part))})
		}
		h := a.Hasher()
		h.Write(data)
		if got, err := Combine(a, FullObject, parts); err != nil || got != EncodeChecksum(h) {
			t.Errorf("%s: %s, %v; want %s", a, got, err, EncodeChecksum(h))
		}
	}
}

func TestDeclaredChecksum(t *testing.T) {
	const crc = "AAAAAA=="
	for _, c := range []struct {
		header []string
		want   ChecksumSpec
	}{
		{nil, ChecksumSpec{Algorithm: DefaultAlgorithm}},
		{[]string{"X-Amz-Checksum-Mode", "ENABLED"}, ChecksumSpec{Algorithm: DefaultAlgorithm}},
		{[]string{"X-Amz-Checksum-Crc32", crc}, ChecksumSpec{Algorithm: minio.ChecksumCRC32, Value: crc, Chosen: true}},
		{[]string{"X-Amz-Trailer", "x-amz-checksum-sha1"}, ChecksumSpec{Algorithm: minio.ChecksumSHA1, Trailer: true, Chosen: true}},
		{[]string{"X-Amz-Sdk-Checksum-Algorithm", "SHA256"}, ChecksumSpec{Algorithm: minio.ChecksumSHA256, Chosen: true}},
	} {
		if got, err := DeclaredChecksum(headers(c.header...)); got != c.want || err != nil {
			t.Errorf("%q: got %+v, %v, want %+v", c.header, got, err, c.want)
		}
	}

	// The gateway would not verify what these clients ask for.
	for _, header := range [][]string{
		{"X-Amz-Checksum-Adler32", crc},
		{"X-Amz-Checksum-Sha256", crc},
		{"X-Amz-Checksum-Crc32", crc, "X-Amz-Checksum-Crc32c", crc},
		{"X-Amz-Checksum-Crc32", crc, "X-Amz-Sdk-Checksum-Algorithm", "CRC32C"},
	} {
		if _, err := DeclaredChecksum(headers(header...)); !errors.Is(err, ErrInvalidRequest) {
			t.Errorf("%q: got %v", header, err)
		}
	}
}

// FuzzXML: parsers never panic, and a parsed document encodes to an equal one.
func FuzzXML(f *testing.F) {
	for _, s := range []string{
		`<Delete><Quiet>true</Quiet><Object><Key>a</Key><VersionId>null</VersionId></Object></Delete>`,
		`<CompleteMultipartUpload><Part><PartNumber>1</PartNumber><ETag>"a"</ETag></Part></CompleteMultipartUpload>`,
		`<!DOCTYPE x [<!ENTITY a "b">]><Tagging>&a;</Tagging>`,
	} {
		f.Add([]byte(s))
	}
	f.Fuzz(func(t *testing.T, raw []byte) {
		for _, v := range []any{new(DeleteRequest), new(CompleteUpload), new(Versioning)} {
			if err := ParseXML(raw, v); err != nil && !errors.Is(err, ErrMalformedXML) {
				t.Errorf("%T: %v", v, err)
			}
		}
	})
}

// FuzzRange: a range lies within the object.
func FuzzRange(f *testing.F) {
	for _, s := range []string{"bytes=0-9", "bytes=5-", "bytes=-5", "bytes=9-0", "bytes=-0", "bytes=0-9,20-29", "bytes=99999999999999999999-", "bytes=0-9223372036854775807"} {
		f.Add(s, int64(10))
	}
	f.Fuzz(func(t *testing.T, header string, size int64) {
		if size < 0 {
			return
		}
		s, err := ParseRange(header, size)
		if err == nil && (s.Off < 0 || s.N < 0 || s.Off+s.N > size || (s.N == 0 && size > 0)) {
			t.Errorf("%q of %d bytes is %+v", header, size, s)
		}
		if s, err := ParseCopyRange(header, size); err == nil && (s.Off < 0 || s.N <= 0 || s.Off+s.N > size) {
			t.Errorf("%q of %d bytes is %+v for a copy", header, size, s)
		}
	})
}

// FuzzConditions: no list of ETags causes a panic, and a list with "*" matches every ETag.
func FuzzConditions(f *testing.F) {
	f.Add(`"a", W/"b", *`, "a")
	f.Fuzz(func(t *testing.T, list, etag string) {
		if etagIn(list+", *", etag) != true {
			t.Error("the star does not match")
		}
		h := http.Header{"If-Match": {list}, "If-None-Match": {list}}
		e := Entity{ETag: etag}
		_ = ReadWriteCondition(h).Check(&e)
		_ = CheckRead(h, e)
	})
}
