package s3_test

import (
	"bytes"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"log"
	"maps"
	"net"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"coffer/internal/telemetry"
	"coffer/test/backendtest"
	"coffer/test/need"
	"coffer/test/testminio"
	"coffer/upstream"
	"coffer/upstream/s3"
)

// faultyTransport is a network with faults. before may answer a request itself, and after may change the answer.
type faultyTransport struct {
	mu     sync.Mutex
	sent   []string // "PUT" or "GET?uploadId"
	before func(n int, r *http.Request) (*http.Response, error)
	after  func(n int, r *http.Response) (*http.Response, error)
}

func (f *faultyTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	f.mu.Lock()
	n := len(f.sent)
	f.sent = append(f.sent, r.Method)
	before, after := f.before, f.after
	f.mu.Unlock()
	if before != nil {
		if resp, err := before(n, r); resp != nil || err != nil {
			if r.Body != nil {
				_ = r.Body.Close() // as RoundTrip must
			}
			return resp, err
		}
	}
	resp, err := http.DefaultTransport.RoundTrip(r)
	if err == nil && after != nil {
		return after(n, resp)
	}
	return resp, err
}

// reset clears the counters and sets new faults.
func (f *faultyTransport) reset(before func(int, *http.Request) (*http.Response, error), after func(int, *http.Response) (*http.Response, error)) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.sent, f.before, f.after = nil, before, after
}

func (f *faultyTransport) count() int {
	f.mu.Lock()
	defer f.mu.Unlock()
	return len(f.sent)
}

func newResponse(r *http.Request, status int, code string) *http.Response {
	body := fmt.Sprintf("<Error><Code>%s</Code><Message>as told</Message></Error>", code)
	return &http.Response{StatusCode: status, Header: http.Header{}, Body: io.NopCloser(strings.NewReader(body)), ContentLength: int64(len(body)), Request: r}
}

func newSuccess(r *http.Request, etag, body string) *http.Response {
	h := http.Header{"Etag": {etag}, "Last-Modified": {time.Now().UTC().Format(http.TimeFormat)}, "Content-Length": {"0"}}
	return &http.Response{StatusCode: 200, Header: h, Body: io.NopCloser(strings.NewReader(body)), Request: r}
}

var errBroken = &net.OpError{Op: "read", Net: "tcp", Err: errors.New("connection reset by peer")}

// dropResponses drops the first answers to requests that change something.
func dropResponses(times int) func(int, *http.Response) (*http.Response, error) {
	return func(_ int, r *http.Response) (*http.Response, error) {
		if times == 0 || r.Request.Method == http.MethodHead {
			return r, nil
		}
		times--
		return nil, errors.Join(errBroken, r.Body.Close())
	}
}

// cutBody breaks the first answers after some bytes.
type cutBody struct {
	io.ReadCloser
	left int
}

func (c *cutBody) Read(p []byte) (int, error) {
	if c.left == 0 {
		return 0, io.ErrUnexpectedEOF
	}
	n, err := c.ReadCloser.Read(p[:min(len(p), c.left)])
	c.left -= n
	return n, err
}

func openFaulty(t *testing.T, retries int) (*s3.Backend, *faultyTransport) {
	t.Helper()
	w := &faultyTransport{}
	c := s3Config(t, testminio.Start(t))
	c.Transport, c.Retries, c.Region = w, retries, "us-east-1"
	b, err := s3.Open(t.Context(), c)
	if err != nil {
		t.Fatal(err)
	}
	w.reset(nil, nil)
	return b, w
}

// openUnreachable is like openFaulty for tests that intercept every request, and so need not wait for a server to start.
// The S3 library sleeps after some errors, which costs no time under synctest.
func openUnreachable(t *testing.T, retries int) (*s3.Backend, *faultyTransport) {
	t.Helper()
	w := &faultyTransport{}
	c := s3Config(t, &testminio.Server{Endpoint: "http://127.0.0.1:1", Access: "key", Secret: "secret"})
	c.Transport, c.Retries, c.Region = w, retries, "us-east-1"
	b, err := s3.New(c)
	if err != nil {
		t.Fatal(err)
	}
	return b, w
}

