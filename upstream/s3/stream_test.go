package s3_test

import (
	"bytes"
	"errors"
	"io"
	"net/http"
	"slices"
	"strings"
	"testing"

	"coffer/test/backendtest"
	"coffer/test/need"
	"coffer/test/testminio"
	"coffer/upstream"
	"coffer/upstream/s3"
)

// flipped is a body in which the network changes each # to a ?.
type flipped struct{ io.ReadCloser }

func (f flipped) Read(p []byte) (int, error) {
	n, err := f.ReadCloser.Read(p)
	copy(p, bytes.ReplaceAll(p[:n], []byte("#"), []byte("?")))
	return n, err
}

// A stream has unsigned chunks only after the service has returned a checksum, and only until such a stream fails.
func TestUnsignedChunks(t *testing.T) {
	need.Slow(t)
	server := testminio.Start(t)
	for name, fault := range map[string]func(*http.Request) *http.Response{
		"refused": func(r *http.Request) *http.Response { return newResponse(r, 400, "XAmzContentSHA256Mismatch") },
		"ignored": func(r *http.Request) *http.Response {
			return &http.Response{StatusCode: 200, Header: http.Header{"Etag": {`"1"`}}, Body: http.NoBody, Request: r}
		},
		"damaged": func(r *http.Request) *http.Response {
			r.Body = flipped{r.Body}
			return nil
		},
	} {
		t.Run(name, func(t *testing.T) {
			var unsigned []bool
			c := s3Config(t, server)
			c.Transport = &faultyTransport{before: func(_ int, r *http.Request) (*http.Response, error) {
				payload := r.Header.Get("X-Amz-Content-Sha256")
				if strings.HasPrefix(payload, "STREAMING") {
					unsigned = append(unsigned, strings.Contains(payload, "UNSIGNED"))
				}
				if strings.HasSuffix(r.URL.Path, "faulty") {
					return fault(r), nil
				}
				return nil, nil
			}}
			b, err := s3.Open(t.Context(), c)
			if err != nil {
				t.Fatal(err)
			}
			stream := func(name string) error {
				body := backendtest.Stream(strings.NewReader("da#a"))
				_, err := b.Put(t.Context(), name, body, 4, upstream.PutOptions{})
				return err
			}

			first := stream("first")
			backendtest.Put(t, b, "small", []byte("x"), upstream.PutOptions{})
			second := stream("second")
			if err := stream("faulty"); !errors.Is(err, upstream.ErrUnavailable) {
				t.Errorf("got %v, want ErrUnavailable", err)
			}
			if err := errors.Join(first, second, stream("last")); err != nil {
				t.Fatal(err)
			}

			if want := []bool{false, true, true, false}; !slices.Equal(unsigned, want) {
				t.Errorf("unsigned chunks: %v, want %v", unsigned, want)
			}
			if info, err := b.Head(t.Context(), "second"); err != nil || info.Size != 4 {
				t.Errorf("stored %+v, %v", info, err)
			}
		})
	}
}
