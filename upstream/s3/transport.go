package s3

import (
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"math"
	"net/http"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"coffer/internal/errhint"
	"coffer/internal/limit"
	"coffer/internal/metric"
	"coffer/internal/secret"
	"coffer/upstream"
)

const (
	// maxResponse limits the size of responses other than object content, because they are read into memory. A page of
	// 1,000 names fits even if every byte is escaped.
	maxResponse = 16 << 20

	// minProgress is the number of bytes that must arrive per timeout period, so that a service cannot stall the client
	// for days by trickling data.
	minProgress = 4 << 10
)

// transport applies bandwidth limits and cancels stalled requests. Only time spent waiting for the network counts
// towards the timeout.
type transport struct {
	base     http.RoundTripper
	timeout  time.Duration
	limits   *limit.Limits
	requests metric.Family
	bytes    metric.Family
	sawMinIO atomic.Bool
}

func newTransport(c Config) *transport {
	return &transport{
		base:     cmp.Or[http.RoundTripper](c.Transport, &lazyTransport{caFile: c.CAFile}),
		timeout:  cmp.Or(c.Timeout, 30*time.Second),
		limits:   c.Limits,
		requests: c.Metrics.Family("requests_total", "Requests sent to the storage.", "method", "result"),
		bytes: c.Metrics.Family("bytes_total",
			"Bytes of bodies sent to the storage and received from it.", "direction"),
	}
}

// lazyTransport is an [http.Transport] whose requests fail with [upstream.ErrNoLogin] until caFile can be read.
type lazyTransport struct {
	caFile string

	mu     sync.Mutex
	loaded *http.Transport
}

func (l *lazyTransport) RoundTrip(req *http.Request) (*http.Response, error) {
	base, err := l.load()
	if err == nil {
		return base.RoundTrip(req)
	}
	if req.Body != nil {
		req.Body.Close()
	}
	return nil, err
}

func (l *lazyTransport) load() (*http.Transport, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.loaded != nil {
		return l.loaded, nil
	}

	authorities, err := secret.RootCAs(l.caFile)
	if err != nil {
		err = errhint.Reword(upstream.ErrNoLogin, "the target's ca_file cannot be read: "+err.Error())
		return nil, errhint.With(err, "Put the file back, or correct ca_file in the settings.")
	}

	base := http.DefaultTransport.(*http.Transport).Clone()
	base.MaxIdleConnsPerHost = 256 // as many as the S3 gateway admits requests, or a busy one would keep reconnecting
	base.MaxIdleConns = 0
	base.ReadBufferSize = 16 << 10
	base.WriteBufferSize = 16 << 10
	base.TLSClientConfig = &tls.Config{MinVersion: tls.VersionTLS12, RootCAs: authorities}

	// The data is encrypted, so compression would only waste time.
	base.DisableCompression = true

	// Several connections are faster than one.
	base.ForceAttemptHTTP2 = false

	l.loaded = base
	return base, nil
}

// RoundTrip sends a request and cancels it if the upload, the wait for the response or the download stalls. It also
// limits the size of the response body, unless the body is an object's content.
func (t *transport) RoundTrip(req *http.Request) (*http.Response, error) {
	timeout := t.timeoutFor(req)
	ctx, cancel := context.WithCancelCause(req.Context())
	idle := func() { cancel(fmt.Errorf("%w for %v", errIdle, timeout)) }

	// The request body may still be read after the response has arrived, which would restart the timer.
	var responded atomic.Bool
	timer := time.AfterFunc(timeout, func() {
		if !responded.Load() {
			idle()
		}
	})
	req = req.Clone(ctx)
	if req.Body != nil && req.Body != http.NoBody {
		t.prepareBody(req, timer, timeout)
	}

	resp, err := t.send(req)
	responded.Store(true)
	timer.Stop()
	if err != nil {
		t.requests(req.Method, "error").Add(1)
		cause := cmp.Or(context.Cause(ctx), err)
		cancel(nil)
		return nil, cause
	}
	t.requests(req.Method, strconv.Itoa(resp.StatusCode/100)+"xx").Add(1)
	if strings.HasPrefix(resp.Header.Get("Server"), "MinIO") {
		t.sawMinIO.Store(true)
	}

	guarded := &guardedBody{
		ReadCloser: resp.Body,
		ctx:        ctx,
		cancel:     cancel,
		idle:       idle,
		timeout:    timeout,
		remaining:  maxResponse,
		received:   t.bytes("received"),
	}
	if readsObject(req) && resp.StatusCode/100 == 2 {
		guarded.remaining = math.MaxInt64
	}
	resp.Body = body{guarded, t.limits.Download(ctx, guarded).Read}
	if mayNotBeS3(req, resp) {
		return nil, errors.Join(errNotS3, resp.Body.Close())
	}
	return resp, nil
}