// Requests are repeated if the server is busy or the connection breaks. The stored object must be
// complete.
func TestRetry(t *testing.T) {
	need.Slow(t)
	b, w := openFaulty(t, 3)
	data := backendtest.Bytes(300_000)
	w.reset(func(n int, r *http.Request) (*http.Response, error) {
		switch n {
		case 0:
			if _, err := io.CopyN(io.Discard, r.Body, 1000); err != nil { // so the next attempt must start again
				return nil, err
			}
			return newResponse(r, 503, "SlowDown"), nil
		case 1:
			return nil, errBroken
		}
		return nil, nil
	}, nil)
	backendtest.Put(t, b, "object", data, upstream.PutOptions{})
	if w.count() != 3 {
		t.Errorf("%d requests, want 3", w.count())
	}
	w.reset(nil, dropResponses(1))
	backendtest.Put(t, b, "object", data, upstream.PutOptions{})
	if got, _ := backendtest.Get(t, b, "object", 0, -1); !bytes.Equal(got, data) {
		t.Errorf("%d other bytes", len(got))
	}
	w.reset(nil, dropResponses(1))
	if err := b.Delete(t.Context(), "object"); err != nil {
		t.Error(err)
	}
}

// A conditional write is repeated, too. It tells its own object from the object of another writer.
func TestConditionalWriteResponseLost(t *testing.T) {
	need.Slow(t)
	b, w := openFaulty(t, 3)
	w.reset(nil, dropResponses(1))
	first := backendtest.Put(t, b, "object", []byte("first"), upstream.PutOptions{IfAbsent: true})
	w.reset(nil, dropResponses(1))
	backendtest.Put(t, b, "object", []byte("second"), upstream.PutOptions{IfMatch: first.ETag})
	w.reset(func(n int, r *http.Request) (*http.Response, error) {
		if n == 0 {
			return nil, errBroken
		}
		return nil, nil
	}, nil)
	if _, err := b.Put(t.Context(), "object", strings.NewReader("secon"), 5, upstream.PutOptions{IfAbsent: true}); !errors.Is(err, upstream.ErrExists) {
		t.Errorf("got %v, want ErrExists", err)
	}
}

// MinIO stands behind a front that refuses or ignores what some services do not know. Conditions still hold, and every
// write keeps the protection that the service offers.
func TestServicesWithoutFeatures(t *testing.T) {
	need.Slow(t)
	server := testminio.Start(t)
	for _, tt := range []struct {
		name, refuses string // refuses matches the query and the names of headers
		status        int
		code, keeps   string // keeps matches the last request
	}{
		{"B2", `If-|Checksum|Trailer|location`, 501, "NotImplemented", `Content-Md5`},
		{"Aliyun", `If-|location`, 400, "NotImplemented", `Checksum`},
		{"no checksums", `Checksum|Trailer`, 400, "InvalidArgument", `Content-Md5.* If-Match`},
		{"no location", `location`, 405, "MethodNotAllowed", `If-Match.*Checksum`},
		{"ignores conditions", `^$`, 0, "", `Checksum`},
	} {
		t.Run(tt.name, func(t *testing.T) {
			last, refused, c := "", 0, s3Config(t, server)
			var mu sync.Mutex // parts are sent concurrently
			c.Transport = &faultyTransport{before: func(_ int, r *http.Request) (*http.Response, error) {
				mu.Lock()
				defer mu.Unlock()
				last = r.URL.RawQuery + " " + strings.Join(slices.Sorted(maps.Keys(r.Header)), " ")
				if regexp.MustCompile(tt.refuses).MatchString(last) {
					refused++
					return newResponse(r, tt.status, tt.code), nil
				}
				if tt.status == 0 && r.Header.Get("If-None-Match") != "" && r.Header.Get("X-Amz-Meta-Late") != "" {
					t.Error("the write would replace the object")
				}
				return nil, nil
			}}
			b, err := s3.Open(t.Context(), c)
			if err != nil {
				t.Fatal(err)
			}
			first := backendtest.Put(t, b, "object", []byte("first"), upstream.PutOptions{IfAbsent: true})
			refused = 0
			for _, o := range []upstream.PutOptions{{IfAbsent: true, Meta: map[string]string{"late": "yes"}}, {IfMatch: "other"}} {
				if _, err := b.Put(t.Context(), "object", strings.NewReader("x"), 1, o); !errors.Is(err, upstream.ErrExists) {
					t.Errorf("%+v: got %v, want ErrExists", o, err)
				}
			}
			for _, size := range []int64{17 << 20, -1} { // a stream, and parts
				if _, err := b.Put(t.Context(), fmt.Sprint("long", size), backendtest.Stream(bytes.NewReader(make([]byte, 17<<20))), size, upstream.PutOptions{IfAbsent: true}); err != nil {
					t.Error(err)
				}
			}
			backendtest.Put(t, b, "object", []byte("second"), upstream.PutOptions{IfMatch: first.ETag})
			if refused > 0 || !regexp.MustCompile(tt.keeps).MatchString(last) {
				t.Errorf("%d more requests were refused, and the last one was %s", refused, last)
			}
		})
	}
}

