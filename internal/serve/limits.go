package serve

import (
	"context"
	"io"
	"net"
	"net/http"
	"time"
)

// The limits of every server. A handler may work for as long as it needs.
const (
	maxConnections = 1024 // a stranger can make each use 200 KB
	maxStreams     = 100  // requests at once on a connection with HTTP/2
	maxHeaderBytes = 32 << 10

	headerTime   = 10 * time.Second // for the headers of a request, and for the TLS handshake
	strangerTime = 30 * time.Second // for the whole body of a request, unless the client is trusted
	maxPause     = time.Minute      // while a client sends a body or receives a response
	idleTime     = 2 * time.Minute  // between two requests
)

// connKey is the key of a *conn in the context of a request.
type connKey struct{}

// Trust records that the client of r has proved who it is. Until r ends, its connection is not closed to make room for
// another one. It may send a body for any time, if it does not pause for a minute.
func Trust(r *http.Request) {
	if c, ok := r.Context().Value(connKey{}).(*conn); ok {
		c.addTrusted(1)
		context.AfterFunc(r.Context(), func() { c.addTrusted(-1) })
	}
}

// Conn returns the connection of r as the listener has accepted it, or nil if [Server.Run] has not received r.
func Conn(r *http.Request) net.Conn {
	if c, ok := r.Context().Value(connKey{}).(*conn); ok {
		return c.Conn
	}
	return nil
}

// withDeadlines sets the deadlines for the bodies of requests and responses. The errors of control need no check: a
// deadline can always be set while the connection is open.
func withDeadlines(h http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		control := http.NewResponseController(w)
		if r.Body != http.NoBody {
			r = limitBody(r, control)
		}

		// With HTTP/2, a client can stop one response, and still read from the connection.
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
		until:      time.Now().Add(strangerTime),
		http2:      r.ProtoMajor == 2,
	}

	// If the handler does not read the body, net/http does.
	if !b.http2 {
		_ = control.SetReadDeadline(b.until)
	}

	// net/http must keep its own body. Otherwise, it reads all of it before it sends an error.
	limited := r.WithContext(r.Context())
	limited.Body = b
	return limited
}

// body is the body of a request. If the client is too slow, Read returns [os.ErrDeadlineExceeded].
type body struct {
	io.ReadCloser
	control *http.ResponseController
	conn    *conn
	until   time.Time // the deadline for a stranger
	http2   bool      // then a deadline also ends a request whose handler is busy with something else
}

// Read applies the deadline. A stranger has one deadline for the whole body. A trusted client gets a new deadline for
// each read.
func (b *body) Read(p []byte) (int, error) {
	if b.conn.trusted.Load() > 0 {
		b.until = time.Now().Add(maxPause)
	}
	_ = b.control.SetReadDeadline(b.until)
	n, err := b.ReadCloser.Read(p)

	// After the body, net/http keeps reading to notice that the client hangs up, and a timeout would look the same.
	// With HTTP/2, the deadline would also end a request whose handler is busy between two reads.
	if err == io.EOF || b.http2 {
		_ = b.control.SetReadDeadline(time.Time{})
	}
	return n, err
}

// stream is a response with HTTP/2. It has a deadline only while the handler waits for the client.
type stream struct {
	http.ResponseWriter
	control *http.ResponseController
}

func (s stream) extend() { _ = s.control.SetWriteDeadline(time.Now().Add(maxPause)) }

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
