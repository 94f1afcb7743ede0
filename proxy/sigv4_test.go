package proxy

import (
	"bufio"
	"bytes"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"coffer/proxy/internal/sign"
)

// vector is a request with the expected result.
type vector struct {
	name   string
	expect string
	after  time.Duration // time between signing and arrival
	raw    []byte
}

// vectors reads testdata/sigv4. Each file contains lines with the expected result, an empty line, and the request.
func vectors(t testing.TB) []vector {
	t.Helper()
	names, err := filepath.Glob("testdata/sigv4/*")
	if err != nil || len(names) == 0 {
		t.Fatalf("no vectors: %v", err)
	}
	var out []vector
	for _, name := range names {
		data, err := os.ReadFile(name)
		if err != nil {
			t.Fatal(err)
		}
		head, raw, ok := bytes.Cut(data, []byte("\n\n"))
		if !ok {
			t.Fatalf("%s has no head", name)
		}
		v := vector{name: filepath.Base(name), raw: raw}
		for line := range strings.Lines(string(head)) {
			key, value, _ := strings.Cut(strings.TrimSpace(line), ": ")
			switch key {
			case "expect":
				v.expect = value
			case "after":
				if v.after, err = time.ParseDuration(value); err != nil {
					t.Fatal(err)
				}
			}
		}
		out = append(out, v)
	}
	return out
}

// example is a gateway that knows the access key of Amazon's documentation.
func example(t testing.TB) *Endpoint {
	t.Helper()
	p, err := New(Config{
		Backend: newTamperingBackend(), Keys: knownKeys{}, StateDir: t.TempDir(),
		Access: []AccessKey{{Key: sign.NewKey("AKIAIOSFODNN7EXAMPLE", "wJalrXUtnFEMI/K7MDENG/bPxRfiCYEXAMPLEKEY")}},
	})
	if err != nil {
		t.Fatal(err)
	}
	return p
}

var signedAt = time.Date(2013, 5, 24, 0, 0, 0, 0, time.UTC)

// authenticateAll authenticates a request some time after it was signed, and reads its body to the end.
func authenticateAll(t *testing.T, p *Endpoint, r *http.Request, after time.Duration) (err error) {
	synctest.Test(t, func(*testing.T) {
		time.Sleep(time.Until(signedAt.Add(after)))
		rq := &request{Request: r, op: new(operation)}
		var b *body
		if err = p.authenticate(rq); err == nil {
			b, err = openBody(rq, asContent)
		}
		if err == nil {
			err = b.CopyTo(io.Discard)
		}
	})
	return err
}

// TestVectors: examples of Amazon's documentation, and variations of them.
func TestVectors(t *testing.T) {
	p := example(t)
	for _, v := range vectors(t) {
		r, err := http.ReadRequest(bufio.NewReader(bytes.NewReader(v.raw)))
		if err != nil {
			t.Fatalf("%s: %v", v.name, err)
		}
		got := "ok"
		if r.ContentLength == 0 {
			r.Header.Set("Content-Length", "0")
		}
		if err := authenticateAll(t, p, r, v.after); err != nil {
			got = errorResponse(err).Code
		}
		if got != v.expect {
			t.Errorf("%s: got %s, want %s", v.name, got, v.expect)
		}
	}
}

// FuzzRequest: every request returns a known error or is authenticated, and only signed requests are.
func FuzzRequest(f *testing.F) {
	for _, v := range vectors(f) {
		f.Add(v.raw)
	}
	p := example(f)
	good := make(map[string]bool)
	for _, v := range vectors(f) {
		if v.expect == "ok" {
			good[signatureIn(v.raw)] = true
		}
	}
	f.Fuzz(func(t *testing.T, raw []byte) {
		r, err := http.ReadRequest(bufio.NewReader(bytes.NewReader(raw)))
		if err != nil {
			return
		}
		err = authenticateAll(t, p, r, 0)
		if err == nil && !good[signatureIn(raw)] {
			t.Errorf("a forged request is accepted: %q", raw)
		}
		if err != nil && errorResponse(err).Code == "InternalError" {
			t.Errorf("%q: %v", raw, err)
		}
	})
}

// signatureIn returns the signature in a request.
func signatureIn(raw []byte) string {
	_, rest, _ := strings.Cut(string(raw), "Signature=")
	return rest[:min(64, len(rest))]
}