// Requests that cannot be repeated safely are sent once.
func TestNoRetry(t *testing.T) {
	need.Slow(t)
	b, w := openFaulty(t, 3)
	w.reset(nil, dropResponses(1))
	_, err := b.Put(t.Context(), "stream", backendtest.Stream(strings.NewReader("data")), 4, upstream.PutOptions{})
	if !errors.Is(err, upstream.ErrUnavailable) || w.count() != 1 {
		t.Errorf("stream: %v after %d requests", err, w.count())
	}
	w.reset(func(n int, r *http.Request) (*http.Response, error) { return newResponse(r, 403, "AccessDenied"), nil }, nil)
	if _, err := b.Head(t.Context(), "cond"); !s3.IsDenied(err) || !slices.Equal(w.sent, []string{"HEAD", "GET"}) {
		t.Errorf("denied: %v after %q, want one attempt and a request for the reason", err, w.sent)
	}
	w.reset(func(n int, r *http.Request) (*http.Response, error) { return nil, errBroken }, nil)
	if _, err := b.Head(t.Context(), "cond"); !errors.Is(err, upstream.ErrUnavailable) || w.count() != 4 {
		t.Errorf("always broken: %v after %d requests, want 4", err, w.count())
	}
}

// An upload was completed, but the answer is lost. The second attempt finds no upload, and must still
// succeed.
func TestCompleteResponseLost(t *testing.T) {
	need.Slow(t)
	b, w := openFaulty(t, 3)
	start := func(name string) (string, []upstream.Part) {
		id := backendtest.StartMultipart(t, b, name)
		return id, []upstream.Part{backendtest.PutPart(t, b, name, id, 1, backendtest.Bytes(5<<20)), backendtest.PutPart(t, b, name, id, 2, []byte("end"))}
	}
	for _, o := range []upstream.PutOptions{{}, {IfAbsent: true}} {
		name := fmt.Sprint("object", o.IfAbsent)
		id, parts := start(name)
		w.reset(nil, dropResponses(1))
		info, err := b.CompleteMultipart(t.Context(), name, id, parts, o)
		if err != nil || info.Size != 5<<20+3 {
			t.Errorf("%+v, %v", info, err)
		}
		w.reset(nil, nil)
	}
	// An object of another writer does not count as success.
	id, parts := start("other")
	backendtest.Put(t, b, "other", []byte("x"), upstream.PutOptions{})
	w.reset(func(n int, r *http.Request) (*http.Response, error) {
		if n == 0 {
			return nil, errBroken
		}
		return nil, nil
	}, nil)
	if _, err := b.CompleteMultipart(t.Context(), "other", id, parts, upstream.PutOptions{IfAbsent: true}); !errors.Is(err, upstream.ErrExists) {
		t.Errorf("got %v, want ErrExists", err)
	}
}

// An object of another writer does not count as a completed upload, whether or not a response was lost.
func TestCompleteChecksETag(t *testing.T) {
	const partETag, ownETag = "d41d8cd98f00b204e9800998ecf8427e", "59adb24ef3cdbe0297f05b395827453f-1"
	for _, tt := range []struct {
		lost   bool
		stored string
		want   error
	}{
		{true, ownETag, nil},
		{true, "other", upstream.ErrNotExist},
		{false, ownETag, nil},
		{false, "other", upstream.ErrUnavailable},
	} {
		synctest.Test(t, func(t *testing.T) {
			b, w := openUnreachable(t, 1)
			w.reset(func(n int, r *http.Request) (*http.Response, error) {
				switch {
				case r.Method == http.MethodHead:
					return newSuccess(r, tt.stored, ""), nil
				case !tt.lost:
					return newSuccess(r, "", "<Result><Bucket>bucket</Bucket><ETag>"+ownETag+"</ETag></Result>"), nil
				case n == 0:
					return nil, errBroken
				}
				return newResponse(r, 404, "NoSuchUpload"), nil
			}, nil)
			parts := []upstream.Part{{Number: 1, ETag: partETag}}
			if _, err := b.CompleteMultipart(t.Context(), "object", "id", parts, upstream.PutOptions{}); !errors.Is(err, tt.want) {
				t.Errorf("%+v: got %v", tt, err)
			}
		})
	}
}

