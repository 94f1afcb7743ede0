package s3

import (
	"cmp"
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"math"
	"net/http"
	"strconv"
	"sync/atomic"
	"time"

	"coffer/internal/limit"
	"coffer/internal/metric"
	"coffer/internal/secret"
	"coffer/upstream"
)

const (
	// maxAnswer bounds an answer that is not an object, because it is read into memory.
	// A page of 1,000 names is shorter, even if each byte is escaped.
	maxAnswer = 16 << 20

	// minMoved is the number of bytes that must arrive within the time allowed. Otherwise, a service that sends single
	// bytes could keep its client busy for days.
	minMoved = 4 << 10
)

// transport limits the bandwidth of requests, and cancels a request that makes no progress. Only the time in which the
// request waits for the network counts.
type transport struct {
	base     http.RoundTripper
	timeout  time.Duration
	limits   *limit.Limits
	requests metric.Family
	bytes    metric.Family
}

func newTransport(c Config) (*transport, error) {
	authorities, err := secret.Authorities(c.CAFile)
	if err != nil {
		return nil, err
	}
	t := http.DefaultTransport.(*http.Transport).Clone()
	t.MaxIdleConnsPerHost, t.MaxIdleConns = 64, 0
	t.ReadBufferSize, t.WriteBufferSize = 16<<10, 16<<10
	t.DisableCompression = true // data is encrypted, so compression would only waste time
	t.ForceAttemptHTTP2 = false // several connections are faster than one
	t.TLSClientConfig = &tls.Config{MinVersion: tls.VersionTLS12, RootCAs: authorities}
	return &transport{
		base: cmp.Or[http.RoundTripper](c.Transport, t), timeout: cmp.Or(c.Timeout, 30*time.Second), limits: c.Limits,
		requests: c.Metrics.Family("requests_total", "Requests sent to the storage.", "method", "result"),
		bytes:    c.Metrics.Family("bytes_total", "Bytes of bodies sent to the storage and received from it.", "direction"),
	}, nil
}

func (t *transport) RoundTrip(req *http.Request) (*http.Response, error) {
	timeout := t.timeout
	if req.URL.Query().Has("uploadId") && req.Method == http.MethodPost || req.Header.Get("X-Amz-Copy-Source") != "" {
		timeout *= 10 // the service joins or copies data before it answers
	}
	ctx, cancel := context.WithCancelCause(req.Context())
	idle := func() { cancel(fmt.Errorf("%w: no progress for %v", upstream.ErrUnavailable, timeout)) }
	var answered atomic.Bool // the body may still be read after the answer has begun
	timer := time.AfterFunc(timeout, func() {
		if !answered.Load() {
			idle()
		}
	})
	req = req.Clone(ctx)
	if req.Body != nil && req.Body != http.NoBody {
		limited, sent := t.limits.Upload(ctx, req.Body), t.bytes("sent")
		req.Body = body{req.Body, func(p []byte) (int, error) {
			timer.Stop() // the network has taken all earlier bytes
			defer timer.Reset(timeout)
			n, err := limited.Read(p)
			sent.Add(float64(n))
			return n, err
		}}
		if req.Header.Get("If-None-Match") != "" || req.Header.Get("If-Match") != "" {
			// If the condition does not hold, a service may refuse and close the connection at once.
			// Without this header, the client would still be sending the body, and the connection
			// would break before it reads the refusal.
			req.Header.Set("Expect", "100-continue")
		}
	}
	resp, err := t.base.RoundTrip(req)
	answered.Store(true)
	timer.Stop()
	if err != nil {
		t.requests(req.Method, "error").Add(1)
		defer cancel(nil)
		return nil, cmp.Or(context.Cause(ctx), err)
	}
	t.requests(req.Method, strconv.Itoa(resp.StatusCode/100)+"xx").Add(1)
	a := &answer{
		ReadCloser: resp.Body, ctx: ctx, cancel: cancel, idle: idle, timeout: timeout,
		room: maxAnswer, received: t.bytes("received"),
	}
	if req.Method == http.MethodGet && req.URL.RawQuery == "" && resp.StatusCode/100 == 2 { // an object
		a.room = math.MaxInt64
	}
	resp.Body = body{a, t.limits.Download(ctx, a).Read}
	return resp, nil
}

// body is a body with another Read method.
type body struct {
	io.Closer
	read func([]byte) (int, error)
}

func (b body) Read(p []byte) (int, error) { return b.read(p) }

// answer is the body of a response. It calls idle if fewer than minMoved bytes arrive within timeout.
type answer struct {
	io.ReadCloser
	ctx      context.Context
	cancel   context.CancelCauseFunc
	idle     func()
	timeout  time.Duration
	room     int64 // bytes that the answer may still have
	received metric.Counter

	moved  int           // bytes since the last progress
	waited time.Duration // since the last progress
}

func (a *answer) Read(p []byte) (int, error) {
	if a.room < 0 {
		return 0, fmt.Errorf("storage answers with more than %d bytes: %w", maxAnswer, upstream.ErrDamaged)
	}
	began, timer := time.Now(), time.AfterFunc(a.timeout-a.waited, a.idle)
	n, err := a.ReadCloser.Read(p)
	timer.Stop()
	if a.moved, a.waited = a.moved+n, a.waited+time.Since(began); a.moved >= minMoved {
		a.moved, a.waited = 0, 0
	}
	a.room -= int64(n)
	a.received.Add(float64(n))
	if err != nil && err != io.EOF {
		err = cmp.Or(context.Cause(a.ctx), err)
	}
	return n, err
}

func (a *answer) Close() error {
	defer a.cancel(nil)
	return a.ReadCloser.Close()
}
