package serve

import (
	"context"
	"io"
	"net"
	"net/http"
	"time"
)

// Limits that apply to every server. There is no limit on how long a handler may run.
const (
	maxConnections = 1024 // an attacker can make each use 200 KB
	maxStreams     = 100  // requests at once on a connection with HTTP/2
	maxHeaderBytes = 32 << 10

	headerTimeout    = 10 * time.Second // for the headers of a request, and for the TLS handshake
	untrustedTimeout = 30 * time.Second // for the whole body of a request, unless the client is trusted
	stallTimeout     = time.Minute      // while a client sends a body or receives a response
	idleTimeout      = 2 * time.Minute  // between two requests
)

// connKey is the key of a *conn in the context of a request.
type connKey struct{}

// Trust marks r as authenticated. Until the request ends, its connection is exempt from eviction, and its body may
// take arbitrarily long as long as it never stalls for a minute.
func Trust(r *http.Request) {
	if c, ok := r.Context().Value(connKey{}).(*conn); ok {
		c.addTrusted(1)
		context.AfterFunc(r.Context(), func() { c.addTrusted(-1) })
	}
}

// Conn returns the raw connection on which r arrived, or nil if r was not served by [Server.Run].
func Conn(r *http.Request) net.Conn {
	if c, ok := r.Context().Value(connKey{}).(*conn); ok {
		return c.Conn
	}
	return nil
}

// withDeadlines applies deadlines to request and response bodies. Errors from the ResponseController are ignored,
// because setting a deadline cannot fail on an open connection.
func withDeadlines(h http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		control := http.NewResponseController(w)
		if r.Body != http.NoBody {
			r = limitBody(r, control)
		}

		// An HTTP/2 client can stall a single response while it keeps reading from the connection.
		if r.ProtoMajor == 2 {
			s := stream{w, control}
			w = s

			// The end of the response is still in a buffer when the handler returns.
			defer s.extend()
		}
		h.ServeHTTP(w, r)
	})
}

// limitBody returns a copy of r whose body has deadlines.
func limitBody(r *http.Request, control *http.ResponseController) *http.Request {
	b := &body{
		ReadCloser: r.Body,
		control:    control,
		conn:       r.Context().Value(connKey{}).(*conn),
		until:      time.Now().Add(untrustedTimeout),
		http2:      r.ProtoMajor == 2,
	}

	// If the handler does not read the body, net/http does.
	if !b.http2 {
		_ = control.SetReadDeadline(b.until)
	}

	// Leave the original request's body in place, or net/http would read all of it before sending an error response.
	limited := r.WithContext(r.Context())
	limited.Body = b
	return limited
}

// body is the body of a request. If the client is too slow, Read returns [os.ErrDeadlineExceeded].
type body struct {
	io.ReadCloser
	control *http.ResponseController
	conn    *conn
	until   time.Time // the deadline for an unauthenticated client
	http2   bool      // then a deadline also ends a request whose handler is busy with something else
}

// Read enforces a single deadline for an unauthenticated client's whole body, and a fresh one per read for a trusted
// client.
func (b *body) Read(p []byte) (int, error) {
	if b.conn.trusted.Load() > 0 {
		b.until = time.Now().Add(stallTimeout)
	}
	_ = b.control.SetReadDeadline(b.until)
	n, err := b.ReadCloser.Read(p)

	// Clear the deadline at EOF, because net/http keeps reading to detect a disconnect and would mistake a timeout
	// for one. With HTTP/2, always clear it, or it would abort a request whose handler is busy between reads.
	if err == io.EOF || b.http2 {
		_ = b.control.SetReadDeadline(time.Time{})
	}
	return n, err
}

// stream is an HTTP/2 response writer that has a deadline only while a write is in progress.
type stream struct {
	http.ResponseWriter
	control *http.ResponseController
}

func (s stream) extend() { _ = s.control.SetWriteDeadline(time.Now().Add(stallTimeout)) }

func (s stream) clear() { _ = s.control.SetWriteDeadline(time.Time{}) }

func (s stream) Write(b []byte) (int, error) {
	s.extend()
	defer s.clear()
	return s.ResponseWriter.Write(b)
}

// FlushError implements [http.ResponseController.Flush].
func (s stream) FlushError() error {
	s.extend()
	defer s.clear()
	return s.control.Flush()
}

// Unwrap lets [http.ResponseController] reach the connection.
func (s stream) Unwrap() http.ResponseWriter { return s.ResponseWriter }