// A rollback copies the last version before the given time over each object that has changed since, and reports a failure.
func TestRollBackChoosesVersions(t *testing.T) {
	entry := func(kind, name string, year int, latest bool) string {
		return fmt.Sprintf("<%s><Key>pre/fix-%s</Key><VersionId>%d</VersionId><ETag>%[3]d</ETag><IsLatest>%t</IsLatest>"+
			"<LastModified>%[3]d-01-01T00:00:00Z</LastModified></%[1]s>", kind, name, year, latest)
	}
	listing := "<ListVersionsResult>" + entry("Version", "added", 2030, true) +
		entry("DeleteMarker", "deleted", 2030, true) + entry("Version", "deleted", 2010, false) +
		entry("DeleteMarker", "pruned", 2011, true) + entry("Version", "pruned", 2010, false) +
		entry("Version", "replaced", 2030, true) + entry("Version", "replaced", 2011, false) +
		entry("Version", "replaced", 2010, false) + entry("Version", "unchanged", 2010, true) + "</ListVersionsResult>"

	b, w := openUnreachable(t, -1)
	var copied []string
	w.reset(func(_ int, r *http.Request) (*http.Response, error) {
		if r.Method == http.MethodGet {
			return newSuccess(r, "", listing), nil
		}
		w.mu.Lock()
		defer w.mu.Unlock()
		_, source, _ := strings.Cut(r.Header.Get("X-Amz-Copy-Source"), "fix-")
		copied = append(copied, source)
		return newSuccess(r, "", "<CopyObjectResult><ETag>copy</ETag></CopyObjectResult>"), nil
	}, nil)

	view := b.AsOf(time.Date(2020, 1, 1, 0, 0, 0, 0, time.UTC), []string{""}, func(string) bool { return false })
	err := view.RollBack(t.Context())
	slices.Sort(copied)
	want := []string{"deleted?versionId=2010", "replaced?versionId=2011"}
	if !slices.Equal(copied, want) || err != nil {
		t.Errorf("copied %q, %v", copied, err)
	}

	w.reset(func(_ int, r *http.Request) (*http.Response, error) { return newResponse(r, 403, "AccessDenied"), nil }, nil)
	if err := view.RollBack(t.Context()); !s3.IsDenied(err) {
		t.Errorf("refused copies: %v", err)
	}
}

// A broken download continues where it stopped. If that is impossible, there is an error, because the
// object would look shorter.
func TestCutBody(t *testing.T) {
	need.Slow(t)
	data := backendtest.Bytes(1 << 20)
	cut := func(times, size int) func(int, *http.Response) (*http.Response, error) {
		return func(n int, r *http.Response) (*http.Response, error) {
			if n < times {
				r.Body = &cutBody{r.Body, size}
			}
			return r, nil
		}
	}
	b, w := openFaulty(t, 4)
	backendtest.Put(t, b, "object", data, upstream.PutOptions{})
	w.reset(nil, cut(3, 100_000))
	if got, _ := backendtest.Get(t, b, "object", 10, -1); !bytes.Equal(got, data[10:]) || w.count() != 4 {
		t.Errorf("%d bytes in %d requests", len(got), w.count())
	}
	w.reset(nil, cut(2, 100_000))
	if got, _ := backendtest.Get(t, b, "object", -300_000, 250_000); !bytes.Equal(got, data[len(data)-300_000:len(data)-50_000]) {
		t.Errorf("got %d wrong bytes of a range", len(got))
	}
	w.reset(nil, cut(100, 100_000))
	if got, _ := backendtest.Get(t, b, "object", 0, -1); !bytes.Equal(got, data) {
		t.Errorf("got %d wrong bytes over a network that cuts every answer", len(got))
	}
	w.reset(nil, cut(100, 1000))
	got, err := backendtest.GetError(t, b, "object", 0, -1)
	if !errors.Is(err, io.ErrUnexpectedEOF) || !errors.Is(err, upstream.ErrUnavailable) || len(got) != 5000 {
		t.Errorf("%d bytes, %v, want 5000 and io.ErrUnexpectedEOF", len(got), err)
	}
	// The rest must not come from a newer object.
	w.reset(nil, cut(1, 100_000))
	r, _, err := b.Get(t.Context(), "object", 0, -1)
	if err != nil {
		t.Fatal(err)
	}
	backendtest.Put(t, b, "object", backendtest.Bytes(1<<20+1), upstream.PutOptions{})
	got, err = io.ReadAll(r)
	if !errors.Is(err, upstream.ErrUnavailable) || errors.Is(err, upstream.ErrExists) || !bytes.Equal(got, data[:100_000]) {
		t.Errorf("%d bytes, %v, want ErrUnavailable", len(got), err)
	}
}

