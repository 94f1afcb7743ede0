package s3

import (
	"bytes"
	"testing"

	"coffer/test/backendtest"
	"coffer/test/need"
	"coffer/test/testminio"
	"coffer/upstream"
)

// Large objects are copied in parts. The test uses a smaller limit than maxCopy.
func TestCopyInParts(t *testing.T) {
	need.Slow(t)
	server := testminio.Start(t)
	s, err := Open(t.Context(), Config{Endpoint: server.Endpoint, Bucket: "copies", Create: true, AccessKey: server.Access, SecretKey: NewSecret(server.Secret)})
	if err != nil {
		t.Fatal(err)
	}
	s.maxCopy = 5 << 20
	data := bytes.Repeat([]byte("0123456789abcdef"), 11<<20/16)
	backendtest.Put(t, s, "src", data, upstream.PutOptions{})
	for _, dst := range []string{"dst", "src"} {
		info, err := s.Copy(t.Context(), dst, "src", upstream.PutOptions{Meta: map[string]string{"k": dst}})
		if err != nil || info.Size != int64(len(data)) || info.Meta["k"] != dst {
			t.Fatalf("%+v, %v", info, err)
		}
		if got, _ := backendtest.Get(t, s, dst, 0, -1); !bytes.Equal(got, data) {
			t.Errorf("%s has %d other bytes", dst, len(got))
		}
	}
}

// The computed ETag of an upload is the one that S3 servers use.
func TestMultipartETag(t *testing.T) {
	parts := []upstream.Part{{Number: 1, ETag: "d41d8cd98f00b204e9800998ecf8427e"}, {Number: 2, ETag: "d41d8cd98f00b204e9800998ecf8427e"}}
	if got, want := multipartETag(parts), "5873dd45edd01f09c1ef2e7819369e8e-2"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
	if got := multipartETag([]upstream.Part{{Number: 1, ETag: "not an md5"}}); got != "" {
		t.Errorf("got %q for an ETag that is no MD5, want \"\"", got)
	}
}

func FuzzContentRange(f *testing.F) {
	for _, s := range []string{"bytes 0-9/100", "bytes 0-0/1", "bytes */100", "bytes 5-4/10", "bytes 0--1/0", "bytes -1-2/3", ""} {
		f.Add(s)
	}
	f.Fuzz(func(t *testing.T, s string) {
		start, size, err := parseContentRange(s)
		if err == nil && (start < 0 || size < 0 || start > size) {
			t.Errorf("%q: %d of %d", s, start, size)
		}
	})
}

// A stream of any size that S3 can store fits into the parts, also with a footer.
func TestPartSizeFor(t *testing.T) {
	for _, size := range []int64{0, 1 << 30, 157 << 30, 1 << 40, 5 << 40} {
		part := partSizeFor(size)
		if part < usualPartSize || part > upstream.MaxPut || part*upstream.MaxParts < size+16<<20 {
			t.Errorf("%d bytes are sent in parts of %d", size, part)
		}
	}
}

// SetMaxCopy lets external tests copy in parts without objects of gigabytes.
func (b *Backend) SetMaxCopy(size int64) { b.maxCopy = size }
