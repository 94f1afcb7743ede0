// Package serve runs all of coffer's HTTP servers, giving them graceful shutdown and the same protection against slow
// or abusive clients.
//
// A connection is trusted while it carries a request that has been passed to [Trust]. Any other connection has
// tighter deadlines and may be evicted when the server is at its connection limit.
package serve

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"net/netip"
	"os"
	"regexp"
	"sync"
	"time"

	"golang.org/x/time/rate"
)

// newConnGrace is how long a stopping server waits for the first request of a new connection.
const newConnGrace = time.Second

// Server describes an HTTP server.
type Server struct {
	Handler http.Handler
	Drain   time.Duration // time for running requests when the server stops
	TLS     *tls.Config   // nil: plain HTTP

	// Small selects tighter limits on connections, headers and TLS handshakes. It is meant for internet-facing
	// servers with little memory whose only clients are coffer's own programs.
	Small bool
}

// build returns the http.Server, with all limits that net/http can enforce.
func (s Server) build() *http.Server {
	handler := withDeadlines(s.Handler)
	headerBytes := maxHeaderBytes
	if s.Small {
		handler = limitFields(handler)
		headerBytes = smallHeaderBytes
	}

	return &http.Server{
		Handler:           handler,
		ErrorLog:          log.New(newPanicLog(os.Stderr), "", 0),
		ReadHeaderTimeout: headerTimeout,
		IdleTimeout:       idleTimeout,
		MaxHeaderBytes:    headerBytes,
		HTTP2:             &http.HTTP2Config{MaxConcurrentStreams: maxStreams},
		ConnContext: func(ctx context.Context, c net.Conn) context.Context {
			// Unwrap the connection down to the conn of the listener, which [Trust] and the limits need.
			if t, ok := c.(*tls.Conn); ok {
				c = t.NetConn()
			}
			if small, ok := c.(*smallConn); ok {
				c = small.conn
			}
			if accepted, ok := c.(*conn); ok {
				ctx = accepted.untilClosed(ctx)
			}
			return context.WithValue(ctx, connKey{}, c)
		},
	}
}

// panicLog is an error log for net/http that keeps only a few panics an hour, so that attackers cannot fill the disk with
// client errors or with a bug. It leaves out the client's address, which a vault server must not record.
type panicLog struct {
	out   io.Writer
	limit *rate.Limiter
}

func newPanicLog(out io.Writer) panicLog {
	return panicLog{out: out, limit: rate.NewLimiter(rate.Every(10*time.Minute), 10)}
}

// panicPrefix matches the start of net/http's report of a panic.
var panicPrefix = regexp.MustCompile(`^http2?: panic serving \S*: `)

func (l panicLog) Write(b []byte) (n int, err error) {
	if panicPrefix.Match(b) && l.limit.Allow() {
		_, err = l.out.Write(panicPrefix.ReplaceAll(b, []byte("http: panic: ")))
	}
	return len(b), err
}

// Run serves on l until ctx is done and then shuts down gracefully: it closes l, waits for active requests, closes
// all connections and returns nil. Request contexts are not canceled until the connections are closed.
//
// It does not use [http.Server.Shutdown], which drops the first request on a new connection.
func (s Server) Run(ctx context.Context, l net.Listener) error {
	l = &listener{Listener: l, small: s.Small, untrusted: make(map[netip.Prefix][]*conn)}
	switch {
	case s.TLS != nil && s.Small:
		l = newSmallTLSListener(l, s.TLS)
	case s.TLS != nil:
		l = tls.NewListener(l, s.TLS)
	}

	// Running requests must outlive ctx, so that they can finish while the server stops.
	base, cancelRequests := context.WithCancel(context.WithoutCancel(ctx))
	defer cancelRequests()
	server := s.build()
	server.BaseContext = func(net.Listener) context.Context { return base }
	conns := &connections{busy: make(map[net.Conn]time.Time), changed: make(chan struct{}, 1)}
	server.ConnState = conns.recordState

	served := make(chan error, 1)
	go func() { served <- server.Serve(l) }()
	select {
	case err := <-served:
		return fmt.Errorf("serving on %s: %w", l.Addr(), errors.Join(err, server.Close()))
	case <-ctx.Done():
	}

	// When Serve has returned, all connections are known.
	if err := l.Close(); err != nil {
		return errors.Join(err, server.Close())
	}
	if err := <-served; !errors.Is(err, net.ErrClosed) {
		return errors.Join(err, server.Close())
	}

	server.SetKeepAlivesEnabled(false)
	conns.drain(s.Drain)
	cancelRequests()
	if err := server.Close(); err != nil && !errors.Is(err, net.ErrClosed) {
		return err
	}
	return nil
}

// connections tracks the connections that shutdown must wait for: those with an active request, and new ones that may
// be about to send their first.
type connections struct {
	mu      sync.Mutex
	busy    map[net.Conn]time.Time // when the connection started to wait for its first request; zero during a request
	changed chan struct{}          // holds one value
}

// recordState records the new state of a connection, and wakes [connections.drain].
func (c *connections) recordState(conn net.Conn, state http.ConnState) {
	c.mu.Lock()
	switch state {
	case http.StateNew:
		c.busy[conn] = time.Now()
	case http.StateActive:
		c.busy[conn] = time.Time{}
	default:
		delete(c.busy, conn)
	}
	c.mu.Unlock()

	select {
	case c.changed <- struct{}{}:
	default:
	}
}

// drain blocks until no connection has an active request or is about to send its first, or until the time limit
// expires.
func (c *connections) drain(limit time.Duration) {
	end := time.NewTimer(limit)
	defer end.Stop()
	grace := time.NewTimer(newConnGrace)
	defer grace.Stop()

	for !c.idle() {
		select {
		case <-end.C:
			return
		case <-grace.C:
		case <-c.changed:
		}
	}
}

// idle reports whether there are no requests to wait for.
func (c *connections) idle() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, since := range c.busy {
		if since.IsZero() || time.Since(since) < newConnGrace {
			return false
		}
	}
	return true
}