// Only the given authority is trusted.
func TestTLS(t *testing.T) {
	need.Slow(t)
	server := testminio.Start(t)
	to, err := url.Parse(server.Endpoint)
	if err != nil {
		t.Fatal(err)
	}
	front := httptest.NewUnstartedServer(httputil.NewSingleHostReverseProxy(to)) // keeps Host, which is signed
	front.Config.ErrorLog = log.New(io.Discard, "", 0)
	front.StartTLS()
	defer front.Close()
	ca := filepath.Join(t.TempDir(), "ca.pem")
	if err := os.WriteFile(ca, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: front.Certificate().Raw}), 0o600); err != nil {
		t.Fatal(err)
	}
	c := s3Config(t, server)
	c.Endpoint, c.CAFile = front.URL, ca
	b, err := s3.Open(t.Context(), c)
	if err != nil {
		t.Fatal(err)
	}
	data := backendtest.Bytes(1 << 20)
	backendtest.Put(t, b, "object", data, upstream.PutOptions{})
	if _, err := b.Put(t.Context(), "stream", backendtest.Stream(bytes.NewReader(data)), 1<<20, upstream.PutOptions{}); err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{"object", "stream"} {
		if got, _ := backendtest.Get(t, b, name, 0, -1); !bytes.Equal(got, data) {
			t.Errorf("%s: %d other bytes", name, len(got))
		}
	}
}

func TestUnknownAuthorityIsRefused(t *testing.T) {
	server := httptest.NewUnstartedServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {
		t.Error("an untrusted server has received a request")
	}))
	server.Config.ErrorLog = log.New(io.Discard, "", 0)
	server.StartTLS()
	defer server.Close()
	_, err := s3.Open(t.Context(), s3Config(t, &testminio.Server{Endpoint: server.URL, Access: "key", Secret: "secret"}))
	if !strings.Contains(fmt.Sprint(err), "certificate") || errors.Is(err, upstream.ErrUnavailable) {
		t.Errorf("got %v", err)
	}
}