// readsObject reports whether req asks for the content of an object or of one of its versions. Any other query
// parameter selects a listing or another document.
func readsObject(req *http.Request) bool {
	query := req.URL.Query()
	query.Del("versionId")
	return req.Method == http.MethodGet && len(query) == 0
}

// timeoutFor returns how long req may stall. Requests that copy an object or complete a multipart upload get a longer
// timeout, because the service does the work before it responds.
func (t *transport) timeoutFor(req *http.Request) time.Duration {
	joins := req.Method == http.MethodPost && req.URL.Query().Has("uploadId")
	copies := req.Header.Get("X-Amz-Copy-Source") != ""
	if joins || copies {
		return 10 * t.timeout
	}
	return t.timeout
}

// prepareBody throttles and meters the request body, restarting timer after every read. For conditional writes, it
// also sets Expect: 100-continue.
func (t *transport) prepareBody(req *http.Request, timer *time.Timer, timeout time.Duration) {
	limited := t.limits.Upload(req.Context(), req.Body)
	sent := t.bytes("sent")
	req.Body = body{req.Body, func(p []byte) (int, error) {
		// A new read means that all earlier bytes have been handed to the network.
		timer.Stop()
		defer timer.Reset(timeout)

		n, err := limited.Read(p)
		sent.Add(float64(n))
		return n, err
	}}

	// If a condition does not hold, a service may refuse and close the connection at once. Without this header, the
	// client would still be sending the body, and the connection would break before it reads the refusal.
	if req.Header.Get("If-None-Match") != "" || req.Header.Get("If-Match") != "" {
		req.Header.Set("Expect", "100-continue")
	}
}

// maxInlineBody is the largest body that fits into the write buffer together with the headers.
const maxInlineBody = 12 << 10

// send passes req on. It first loads a small body into memory, because net/http sends any other kind in a write of its own,
// after the headers. It does so only if a header has the checksum of the body, which is then known not to be a slow stream.
func (t *transport) send(req *http.Request) (*http.Response, error) {
	isSmall := req.ContentLength > 0 && req.ContentLength <= maxInlineBody
	if !isSmall || req.Header.Get("X-Amz-Checksum-Crc32c") == "" {
		return t.base.RoundTrip(req)
	}

	content := bytes.NewBuffer(make([]byte, 0, req.ContentLength+bytes.MinRead))
	_, err := content.ReadFrom(req.Body)
	if err := cmp.Or(err, req.Body.Close()); err != nil {
		return nil, err
	}
	req.Body = io.NopCloser(content)
	return t.base.RoundTrip(req)
}

// body replaces the Read method of a request or response body.
type body struct {
	io.Closer
	read func([]byte) (int, error)
}

func (b body) Read(p []byte) (int, error) { return b.read(p) }

// guardedBody is the body of a response. It calls idle if fewer than minProgress bytes arrive within timeout.
type guardedBody struct {
	io.ReadCloser
	ctx       context.Context
	cancel    context.CancelCauseFunc
	idle      func()
	timeout   time.Duration
	remaining int64 // bytes left before the size limit
	received  metric.Counter

	moved  int           // bytes since the last progress
	waited time.Duration // since the last progress
}

// Read reads the body of the response. It cancels the request if the body arrives too slowly, and fails if the body is
// too long. Only the time within Read counts, so a slow caller causes no timeout.
func (b *guardedBody) Read(p []byte) (int, error) {
	if b.remaining < 0 {
		return 0, fmt.Errorf("storage returned more than %d bytes: %w", maxResponse, upstream.ErrDamaged)
	}

	start := time.Now()
	timer := time.AfterFunc(b.timeout-b.waited, b.idle)
	n, err := b.ReadCloser.Read(p)
	timer.Stop()

	b.moved += n
	b.waited += time.Since(start)
	if b.moved >= minProgress {
		b.moved = 0
		b.waited = 0
	}

	b.remaining -= int64(n)
	b.received.Add(float64(n))
	if err != nil && err != io.EOF {
		err = cmp.Or(context.Cause(b.ctx), err)
	}
	return n, err
}

func (b *guardedBody) Close() error {
	defer b.cancel(nil)
	return b.ReadCloser.Close()
}