// Wrong lists and ranges of a server are noticed.
func TestLyingServer(t *testing.T) {
	b, w := openUnreachable(t, -1)
	listing := func(keys ...string) func(int, *http.Request) (*http.Response, error) {
		return func(_ int, r *http.Request) (*http.Response, error) {
			var x strings.Builder
			x.WriteString("<ListBucketResult>")
			for _, k := range keys {
				fmt.Fprintf(&x, "<Contents><Key>%s</Key><Size>1</Size></Contents>", k)
			}
			x.WriteString("</ListBucketResult>")
			return &http.Response{StatusCode: 200, Header: http.Header{}, Body: io.NopCloser(strings.NewReader(x.String())), Request: r}, nil
		}
	}
	nothing := func(upstream.Info) error { return nil }
	var sorted []string
	for i := range 1000 {
		sorted = append(sorted, fmt.Sprint("pre/fix-", 1000+i))
	}
	for _, keys := range [][]string{append(sorted, "pre/fix-000"), {"pre/fix-a", "pre/fix-a"}, {"other"}} {
		w.reset(listing(keys...), nil)
		if err := b.List(t.Context(), "", "", nothing); !errors.Is(err, upstream.ErrDamaged) {
			t.Errorf("%q: got %v, want ErrDamaged", keys, err)
		}
	}
	object := func(status int, header ...string) func(int, *http.Request) (*http.Response, error) {
		return func(_ int, r *http.Request) (*http.Response, error) {
			h := http.Header{"Last-Modified": {time.Now().UTC().Format(http.TimeFormat)}, "Content-Length": {"10"}}
			for i := 0; i < len(header); i += 2 {
				h.Set(header[i], header[i+1])
			}
			return &http.Response{StatusCode: status, Header: h, Body: io.NopCloser(strings.NewReader("0123456789")), Request: r}, nil
		}
	}
	for name, lie := range map[string]func(int, *http.Request) (*http.Response, error){
		"range ignored": object(200),
		"other range":   object(206, "Content-Range", "bytes 6-15/100"),
		"no numbers":    object(206, "Content-Range", "bytes x-y/z"),
		"beyond":        object(206, "Content-Range", "bytes 5-15/10"),
	} {
		w.reset(lie, nil)
		if _, err := backendtest.GetError(t, b, "object", 5, 10); !errors.Is(err, upstream.ErrDamaged) {
			t.Errorf("%s: got %v, want ErrDamaged", name, err)
		}
	}
	w.reset(object(206, "Content-Range", "bytes 5-19/20"), nil) // the body has only ten bytes
	if _, err := backendtest.GetError(t, b, "object", 5, 15); !errors.Is(err, io.ErrUnexpectedEOF) {
		t.Errorf("short range: %v", err)
	}
}

// An answer that does not come from an S3 server, such as a login page, counts as an unavailable backend.
func TestNoS3Server(t *testing.T) {
	b, w := openUnreachable(t, -1)
	w.reset(func(_ int, r *http.Request) (*http.Response, error) {
		page := "<html><p>Welcome & enjoy"
		return &http.Response{StatusCode: 200, Header: http.Header{"Content-Length": {"24"}}, Body: io.NopCloser(strings.NewReader(page)), ContentLength: 24, Request: r}, nil
	}, nil)
	body := func() io.Reader { return strings.NewReader("x") }
	for name, call := range map[string]func() error{
		"put":  func() error { _, err := b.Put(t.Context(), "a", body(), 1, upstream.PutOptions{}); return err },
		"part": func() error { _, err := b.PutPart(t.Context(), "a", "id", 1, body(), 1); return err },
		"copy": func() error { _, err := b.Copy(t.Context(), "a", "b", upstream.PutOptions{}); return err },
		"head": func() error { _, err := b.Head(t.Context(), "a"); return err },
		"get":  func() error { _, err := backendtest.GetError(t, b, "a", 0, 1); return err },
		"list": func() error { return b.List(t.Context(), "", "", func(upstream.Info) error { return nil }) },
	} {
		if err := call(); !errors.Is(err, upstream.ErrUnavailable) {
			t.Errorf("%s: %v", name, err)
		}
	}
}

// An endless answer must not fill the memory.
func TestEndlessResponse(t *testing.T) {
	need.Slow(t)
	b, w := openFaulty(t, -1)
	id := backendtest.StartMultipart(t, b, "parts")
	const plenty = 64 << 20 // so long that the client must not read all of it
	for name, call := range map[string]func() error{
		"list":    func() error { return b.List(t.Context(), "", "", func(upstream.Info) error { return nil }) },
		"uploads": func() error { return b.ListMultipart(t.Context(), "", func(upstream.Upload) error { return nil }) },
		"start":   func() error { _, err := b.StartMultipart(t.Context(), "a", upstream.PutOptions{}); return err },
		"refusal": func() error { _, _, err := b.Get(t.Context(), "refused", 0, -1); return err },
		"complete": func() error {
			_, err := b.CompleteMultipart(t.Context(), "parts", id, []upstream.Part{{Number: 1, ETag: "a"}}, upstream.PutOptions{})
			return err
		},
	} {
		read, status := 0, http.StatusOK
		if name == "refusal" {
			status = http.StatusForbidden
		}
		w.reset(func(_ int, r *http.Request) (*http.Response, error) {
			endless := readerFunc(func(p []byte) (int, error) {
				if read += len(p); read > plenty {
					return 0, io.EOF
				}
				return copy(p, bytes.Repeat([]byte("x"), len(p))), nil
			})
			return &http.Response{StatusCode: status, Header: http.Header{}, Body: io.NopCloser(io.MultiReader(strings.NewReader("<Result><Key>"), endless)), Request: r}, nil
		}, nil)
		if err := call(); err == nil || read > plenty {
			t.Errorf("%s: %v after %d MiB", name, err, read>>20)
		}
	}
}

// flip changes one bit of a body.
type flip struct {
	io.ReadCloser
	at int
}

func (f *flip) Read(p []byte) (int, error) {
	n, err := f.ReadCloser.Read(p)
	if f.at >= 0 && f.at < n {
		p[f.at] ^= 1
	}
	f.at -= n
	return n, err
}

// A changed bit must not be stored. Without TLS, only the checksum notices it.
func TestFlippedOnTheWire(t *testing.T) {
	need.Slow(t)
	b, w := openFaulty(t, -1)
	id := backendtest.StartMultipart(t, b, "parts")
	data := backendtest.Bytes(200_000)
	w.reset(func(_ int, r *http.Request) (*http.Response, error) {
		r.Body = &flip{r.Body, 100_000}
		return nil, nil
	}, nil)
	_, errBytes := b.Put(t.Context(), "bytes", bytes.NewReader(data), 200_000, upstream.PutOptions{})
	_, errStream := b.Put(t.Context(), "stream", backendtest.Stream(bytes.NewReader(data)), 200_000, upstream.PutOptions{})
	_, errPart := b.PutPart(t.Context(), "parts", id, 1, bytes.NewReader(data), 200_000)
	if errBytes == nil || errStream == nil || errPart == nil {
		t.Errorf("stored: %v, %v, %v", errBytes, errStream, errPart)
	}
	w.reset(nil, nil)
	if names := backendtest.List(t, b, "", ""); len(names) != 0 {
		t.Errorf("stored: %q", names)
	}
}

// Callers can recognise the errors of a server.
func TestErrorResponses(t *testing.T) { synctest.Test(t, testErrorResponses) }

func testErrorResponses(t *testing.T) {
	b, w := openUnreachable(t, -1)
	for _, tt := range []struct {
		status int
		code   string
		want   error
	}{
		{404, "NoSuchKey", upstream.ErrNotExist}, {412, "PreconditionFailed", upstream.ErrExists}, {409, "ConditionalRequestConflict", upstream.ErrUnavailable},
		{503, "SlowDown", upstream.ErrUnavailable}, {500, "InternalError", upstream.ErrUnavailable}, {429, "TooMany", upstream.ErrUnavailable},
		{507, "XMinioStorageFull", upstream.ErrFull}, {409, "OperationAborted", upstream.ErrUnavailable}, {502, "", upstream.ErrUnavailable},
	} {
		w.reset(func(_ int, r *http.Request) (*http.Response, error) { return newResponse(r, tt.status, tt.code), nil }, nil)
		if _, err := b.Put(t.Context(), "object", strings.NewReader("x"), 1, upstream.PutOptions{}); !errors.Is(err, tt.want) {
			t.Errorf("%d %s: got %v, want %v", tt.status, tt.code, err, tt.want)
		}
	}
}

// Each source of an access key works. Errors are clear and do not contain the secret.
func TestCredentials(t *testing.T) {
	need.Slow(t)
	server := testminio.Start(t)
	dir := t.TempDir()
	file := func(name, content string) string {
		p := filepath.Join(dir, name)
		if err := os.WriteFile(p, []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
		return p
	}
	c := s3Config(t, server)
	c.AccessKey, c.SecretKey = "", s3.Secret{}
	for _, v := range os.Environ() {
		if name, _, _ := strings.Cut(v, "="); strings.HasPrefix(name, "AWS_") {
			t.Setenv(name, "")
		}
	}
	t.Setenv("HOME", dir)
	if _, err := s3.Open(t.Context(), c); err == nil || !strings.Contains(err.Error(), "no access key") {
		t.Errorf("without a key: %v", err)
	}
	_ = os.Mkdir(filepath.Join(dir, ".aws"), 0o700) // file reports an error
	file(".aws/credentials", "[default]\naws_access_key_id = "+server.Access+"\naws_secret_access_key = "+server.Secret+"\n")
	if _, err := s3.Open(t.Context(), c); err != nil {
		t.Errorf("from the profile: %v", err)
	}
	t.Setenv("AWS_ACCESS_KEY_ID", server.Access)
	t.Setenv("AWS_SECRET_ACCESS_KEY", server.Secret)
	if _, err := s3.Open(t.Context(), c); err != nil {
		t.Errorf("from the environment: %v", err)
	}
	files := c
	files.AccessKeyFile, files.SecretKeyFile = file("access", server.Access+"\n"), file("secret", server.Secret+"\n")
	t.Setenv("AWS_SECRET_ACCESS_KEY", "wrong")
	b, err := s3.Open(t.Context(), files)
	if err != nil {
		t.Fatalf("from files: %v", err)
	}
	file("secret", "")
	time.Sleep(time.Second) // then the files are read again
	if b.Open(t.Context()) != nil {
		t.Error("the key was dropped while its file was being written")
	}
	if file("secret", "new"); b.Open(t.Context()) == nil {
		t.Error("the new key is not used")
	}
	container := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		fmt.Fprintf(w, `{"Expiration":"2100-01-01T00:00:00Z","AccessKeyId":%q,"SecretAccessKey":%q}`, server.Access, server.Secret)
	}))
	defer container.Close()
	t.Setenv("AWS_CONTAINER_CREDENTIALS_FULL_URI", container.URL)
	iam := c
	iam.IAM = true
	if _, err := s3.Open(t.Context(), iam); err != nil {
		t.Errorf("from the container: %v", err)
	}
	files.SecretKeyFile = file("two", "a\nb\n")
	if _, err := s3.Open(t.Context(), files); err == nil {
		t.Error("a file of two lines is taken")
	}
	const canary = "canary-secret-value"
	wrong := c
	wrong.AccessKey, wrong.SecretKey = server.Access, s3.NewSecret(canary)
	_, err = s3.Open(t.Context(), wrong)
	if err == nil || errors.Is(err, upstream.ErrUnavailable) || errors.Is(err, upstream.ErrNotExist) {
		t.Errorf("wrong secret: %v", err)
	}
	for _, s := range []string{fmt.Sprint(err), fmt.Sprintf("%v %+v %#v %s %x", wrong, wrong, wrong, wrong.SecretKey, wrong.SecretKey)} {
		if strings.Contains(s, canary) || strings.Contains(s, fmt.Sprintf("%x", canary)) {
			t.Errorf("the secret is shown: %s", s)
		}
	}
}

func TestBucketMissing(t *testing.T) {
	need.Slow(t)
	c := s3Config(t, testminio.Start(t))
	c.Create = false
	if _, err := s3.Open(t.Context(), c); err == nil || !strings.Contains(err.Error(), "does not exist") || errors.Is(err, upstream.ErrNotExist) {
		t.Errorf("got %v", err)
	}
}

// Metrics count the requests of each kind.
func TestMetrics(t *testing.T) {
	need.Slow(t)
	reg := prometheus.NewRegistry()
	c := s3Config(t, testminio.Start(t))
	c.Metrics = telemetry.Counters(reg)
	for range 2 { // opened again as after a reload
		b, err := s3.Open(t.Context(), c)
		if err != nil {
			t.Fatal(err)
		}
		backendtest.Put(t, b, "object", backendtest.Bytes(1000), upstream.PutOptions{})
		backendtest.Get(t, b, "object", 0, -1)
	}
	families, err := reg.Gather()
	if err != nil {
		t.Fatal(err)
	}
	got := make(map[string]float64)
	for _, f := range families {
		for _, m := range f.GetMetric() {
			name := f.GetName()
			for _, l := range m.GetLabel() {
				name += " " + l.GetValue()
			}
			got[name] = m.GetCounter().GetValue()
		}
	}
	if got["requests_total PUT 2xx"] != 3 || got["requests_total GET 2xx"] < 2 ||
		got["bytes_total received"] < 2000 || got["bytes_total sent"] < 2000 {
		t.Errorf("got %v", got)
	}
}

type readerFunc func([]byte) (int, error)

func (f readerFunc) Read(p []byte) (int, error) { return f(p) }
